"""kill -9 while share consumers work: nothing that was accepted is delivered again, nothing is lost.

  compat/share/kill9                          30 kills on Ottla
  compat/share/kill9 --kind kafka --kills 5   the same on the real Apache Kafka
  compat/share/kill9 --seed 7                 another order of moments

Between two kills some consumers of one group accept whatever they get, and note what they got, tried to accept, and were told is
accepted. The broker dies at a random moment meanwhile. In the end they work until there is nothing left. Then every record was
delivered, none after it was accepted, and none was left that nobody tried to accept. Ends with `N passed, N failed`: kills, and what
was found at the end.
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


class Judge:
    """What is known of each record: (partition, offset)."""

    def __init__(self):
        self.last, self.accepted, self.problems = {}, set(), []

    def take(self, events, round_number):
        for kind, partition, offset in events:
            record = (partition, offset)
            if kind == "got" and record in self.accepted:
                self.problems.append(f"round {round_number}: {record} was accepted and came again")
            if kind == "accepted":
                self.accepted.add(record)
            self.last[record] = kind

    def at_end(self, written):
        missing = [record for record in written if record not in self.last]
        if missing:
            self.problems.append(f"{len(missing)} records were never delivered, {missing[0]} among them")
        left = [record for record, kind in self.last.items() if kind == "got"]
        if left:
            self.problems.append(
                f"{len(left)} records were delivered, not accepted, and never came again, {left[0]} among them"
            )


def run(world, session, kills, seed, checks):
    topic, group = world.topic(PARTITIONS), world.group(share_delivery_count_limit="10")
    ends, judge = [0] * PARTITIONS, Judge()
    chance = random.Random(seed)

    def work(ms):
        outcome = world.must(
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
            world.produce(topic, *[20] * BATCHES, partition=partition)
            ends[partition] += 20 * BATCHES
        known = len(judge.problems)
        killer = threading.Timer(chance.uniform(0.3, 2.5), session.broker.kill)
        killer.start()
        judge.take(work(3000), number)
        killer.join()
        session.broker.start()
        checks.expect_no_problem(f"kill {number}", judge.problems[known:][:20])
    for _ in range(20):
        events = work(4000)
        judge.take(events, "last")
        if not events:
            break
    judge.at_end(
        [(partition, offset) for partition in range(PARTITIONS) for offset in range(ends[partition])]
    )
    unsure = sum(kind == "tries" for kind in judge.last.values())
    print(
        f"{len(judge.last)} records delivered, {len(judge.accepted)} known to be accepted, {unsure} whose answer was lost"
    )
    checks.expect_no_problem("final state", judge.problems[-20:])


@pytest.mark.parametrize("kills", [compat_tier(5), full_tier(30)])
def test_accepted_records_are_not_redelivered_after_kills(kills, options, tools, checks):
    assert not options.broker, "--broker is not supported: the test kills its broker"
    with (
        broker.Session(options, "share-kill9", harness.SETTINGS) as session,
        harness.consumers(session.address, f"kill9-{options.kind}") as driver,
    ):
        world = harness.World(session.address, driver, tools)
        world.begin("kill9")
        run(world, session, kills, options.seed, checks)
