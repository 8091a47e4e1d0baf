"""The remedies of the findings about requests that fail."""

import contextlib
import os
import threading

import pytest

pytestmark = [pytest.mark.full, pytest.mark.ottla_only]


@contextlib.contextmanager
def repeating(action):
    """Keeps calling `action` on another thread."""
    is_done = threading.Event()

    def repeat():
        while not is_done.wait(0.1):
            action()

    thread = threading.Thread(target=repeat)
    thread.start()
    try:
        yield
    finally:
        is_done.set()
        thread.join()


def test_size_limit_of_a_rejected_producer_is_raised(cluster):
    cluster.start().run("topic create orders --config max.message.bytes=1000")
    with cluster.load("orders", 30000):
        finding = cluster.finding("rejected_requests")
        assert 'for topic "orders" are rejected with MESSAGE_TOO_LARGE' in finding["summary"]
        cluster.follow(finding, "topic alter", SIZE=10000)
        cluster.expect_gone(finding)


def test_topic_that_stays_unknown_is_created(cluster):
    with cluster.start().load("orders", 1000):
        finding = cluster.finding("rejected_requests")
        cluster.follow(finding, "topic create")
        cluster.expect_gone(finding)


def test_denied_producer_is_allowed(cluster):
    node = cluster.add({"ottla.monitor.interval.ms": 500}, ["--secure"])
    cluster.environment["OTTLA_COMMAND_CONFIG"] = os.path.join(node.data, "client.properties")
    del cluster.environment["OTTLA_BOOTSTRAP"]
    cluster.run("topic create orders")
    cluster.run("user create eve", "s3cret\n")
    cluster.run("acl add eve --operation describe --topic orders")
    cluster.run("acl add eve --producer --topic other")
    eve = {"OTTLA_SASL_USER": "eve", "OTTLA_SASL_PASSWORD": "s3cret"}

    with repeating(lambda: cluster.attempt("produce orders --client-id shop", "a\n", **eve)):
        finding = cluster.finding("denied_requests")
        assert finding["subject"] == {"type": "client", "name": "shop"}
        assert "denied_requests" not in cluster.attempt("diagnose --json", **eve).stdout
        cluster.follow(finding, "acl add")
        cluster.expect_gone(finding)


def test_writes_fail_until_the_missing_replica_returns(cluster):
    cluster.start(3).run("topic create orders --replica-assignment 1:3 --config min.insync.replicas=2")
    cluster.nodes[2].kill()
    with cluster.load("orders", 1000):
        finding = cluster.finding("failing_requests")
        assert "NOT_ENOUGH_REPLICAS" in finding["summary"]
        assert "min.insync.replicas" in cluster.follow(finding, "topic describe")
        cluster.nodes[2].start()
        cluster.expect_gone(finding)
