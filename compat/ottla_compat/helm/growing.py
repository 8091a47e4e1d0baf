"""A release that starts as one open pod, grows to four, and gets client certificates and load balancers."""

from ottla_compat.helm import traffic
from ottla_compat.helm.certificates import Authority
from ottla_compat.helm.release import NAME

DOMAIN = "kafka.example.com"
SECURED = {
    "tls": {"enabled": True, "issuerRef": {"name": "ca"}, "externalSecretName": "public"},
    "external": {"enabled": True, "type": "LoadBalancer", "domain": DOMAIN, "port": 443},
    "auth": {
        "enabled": True,
        "method": "certificate",
        "acls": [
            {
                "principals": ["CN=shop"],
                "operations": ["all"],
                "topics": ["s"],
                "groups": ["s"],
                "prefixed": True,
            }
        ],
    },
}


def run(release, authority, directory):
    cluster_id = grow(release)
    secure(release, authority, Authority(directory, "public-ca"), cluster_id)


def grow(release):
    checks, configs = release.checks, {"bootstrap.servers": f"{release.service}:9092"}
    release.upgrade({"replicas": 1})
    release.wait_for_rollout("a single pod starts")
    release.ottla("topic create single")
    cluster_id, load = traffic.describe(configs)[0], traffic.Load(configs, "single")
    checks.expect_no_problem("it accepts acks=all", traffic.send(configs | {"acks": "all"}, "other"))
    # The pod that is not a seed starts first, and would take the place of one among the voters.
    release.hold(1, 2)
    release.upgrade({"replicas": 4})
    release.wait("the fourth pod joins first", lambda: release.pod(3).is_ready)
    release.hold()
    release.wait_for_rollout("the cluster grows to four pods")
    release.wait("the voters are the first three pods", lambda: release.voters() == [0, 1, 2])
    release.ottla("cluster rebalance --replicas 3")
    checks.expect_no_problem("every record is read once", load.finish("group"))
    return cluster_id


def secure(release, authority, public_authority, cluster_id):
    api, checks, uids = release.api, release.checks, release.uids()
    error = release.try_upgrade(SECURED).stderr
    checks.expect("enabling TLS needs a full stop", "kubectl delete statefulset" in error, error)
    release.upgrade({"safeToStopTimeoutSeconds": 3})
    release.wait_for_rollout("an open cluster rolls", replaced=uids)
    release.kubectl("delete", "statefulset", NAME, "--cascade=foreground")

    # The certificate is issued from the chart's request, before the pods start.
    release.hold(*range(4))
    release.upgrade(SECURED, "--no-hooks")
    request = api.get(release.namespace, f"certificates/{NAME}")["spec"]
    files = authority.issue(request["commonName"], request["dnsNames"])
    api.put_secret(release.namespace, request["secretName"], files)
    files = public_authority.issue("public", [f"*.{DOMAIN}"])
    api.put_secret(release.namespace, "public", {key: files[key] for key in ("tls.key", "tls.crt")})
    release.hold()
    release.upgrade({})
    release.wait_for_rollout("the cluster returns with TLS")

    def client(name):
        files = authority.issue(name, usage="clientAuth")
        identity = {"ssl.key.pem": files["tls.key"], "ssl.certificate.pem": files["tls.crt"]}
        server = {"bootstrap.servers": f"{NAME}-0.{DOMAIN}:443", "ssl.ca.location": public_authority.path}
        return identity | server | {"security.protocol": "SSL"}

    shop, expected = client("shop"), {n: (f"{NAME}-{n}.{DOMAIN}", 443, None) for n in range(4)}
    release.wait(
        "brokers advertise their load balancers", lambda: traffic.describe(shop) == (cluster_id, expected)
    )
    checks.expect_no_problem("a certificate with an ACL may write", traffic.send(shop, "single"))
    internal = shop | {"bootstrap.servers": f"{release.service}:9092", "ssl.ca.location": authority.path}
    checks.expect_no_problem("it also works through the service", traffic.send(internal, "single"))
    error = traffic.send(client("other"), "single")
    checks.expect("another certificate is denied", error == "TOPIC_AUTHORIZATION_FAILED", error)
