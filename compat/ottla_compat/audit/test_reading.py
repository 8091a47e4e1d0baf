"""`ottla audit`, `ottla undo` and the diagnosis on one node."""

import json
import select
import struct
import subprocess

import pytest

from ottla_compat.audit import log
from ottla_compat.console.node import TIMEOUT_S, Node, until
from ottla_compat.lib import wire

pytestmark = pytest.mark.ottla_only

INCREMENTAL_ALTER_CONFIGS = 44
TOPIC_RESOURCE = 2


@pytest.fixture
def node(work_dir):
    with Node(work_dir, log.ENABLED) as started:
        log.wait_for_topic(started)
        started.create_topic("orders")
        yield started


def set_config(connection, topic, key, value):
    config = wire.string(key) + b"\0" + wire.string(value)
    resource = struct.pack(">b", TOPIC_RESOURCE) + wire.string(topic) + wire.array([config])
    reader = connection.call(INCREMENTAL_ALTER_CONFIGS, 0, wire.array([resource]) + b"\0")
    assert (reader.i32(), reader.i32(), reader.i16()) == (0, 1, wire.NONE)


def new_values(output):
    return [int(json.loads(line)["changes"][0]["after"]) for line in output.splitlines()]


@pytest.mark.compat
def test_follow_prints_past_and_new_events_once(node):
    def next_value():
        assert select.select([follower.stdout], [], [], TIMEOUT_S)[0], "no event was printed"
        return new_values(follower.stdout.readline())[0]

    node.run("topic", "alter", "orders", "--set", "retention.ms=1001")
    log.wait_for_event(node, "topic.alter")
    command = node.command("audit", "--follow", "--json", "--action=topic.alter")
    follower = subprocess.Popen(command, stdout=subprocess.PIPE, bufsize=0)
    node.clients.append(follower)
    assert next_value() == 1001

    node.create_topic("other")
    node.run("topic", "alter", "orders", "--set", "retention.ms=1002")
    assert next_value() == 1002


@pytest.mark.compat
def test_finding_names_the_latest_change_of_its_topic(node):
    def evidence():
        findings = json.loads(log.attempt(node, "diagnose", "--json").stdout)["findings"]
        return " ".join(line for finding in findings for line in finding["evidence"])

    node.create_topic("target")
    node.run("topic", "alter", "orders", "--set", "ottla.delay.target=target")
    change = log.wait_for_event(node, "topic.alter", "--topic=orders")
    node.create_topic("unrelated")
    node.run("topic", "delete", "target")

    until(lambda: "of the audit log" in evidence(), "a finding names a change")
    assert "User:ANONYMOUS changed topic orders" in evidence()
    assert f"in event {change['id']} of the audit log" in evidence()
    assert "unrelated" not in evidence()


@pytest.mark.compat
def test_undo_never_changes_a_new_topic_with_the_same_name(node):
    node.run("topic", "alter", "orders", "--set", "retention.ms=60000")
    change = log.wait_for_event(node, "topic.alter")
    node.run("topic", "delete", "orders")
    assert "topic orders was deleted since" in log.attempt(node, "undo", change["id"]).stderr

    node.create_topic("orders", configs=[("retention.ms", "60000")])
    assert "topic orders was deleted since" in log.attempt(node, "undo", change["id"], "--force").stderr


@pytest.mark.full
def test_undo_of_a_retention_reports_the_lost_records(node):
    node.produce("orders", [("key", "value")] * 5)
    node.run("topic", "alter", "orders", "--set", "retention.ms=3600000")
    node.delete_records("orders", 3)

    done = log.attempt(node, "undo", log.wait_for_event(node, "topic.alter")["id"])
    assert (done.returncode, "has lost its first 3 records" in done.stderr) == (0, True), done


@pytest.mark.full
def test_undo_of_offsets_needs_an_empty_group(node):
    node.produce("orders", [("key", "value")] * 5)
    node.commit(["billing"], "orders", 4)
    node.commit(["billing"], "orders", 1)
    reset = log.wait_for_event(node, "offsets.reset")

    node.join_idle_member("billing", "orders")
    assert "group billing has members" in log.attempt(node, "undo", reset["id"], "--force").stderr


@pytest.mark.full
def test_undo_restores_the_start_offset_of_a_share_group(node):
    def reset(*target):
        return log.attempt(node, "group", "reset", "workers", "--topic=orders", *target)

    node.produce("orders", [("key", "value")] * 5)
    node.run("consume", "orders", "--share-group=workers", "--from=beginning", "--count=5")
    until(lambda: reset("--to-offset=4").returncode == 0, "the group is empty")
    log.wait_for_event(node, "share-offsets.reset")
    assert reset("--to-offset=1").returncode == 0

    event = log.wait_for_event(node, "share-offsets.reset", "4 -> 1")
    assert "orders-0: 1 -> 4" in node.run("undo", event["id"])
    assert reset("--to-current", "--export").stdout == '"orders",0,4\n'


@pytest.mark.full
def test_search_of_a_long_log_finds_the_latest_events_in_order(node):
    node.create_topic("early")
    with node.connect() as connection:
        for value in range(1, 1001):
            set_config(connection, "orders", "retention.bytes", str(value))
    log.wait_for_event(node, "topic.alter", count=1000)

    for limit in (1, 256, 257, 999, 1000):
        done = log.attempt(node, "audit", "--json", "--action=topic.alter", f"--limit={limit}")
        assert new_values(done.stdout) == list(range(1001 - limit, 1001))
        assert ("earlier events" in done.stderr) == (limit < 1000)

    assert [event["action"] for event in log.events(node, "--topic=early", "--since=1h")] == ["topic.create"]
    assert log.events(node, "--since=0s") == []
    assert "there is no event 0-99999" in log.attempt(node, "undo", "0-99999").stderr


@pytest.mark.full
def test_foreign_record_is_a_gap_and_hostile_names_forge_no_row(node):
    # The topic accepts only the client id of its writers.
    with wire.Connection(node.address, TIMEOUT_S, client_id="ottla-audit") as connection:
        assert wire.produce(connection, log.TOPIC, 1, wire.batch([b"[" * 100_000]))[0] == wire.NONE
    node.commit(["a\n0-1  forged\x1b[2J"], "orders", 4)
    node.commit(["a\n0-1  forged\x1b[2J"], "orders", 1)
    log.wait_for_event(node, "offsets.reset")

    assert log.wait_for_event(node, "gap")["detail"] == "cannot read this record: it is not JSON"
    table = node.run("audit")
    assert len(table.splitlines()) == 1 + len(log.events(node))
    assert "\x1b" not in table


@pytest.mark.full
def test_cluster_without_an_audit_log_names_the_command_that_starts_one(work_dir):
    with Node(work_dir, {"ottla.audit.enable": "false"}) as node:
        command = log.attempt(node, "audit").stderr.split("`")[1]
        node.run(*command.split()[1:])
        log.wait_for_topic(node)
