"""The fixture `ottla_broker` and the marker `ottla`. pytest loads this module through an entry point."""

import pytest

from ottla import Broker


def pytest_configure(config):
    config.addinivalue_line("markers", "ottla(topics, configs, args): options of the fixture ottla_broker")


@pytest.fixture
def ottla_broker(request):
    """An `ottla.Broker` for this test alone. The closest marker `ottla` gives its options."""
    marker = request.node.get_closest_marker("ottla", default=pytest.mark.ottla.mark)

    with Broker(*marker.args, **marker.kwargs) as broker:
        yield broker
