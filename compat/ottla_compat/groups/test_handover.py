"""A consumer group that stays active while Ottla and Apache Kafka alternate on one log directory.

Two members of the consumer protocol, one of them static, keep running while their broker is stopped or killed
and replaced by the other kind. They must keep their partitions and epochs, and read every record once.
DumpLogSegments must decode the group records of both brokers.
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
# The kind of each broker, and how it ends. Records that were read but not committed before a kill are not
# read again, because the consumers keep their positions.
INCARNATIONS = [("ottla", "stop"), ("kafka", "stop"), ("ottla", "kill"), ("kafka", "kill"), ("ottla", "stop")]


def dump_problems(tools, directory):
    """Runs DumpLogSegments on `__consumer_offsets`. Returns the problems."""
    problems, output = [], ""
    for path in sorted(glob.glob(os.path.join(directory, "data", "__consumer_offsets-*", "*.log"))):
        if os.path.getsize(path):
            outcome = tools.call(
                DUMP, "--offsets-decoder", "--deep-iteration", "--files", path, timeout_ms=120_000
            )
            output += outcome["stdout"]
            if outcome["exit"] or outcome["stderr"].strip():
                problems.append(outcome["stderr"][:300])
    records = re.findall(r"payload: (.*)", output)
    keys = re.findall(r'"type":\s*"(\d+)"', output)
    if not set("35678") <= set(keys):
        problems.append(f"kinds of records: {sorted(set(keys))}")
    if any("could not be decoded" in record or "Unknown" in record for record in records):
        problems.append("records that Kafka cannot decode")
    return problems


class Handover:
    def __init__(self, env, tools, directory, port, configs):
        self.env, self.tools, self.directory, self.port, self.configs = env, tools, directory, port, configs
        self.before = None

    def run_incarnation(self, number, kind, end):
        """Runs one broker. Returns the problems."""
        node = broker.Broker(kind, self.directory, self.port, self.configs)
        node.start()
        problems = []
        try:
            if number == 0:
                self.topic = self.env.topic(4)
                self.env.start("dynamic", GROUP, topics=[self.topic])
                self.env.start("static", GROUP, topics=[self.topic], instance="i-1")
                stable = self.env.stable(NAMES, 4, shared=True)
                if stable is not True:
                    problems.append(f"not stable: {stable}")
            self.env.produce(self.topic, RECORDS)
            read, wanted = self.env.read(NAMES, RECORDS * (number + 1), seconds=60), RECORDS * (number + 1)
            if read != wanted:
                problems.append(f"{read} records were read, not {wanted}")
            state = {
                name: (one["has"], one["events"], one["epoch"], one["failure"])
                for name, one in self.env.state(NAMES).items()
            }
            if self.before not in (None, state):
                problems.append(f"before: {self.before}; now: {state}")
            self.before = state
            described = self.env.describe(GROUP)
            if (described["state"], described["members"], described["epochs"]) != ("Stable", 2, True):
                problems.append(f"described: {described}")
        finally:
            getattr(node, end)()
        return problems


@pytest.mark.full
def test_group_survives_broker_handover(options, tools, checks, work_dir):
    port = options.port or broker.free_port()
    with harness.consumers(f"127.0.0.1:{port}", "handover") as driver:
        env = harness.Harness(f"127.0.0.1:{port}", driver, tools)
        handover = Handover(env, tools, work_dir, port, {"offsets.topic.num.partitions": "1"})
        for number, (kind, end) in enumerate(INCARNATIONS):
            problems = handover.run_incarnation(number, kind, end) + dump_problems(tools, work_dir)
            checks.expect_no_problem(f"incarnation {number + 1} ({kind}, {end})", "; ".join(problems))
