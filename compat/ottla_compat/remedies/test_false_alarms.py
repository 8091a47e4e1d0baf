"""Routine operations under load leave no warning behind."""

import contextlib
import subprocess
import threading
import time

import pytest

from ottla_compat.lib import clients, paths
from ottla_compat.remedies.incident import all_findings, until

pytestmark = [pytest.mark.full, pytest.mark.ottla_only]

# The default interval, because a shorter one would make an election look like a lasting failure.
CONFIGS = {"ottla.monitor.interval.ms": 5000}
# Time after an operation within which its warnings must end: three samples.
SETTLE_S = 15
# Time for which no warning may appear afterwards. Every rule for a symptom reports within it.
QUIET_S = 60
# A consumer with librdkafka's default settings.
CONSUMER = """
import sys
from confluent_kafka import Consumer

consumer = Consumer({"bootstrap.servers": sys.argv[1], "group.id": "billing"})
consumer.subscribe(["orders"])
while True:
    if (record := consumer.poll(1)) and not record.error():
        print(record.value().decode(), flush=True)
"""


def problems(cluster):
    diagnosis = cluster.json("diagnose")
    assert "findings" in diagnosis, "the diagnosis has failed"
    return [finding for finding in all_findings(diagnosis) if finding["severity"] != "notice"]


def expect_quiet(cluster):
    time.sleep(SETTLE_S)
    deadline = time.monotonic() + QUIET_S
    while time.monotonic() < deadline:
        assert problems(cluster) == []
        time.sleep(2)

    diagnosis = cluster.json("diagnose")
    assert diagnosis["summary"] == "The cluster is healthy."
    assert diagnosis["checked"]["produce_p99_ms"] is not None, "the load has stopped"


@contextlib.contextmanager
def producer(cluster):
    """Writes five records per second to `orders`, from one process."""
    command = [paths.ottla_binary(), "produce", "orders", "-b", cluster.environment["OTTLA_BOOTSTRAP"]]
    is_done = threading.Event()

    with subprocess.Popen(command, stdin=subprocess.PIPE, bufsize=0) as process:

        def write():
            while not is_done.wait(0.2):
                process.stdin.write(b"x\n")

        thread = threading.Thread(target=write)
        thread.start()
        try:
            yield
        finally:
            is_done.set()
            thread.join()
            process.kill()


@contextlib.contextmanager
def application(cluster):
    """Runs `CONSUMER`."""
    command = [clients.python(), "-c", CONSUMER, cluster.environment["OTTLA_BOOTSTRAP"]]
    with subprocess.Popen(command, stdout=subprocess.PIPE, env=clients.python_environment()) as process:
        try:
            yield process
        finally:
            process.kill()


def with_orders(cluster):
    cluster.start(3, CONFIGS).run("topic create orders -p 12 -r 3")
    cluster.environment["OTTLA_BOOTSTRAP"] = ",".join(node.address for node in cluster.nodes)


def test_rolling_restart_leaves_no_warning(cluster):
    with_orders(cluster)
    with producer(cluster), application(cluster) as consumer:
        assert consumer.stdout.readline() == b"x\n"

        for node in cluster.nodes:
            cluster.run(f"health --url {node.http} --safe-to-stop --wait 90s")
            node.stop()
            node.start()
            cluster.run(f"health --url {node.http} --in-sync --wait 90s")

        expect_quiet(cluster)
        assert consumer.poll() is None


def test_rebalances_of_replicas_and_of_a_group_leave_no_warning(cluster):
    with_orders(cluster)
    with producer(cluster), application(cluster) as consumer:
        assert consumer.stdout.readline() == b"x\n"

        cluster.add(CONFIGS)
        cluster.run("cluster rebalance")
        until("the new broker has replicas", lambda: cluster.json("cluster")["brokers"][3]["replicas"] > 0)

        with application(cluster):
            expect_quiet(cluster)
        assert consumer.poll() is None
