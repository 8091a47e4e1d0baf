"""kill -9 under share consumer load. No record may be lost, or redelivered after it was accepted.

The consumers of one group accept every record. They log each delivery, each attempt to acknowledge, and each
confirmed acknowledgement, while the broker is killed at random times. After the last kill, they drain the
topic. Each kill and the final check count as one case.
"""

import random
import threading

import pytest

from ottla_compat.lib import broker
from ottla_compat.share import harness
from ottla_compat.tiers import compat_tier, full_tier

PARTITIONS, CONSUMERS = 2, 3
# Number of 20-record batches that each partition receives between two kills.
BATCHES = 20


class DeliveryChecker:
    """Tracks the last event of each record, keyed by `(partition, offset)`."""

    def __init__(self):
        self.last, self.accepted, self.problems = {}, set(), []

    def take(self, events, round_number):
        for kind, partition, offset in events:
            record = (partition, offset)
            if kind == "delivered" and record in self.accepted:
                self.problems.append(f"round {round_number}: {record} was redelivered after it was accepted")
            if kind == "accepted":
                self.accepted.add(record)
            self.last[record] = kind

    def at_end(self, written):
        missing = [record for record in written if record not in self.last]
        if missing:
            self.problems.append(f"{len(missing)} records were never delivered, {missing[0]} among them")
        left = [record for record, kind in self.last.items() if kind == "delivered"]
        if left:
            self.problems.append(
                f"{len(left)} records were delivered, not accepted, and never redelivered, "
                f"{left[0]} among them"
            )


def run(env, session, kills, seed, checks):
    topic, group = env.topic(PARTITIONS), env.group(share_delivery_count_limit="10")
    ends, checker = [0] * PARTITIONS, DeliveryChecker()
    rng = random.Random(seed)

    def work(ms):
        outcome = env.request(
            op="work",
            group=group,
            topic=topic,
            consumers=CONSUMERS,
            ms=ms,
            settings={"max.poll.records": "50", "default.api.timeout.ms": "10000"},
        )
        return outcome["events"]

    for number in range(1, kills + 1):
        for partition in range(PARTITIONS):
            env.produce(topic, *[20] * BATCHES, partition=partition)
            ends[partition] += 20 * BATCHES
        known = len(checker.problems)
        killer = threading.Timer(rng.uniform(0.3, 2.5), session.broker.kill)
        killer.start()
        checker.take(work(3000), number)
        killer.join()
        session.broker.start()
        checks.expect_no_problem(f"kill {number}", checker.problems[known:][:20])
    for _ in range(20):
        events = work(4000)
        checker.take(events, "last")
        # On a loaded machine, the consumers may need more than one round to join.
        if not events and len(checker.last) >= sum(ends):
            break
    checker.at_end(
        [(partition, offset) for partition in range(PARTITIONS) for offset in range(ends[partition])]
    )
    unsure = sum(kind == "sent" for kind in checker.last.values())
    print(
        f"{len(checker.last)} records delivered, {len(checker.accepted)} known to be accepted, "
        f"{unsure} whose response was lost"
    )
    checks.expect_no_problem("final state", checker.problems[-20:])


@pytest.mark.parametrize("kills", [compat_tier(5), full_tier(30)])
def test_accepted_records_are_not_redelivered_after_kills(kills, options, tools, checks):
    assert not options.broker, "--broker is not supported: the test kills its broker"
    with (
        broker.Session(options, "share-kill9", harness.BROKER_CONFIGS) as session,
        harness.consumers(session.address, f"kill9-{options.kind}") as driver,
    ):
        env = harness.Harness(session.address, driver, tools)
        env.begin("kill9")
        run(env, session, kills, options.seed, checks)
