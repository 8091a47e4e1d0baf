"""Prometheus scrapes three nodes with several shards, and runs the dashboard and the alerts of `deploy/`.

The tests share one cluster, and each leaves it healthy.
"""

import json
import math
import os
import re
import subprocess

import pytest

from ottla_compat.lib import broker, cluster, messages, paths, wire
from ottla_compat.monitoring.prometheus import DEPLOY, JOB, RULES, Prometheus

pytestmark = [pytest.mark.compat, pytest.mark.ottla_only]

TIMEOUT_S = 90
PARTITION_COUNT = 6
GROUPS = [f"group-{index}" for index in range(6)]
CONFIGS = {
    "ottla.monitor.interval.ms": "500",
    "offsets.topic.num.partitions": "6",
    "replica.high.watermark.checkpoint.interval.ms": "500",
    "broker.heartbeat.interval.ms": "500",
    "leader.imbalance.check.interval.seconds": "1",
}
# The alerts that the tests provoke.
ALERTS = {
    "OttlaOfflinePartitions",
    "OttlaNoActiveController",
    "OttlaUnderMinIsrPartitions",
    "OttlaUnderReplicatedPartitions",
    "OttlaLogDirectoryOffline",
    "OttlaNodeDown",
    "OttlaConsumerGroupLag",
}
# The series that exactly one node must emit.
CLUSTER_SERIES = '{__name__=~"kafka_(brokers|broker_info|topic_.*|consumer.*)|ottla_group_.*"}'


def eventually(description, observe, expected=True):
    """Polls until `observe()` returns `expected`."""
    if cluster.wait(lambda: observe() == expected, TIMEOUT_S) is None:
        assert observe() == expected, description


class Setup:
    """The nodes and their Prometheus. Node 3 has a second log directory."""

    def __init__(self, directory):
        self.cluster = cluster.Cluster(directory, [("ottla", cluster.BOTH_ROLES)] * 3, CONFIGS)
        self.nodes = self.cluster.nodes
        for node in self.nodes.values():
            node.configs["ottla.http.listener"] = f"127.0.0.1:{broker.free_port()}"
            node.configs["ottla.mirror.config.dir"] = directory
            node.configs["ottla.iceberg.warehouse.url"] = f"file://{directory}"
        self.second_dir = os.path.join(self.nodes[3].directory, "second")
        self.nodes[3].configs["log.dirs"] = f"{self.nodes[3].data},{self.second_dir}"
        targets = [node.configs["ottla.http.listener"] for node in self.nodes.values()]
        self.prometheus = Prometheus(os.path.join(directory, "prometheus"), targets)

    def create_topic(self, name, *options):
        command = [paths.ottla_binary(), "topic", "create", name, "-b", self.cluster.addresses, *options]
        subprocess.run(command, check=True, capture_output=True)
        eventually(f"{name} has leaders", lambda: min(self.leaders(name).values(), default=-1) > 0)

    def leaders(self, topic):
        partitions = cluster.partitions(self.cluster.running[0].address, topic)
        return {index: leader for index, (leader, _, _) in partitions.items()}

    def on_leader(self, topic, partition, call):
        """Repeats `call(connection)` on the leader until the error, its first result, is `NONE`."""
        results = []

        def attempt():
            if node := self.nodes.get(self.leaders(topic).get(partition)):
                with wire.Connection(node.address, timeout=60) as connection:
                    results.append(call(connection))
                return results[-1][0] == wire.NONE

        assert cluster.wait(attempt, TIMEOUT_S) is not None, results[-1:]
        return results[-1]

    def produce(self, topic, partition, count):
        """Produces one batch of `count` records. Returns its size in bytes."""
        batch = wire.batch([b"record"] * count)
        self.on_leader(topic, partition, lambda it: wire.produce(it, topic, partition, batch))
        return len(batch)

    def commit(self, group, topic, offsets):
        """Commits `{partition: offset}` for a group without members."""
        partitions = [{"PartitionIndex": index, "CommittedOffset": at} for index, at in offsets.items()]

        def attempt():
            with messages.Connection(self.cluster.running[0].address) as connection:
                node = self.nodes.get(connection.request("FindCoordinator", 3, Key=group)["NodeId"])
            if node:
                with messages.Connection(node.address) as connection:
                    topics = [{"Name": topic, "Partitions": partitions}]
                    response = connection.request("OffsetCommit", 8, GroupId=group, Topics=topics)
                return not any(result["ErrorCode"] for result in response["Topics"][0]["Partitions"])

        assert cluster.wait(attempt, TIMEOUT_S) is not None, f"{group} cannot commit"

    def expect_alerts(self, *names):
        """Waits until exactly these of the provoked alerts fire."""
        eventually("the alerts", lambda: self.prometheus.firing() & ALERTS, set(names))

    def expect_healthy(self):
        """Waits until all replicas are in sync, all leaders are the preferred ones, and no alert fires."""
        for query, expected in [
            ("sum(up)", 3),
            ("kafka_brokers", 3),
            ("sum(kafka_topic_partition_under_replicated_partition)", 0),
            ("min(kafka_topic_partition_leader_is_preferred)", 1),
        ]:
            eventually(query, lambda: self.prometheus.values(query), [expected])
        self.expect_alerts()

    def expect_each_series_once(self):
        """Waits until every offset and lag of `orders` is present, and no series comes from two nodes."""
        for name, count in [
            ("kafka_topic_partition_current_offset", PARTITION_COUNT),
            ("kafka_topic_partition_leader", PARTITION_COUNT),
            ("kafka_consumergroup_lag", PARTITION_COUNT * len(GROUPS)),
            ("kafka_consumergroup_lag_sum", len(GROUPS)),
        ]:
            eventually(name, lambda: len(self.prometheus.values(f'{name}{{topic="orders"}}')), count)
        lags = 'kafka_consumergroup_lag_sum{topic="orders"}'
        eventually(lags, lambda: self.prometheus.values(lags), [PARTITION_COUNT * 7] * len(GROUPS))
        eventually("series from several nodes", self._duplicates, [])

    def _duplicates(self):
        series = [labels | {"instance": ""} for labels, _ in self.prometheus.query(CLUSTER_SERIES)]
        return [labels for labels in series if series.count(labels) > 1]


@pytest.fixture(scope="module")
def setup(tmp_path_factory):
    """A healthy cluster. Each of `GROUPS` has read 3 of the 10 records in each partition of `orders`."""
    setup = Setup(tmp_path_factory.mktemp("monitoring"))
    with setup.cluster, setup.prometheus:
        assert setup.cluster.start() is not None
        setup.create_topic("orders", "-p", str(PARTITION_COUNT), "-r", "3")
        for partition in range(PARTITION_COUNT):
            setup.produce("orders", partition, 10)
        for group in GROUPS:
            setup.commit(group, "orders", dict.fromkeys(range(PARTITION_COUNT), 3))
        setup.expect_healthy()
        yield setup


def test_byte_and_message_counters_equal_what_was_sent(setup):
    def total(name, labels):
        return setup.prometheus.values(f"sum(kafka_server_brokertopicmetrics_{name}_total{{{labels}}})")

    setup.create_topic("counted", "-p", str(PARTITION_COUNT), "-r", "3")
    counts = range(1, 31)
    size = sum(setup.produce("counted", count % PARTITION_COUNT, count) for count in counts)
    for partition in range(PARTITION_COUNT):
        setup.on_leader("counted", partition, lambda it: wire.fetch(it, "counted", partition, 0))
    for name, expected in [("messagesin", sum(counts)), ("bytesin", size), ("bytesout", size)]:
        eventually(name, lambda: total(name, 'topic="counted"'), [expected])
        # The series without a topic is the total of all topics.
        eventually(f"the total of {name}", lambda: total(name, 'topic=""') == total(name, 'topic!=""'))
    offsets = 'sum(kafka_topic_partition_current_offset{topic="counted"})'
    eventually(offsets, lambda: setup.prometheus.values(offsets), [sum(counts)])


def test_every_dashboard_query_returns_data(setup):
    dashboard = json.loads((DEPLOY / "grafana" / "ottla.json").read_text())
    variables = [variable for variable in dashboard["templating"]["list"] if variable["type"] == "query"]
    values = {variable["name"]: variable.get("allValue", JOB) for variable in variables}
    values["__rate_interval"] = "2m"
    queries = [target["expr"] for panel in dashboard["panels"] for target in panel.get("targets", [])]
    for variable in variables:
        series, label = re.fullmatch(r"label_values\((.+), (\w+)\)", variable["query"]).groups()
        # `vector(1)` matches, and so removes, a result that lacks the label.
        queries.append(f"count by ({label}) ({series}) unless on ({label}) vector(1)")
    assert len(queries) > 30

    def without_data():
        # Rates and quantiles need requests between two scrapes.
        setup.produce("traffic", 0, 1)
        expanded = [re.sub(r"\$([a-z_]+)", lambda name: values[name[1]], query) for query in queries]
        return [query for query in expanded if all(map(math.isnan, setup.prometheus.values(query)))]

    setup.create_topic("traffic", "-r", "3", "--config", "flush.messages=1")
    eventually("queries without data", without_data, [])


def test_every_alert_rule_evaluates_and_reads_existing_metrics(setup, work_dir):
    with broker.Broker("ottla", work_dir, broker.free_port()) as source:
        with open(os.path.join(setup.cluster.directory, "prod.properties"), "w") as file:
            file.write(f"bootstrap.servers={source.address}\n")
        for line in (
            f"topic create copied -b {source.address}",
            f"mirror start prod --topic copied -b {setup.cluster.addresses}",
            f"table start orders --mode bytes -b {setup.cluster.addresses}",
        ):
            subprocess.run([paths.ottla_binary(), *line.split()], check=True, capture_output=True)
    names = set(re.findall(r"\b(?:kafka|ottla|process)_\w+", RULES.read_text()))
    eventually("unknown metrics", lambda: {name for name in names if not setup.prometheus.query(name)}, set())
    rules = [rule for group in setup.prometheus.api("rules")["groups"] for rule in group["rules"]]
    assert {rule["name"]: rule.get("lastError") for rule in rules if rule["health"] != "ok"} == {}


def test_lag_alert_fires_and_clears(setup):
    setup.create_topic("backlog", "-r", "3")
    setup.produce("backlog", 0, 10_500)
    setup.commit("slow", "backlog", {0: 0})
    setup.expect_alerts("OttlaConsumerGroupLag")
    setup.commit("slow", "backlog", {0: 10_500})
    setup.expect_alerts()


def test_node_failures_fire_alerts_and_each_series_still_comes_from_one_node(setup):
    failed = setup.cluster.leader()
    setup.create_topic("alone", "--replica-assignment", str(failed.node_id))
    setup.create_topic("strict", "-r", "3", "--config", "min.insync.replicas=3")
    setup.expect_each_series_once()

    failed.kill()
    setup.expect_alerts(
        "OttlaNodeDown",
        "OttlaOfflinePartitions",
        "OttlaUnderReplicatedPartitions",
        "OttlaUnderMinIsrPartitions",
    )
    setup.expect_each_series_once()
    leader = 'kafka_topic_partition_leader{topic="alone"}'
    eventually(leader, lambda: setup.prometheus.values(leader), [-1])

    second = setup.cluster.running[0]
    second.kill()
    eventually("the quorum is lost", lambda: "OttlaNoActiveController" in setup.prometheus.firing())

    failed.launch()
    second.launch()
    setup.expect_healthy()
    setup.expect_each_series_once()


def test_offline_log_directory_alert_fires_and_clears(setup):
    setup.create_topic("spread", "-p", str(PARTITION_COUNT), "-r", "3")
    for partition in range(PARTITION_COUNT):
        setup.produce("spread", partition, 1)
    os.rename(setup.second_dir, f"{setup.second_dir}-removed")
    # The next checkpoint of the new high watermarks fails.
    for partition in range(PARTITION_COUNT):
        setup.produce("spread", partition, 1)
    eventually("the alert fires", lambda: "OttlaLogDirectoryOffline" in setup.prometheus.firing())

    setup.nodes[3].stop()
    os.rename(f"{setup.second_dir}-removed", setup.second_dir)
    setup.nodes[3].launch()
    setup.expect_healthy()
