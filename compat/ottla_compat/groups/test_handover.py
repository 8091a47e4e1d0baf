"""A group that runs while its broker is Ottla and the real Apache Kafka in turn, on one directory.

  compat/groups/handover                     clean stops and kill -9
  compat/groups/handover --port 26092        clients' port (the controller takes the next one)

Two consumers of the consumer protocol, one of them static, stay where they are; the broker under them is stopped, and the
other kind starts on what it left. Nobody may lose a partition or an epoch, every record is read once, and Kafka's
DumpLogSegments reads what each broker wrote of groups. Ends with `N passed, N failed`.
"""

import glob
import os
import re

import pytest

from ottla_compat.groups import harness
from ottla_compat.lib import broker

DUMP = "org.apache.kafka.tools.DumpLogSegments"
GROUP = "group-1"
NAMES = ("dynamic", "static")
RECORDS = 40
# What the broker is, and how it ends. What was read but not committed when a broker is killed is not read again: the
# consumers live on.
LIVES = [("ottla", "stop"), ("kafka", "stop"), ("ottla", "kill"), ("kafka", "kill"), ("ottla", "stop")]


def dumped(tools, folder):
    """What is wrong with the log of groups, as Kafka's tool reads it."""
    wrong, said = [], ""
    for path in sorted(glob.glob(os.path.join(folder, "data", "__consumer_offsets-*", "*.log"))):
        if os.path.getsize(path):
            outcome = tools.call(
                DUMP, "--offsets-decoder", "--deep-iteration", "--files", path, timeout_ms=120_000
            )
            said += outcome["stdout"]
            if outcome["exit"] or outcome["stderr"].strip():
                wrong.append(outcome["stderr"][:300])
    records = re.findall(r"payload: (.*)", said)
    keys = re.findall(r'"type":\s*"(\d+)"', said)
    if not set("35678") <= set(keys):
        wrong.append(f"kinds of records: {sorted(set(keys))}")
    if any("could not be decoded" in record or "Unknown" in record for record in records):
        wrong.append("records that Kafka cannot decode")
    return wrong


class Handover:
    def __init__(self, world, tools, folder, port, settings):
        self.world, self.tools, self.folder, self.port, self.settings = world, tools, folder, port, settings
        self.before = None

    def life(self, number, kind, end):
        """One life of the broker; what is wrong."""
        it = broker.Broker(kind, self.folder, self.port, self.settings)
        it.start()
        wrong = []
        try:
            if number == 0:
                self.topic = self.world.topic(4)
                self.world.start("dynamic", GROUP, topics=[self.topic])
                self.world.start("static", GROUP, topics=[self.topic], instance="i-1")
                settled = self.world.settled(NAMES, 4, shared=True)
                if settled is not True:
                    wrong.append(f"not settled: {settled}")
            self.world.produce(self.topic, RECORDS)
            read, wanted = self.world.read(NAMES, RECORDS * (number + 1), seconds=60), RECORDS * (number + 1)
            if read != wanted:
                wrong.append(f"{read} records were read, not {wanted}")
            state = {
                name: (one["has"], one["events"], one["epoch"], one["failure"])
                for name, one in self.world.state(NAMES).items()
            }
            if self.before not in (None, state):
                wrong.append(f"before: {self.before}; now: {state}")
            self.before = state
            described = self.world.describe(GROUP)
            if (described["state"], described["members"], described["epochs"]) != ("Stable", 2, True):
                wrong.append(f"described: {described}")
        finally:
            getattr(it, end)()
        return wrong


@pytest.mark.compat
def test_group_survives_broker_handover(options, tools, checks, work_dir):
    port = options.port or broker.free_port()
    with harness.consumers(f"127.0.0.1:{port}", "handover") as driver:
        world = harness.World(f"127.0.0.1:{port}", driver, tools)
        handover = Handover(world, tools, work_dir, port, {"offsets.topic.num.partitions": "1"})
        for number, (kind, end) in enumerate(LIVES):
            wrong = handover.life(number, kind, end) + dumped(tools, work_dir)
            checks.expect_no_problem(f"incarnation {number + 1} ({kind}, {end})", "; ".join(wrong))
