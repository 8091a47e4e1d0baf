"""The fixtures of the suite. All tests share one broker, and one process of each client."""

import contextlib
import os
import re

import pytest

from ottla_compat.lib import paths
from ottla_compat.security import drivers, oauth
from ottla_compat.security.server import Server


@pytest.fixture(scope="session")
def jwks_endpoint():
    with contextlib.closing(oauth.JwksEndpoint()) as endpoint:
        yield endpoint


@pytest.fixture(scope="package")
def server(options, jwks_endpoint):
    directory = os.path.join(paths.CACHE, "run", f"security-{options.kind}-{os.getpid()}")
    with Server(options.kind, directory, jwks_endpoint.url) as node:
        node.set_up()
        yield node
    if options.keep:
        print(f"the broker's files are in {directory}")
    else:
        node.remove()


@pytest.fixture(scope="module", params=drivers.NAMES)
def client(request):
    with contextlib.closing(drivers.Driver(request.param)) as driver:
        yield driver


@pytest.fixture
def name(request):
    """A topic or group name that is unique to the test."""
    return re.sub(r"[^a-zA-Z0-9]+", "-", request.node.name.removeprefix("test_")).strip("-")
