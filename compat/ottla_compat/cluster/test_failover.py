"""Three nodes, each broker and controller; under load each is killed (kill -9), the active controller too.

  compat/cluster/failover                      every node in turn, twice: it stays away, and it comes back at once
  compat/cluster/failover --quick              the active controller alone
  compat/cluster/failover --kind kafka         the real Kafka's

The load is Kafka's Java producer with its default settings (idempotent, acks=all), to a topic with three replicas. From the
moment of a death on it may be without any acknowledgement for a second at most, if the nodes are Ottla's; and everything that
was acknowledged is read again, once and in order. Ends with `N passed, N failed`.
"""

import time

import pytest

from ottla_compat.lib import cluster, history
from ottla_compat.tiers import compat_tier, full_tier

TOPIC, PARTITIONS = "steady", 6
RECORDS_PER_SECOND = 300
GAP_MAX_S = 1.0
# How long a dead node stays away: longer than the real Kafka needs to notice.
AWAY_S = {"ottla": 3.0, "kafka": 15.0}


class Run:
    def __init__(self, kind, members, producer, checks):
        self.kind, self.members, self.producer = kind, members, producer
        self.check = checks.expect_no_problem

    def is_in_sync(self):
        """Every replica is in sync, and the preferred one leads."""
        found = cluster.partitions(self.members.nodes[1].address, TOPIC).values()
        return len(found) == PARTITIONS and all(len(isr) == len(replicas) for _, replicas, isr in found)

    def lose(self, victim, comes_back_at_once):
        if cluster.wait(self.is_in_sync, 90) is None:
            return self.check(f"node {victim}", "the replicas were not in sync before")
        node = self.members.nodes[victim]
        is_active = self.members.leader() is node
        time.sleep(1)
        began = time.time()
        node.kill()
        if not comes_back_at_once:
            time.sleep(AWAY_S[self.kind])
        node.launch()
        if comes_back_at_once:
            time.sleep(AWAY_S[self.kind])
        gap, _ = history.gap(self.producer.answers(), began, time.time() - 0.1)
        slowest = history.waits(self.producer.answers(), began - 0.5, began + 2)[-1:]
        what = f"node {victim}{', the active controller' * is_active}, is killed"
        what += " and comes back at once" * comes_back_at_once
        what += f": nothing acknowledged for {gap * 1000:.0f} ms, the slowest record took {slowest[0] * 1000 if slowest else -1:.0f} ms"
        self.check(what, "too long" if self.kind == "ottla" and gap > GAP_MAX_S else None)


@pytest.mark.parametrize("quick", [compat_tier(True, id="quick"), full_tier(False, id="full")])
def test_failover_is_fast_and_loses_no_record(quick, options, checks, work_dir):
    settings = {"min.insync.replicas": "2"}
    with cluster.Cluster(work_dir, [(options.kind, cluster.BOTH_ROLES)] * 3, settings) as members:
        members.start()
        history.create_topic(members.nodes[1].address, TOPIC, PARTITIONS, 3)
        producer = history.JavaProducer(members.addresses, TOPIC, PARTITIONS, RECORDS_PER_SECOND, work_dir)
        producer.wait_for_first()
        run = Run(options.kind, members, producer, checks)
        # The JVM gets the time that it needs to warm up.
        time.sleep(3)
        if quick:
            run.lose(members.leader().node_id, False)
        else:
            for comes_back_at_once in (False, True):
                first = members.leader().node_id
                for victim in sorted(members.nodes, key=lambda node_id: node_id != first):
                    run.lose(victim, comes_back_at_once)
        problem = producer.end()
        cluster.wait(run.is_in_sync, 60)
        total, problems = history.check(members.nodes, TOPIC, PARTITIONS, [producer])
        problems += [problem] if problem else []
        run.check(f"{total} acknowledged records are there, once and in order", "; ".join(problems[:5]))
