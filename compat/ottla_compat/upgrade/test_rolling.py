"""A rolling upgrade of three nodes under load, from the old binary to the one under test.

The nodes are replaced one at a time, as in docs/guide/operations.md, and then the feature levels are raised.
An idempotent Java producer writes throughout, and four more clients send, poll and commit offsets in groups,
with and without transactions (`lib/workload.py`). Every acknowledged record must be present once and in
order, the history must have no anomaly, and the replicas must be equal.
"""

import contextlib
import os
import subprocess
import time

import pytest

from ottla_compat.cluster_faults import scenario
from ottla_compat.lib import broker, cluster, history, paths, workload

pytestmark = [pytest.mark.full, pytest.mark.ottla_only]

RECORDS_PER_SECOND = 200
CONFIGS = {"min.insync.replicas": "2"}
TIMEOUT_S = 180
# The minimum work of each client between two restarts.
OPERATIONS, OPERATIONS_PER_STAGE = ("acked", "offsets committed", "transactions committed"), 8


class JoinedNode(broker.Broker):
    """A node without a config file."""

    def __init__(self, directory, port, seed):
        super().__init__("ottla", directory, port)
        self.seed, self.binary, self.configs = seed, None, broker.MANY_SHARDS | CONFIGS

    def _ottla_command(self):
        command = [self.binary, "serve", "--data-dir", self.data, "--listen", self.address]
        configs = [f"--set={name}={value}" for name, value in self.configs.items()]
        return [*command, *(["--join", self.seed] if self.seed else []), *configs], dict(os.environ)


def joined_nodes(directory):
    """Returns three nodes, of which two join the first."""
    first = JoinedNode(os.path.join(directory, "first"), broker.free_port(), None)
    others = (os.path.join(directory, name) for name in ("second", "third"))
    return [first, *(JoinedNode(path, broker.free_port(), first.address) for path in others)]


def configured_nodes(directory):
    return cluster.Cluster(directory, [("ottla", cluster.BOTH_ROLES)] * 3, CONFIGS).brokers


def stored_id(node):
    with open(os.path.join(node.data, "meta.properties")) as file:
        return next(int(line.split("=")[1]) for line in file if line.startswith("node.id="))


def quorum_leader(nodes):
    """Returns the ID of the active controller, or `None` unless all nodes are voters and caught up."""
    for node_id, node in nodes.items():
        described = cluster._quorum(f"127.0.0.1:{node.port + 1}")
        if described and described[3] == dict.fromkeys(nodes, described[2]):
            return node_id
    return None


class Upgrade:
    def __init__(self, nodes, work, checks):
        self.nodes, self.work, self.checks = nodes, work, checks
        self.addresses = ",".join(node.address for node in nodes.values())

    def expect_success(self, what, *arguments):
        command = [paths.ottla_binary(), *arguments]
        done = subprocess.run(command, capture_output=True, text=True, timeout=2 * TIMEOUT_S)
        self.checks.expect(what, done.returncode == 0, done.stdout + done.stderr)

    def wait_for_load(self, stage):
        """Waits until all replicas are in sync, and every client has worked with this mix of versions."""
        began = time.monotonic_ns()

        def has_progressed():
            progress = self.work.progress(began, time.monotonic_ns())
            counts = (done[name] for _, done, _ in progress for name in OPERATIONS if name in done)
            return min(counts) >= OPERATIONS_PER_STAGE

        def is_healthy():
            return scenario.is_healthy(self.nodes) and quorum_leader(self.nodes)

        assert self.checks.expect(f"{stage}: all replicas are in sync", cluster.wait(is_healthy, TIMEOUT_S))
        self.checks.expect(f"{stage}: every client makes progress", cluster.wait(has_progressed, TIMEOUT_S))

    def replace(self, node_id):
        """Restarts a node with the new binary, and waits until the next one may be stopped."""
        node = self.nodes[node_id]
        process = node.process
        node.stop()
        self.checks.expect(f"node {node_id} stops cleanly", process.returncode == 0, node._log_tail())
        node.binary = paths.ottla_binary()
        http_address = f"127.0.0.1:{broker.free_port()}"
        node.configs["ottla.http.listener"] = http_address
        node.start()
        self.wait_for_load(f"node {node_id} is upgraded")
        probe = ["health", "--safe-to-stop", "--wait", str(TIMEOUT_S), "--url", http_address]
        self.expect_success(f"node {node_id} is safe to stop", *probe)
        self.expect_success("`ottla group list` works", "group", "list", "-b", self.addresses)


@pytest.mark.parametrize(
    "create_nodes, is_controller_first",
    [pytest.param(joined_nodes, True, id="join"), pytest.param(configured_nodes, False, id="config-files")],
)
def test_rolling_upgrade_loses_nothing(create_nodes, is_controller_first, old_binary, checks, work_dir):
    check = checks.expect_no_problem
    with contextlib.ExitStack() as cleanup:
        members = create_nodes(work_dir)
        for node in members:
            node.binary = old_binary
            node.launch()
            cleanup.callback(node.kill)
        assert cluster.wait(lambda: all(cluster.brokers(it.address) == [1, 2, 3] for it in members), 120)
        nodes = {stored_id(node): node for node in members}
        for topic, partitions in scenario.TOPICS.items():
            history.create_topic(nodes[1].address, topic, partitions, 3)
        addresses = ",".join(node.address for node in members)
        work = workload.Workload(addresses, work_dir)
        cleanup.callback(work.kill)
        topic, partitions = scenario.TOPIC, scenario.PARTITIONS
        producer = history.JavaProducer(addresses, topic, partitions, RECORDS_PER_SECOND, work_dir)
        cleanup.callback(producer.process.kill)
        producer.wait_for_first(TIMEOUT_S)

        upgrade = Upgrade(nodes, work, checks)
        upgrade.wait_for_load("before the upgrade")
        began, leader = time.monotonic_ns(), quorum_leader(nodes)
        order = sorted(nodes, key=lambda node_id: node_id == leader, reverse=is_controller_first)
        for node_id in order:
            upgrade.replace(node_id)
        if create_nodes is joined_nodes:
            members[0].seed = addresses
            upgrade.replace(stored_id(members[0]))
        raise_levels = ["cluster", "upgrade", "--release-version", "4.4", "-b", addresses]
        upgrade.expect_success("the feature levels are raised", *raise_levels)
        upgrade.wait_for_load("with the new feature levels")
        upgrade.expect_success("`ottla cluster` finds no problem", "cluster", "-b", addresses)
        ended = time.monotonic_ns()

        check("the producer finishes", producer.end())
        check("no send failed", "; ".join(result.error for result in producer.lost()[:3]))
        total, problems = history.check(nodes, topic, partitions, [producer])
        check(f"{total} acknowledged records are present once and in order", "; ".join(problems[:5]))
        scenario.check_history(check, work, began, ended)
        cluster.wait(lambda: scenario.is_healthy(nodes), TIMEOUT_S)
        for node in members:
            node.stop()
        check("all replicas hold the same bytes", ", ".join(scenario.different_replicas(nodes)))
