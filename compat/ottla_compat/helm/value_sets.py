"""Values that together use every template, and their validation by the API server."""

from ottla_compat.helm import programs
from ottla_compat.helm.release import NAME, Release

_LOGINS = {
    "enabled": True,
    "users": [{"name": "billing", "secretName": "billing"}],
    "acls": [{"principals": ["billing", "*"], "consumer": True, "topics": ["*"], "groups": ["billing"]}],
}
_PEERS = [{"namespaceSelector": {"matchLabels": {"team": "shop"}}}]

VALUE_SETS = {
    "defaults": {},
    "cloud": {
        "replicas": 5,
        "image": {"repository": "example.com/ottla", "digest": f"sha256:{'0' * 64}", "pullSecrets": ["pull"]},
        "persistence": {"size": "1Ti", "storageClass": "fast", "annotations": {"a": "b"}},
        "rack": {"enabled": True, "labelIsCopied": True},
        "tls": {"enabled": True, "issuerRef": {"kind": "ClusterIssuer", "name": "ca"}},
        "auth": _LOGINS,
        "service": {"annotations": {"a": "b"}},
        "external": {
            "enabled": True,
            "type": "LoadBalancer",
            "hosts": ["a.example.com", "b.example.com", "c.example.com", "192.0.2.1", "[2001:db8::1]"],
            "loadBalancerClass": "example.com/balancer",
            "loadBalancerSourceRanges": ["192.0.2.0/24"],
            "annotations": {"a": "b"},
            "annotationsPerPod": [{"a": "c"}],
        },
        "metrics": {"monitor": "PodMonitor", "labels": {"release": "prometheus"}},
        "networkPolicy": {"enabled": True, "clients": _PEERS, "http": _PEERS},
        "nodeSelector": {"pool": "brokers"},
        "tolerations": [{"key": "brokers", "operator": "Exists"}],
        "podLabels": {"team": "shop"},
        "podAnnotations": {"a": "b"},
        "serviceAccountName": "default",
        "extraArgs": ["--release-version", "4.4"],
        "extraEnv": [{"name": "OTTLA_LOG", "value": "debug"}],
        "extraEnvFrom": [{"secretRef": {"name": "more"}}],
        "extraVolumes": [{"name": "more", "secret": {"secretName": "more"}}],
        "extraVolumeMounts": [{"name": "more", "mountPath": "/etc/more"}],
    },
    "laptop": {
        "replicas": 1,
        "persistence": {"enabled": False},
        "external": {"enabled": True, "allowUnauthenticated": True, "firstNodePort": 32000},
        "metrics": {"monitor": "ServiceMonitor"},
        "networkPolicy": {"enabled": True},
        "podAntiAffinity": "preferred",
        "updateStrategy": "OnDelete",
        "topologySpreadConstraints": [
            {"topologyKey": "rack", "maxSkew": 2, "whenUnsatisfiable": "ScheduleAnyway"}
        ],
        "podSecurityContext": {"runAsUser": None, "runAsGroup": None, "fsGroup": None},
    },
}


def validate(api, nodes, checks):
    """Installs each set. Its pods are admitted, but do not run."""
    for name, values in VALUE_SETS.items():
        release = Release(api, nodes, checks, name)
        release.values = {}
        # This covers the job too, whose violation of the security level would only be a warning.
        manifests = programs.output(programs.helm("template", "-n", name, NAME, values=values))
        options = ("--dry-run=server", "--validate=strict", "--warnings-as-errors", "--filename=-")
        done = programs.run("kubectl", "create", *options, stdin=manifests)
        checks.expect(f"{name}: the manifests pass strict validation", done.returncode == 0, done.stderr)
        notes = release.upgrade(values, "--no-hooks")
        checks.expect(f"{name}: the notes name the service", f"{release.service}:9092" in notes, notes)
        count = values.get("replicas", 3)
        release.wait(f"{name}: all pods are admitted", lambda: len(api.items(name, "pods")) == count)
