"""Three nodes run under a mixed load, with changing groups, producers and topics, and with restarts.

A restart would hide a leak, so node 1 keeps running and is the one that is measured. The others are stopped
or killed in turn, which soon makes it the active controller too. `$OTTLA_SOAK_MINUTES` changes the duration.
"""

import json
import os
import statistics
import subprocess
import time

import pytest

from ottla_compat.lib import broker, clients, cluster, wire

MINUTES = float(os.environ.get("OTTLA_SOAK_MINUTES", "40"))
# A cycle has a clean restart and a kill of each of the other nodes. Averages are taken over whole cycles.
CYCLE_COUNT = 10
GROWTH_PERCENT_MAX = 5
TOPIC, COMPACTED_TOPIC = "soak", "soak-compacted"
# The minimum number of each operation per minute, far below that of a healthy run.
PROGRESS_MIN = {"produced": 10_000, "consumed": 10_000, "memberships": 15, "transactions": 20, "topics": 5}
# Everything that clients leave behind expires within minutes instead of days.
CONFIGS = {
    "default.replication.factor": "3",
    "min.insync.replicas": "2",
    "auto.create.topics.enable": "false",
    "leader.imbalance.check.interval.seconds": "15",
    "group.initial.rebalance.delay.ms": "0",
    "offsets.retention.minutes": "1",
    "offsets.retention.check.interval.ms": "10000",
    "offsets.topic.num.partitions": "6",
    "offsets.topic.segment.bytes": "1048576",
    "transaction.state.log.num.partitions": "6",
    "transaction.state.log.segment.bytes": "1048576",
    "transactional.id.expiration.ms": "60000",
    "transaction.remove.expired.transaction.cleanup.interval.ms": "10000",
    "producer.id.expiration.ms": "60000",
    # The cleaner's buffers grow with the coordinators' logs, up to their limit, until tombstones expire.
    "log.cleaner.delete.retention.ms": "60000",
    # Usage rows outlast their topics and groups. With the default, they would reach their limit after hours.
    "ottla.usage.rows.max": "200",
    # The monitor keeps 720 samples of each latency. With the default, it has them only after an hour.
    "ottla.monitor.interval.ms": "1000",
    "log.segment.bytes": "1048576",
    "log.retention.ms": "60000",
    "log.retention.check.interval.ms": "5000",
    "log.segment.delete.delay.ms": "15000",
}


def usage(node):
    """Returns the resources of a node's process. Its memory excludes the pages of the program's file."""
    return {
        "KiB of memory": broker.status_kib(node.pid, "RssAnon"),
        "descriptors": len(os.listdir(f"/proc/{node.pid}/fd")),
        "threads": len(os.listdir(f"/proc/{node.pid}/task")),
    }


def is_in_sync(nodes):
    partitions = cluster.partitions(nodes.nodes[1].address, TOPIC).values()
    return all(leader > 0 and len(isr) == 3 for leader, _, isr in partitions)


def run_cycle(nodes, end):
    """Restarts nodes until the time `end`. Returns the average usage of node 1."""
    samples, restarts = [], [(2, "stop"), (3, "kill"), (2, "kill"), (3, "stop")]
    for left, (node_id, how) in zip(range(len(restarts), 0, -1), restarts, strict=True):
        next_restart = time.monotonic() + (end - time.monotonic()) / left
        assert cluster.wait(lambda: is_in_sync(nodes), 60) is not None, "the replicas did not catch up"
        assert all(broker.is_alive(it.pid, it.process) for it in nodes.nodes.values()), "a node has exited"
        getattr(nodes.nodes[node_id], how)()
        time.sleep(2)
        nodes.nodes[node_id].start()
        while time.monotonic() < next_restart:
            samples.append(usage(nodes.nodes[1]))
            time.sleep(0.5)
    return {name: statistics.mean(sample[name] for sample in samples) for name in samples[0]}


@pytest.mark.full
@pytest.mark.ottla_only
def test_resources_level_off(work_dir, checks):
    program = [clients.python(), os.path.join(clients.SOURCES, "python", "churn_confluent.py")]
    with cluster.Cluster(work_dir, [("ottla", cluster.BOTH_ROLES)] * 3, CONFIGS) as nodes:
        assert nodes.start() is not None
        with wire.Connection(nodes.nodes[1].address, timeout=30) as connection:
            for topic, policy in ((TOPIC, "delete"), (COMPACTED_TOPIC, "compact")):
                configs = {"cleanup.policy": policy}
                assert not wire.create_topic(connection, topic, partitions=6, replication=3, configs=configs)[
                    0
                ]
        load = subprocess.Popen(
            [*program, nodes.addresses, TOPIC, COMPACTED_TOPIC],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            env=clients.python_environment(),
        )
        try:
            began, cycles = time.monotonic(), []
            for number in range(1, CYCLE_COUNT + 1):
                cycles.append(run_cycle(nodes, began + MINUTES * 60 * number / CYCLE_COUNT))
                averages = ", ".join(f"{value:.1f} {name}" for name, value in cycles[-1].items())
                print(f"cycle {number} of {CYCLE_COUNT}: {averages}", flush=True)
            counts = json.loads(load.communicate(timeout=90)[0])
        finally:
            load.kill()
    for name, minimum in PROGRESS_MIN.items():
        problem = "too few" if counts.get(name, 0) < minimum * MINUTES else ""
        checks.expect_no_problem(f"the load made progress: {counts.get(name, 0)} {name}", problem)
    for name, middle in cycles[CYCLE_COUNT // 2 - 1].items():
        growth = (cycles[-1][name] / middle - 1) * 100
        problem = f"the limit is {GROWTH_PERCENT_MAX} %" if growth >= GROWTH_PERCENT_MAX else ""
        checks.expect_no_problem(f"{name} changed by {growth:+.1f} % in the second half", problem)
