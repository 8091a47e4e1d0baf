"""Ottla and Apache Kafka alternate on one metadata log, and each must load the state that the other left.

Each broker must show the same topics, configs, quotas and features as its predecessor, and then makes its own
changes. After each broker, DumpLogSegments reads the metadata log, its snapshots and `bootstrap.checkpoint`.
"""

import glob
import os
import re
import subprocess
import time

import pytest

from ottla_compat.lib import broker, javatools, paths
from ottla_compat.tiers import compat_tier, full_tier

TOPICS = "org.apache.kafka.tools.TopicCommand"
CONFIGS = "kafka.admin.ConfigCommand"
FEATURES = "org.apache.kafka.tools.FeatureCommand"
DUMP = "org.apache.kafka.tools.DumpLogSegments"
STORAGE = "kafka.tools.StorageTool"

# Frequent snapshots, so that a broker loads a snapshot and then replays the log after it.
SNAPSHOTS = {"metadata.log.max.record.bytes.between.snapshots": "2000"}


class Incarnation:
    """One run of a broker on the directory: its kind, how it ends (`stop` or `kill`), and its configs."""

    def __init__(self, kind, end="stop", configs=None):
        self.kind, self.end, self.configs = kind, end, configs or {}


OTTLA, KAFKA = Incarnation("ottla"), Incarnation("kafka")

CASES = {
    "ottla-first": [OTTLA, KAFKA, OTTLA],
    "kafka-first": [KAFKA, OTTLA, KAFKA],
    "kafka-first-standalone": ["standalone", KAFKA, OTTLA, KAFKA],
    "recovered-quorum": ["standalone", OTTLA, "recover-quorum", KAFKA],
    "snapshots": [
        Incarnation("ottla", configs=SNAPSHOTS),
        Incarnation("kafka", configs=SNAPSHOTS),
        Incarnation("ottla", configs=SNAPSHOTS),
        KAFKA,
    ],
    "killed": [
        Incarnation("ottla", "kill"),
        Incarnation("kafka", "kill"),
        Incarnation("ottla", "kill"),
        OTTLA,
        KAFKA,
    ],
}
SHORT_FORM = {"recovered-quorum", "killed"}


class Case:
    def __init__(self, tools, directory, port):
        self.tools, self.directory, self.port = tools, directory, port
        self.data = os.path.join(directory, "data")
        self.created = 0

    def call(self, main, *arguments):
        outcome = self.tools.call(main, *arguments)
        if outcome["exit"] or outcome["timed_out"]:
            raise AssertionError(f"{main} {' '.join(arguments)}: {outcome['stdout']}{outcome['stderr']}")
        return outcome["stdout"]

    def call_tool(self, main, *arguments):
        return self.call(main, "--bootstrap-server", f"127.0.0.1:{self.port}", *arguments)

    def wait_for_topic(self, name):
        """Waits until the topic is listed. Kafka's broker applies the creation asynchronously."""
        deadline = time.monotonic() + 10
        while name not in self.call_tool(TOPICS, "--list").split():
            if time.monotonic() > deadline:
                raise AssertionError(f"{name} was created and is not listed")

    def format_standalone(self):
        """Formats a dynamic quorum with one voter, using Kafka's storage tool."""
        properties = os.path.join(self.directory, "format.properties")
        with open(properties, "w") as file:
            file.write(
                "process.roles=broker,controller\nnode.id=1\ncontroller.listener.names=CONTROLLER\n"
                f"controller.quorum.bootstrap.servers=127.0.0.1:{self.port + 1}\n"
                f"listeners=PLAINTEXT://127.0.0.1:{self.port},CONTROLLER://127.0.0.1:{self.port + 1}\n"
                f"log.dirs={self.data}\n"
            )
        outcome = javatools.run_in_own_jvm(
            STORAGE, "format", "-t", broker.CLUSTER_ID, "-c", properties, "--standalone"
        )
        if outcome["exit"]:
            raise AssertionError(f"kafka-storage format: {outcome['stdout']}{outcome['stderr']}")

    def change(self):
        """Makes one change of every kind that both brokers support, with new values in each call."""
        self.created += 1
        name = f"topic-{self.created}"
        self.call_tool(
            TOPICS,
            "--create",
            "--topic",
            name,
            "--partitions",
            str(self.created + 1),
            "--config",
            f"retention.ms={1000 * self.created}",
        )
        self.call_tool(TOPICS, "--create", "--topic", f"gone-{self.created}", "--partitions", "1")
        self.wait_for_topic(f"gone-{self.created}")
        self.call_tool(TOPICS, "--delete", "--topic", f"gone-{self.created}")
        if self.created > 1:
            self.call_tool(TOPICS, "--alter", "--topic", "topic-1", "--partitions", str(10 + self.created))
        self.call_tool(
            CONFIGS, "--alter", "--topic", name, "--add-config", f"max.message.bytes={5000 + self.created}"
        )
        self.call_tool(
            CONFIGS,
            "--alter",
            "--broker-defaults",
            "--add-config",
            f"log.retention.ms={100000 * self.created}",
        )
        self.call_tool(
            CONFIGS,
            "--alter",
            "--client",
            f"client-{self.created}",
            "--add-config",
            "producer_byte_rate=1024",
        )

    def state(self):
        """Returns the cluster's topics, configs and features, without the values that differ between runs."""
        topics = self.call_tool(TOPICS, "--describe")
        configs = [
            self.call_tool(CONFIGS, "--describe", *entity)
            for entity in (["--entity-type", "topics"], ["--broker-defaults"], ["--entity-type", "clients"])
        ]
        # The supported levels differ, because Ottla has those of Kafka 4.4.
        features = self.call_tool(FEATURES, "describe")
        features = re.sub(r"SupportedMaxVersion: .*(?=Finalized)|\s+Epoch: \d+", "", features)
        return ["\n".join(sorted(text.strip().splitlines())) for text in (topics, *configs, features)]

    def changed_state(self):
        """Returns the state once it shows the last change. Kafka's broker applies changes asynchronously."""
        # `state` runs several tools, so its first parts may predate a change that its last part shows.
        deadline = time.monotonic() + 30
        while f"client-{self.created}" not in self.call_tool(
            CONFIGS, "--describe", "--entity-type", "clients"
        ):
            if time.monotonic() > deadline:
                raise AssertionError(f"the quota of client-{self.created} does not show")
        return self.state()

    def check_files(self):
        """Runs DumpLogSegments on every metadata file. Returns the numbers of files and batches."""
        log = os.path.join(self.data, "__cluster_metadata-0")
        files = (
            glob.glob(f"{log}/*.log")
            + glob.glob(f"{log}/*.checkpoint")
            + [f"{self.data}/bootstrap.checkpoint"]
        )
        text = self.call(
            DUMP, "--cluster-metadata-decoder", "--deep-iteration", "--files", ",".join(sorted(files))
        )
        batches = [line for line in text.splitlines() if line.startswith("baseOffset:")]
        bad = [line for line in batches if "isvalid: true" not in line]
        problems = [
            line for line in text.splitlines() if "Error" in line or "Could not" in line or "unable" in line
        ]
        if bad or problems or not batches:
            raise AssertionError(f"DumpLogSegments: {(bad + problems)[:3] or 'no batches'}")
        return len(files), len(batches)

    def run_incarnation(self, incarnation, expected):
        """Runs one broker, checks `expected`, and makes changes. Returns the new state."""
        node = broker.Broker(incarnation.kind, self.directory, self.port, incarnation.configs)
        node.start()
        try:
            found = self.state()
            if expected is not None and found != expected:
                pairs = [(a, b) for a, b in zip(expected, found) if a != b]
                raise AssertionError("\n".join(f"expected\n{a}\nfound\n{b}" for a, b in pairs))
            self.change()
            expected = self.changed_state()
        finally:
            getattr(node, incarnation.end)()
        files, batches = self.check_files()
        print(
            f"    {incarnation.kind:5} {incarnation.end}  ready after {node.ready_seconds * 1000:6.0f} ms, "
            f"{len(expected[0].splitlines())} lines of topics, {batches} batches in {files} files"
        )
        return expected


@pytest.mark.parametrize("name", [(compat_tier if name in SHORT_FORM else full_tier)(name) for name in CASES])
def test_next_broker_finds_same_metadata(name, options, tools, work_dir):
    case, expected = Case(tools, work_dir, options.port or broker.free_port()), None
    for incarnation in CASES[name]:
        if incarnation == "standalone":
            case.format_standalone()
        elif incarnation == "recover-quorum":
            subprocess.run([paths.ottla_binary(), "storage", incarnation, "-d", case.data], check=True)
        else:
            expected = case.run_incarnation(incarnation, expected)
