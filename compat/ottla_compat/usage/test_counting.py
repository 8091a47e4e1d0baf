"""The rows of `ottla topic usage` add up to a topic's byte counters, and only an unused topic is idle."""

import collections
import json
import pathlib
import re
import subprocess

import pytest

from ottla_compat.console.node import CONFIGS, TIMEOUT_S, Node, until
from ottla_compat.lib import broker, clients, cluster, javatools, messages, wire

pytestmark = pytest.mark.ottla_only

COUNTERS = {"writer": "bytesin", "reader": "bytesout"}
LINE_COUNT = 200


def report(node, *arguments):
    return json.loads(node.run(*arguments, "--json"))


def users(node, topic):
    return report(node, "topic", "usage", topic)["users"]


def idle_topics(node, period):
    return node.run("topic", "list", "--idle", period, "--names-only").split()


def bytes_of_rows(node, topic):
    """Returns the bytes of the topic's rows in the whole cluster, by role."""
    totals = collections.Counter()
    for user in users(node, topic):
        totals[user["role"]] += user["bytes"]
    return totals


def bytes_of_counters(node, topic):
    """Returns Kafka's byte counters of the topic since the start of the node, by role."""
    metrics = node.get("/metrics").decode()
    totals = collections.Counter()
    for role, name in COUNTERS.items():
        values = re.findall(rf'brokertopicmetrics_{name}_total{{topic="{topic}"}} (\d+)', metrics)
        totals[role] = sum(map(int, values))
    return totals


def write_and_read(client, address, work_dir):
    lines = pathlib.Path(work_dir, "lines")
    lines.write_text("".join(f"{client} {number}\n" for number in range(LINE_COUNT)))
    assert clients.execute(client, "produce", address, "orders", file=str(lines), codec="lz4") is None
    assert clients.execute(client, "consume", address, "orders", count=LINE_COUNT, out=f"{lines}.out") is None


@pytest.mark.compat
def test_rows_and_totals_equal_the_counters_and_a_new_topic_has_no_history(work_dir):
    with Node(work_dir) as node:
        node.create_topic("orders")
        write_and_read("kcat", node.address, work_dir)

        counters = bytes_of_counters(node, "orders")
        assert counters["writer"] > 0 and counters["reader"] > 0
        until(lambda: bytes_of_rows(node, "orders") == counters, "the rows equal the counters")
        total = {
            "principal": "User:ANONYMOUS",
            "bytes_in": counters["writer"],
            "bytes_out": counters["reader"],
            "cross_zone_bytes": 0,
            "stored_bytes": counters["writer"],
        }
        until(lambda: report(node, "usage")["items"] == [total], "the totals equal the counters")

        node.run("topic", "delete", "orders", "--yes")
        node.create_topic("orders")
        assert users(node, "orders") == []


@pytest.mark.compat
def test_consumer_that_waits_on_an_empty_topic_keeps_it_from_being_idle(work_dir):
    with Node(work_dir) as node:
        node.create_topic("awaited")
        # Java's consumer has a fetch session, so only its first fetch names the topic.
        command = [*javatools.jvm(), "org.apache.kafka.tools.consumer.ConsoleConsumer"]
        command += ["--bootstrap-server", node.address, "--topic", "awaited", "--group", "waiting"]
        consumer = subprocess.Popen(command, stdin=subprocess.DEVNULL)
        node.clients.append(consumer)
        until(lambda: [user["groups"] for user in users(node, "awaited")] == [["waiting"]], "it reads")

        # This topic is used after the consumer's first fetch, so it would be the second to become idle.
        node.create_topic("abandoned")
        node.produce("abandoned", [(None, "last")])
        until(lambda: idle_topics(node, "2s") == ["abandoned"], "only the abandoned topic is idle")

        consumer.kill()
        until(lambda: idle_topics(node, "1s") == ["abandoned", "awaited"], "both topics are idle")


@pytest.mark.compat
def test_topic_is_unknown_if_the_history_is_shorter_than_the_period(work_dir):
    with Node(work_dir) as node:
        node.create_topic("unused")

        usage = report(node, "topic", "usage", "unused")
        assert usage["usage"] == "unknown" and usage["gaps"]
        assert idle_topics(node, "30d") == []


@pytest.mark.full
def test_rows_add_up_across_leader_changes_and_clean_restarts(work_dir):
    configs = {**CONFIGS, "ottla.usage.retention.days": "35"}
    with cluster.Cluster(work_dir, [("ottla", cluster.BOTH_ROLES)] * 3, configs) as members:
        assert members.start() is not None
        Node.attach(members.nodes[1]).create_topic("orders", replicas=3)
        before_restarts = collections.Counter()

        def is_in_sync(topic):
            views = [cluster.partitions(member.address, topic) for member in members.brokers]
            return all(view and len(view[0][2]) == 3 for view in views)

        def rows_equal_counters():
            nodes = [Node.attach(member) for member in members.brokers]
            counters = sum((bytes_of_counters(node, "orders") for node in nodes), before_restarts)
            return bytes_of_rows(nodes[0], "orders") == counters

        for client in ("java", "confluent-kafka", "franz-go"):
            write_and_read(client, members.nodes[1].address, work_dir)
            until(rows_equal_counters, f"the rows include {client}")

            leader = members.nodes[cluster.partitions(members.nodes[1].address, "orders")[0][0]]
            before_restarts += bytes_of_counters(Node.attach(leader), "orders")
            leader.stop()
            leader.start()
            until(lambda: is_in_sync("orders"), "the former leader is in sync")
            until(rows_equal_counters, f"the rows of {client} have survived the restart")

        rows = users(Node.attach(members.nodes[1]), "orders")
        assert [row["role"] for row in rows if row["bytes"] > 0] == ["writer"] * 3 + ["reader"] * 3


def log_in(address, user):
    connection = messages.Connection(address, TIMEOUT_S, client_id=user)
    connection.request("SaslHandshake", 1, Mechanism="PLAIN")
    response = connection.request("SaslAuthenticate", 1, AuthBytes=f"\0{user}\0secret".encode())
    assert response["ErrorCode"] == wire.NONE
    return connection


def produce_as(connection, topic, client_ids):
    """Sends one record with each client id."""
    body = wire.produce_body(topic, 0, wire.batch([b"x"]), acks=1)
    connection.send(b"".join(wire.request(wire.PRODUCE, 7, body, client_id=name) for name in client_ids))
    for _ in client_ids:
        reader = wire.Reader(connection.receive())
        reader.i32()
        assert wire.read_produced(reader)[0] == wire.NONE


@pytest.mark.full
def test_tenant_with_100_000_client_ids_displaces_no_other(work_dir):
    tenants = f"127.0.0.1:{broker.free_port()}"
    passwords = " ".join(f'user_{user}="secret"' for user in ("early", "late", "mallory"))
    configs = {
        **CONFIGS,
        "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,TENANTS:SASL_PLAINTEXT",
        "sasl.enabled.mechanisms": "PLAIN",
        "listener.name.tenants.plain.sasl.jaas.config": (
            f"org.apache.kafka.common.security.plain.PlainLoginModule required {passwords};"
        ),
    }
    # Digits would be replaced by `*`, and all ids would share one row.
    to_letters = str.maketrans("0123456789", "ghijklmnop")

    with cluster.Cluster(work_dir, [("ottla", cluster.BOTH_ROLES)], configs) as members:
        member = members.nodes[1]
        member.more_listeners = [f"TENANTS://{tenants}"]
        assert members.start() is not None
        node = Node.attach(member)
        for topic in ("orders", "flooded", "overflowed"):
            node.create_topic(topic)
            node.produce(topic, [(None, "first")])

        with log_in(tenants, "early") as connection:
            produce_as(connection, "orders", ["checkout"])

        resident_kib = []
        with log_in(tenants, "mallory") as connection:
            for first in range(0, 100_000, 200):
                client_ids = [str(number).translate(to_letters) for number in range(first, first + 200)]
                produce_as(connection, "flooded", client_ids)
                resident_kib.append(member.rss_kib())
            produce_as(connection, "overflowed", ["one-more"])

        with log_in(tenants, "late") as connection:
            produce_as(connection, "orders", ["returns"])

        def clients_of(topic):
            return {(user["principal"], user["client"]) for user in users(node, topic)}

        assert clients_of("orders") >= {("User:early", "checkout"), ("User:late", "returns")}
        assert ("User:mallory", "(other)") in clients_of("overflowed")
        assert len(clients_of("flooded")) <= 20_000
        batch_size = len(wire.batch([b"x"]))
        flood = [user["bytes"] for user in users(node, "flooded") if user["principal"] == "User:mallory"]
        assert sum(flood) == 100_000 * batch_size
        # The table is full long before the second half, whose rows would take more than 300 bytes each.
        assert resident_kib[-1] - resident_kib[len(resident_kib) // 2] < 15_000
