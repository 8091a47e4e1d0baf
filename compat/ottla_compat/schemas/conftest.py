"""A node with a schema registry and a JVM with the oracles, which the tests of this package share."""

import tempfile

import pytest

from ottla_compat.console.node import Node
from ottla_compat.lib import broker
from ottla_compat.schemas.oracles import Java


@pytest.fixture(scope="package")
def node():
    """Its attribute `registry` is the registry's URL, and `rest` the HTTP producer's `HOST:PORT`."""
    address = f"127.0.0.1:{broker.free_port()}"
    configs = {"ottla.registry.listener": address, "group.initial.rebalance.delay.ms": "0"}
    configs["ottla.rest.listener"] = f"127.0.0.1:{broker.free_port()}"
    with tempfile.TemporaryDirectory(prefix="ottla-schemas-") as path, Node(path, configs) as started:
        started.registry = f"http://{address}"
        started.rest = configs["ottla.rest.listener"]
        yield started


@pytest.fixture(scope="package")
def java():
    with Java() as started:
        yield started
