"""Nodes that hang (SIGSTOP) are fenced within a second or two, and nodes that are only slow are not."""

import contextlib
import subprocess
import sys
import time

import pytest

from ottla_compat.lib import broker, clients, cluster, hangs, history

CONFIGS = {"min.insync.replicas": "2"}
# Far below the session timeout, with a margin for a busy machine. The benchmark has the exact figures.
PAUSE_MAX_S = 5.0
STEADY_S = 600
EARLY_FENCE = "fencing it before its session expires"


@pytest.fixture(autouse=True)
def only_ottla(options):
    if options.kind != "ottla":
        pytest.skip("Apache Kafka always waits for the session timeout")


def output(members):
    return "".join(node.output() for node in members.nodes.values())


@pytest.mark.full
@pytest.mark.parametrize("role", ["controller", "other"])
def test_idempotent_librdkafka_producer_recovers_at_once_and_loses_nothing(role, checks, work_dir):
    with cluster.Cluster(work_dir, [("ottla", cluster.BOTH_ROLES)] * 3, CONFIGS) as members:
        members.start()
        nodes, leader = list(members.nodes.values()), members.leader().node_id
        victim = leader if role == "controller" else leader % 3 + 1
        addresses, pids = [node.address for node in nodes], [node.pid for node in nodes]
        producers, pauses = hangs.measure(addresses, pids, victim, "", work_dir, ["idempotent"])
        checks.expect(f"the pauses are short: {pauses}", max(pauses.values()) < PAUSE_MAX_S)
        checks.expect("no send has failed", not producers["idempotent"].lost())
        cluster.wait(lambda: all(cluster.brokers(address) == [1, 2, 3] for address in addresses))
        total, problems = history.check(members.nodes, "idempotent", hangs.PARTITIONS, producers.values())
        checks.expect_no_problem(f"{total} records are present once and in order", "; ".join(problems[:5]))


@pytest.mark.full
def test_paused_kafka_broker_keeps_its_session(checks, work_dir):
    kinds = [("ottla", cluster.BOTH_ROLES)] * 3 + [("kafka", "broker")]
    with cluster.Cluster(work_dir, kinds, CONFIGS) as members:
        members.start()
        time.sleep(3)
        members.nodes[4].pause()
        left = cluster.wait(lambda: cluster.brokers(members.nodes[1].address) != [1, 2, 3, 4], 5)
        members.nodes[4].resume()
        checks.expect("it is not fenced during 5 s", left is None)


def add_delay(members):
    """Routes all connections to the nodes through a proxy with 150 ± 50 ms in each direction."""
    ports = {node_id: broker.free_port() for node_id in members.nodes}
    pairs = []
    for node_id, node in members.nodes.items():
        node.quorum = cluster.static_quorum({it: f"127.0.0.1:{port + 1}" for it, port in ports.items()})
        port = ports[node_id]
        node.configs["advertised.listeners"] = (
            f"PLAINTEXT://127.0.0.1:{port},CONTROLLER://127.0.0.1:{port + 1}"
        )
        pairs += [f"{port}:{node.port}", f"{port + 1}:{node.port + 1}"]
    line = [sys.executable, "-m", "ottla_compat.lib.delay_proxy", "150", "50", *pairs]
    return [subprocess.Popen(line, env=clients.python_environment())]


def add_busy_loops(_):
    return [subprocess.Popen(["sh", "-c", "while :; do :; done"]) for _ in range(8)]


@pytest.mark.full
@pytest.mark.parametrize("disturb", [add_busy_loops, add_delay])
def test_slow_nodes_are_not_fenced(disturb, checks, work_dir):
    members = cluster.Cluster(work_dir, [("ottla", cluster.BOTH_ROLES)] * 3, CONFIGS)
    with members, contextlib.ExitStack() as stack:
        for process in disturb(members):
            stack.callback(process.kill)
        members.start()
        history.create_topic(members.nodes[1].address, "steady", 6, 3)
        producer = history.JavaProducer(members.addresses, "steady", 6, 300, work_dir)
        stack.callback(producer.process.kill)
        producer.wait_for_first(120)
        epoch = members.leader().quorum_state()[1]
        time.sleep(STEADY_S)
        checks.expect("no broker was fenced early", EARLY_FENCE not in output(members))
        checks.expect("no controller was replaced", members.leader().quorum_state()[1] == epoch)
        checks.expect_no_problem("no send has failed", producer.end() or producer.lost()[:1])
