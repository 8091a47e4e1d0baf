"""The life of a release with TLS, SCRAM, ACLs, racks and node ports, under the load of an external client."""

import base64
import contextlib
import glob
import http.client
import socket
import ssl

from ottla_compat.helm import nodes, traffic
from ottla_compat.helm.control_plane import ApiError
from ottla_compat.helm.release import NAME
from ottla_compat.lib import pki

FIRST_NODE_PORT = 31090
PASSWORD, NEW_PASSWORD = 'a "secret" $(HOME)', "another secret"
VALUES = {
    "rack": {"enabled": True, "labelIsCopied": True},
    "tls": {"enabled": True, "secretName": "certificate"},
    "external": {"enabled": True},
    "metrics": {"monitor": "PodMonitor"},
    "auth": {
        "enabled": True,
        "users": [{"name": "shop", "secretName": "shop"}],
        "acls": [
            {
                "principals": ["shop"],
                "producer": True,
                "consumer": True,
                "topics": ["orders"],
                "groups": ["shop"],
            }
        ],
    },
}


class Scenario:
    """The steps, in their order."""

    def __init__(self, release, authority):
        self.release, self.authority, self.checks = release, authority, release.checks
        self.internal = {
            "bootstrap.servers": f"{release.service}:9092",
            "security.protocol": "SASL_SSL",
            "ssl.ca.location": authority.path,
            "sasl.mechanism": "SCRAM-SHA-512",
            "sasl.username": "shop",
            "sasl.password": PASSWORD,
        }
        self.external = self.internal | {"bootstrap.servers": f"{nodes.address(3)}:{FIRST_NODE_PORT}"}

    def run(self, is_full):
        self.install()
        load = traffic.Load(self.external, "orders")
        self.check_access()
        self.renew_certificate()
        self.roll()
        if is_full:
            self.replace_volume()
            self.scale_up()
            self.scale_down()
            self.stop_while_another_pod_is_down()
            self.restart_all_with_one_volume_lost()
        self.checks.expect_no_problem("every record is read once", load.finish("shop"))
        self.release.wait("the three replicas are identical", self.are_replicas_identical)
        self.checks.expect("the cluster id is unchanged", traffic.describe(self.external)[0] == self.id)
        if is_full:
            self.change_password()
            self.remove_user()

    def install(self):
        release = self.release
        self.issue_certificate(pki.RSA)
        release.api.put_secret(release.namespace, "shop", {"password": PASSWORD})
        release.upgrade(VALUES)
        release.wait_for_rollout("three pods form a cluster")
        release.ottla("topic create orders --partitions 3")
        self.id, brokers = traffic.describe(self.internal)
        expected = {n: (f"{NAME}-{n}.{release.pod_domain}", 9092, nodes.ZONES[n]) for n in range(3)}
        self.checks.expect("brokers have their pods' names and zones", brokers == expected, brokers)
        self.check_external_addresses(3)

    def issue_certificate(self, algorithm):
        release, addresses = self.release, map(nodes.address, range(len(nodes.ZONES)))
        hosts = [f"*.{release.pod_domain}", release.service]
        files = self.authority.issue(NAME, hosts, addresses, algorithm=algorithm)
        release.api.put_secret(release.namespace, "certificate", files)
        return ssl.PEM_cert_to_DER_cert(files["tls.crt"])

    def check_external_addresses(self, count):
        expected = {n: (nodes.address(n), FIRST_NODE_PORT + n, nodes.ZONES[n]) for n in range(count)}
        description = f"{count} brokers advertise their node ports to external clients"
        self.release.wait(description, lambda: traffic.describe(self.external)[1] == expected)

    def check_access(self):
        release, expect = self.release, self.checks.expect
        release.ottla("topic create bulk --config leader.replication.throttled.replicas=*")
        error = traffic.send(self.internal, "bulk")
        expect("a topic without an ACL is denied", error == "TOPIC_AUTHORIZATION_FAILED", error)
        password = release.secret(f"{NAME}-auth", "admin-password")
        self.admin = self.internal | {"sasl.username": "admin", "sasl.password": password}
        self.checks.expect_no_problem("the admin needs no ACL", traffic.send(self.admin, "bulk"))
        error = traffic.send(self.external | {"sasl.password": "wrong"}, "orders")
        expect("a wrong password is rejected", error == "_AUTHENTICATION", error)

        (endpoint,) = release.api.get(release.namespace, f"podmonitors/{NAME}")["spec"]["podMetricsEndpoints"]
        login = [release.secret(**endpoint["basicAuth"][part]) for part in ("username", "password")]
        context = ssl.create_default_context(cadata=release.secret(**endpoint["tlsConfig"]["ca"]["secret"]))

        def scrape(headers):
            host = endpoint["tlsConfig"]["serverName"]
            with contextlib.closing(http.client.HTTPSConnection(host, 9404, context=context)) as connection:
                connection.request("GET", endpoint["path"], headers=headers)
                return connection.getresponse().status

        header = {"Authorization": f"Basic {base64.b64encode(':'.join(login).encode()).decode()}"}
        statuses = [scrape({}), scrape(header)]
        expect("the metrics need the login of the pod monitor", statuses == [401, 200], statuses)

    def renew_certificate(self):
        renewed, context = (
            self.issue_certificate(pki.EC),
            ssl.create_default_context(cafile=self.authority.path),
        )

        def served(ordinal):
            host = f"{NAME}-{ordinal}.{self.release.pod_domain}"
            with context.wrap_socket(socket.create_connection((host, 9092)), server_hostname=host) as stream:
                return stream.getpeercert(binary_form=True)

        self.release.wait(
            "running pods serve a renewed certificate", lambda: {*map(served, range(3))} == {renewed}
        )

    def roll(self):
        """Changes a config. A throttle keeps the first restarted pod out of one ISR for a while."""
        release, uids, last = self.release, self.release.uids(), self.release.pod(2)
        # The rate applies only to the topic `bulk`.
        traffic.set_broker_config(self.admin, range(2), "leader.replication.throttled.rate", "1")
        release.hold(2)
        release.upgrade({"config": {"log.retention.bytes": 10_000_000_000}}, "--no-hooks")
        release.wait("a changed config stops the last pod", lambda: last.process.poll() == 0)
        release.ottla("produce bulk", f"{'x' * 100_000}\n" * 100)
        release.hold()
        release.wait("its successor serves clients", lambda: release.pod(2).passes("/readyz"))
        release.stays(
            "no other pod stops while it is out of sync",
            lambda: not (release.pod(2).is_ready or any(release.pod(n).is_terminating() for n in (0, 1))),
        )
        self.checks.expect("the disruption budget rejects an eviction meanwhile", not self.may_evict(0))
        release.ottla("topic alter bulk --delete leader.replication.throttled.replicas")
        release.wait_for_rollout("the update continues once it is in sync", replaced=uids)
        release.wait("the disruption budget allows an eviction again", lambda: self.may_evict(0))
        size = traffic.topic_config(self.admin, "orders", "retention.bytes")
        self.checks.expect("the config is in effect", size == "10000000000", size)

    def may_evict(self, ordinal):
        name = f"{NAME}-{ordinal}"
        eviction = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": name}}
        try:
            self.release.api.call(
                "POST", self.release.namespace, f"pods/{name}/eviction?dryRun=All", eviction
            )
        except ApiError as error:
            if error.status != 429:
                raise
            return False
        return True

    def replace_volume(self):
        """Deletes the volume of the pod that formed the cluster, and would form another."""
        release, old = self.release, self.release.pod(0)
        release.delete_volume(0)
        release.delete_pod(0)
        release.wait_for_rollout("a pod that lost its volume rejoins", replaced=[old.uid])
        is_new = release.pod(0).sandbox.volumes["data"] != old.sandbox.volumes["data"]
        self.checks.expect("it has a new volume, and is a voter", is_new and release.voters() == [0, 1, 2])

    def scale_up(self):
        release, uids = self.release, self.release.uids()
        release.upgrade({"replicas": 4}, "--no-hooks")
        release.wait_for_rollout("a fourth pod joins")
        self.checks.expect("it restarts no pod", release.uids() == uids)
        self.check_external_addresses(4)

    def scale_down(self):
        release = self.release
        release.ottla("cluster rebalance")
        error = release.try_upgrade({"replicas": 3}).stderr
        self.checks.expect("scaling down needs a drain", "ottla cluster drain 3" in error, error)
        error = release.try_upgrade({"replicas": 1, "drainedBrokers": [1, 2, 3]}).stderr
        self.checks.expect("voters cannot be removed", "cannot be lowered below 3" in error, error)
        release.ottla("cluster drain 3")
        release.upgrade({"replicas": 3, "drainedBrokers": [3]}, "--no-hooks")
        release.wait_for_rollout("the drained pod is removed")
        release.ottla("cluster remove 3")
        release.delete_volume(3)
        self.check_external_addresses(3)
        release.wait("the cluster has no problem", lambda: release.ottla("cluster"))

    def stop_while_another_pod_is_down(self):
        release, first, last = self.release, self.release.pod(0), self.release.pod(2)
        release.hold(0)
        release.delete_pod(0, is_forced=True)
        release.wait("a failed pod blocks others", lambda: not last.passes("/safe-to-stop"))
        release.delete_pod(2)
        release.stays("a deleted pod keeps serving meanwhile", lambda: last.passes("/readyz"), seconds=5)
        release.hold()
        release.wait_for_rollout("it stops once the failed pod is back", replaced=[first.uid, last.uid])

    def restart_all_with_one_volume_lost(self):
        release, uids, first = self.release, self.release.uids(), self.release.pod(0)
        release.hold(0, 1, 2)
        release.delete_volume(0)
        # If it crashed with the others, it could remain as the last member of an ISR. That partition would
        # then need an unclean election.
        release.delete_pod(0)
        release.wait("the first pod stops, and the others crash", lambda: first.process.poll() == 0)
        for ordinal in (1, 2):
            release.delete_pod(ordinal, is_forced=True)
        release.hold(1, 2)
        release.wait(
            "an empty pod starts alone",
            lambda: release.pod(0).uid != uids[0] and release.pod(0).passes("/livez"),
        )
        release.stays("it forms no second cluster", lambda: not release.pod(0).passes("/readyz"), seconds=10)
        release.hold()
        release.wait_for_rollout("all pods return after a cold start", replaced=uids)
        self.checks.expect("the voters are the first three pods", release.voters() == [0, 1, 2])

    def are_replicas_identical(self):
        def records(ordinal):
            volume, logs = self.release.pod(ordinal).sandbox.volumes["data"], []
            for path in sorted(glob.glob(f"{volume}/data/orders-?/*.log")):
                with open(path, "rb") as file:
                    # Segments may be preallocated.
                    logs.append(file.read().rstrip(b"\0"))
            return b"".join(logs)

        return records(0) and records(0) == records(1) == records(2)

    def change_password(self):
        release, uids = self.release, self.release.uids()
        release.api.put_secret(release.namespace, "shop", {"password": NEW_PASSWORD})
        release.upgrade({})
        changed = self.internal | {"sasl.password": NEW_PASSWORD}
        release.wait("an upgrade sets a changed password", lambda: not traffic.send(changed, "orders"))
        release.wait(
            "the old one is rejected", lambda: traffic.send(self.internal, "orders") == "_AUTHENTICATION"
        )
        release.wait_for_rollout("the release is healthy")
        self.checks.expect("that upgrade restarts no pod", release.uids() == uids)

    def remove_user(self):
        release = self.release
        release.upgrade({"auth": {"users": [], "acls": []}})
        release.wait("a removed user is deleted", lambda: "shop" not in release.ottla("user list"))
        release.wait("its ACLs are gone too", lambda: "shop" not in release.ottla("acl list"))
