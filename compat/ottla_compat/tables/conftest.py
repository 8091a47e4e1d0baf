"""The servers that the tests of this package share, and a node for each kind of lake."""

import concurrent.futures
import contextlib
import os
import tempfile

import pytest

from ottla_compat.tables import servers
from ottla_compat.tables.lake import LAKE_KINDS, Lake
from ottla_compat.tables.node import Node


@pytest.fixture(scope="package")
def new_lake():
    """A function that returns an empty `Lake` of one of `LAKE_KINDS`."""
    with contextlib.ExitStack() as stack, concurrent.futures.ThreadPoolExecutor() as pool:
        root = stack.enter_context(tempfile.TemporaryDirectory(prefix="ottla-tables-"))

        # The nodes inherit the access key, and must not use the developer's.
        patch = stack.enter_context(pytest.MonkeyPatch.context())
        for name in [name for name in os.environ if name.startswith("AWS_")]:
            patch.delenv(name)
        for name, value in servers.AWS_VARIABLES.items():
            patch.setenv(name, value)

        # Both installations mostly wait for downloads, so they overlap.
        pool.submit(servers.install_catalog)
        s3 = stack.enter_context(servers.SeaweedFs(tempfile.mkdtemp(dir=root)))
        catalog = stack.enter_context(servers.RestCatalog(tempfile.mkdtemp(dir=root), s3.url))

        def create(kind):
            s3_url = s3.wait().url if kind.endswith("s3") else None
            catalog_url = catalog.wait().url if kind.startswith("catalog") else None
            return Lake(tempfile.mkdtemp(dir=root), s3_url, catalog_url)

        yield create


@pytest.fixture(scope="package")
def node_of(new_lake):
    """A function that returns the shared node whose lake has a given kind."""
    nodes = {}
    with contextlib.ExitStack() as stack:

        def get(kind):
            if kind not in nodes:
                directory = stack.enter_context(tempfile.TemporaryDirectory(prefix="ottla-tables-"))
                nodes[kind] = stack.enter_context(Node(directory, new_lake(kind)))
            return nodes[kind]

        yield get


@pytest.fixture(params=LAKE_KINDS)
def node(request, node_of):
    """The shared node of each kind of lake in turn."""
    return node_of(request.param)
