"""Configurations in the style of Kafka's three images start in the image, and serve a client."""

import os

import pytest

from ottla_compat.lib import environments

pytestmark = [pytest.mark.full, pytest.mark.ottla_only]


class Launcher:
    """The launcher of `environments.verify` that runs each node as a container."""

    def __init__(self, host):
        self.host = host

    def start(self, nodes):
        containers = [self._create(node) for node in nodes]
        for container in [it.start() for it in containers]:
            container.wait_until_healthy()

    def address(self, port):
        return f"localhost:{port}"

    def _create(self, node):
        mounts = {}
        for path, content in node.contents().items():
            mounts[path] = os.path.join(self.host.directory, node.name + path.replace("/", "-"))
            with open(mounts[path], "wb") as file:
                file.write(content)
        ports = {node.port: node.port} if node.port else {}
        return self.host.create(node.name, ports, environment=node.environment, mounts=mounts)


@pytest.mark.parametrize("name", environments.CASES)
def test_configuration_serves_a_client(host, name):
    environments.verify(environments.CASES[name], Launcher(host))
