"""Failover in a cluster of three combined nodes, each of which is killed (kill -9) under load.

The quick test kills the active controller. The full test kills every node twice: once it stays down, and once
it restarts immediately.

Kafka's Java producer writes with its default config (idempotent, acks=all) to a topic with three replicas. On
Ottla, acknowledgements may pause for at most one second after a kill. Every acknowledged record must be read
back once and in order.

Both tests also run with mutual TLS on every listener, and with a producer that depends on its ACLs.
"""

import time

import pytest

from ottla_compat.lib import cluster, history, secured
from ottla_compat.tiers import compat_tier, full_tier

TOPIC, PARTITIONS = "steady", 6
RECORDS_PER_SECOND = 300
GAP_MAX_S = 1.0
# Downtime of a killed node. For Apache Kafka, it exceeds the time to detect the failure.
DOWNTIME_S = {"ottla": 3.0, "kafka": 15.0}


class Run:
    def __init__(self, kind, members, producer, checks):
        self.kind, self.members, self.producer = kind, members, producer
        self.check = checks.expect_no_problem

    def is_in_sync(self):
        """Returns `True` if every replica is in sync."""
        found = cluster.partitions(self.members.nodes[1].address, TOPIC).values()
        return len(found) == PARTITIONS and all(len(isr) == len(replicas) for _, replicas, isr in found)

    def kill_node(self, victim, restarts_at_once):
        if cluster.wait(self.is_in_sync, 90) is None:
            return self.check(f"node {victim}", "the replicas were not in sync before")
        node = self.members.nodes[victim]
        is_active = self.members.leader() is node
        time.sleep(1)
        began = time.time()
        node.kill()
        if not restarts_at_once:
            time.sleep(DOWNTIME_S[self.kind])
        node.launch()
        if restarts_at_once:
            time.sleep(DOWNTIME_S[self.kind])
        gap, _ = history.gap(self.producer.results(), began, time.time() - 0.1)
        slowest = history.waits(self.producer.results(), began - 0.5, began + 2)[-1:]
        what = f"node {victim}{', the active controller' * is_active}, is killed"
        what += " and restarts immediately" * restarts_at_once
        what += f": nothing acknowledged for {gap * 1000:.0f} ms"
        what += f", the slowest record took {slowest[0] * 1000 if slowest else -1:.0f} ms"
        self.check(what, "too long" if self.kind == "ottla" and gap > GAP_MAX_S else None)


@pytest.mark.parametrize(
    ("quick", "security"),
    [
        compat_tier(True, secured.MUTUAL_TLS, id=f"quick-{secured.MUTUAL_TLS}"),
        full_tier(False, None, id="full-plaintext"),
        full_tier(False, secured.MUTUAL_TLS, id=f"full-{secured.MUTUAL_TLS}"),
    ],
)
def test_failover_is_fast_and_loses_no_record(quick, security, options, checks, work_dir):
    configs = {"min.insync.replicas": "2"}
    with secured.cluster_with(
        security, work_dir, [(options.kind, cluster.BOTH_ROLES)] * 3, configs
    ) as members:
        members.start()
        history.create_topic(members.nodes[1].address, TOPIC, PARTITIONS, 3)
        login = [f"{name}={value}" for name, value in members.client_configs.items()]
        producer = history.JavaProducer(
            members.addresses, TOPIC, PARTITIONS, RECORDS_PER_SECOND, work_dir, configs=login
        )
        producer.wait_for_first()
        run = Run(options.kind, members, producer, checks)
        # Let the producer's JVM warm up.
        time.sleep(3)
        if quick:
            run.kill_node(members.leader().node_id, False)
        else:
            for restarts_at_once in (False, True):
                first = members.leader().node_id
                for victim in sorted(members.nodes, key=lambda node_id: node_id != first):
                    run.kill_node(victim, restarts_at_once)
        problem = producer.end()
        cluster.wait(run.is_in_sync, 60)
        if security:
            members.check_denials(checks, TOPIC)
        total, problems = history.check(members.nodes, TOPIC, PARTITIONS, [producer])
        problems += [problem] if problem else []
        run.check(f"{total} acknowledged records are present once and in order", "; ".join(problems[:5]))
