"""Round trips of random values through every conversion between JSON and records. See `values.py`."""

import os
import subprocess

import pytest

from ottla_compat.lib import clients, paths
from ottla_compat.tiers import compat_tier, full_tier

pytestmark = pytest.mark.ottla_only

PROGRAM = os.path.join(os.path.dirname(os.path.abspath(__file__)), "values.py")


@pytest.mark.parametrize("count", [compat_tier(200), full_tier(5000)])
@pytest.mark.parametrize("name", ["avro", "protobuf"])
def test_values_arrive_unchanged(name, count, node, options):
    topic = f"values-{name}-{count}"
    node.create_topic(topic, configs={"ottla.value.schema.validation": "payload"})

    addresses = [node.address, node.registry, f"http://{node.rest}"]
    arguments = [paths.ottla_binary(), *addresses, name, topic, str(options.seed), str(count)]
    done = subprocess.run(
        [clients.python(), PROGRAM, *arguments], capture_output=True, text=True, timeout=300
    )
    assert done.returncode == 0, done.stderr
