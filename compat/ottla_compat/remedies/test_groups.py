"""The remedies of the findings about groups, queues and clients."""

import contextlib
import os
import subprocess
import urllib.request

import pytest

from ottla_compat.lib import clients, wire
from ottla_compat.remedies.incident import until

pytestmark = [pytest.mark.full, pytest.mark.ottla_only]

# A group id that a shell would split.
GROUP = "billing eu"


@contextlib.contextmanager
def application(cluster, on_failure):
    """Runs `consumer.py`, and kills it at the end, so that it remains a member for its session timeout."""
    script = os.path.join(os.path.dirname(__file__), "consumer.py")
    command = [clients.python(), script, cluster.nodes[0].address, GROUP, on_failure]
    with subprocess.Popen(command, stdout=subprocess.PIPE, env=clients.python_environment()) as process:
        try:
            yield process
        finally:
            process.kill()


def with_orders(cluster, records):
    cluster.start().run("topic create orders --partitions 1")
    cluster.run("produce orders", records)


def page(cluster, path):
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    with opener.open(f"http://{cluster.nodes[0].http}{path}", timeout=30) as response:
        return response.read().decode()


def skip_poison(cluster, finding, offset):
    path = f"/topics/orders/records/0/{offset}"
    assert finding["record"] == {"topic": "orders", "partition": 0, "offset": offset}
    assert "poison" in page(cluster, path)
    assert cluster.follow(finding, "consume") == "poison\n"
    cluster.follow(finding, "group reset")
    with application(cluster, "retry") as restarted:
        assert restarted.stdout.readline() == b"after\n"
        cluster.expect_gone(finding)


def test_stalled_consumer_skips_its_record(cluster):
    with_orders(cluster, "a\nb\npoison\nafter\n")
    with application(cluster, "retry"):
        finding = cluster.finding("stalled_consumer")
        assert 'href="/topics/orders/records/0/2"' in page(cluster, "/diagnosis")
        assert "/topics/orders/records/0/2" in cluster.attempt("diagnose").stdout
        for wait in ("", "--wait 1s"):
            refused = cluster.attempt(f"group reset '{GROUP}' --topic orders --to-latest {wait}")
            assert refused.returncode == 1 and "has members" in refused.stderr
    skip_poison(cluster, finding, 2)


def test_consumer_that_never_committed_skips_its_first_record(cluster):
    with_orders(cluster, "poison\nafter\n")
    with application(cluster, "retry"):
        finding = cluster.finding("never_committed")
    assert finding["severity"] == "warning"
    skip_poison(cluster, finding, 0)


@pytest.mark.parametrize("before", ["a\n", ""], ids=["committed", "never-committed"])
def test_crash_looping_consumer_skips_its_record(cluster, before):
    with_orders(cluster, f"{before}poison\nafter\n")
    with application(cluster, "restart"):
        finding = until(
            "the loop names a record", lambda: (it := cluster.finding("rebalance_loop")).get("record") and it
        )
    skip_poison(cluster, finding, before.count("\n"))


def test_inactive_group_is_deleted(cluster):
    with_orders(cluster, "a\n")
    cluster.run(f"group reset '{GROUP}' --topic orders --to-earliest")
    with cluster.load("orders", 1000):
        finding = cluster.finding("inactive_group")
        cluster.follow(finding, "group delete")
        cluster.expect_gone(finding)


@pytest.mark.parametrize("limit", ["retention.bytes=10000", "retention.ms=20000"])
def test_retention_is_raised_for_unread_records(cluster, limit):
    cluster.start().run(f"topic create orders --partitions 1 --config {limit}")
    cluster.run("produce orders", ("x" * 99 + "\n") * 90)
    cluster.run("group reset billing --topic orders --to-earliest")
    finding = cluster.finding("retention_risk")
    cluster.follow(finding, "topic alter")
    cluster.expect_gone(finding)


@pytest.mark.parametrize("command", ["group reset", "group delete"])
def test_group_moves_past_lost_records(cluster, command):
    with_orders(cluster, "a\n" * 10)
    cluster.run("group reset billing --topic orders --to-earliest")
    cluster.run("topic delete-records orders --before-offset 5")
    finding = cluster.finding("records_lost")
    cluster.follow(finding, command)
    cluster.expect_gone(finding)


def test_transaction_without_a_coordinator_is_aborted(cluster):
    node = cluster.add({"transaction.partition.verification.enable": "false"})
    cluster.run("topic create orders --partitions 1")
    batch = wire.batch([b"open"], attributes=0x10, producer_id=777, producer_epoch=0, base_sequence=0)
    body = wire.string("app") + wire.produce_body("orders", 0, batch).removeprefix(wire.string(None))
    with wire.Connection(node.address) as connection:
        assert wire.read_produced(connection.call(wire.PRODUCE, 7, body)) == (0, 0)
    cluster.run("produce orders", "after\n")
    finding = cluster.finding("hung_transaction")
    cluster.follow(finding, "txn abort")
    cluster.expect_gone(finding)
    assert cluster.run("consume orders --read-committed") == "after\n"


def test_share_group_gets_another_dead_letter_topic(cluster):
    cluster.add(options=["--release-version", "4.4"])
    cluster.run("topic create jobs")
    cluster.run("topic create dlq.old dlq.new --config errors.deadletterqueue.group.enable=true")
    cluster.run("group alter workers --set errors.deadletterqueue.topic.name=dlq.old")
    cluster.run("topic delete dlq.old")
    cluster.run("produce jobs", "poison\n")
    cluster.run("consume jobs --share-group workers --from beginning --count 1 --reject")
    finding = cluster.finding("dead_letters_blocked")
    cluster.follow(finding, "group alter", TOPIC="dlq.new")
    cluster.expect_gone(finding)


def test_target_of_a_delay_topic_accepts_its_records_again(cluster):
    cluster.start().run("queue delay jobs")
    cluster.run("produce jobs.later -H ottla-delay-ms=5000", "x" * 5000 + "\n")
    cluster.run("topic alter jobs --set max.message.bytes=1000")
    finding = cluster.finding("delay_refused")
    cluster.follow(finding, "topic alter", KEY="max.message.bytes", VALUE=100000)
    cluster.expect_gone(finding)


def test_quota_of_a_throttled_client_is_raised(cluster):
    cluster.start(configs={"quota.window.num": 4}).run("topic create orders")
    cluster.run("quota set --default-client --produce 20000")
    with cluster.load("orders", 30000):
        finding = cluster.finding("throttled_client")
        cluster.follow(finding, "quota set")
        cluster.expect_gone(finding)


def test_user_that_fills_a_budget_is_stopped(cluster):
    node = cluster.add({"ottla.coordinator.memory.max.bytes": 30000}, ["--secure"])
    cluster.environment["OTTLA_COMMAND_CONFIG"] = os.path.join(node.data, "client.properties")
    del cluster.environment["OTTLA_BOOTSTRAP"]
    cluster.run("topic create orders")
    cluster.run("user create eve", "s3cret\n")
    cluster.run("acl add eve --consumer --topic orders --group '*'")

    def create_group(name):
        line = f"group reset {name} --topic orders --to-earliest --timeout 3"
        return cluster.attempt(line, OTTLA_SASL_USER="eve", OTTLA_SASL_PASSWORD="s3cret").returncode == 0

    groups = []
    while create_group(name := f"g{len(groups)}"):
        groups.append(name)
    finding = cluster.finding("budget_full")
    cluster.follow(finding, "acl add")
    cluster.run(f"group delete {' '.join(groups)}")
    assert not create_group("another")
    cluster.expect_gone(finding)
