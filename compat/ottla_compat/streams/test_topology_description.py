"""The topology description (KIP-1331) of a Kafka Streams 4.4 application, read with Kafka 4.4's tool."""

import os
import re
import subprocess
import time

import pytest

from ottla_compat.lib import broker, paths, wire
from ottla_compat.streams import apps

VERSION = "4.4.0"
PLUGIN = {
    "group.streams.topology.description.plugin.class": (
        "org.apache.kafka.server.streams.InMemoryTopologyDescriptionPlugin"
    )
}
LINES = [b"a", b"b", b"a"]
TIMEOUT_S = 180


def described_topology(address):
    """Returns the output of `kafka-streams-groups.sh --describe --topology`."""
    tool = [*apps.jvm(f"{paths.kafka_libs(VERSION)}/*"), "org.apache.kafka.tools.streams.StreamsGroupCommand"]
    arguments = ["--bootstrap-server", address, "--describe", "--group", "enrich", "--topology"]
    done = subprocess.run([*tool, *arguments], capture_output=True, text=True, timeout=TIMEOUT_S)
    return done.stdout + done.stderr


def subtopologies(text):
    """Returns the sorted nodes of each subtopology.

    Subtopology IDs are omitted, because the protocol has none for global stores. So is the application ID,
    which Kafka Streams adds to the names of internal topics before it sends them.
    """
    parts = re.split(r"Sub-topology: \d+", " ".join(text.replace("enrich-", "").split()))
    return sorted(sorted(re.split(r" (?=Source:|Processor:|Sink:)", part.strip())) for part in parts)


def wait_for_description(address, expected):
    deadline = time.monotonic() + TIMEOUT_S
    while "Topologies:" not in (output := described_topology(address)) and time.monotonic() < deadline:
        time.sleep(0.5)
    assert subtopologies(output) == subtopologies(expected), f"{output}\nexpected:\n{expected}"


def wait_for_counts(address, app):
    deadline = time.monotonic() + TIMEOUT_S
    with wire.Connection(address, timeout=60) as connection:
        while wire.list_offset(connection, "counts", 0, wire.LATEST)[1] < len(LINES):
            if app.process.poll() is not None or time.monotonic() > deadline:
                with open(app.log) as log:
                    pytest.fail(f"the application did not count its input:\n{log.read()[-4000:]}")
            time.sleep(0.2)


@pytest.mark.full
def test_described_topology_equals_that_of_application(options, work_dir):
    configs = {**apps.BROKER_CONFIGS, **PLUGIN}
    port = options.port or broker.free_port()
    node = broker.Broker(options.kind, os.path.join(work_dir, "broker"), port, configs, version=VERSION)
    app = apps.App("Enrich", "streams", node.address, work_dir, version=VERSION)
    with node:
        with wire.Connection(node.address, timeout=60) as connection:
            for topic in ("lines", "labels", "counts"):
                wire.create_topic(connection, topic, 1)
                wire.wait_for_leaders(node.address, topic)
            wire.produce(connection, "lines", 0, wire.batch(LINES))
        app.start()
        try:
            wait_for_counts(node.address, app)
            with open(f"{app.state}.txt") as file:
                expected = file.read()
            wait_for_description(node.address, expected)
            # Kafka does not request a description again that its in-memory plug-in has lost.
            if options.kind == "ottla":
                node.kill()
                node.start()
                wait_for_description(node.address, expected)
        finally:
            app.kill()
