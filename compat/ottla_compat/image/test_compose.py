"""The files in deploy/compose: Docker Compose resolves them, and their services run from the image."""

import json
import os
import shutil
import subprocess

import pytest

from ottla_compat.image import client
from ottla_compat.image.containers import wait
from ottla_compat.lib import conda, paths

pytestmark = [pytest.mark.full, pytest.mark.ottla_only]

# The keys of a service that `up` implements, or that do not affect a running container.
KNOWN_KEYS = {
    "image",
    "hostname",
    "environment",
    "ports",
    "volumes",
    "networks",
    "restart",
    "stop_grace_period",
}


@pytest.fixture(scope="module")
def compose():
    """The program. It is installed before `host` leaves this machine's network."""
    return os.path.join(conda.install("docker-compose=5.5.1"), "docker-compose")


def up(compose, host, file):
    """Starts the services of `file`, and returns their containers once all are healthy."""
    command = [compose, "--file", os.path.join(paths.ROOT, "deploy/compose", file), "config", "--format=json"]
    done = subprocess.run(command, capture_output=True, text=True)
    assert not done.stderr
    containers = []
    for name, service in json.loads(client.output(done))["services"].items():
        assert {key for key, value in service.items() if value} == KNOWN_KEYS
        assert (service["image"], service["hostname"], service["restart"]) == (
            "ottla",
            name,
            "unless-stopped",
        )
        ports = {int(port["published"]): port["target"] for port in service["ports"]}
        mounts = {volume["target"]: host.volume(volume["source"]) for volume in service["volumes"]}
        containers.append(host.create(name, ports, environment=service["environment"], mounts=mounts))
    return restart(containers)


def restart(containers):
    return [container.wait_until_healthy() for container in [it.start() for it in containers]]


def healthy_status(container):
    """Returns the status of the cluster once all replicas and voters are in sync."""

    def details():
        return container.exec("ottla", "cluster").stdout + container.logs()

    def status():
        done = container.exec("ottla", "cluster", "--json")
        return done.returncode == 0 and json.loads(done.stdout)

    return wait("the cluster is healthy", status, details)


def assert_same_schemas(host, url_on_host, url_in_container):
    schema = os.path.join(paths.COMPAT, "ottla_compat/schemas/files/address.avsc")
    client.ottla("schema", "register", "addresses-value", schema, f"--registry={url_on_host}")

    code, output = host.run("schema", "list", f"--registry={url_in_container}")
    assert code == 0 and "addresses-value" in output, output


def assert_readable_in_container(host, bootstrap):
    result = host.run("consume", "greetings", "-b", bootstrap, "--from=beginning", "--count=1")
    assert result == (0, "hello\n")


def test_one_node_serves_both_networks_and_keeps_its_data(compose, host):
    [node] = up(compose, host, "one-node.yaml")
    client.assert_serves("localhost:9092")
    assert_readable_in_container(host, "ottla:9092")
    assert_same_schemas(host, "http://localhost:8081", "http://ottla:8081")
    assert node.stop() == 0
    shutil.rmtree(node.directory)
    restart([node])
    client.assert_readable("localhost:9092")
    client.ottla("health", "--url=localhost:9404")


def test_three_nodes_serve_both_networks_and_survive_a_lost_volume(compose, host):
    nodes = up(compose, host, "three-nodes.yaml")
    client.assert_serves("localhost:9192")
    assert_readable_in_container(host, "ottla-3:9092")
    assert_same_schemas(host, "http://localhost:8181", "http://ottla-3:8081")
    for port in (9404, 9405, 9406):
        client.ottla("health", f"--url=localhost:{port}", "--safe-to-stop", "--wait=60")
    before = healthy_status(nodes[0])

    # The first seed is the one that forms a new cluster.
    assert nodes[0].stop() == 0
    for node in nodes[1:]:
        node.kill()
    shutil.rmtree(host.volume("data-1"))
    nodes[0].start().wait_for_log("waiting for")
    assert nodes[0].exec("ottla", "health").returncode == 1
    restart(nodes[1:])
    nodes[0].wait_until_healthy()

    after = healthy_status(nodes[0])
    assert after["cluster_id"] == before["cluster_id"]
    assert len(after["brokers"]) == 3
    client.assert_readable("localhost:9092")
