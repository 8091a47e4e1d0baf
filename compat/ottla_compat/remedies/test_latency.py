"""The findings about latency, and their remedies. strace delays the system calls of a node."""

import contextlib
import os
import subprocess

import pytest

from ottla_compat.lib import paths
from ottla_compat.remedies.test_storage import start_tiered, upload

pytestmark = [pytest.mark.full, pytest.mark.ottla_only]


@contextlib.contextmanager
def running(*command):
    with subprocess.Popen(command, stdout=subprocess.DEVNULL) as process:
        try:
            yield
        finally:
            process.kill()


def delayed(node, calls, delay_ms):
    options = f"-f -qq -o {os.devnull} -e trace={calls} -e inject={calls}:delay_enter={delay_ms * 1000}"
    return running("strace", *options.split(), "-p", str(node.process.pid))


def test_writes_bypass_a_follower_with_a_slow_disk(cluster):
    cluster.start(3, {"ottla.failure.detection.ms": 0})
    cluster.run("topic create orders --replica-assignment 1:2:3")

    with cluster.load("orders", 1000), delayed(cluster.nodes[2], "pwrite64,pwritev,pwritev2", 600):
        symptom = cluster.finding("slow_requests")
        assert "orders" in " ".join(symptom["evidence"])

        disk = cluster.finding("slow_disk")
        follower = cluster.finding("slow_follower")
        assert disk["subject"] == follower["subject"] == {"type": "broker", "name": 3}
        assert cluster.finding("overloaded_broker")["subject"] == disk["subject"]

        causes = cluster.json("diagnose")["findings"]
        assert [cause["kind"] for cause in causes if cause["severity"] != "notice"] == ["slow_disk"]

        cluster.follow(disk, "cluster maintenance")
        cluster.expect_gone(symptom)
        cluster.expect_gone(follower)

    cluster.expect_gone(disk)


def test_unreadable_bucket_is_reported_until_it_can_be_read(cluster):
    node, objects = start_tiered(cluster)
    upload(cluster, objects)

    # A link to itself cannot be opened even by root, and does not count as a missing object.
    first = objects()[0]
    os.rename(first, f"{cluster.directory}/intact")
    os.symlink(first, first)

    with running(paths.ottla_binary(), "consume", "orders", "-b", node.address):
        finding = cluster.finding("remote_reads_failing")
        assert "The reads are for orders." in finding["evidence"]

    os.replace(f"{cluster.directory}/intact", first)
    cluster.run("consume orders")
    cluster.expect_gone(finding)
