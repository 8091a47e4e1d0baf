"""The chart without a cluster: lint, rejected values, and the text of the configuration."""

import os
import re
import tomllib

import pytest

from ottla_compat.helm import programs
from ottla_compat.helm.value_sets import VALUE_SETS
from ottla_compat.lib import paths

pytestmark = [pytest.mark.full, pytest.mark.ottla_only]

EXTERNAL = "auth.enabled=true,external.enabled=true"
BALANCERS = f"{EXTERNAL},external.type=LoadBalancer"
TLS = "tls.enabled=true,tls.secretName=a"
REJECTED = {
    "replicas=2": "1, or at least 3",
    "replica=3": "'replica' not allowed",
    "drainedBrokers={2}": "lists broker 2",
    "terminationGracePeriodSeconds=130": "must exceed safeToStopTimeoutSeconds",
    "config.listeners=a": "must not contain listeners",
    r"config.process\.roles=broker": "must not contain process.roles",
    "rack.enabled=true": "does not copy",
    "tls.enabled=true": "exactly one of",
    "tls.secretName=a": "need tls.enabled",
    f"{TLS},tls.externalSecretName=a": "needs external.enabled",
    "auth.superUsers={User:a}": "need auth.enabled",
    "auth.enabled=true,auth.method=certificate": "needs tls.enabled",
    "auth.enabled=true,auth.users[0].name=admin,auth.users[0].secretName=a": "admin is reserved",
    "auth.enabled=true,auth.acls[0].principals={a},auth.acls[0].producer=true": "and a resource",
    "auth.enabled=true,metrics.monitor=PodMonitor": "or set metrics.public",
    "external.enabled=true": "needs auth.enabled",
    f"{EXTERNAL},external.hosts={{a,b}}": "each of the 3 pods",
    f"{EXTERNAL},external.hosts={{a,b,c}},external.domain=a": "only one of",
    f"{EXTERNAL},external.loadBalancerClass=a": "need external.type=LoadBalancer",
    f"{EXTERNAL},tls.enabled=true,tls.issuerRef.name=a": "cannot name every node",
    BALANCERS: "needs external.domain or external.hosts",
    f"{BALANCERS},external.hosts={{a,a,b}}": "a different load balancer",
}


def template(*options, values=None):
    return programs.helm("template", "ottla", *options, values=values or {})


@pytest.mark.parametrize("name", VALUE_SETS)
def test_lint_passes(name):
    programs.output(programs.helm("lint", "--strict", values=VALUE_SETS[name]))


@pytest.mark.parametrize(("values", "message"), REJECTED.items())
def test_invalid_values_are_rejected(values, message):
    done = template(f"--kube-version={programs.KUBERNETES_VERSION}", f"--set={values}")
    assert done.returncode and message in done.stderr, done.stderr


def test_racks_need_no_confirmation_from_kubernetes_1_35():
    manifests = template("--kube-version=1.35.0-gke.1", values={"rack": {"enabled": True}})
    assert "whenUnsatisfiable: DoNotSchedule" in programs.output(manifests)


def test_config_values_are_written_in_the_syntax_of_properties():
    config = {"a": 10**12, "b": 0.5, "c": False, "d": ["x", "y"], "e": "\\d\nf", "min.insync.replicas": None}
    text = programs.output(template("--show-only=templates/configmap.yaml", values={"config": config}))
    expected = ["a=1000000000000", "b=0.5", "c=false", "d=x,y", r"e=\\d\nf"]
    assert re.findall(r"^ +((?:\w|min\.insync\.replicas)=.*)", text, re.MULTILINE) == expected * 3


def test_network_policy_for_clients_covers_the_console():
    policy = {"enabled": True, "clients": [{"podSelector": {"matchLabels": {"app": "shop"}}}]}
    manifest = template("--show-only=templates/network-policy.yaml", values={"networkPolicy": policy})
    assert "app: shop" in programs.output(manifest).split("port: 9404")[1]


def test_default_image_has_the_version_of_the_workspace():
    with open(os.path.join(paths.ROOT, "Cargo.toml"), "rb") as file:
        version = tomllib.load(file)["workspace"]["package"]["version"]
    assert f'image: "ottla:{version}"' in programs.output(template())
