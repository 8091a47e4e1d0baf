"""One data directory, used in turn by Ottla and by the real Apache Kafka: each must find what the other left.

  compat/metadata/run                        every case
  compat/metadata/run --case ottla-first     one case
  compat/metadata/run --port 26092           clients' port (the controller takes the next one)

Each case starts one broker after the other on the same directory. After each life the metadata log, its snapshots and
bootstrap.checkpoint are read by Kafka's DumpLogSegments, and each broker must show the same topics, configs, quotas
and features as the one before it, and take a change of its own. Ends with `N passed, N failed`.
"""

import glob
import os
import re
import time

import pytest

from ottla_compat.lib import broker, javatools

TOPICS = "org.apache.kafka.tools.TopicCommand"
CONFIGS = "kafka.admin.ConfigCommand"
FEATURES = "org.apache.kafka.tools.FeatureCommand"
DUMP = "org.apache.kafka.tools.DumpLogSegments"
STORAGE = "kafka.tools.StorageTool"

# A snapshot after every few changes, so that what a broker reads is a snapshot and a log behind it.
SNAPSHOTS = {"metadata.log.max.record.bytes.between.snapshots": "2000"}


class Life:
    """What one broker does with the directory: `kind`, how it ends, and the settings that it has of its own."""

    def __init__(self, kind, end="stop", settings=None):
        self.kind, self.end, self.settings = kind, end, settings or {}


OTTLA, KAFKA = Life("ottla"), Life("kafka")

CASES = {
    "ottla-first": [OTTLA, KAFKA, OTTLA],
    "kafka-first": [KAFKA, OTTLA, KAFKA],
    "kafka-first-standalone": ["standalone", KAFKA, OTTLA, KAFKA],
    "snapshots": [
        Life("ottla", settings=SNAPSHOTS),
        Life("kafka", settings=SNAPSHOTS),
        Life("ottla", settings=SNAPSHOTS),
        KAFKA,
    ],
    "killed": [Life("ottla", "kill"), Life("kafka", "kill"), Life("ottla", "kill"), OTTLA, KAFKA],
}


class Case:
    def __init__(self, tools, folder, port):
        self.tools, self.folder, self.port = tools, folder, port
        self.data = os.path.join(folder, "data")
        self.created = 0

    def call(self, main, *arguments):
        outcome = self.tools.call(main, *arguments)
        if outcome["exit"] or outcome["timed_out"]:
            raise AssertionError(f"{main} {' '.join(arguments)}: {outcome['stdout']}{outcome['stderr']}")
        return outcome["stdout"]

    def ask(self, main, *arguments):
        return self.call(main, "--bootstrap-server", f"127.0.0.1:{self.port}", *arguments)

    def wait_for_topic(self, name):
        """Kafka's broker learns of a topic a little after its controller has said that it is created."""
        deadline = time.monotonic() + 10
        while name not in self.ask(TOPICS, "--list").split():
            if time.monotonic() > deadline:
                raise AssertionError(f"{name} was created and is not listed")

    def format_standalone(self):
        """Kafka's own way to a dynamic quorum of one."""
        properties = os.path.join(self.folder, "format.properties")
        with open(properties, "w") as file:
            file.write(
                "process.roles=broker,controller\nnode.id=1\ncontroller.listener.names=CONTROLLER\n"
                f"controller.quorum.bootstrap.servers=127.0.0.1:{self.port + 1}\n"
                f"listeners=PLAINTEXT://127.0.0.1:{self.port},CONTROLLER://127.0.0.1:{self.port + 1}\n"
                f"log.dirs={self.data}\n"
            )
        outcome = javatools.alone(
            STORAGE, "format", "-t", broker.CLUSTER_ID, "-c", properties, "--standalone"
        )
        if outcome["exit"]:
            raise AssertionError(f"kafka-storage format: {outcome['stdout']}{outcome['stderr']}")

    def change(self):
        """Every kind of change that both understand, another one each time."""
        self.created += 1
        name = f"topic-{self.created}"
        self.ask(
            TOPICS,
            "--create",
            "--topic",
            name,
            "--partitions",
            str(self.created + 1),
            "--config",
            f"retention.ms={1000 * self.created}",
        )
        self.ask(TOPICS, "--create", "--topic", f"gone-{self.created}", "--partitions", "1")
        self.wait_for_topic(f"gone-{self.created}")
        self.ask(TOPICS, "--delete", "--topic", f"gone-{self.created}")
        if self.created > 1:
            self.ask(TOPICS, "--alter", "--topic", "topic-1", "--partitions", str(10 + self.created))
        self.ask(
            CONFIGS, "--alter", "--topic", name, "--add-config", f"max.message.bytes={5000 + self.created}"
        )
        self.ask(
            CONFIGS,
            "--alter",
            "--broker-defaults",
            "--add-config",
            f"log.retention.ms={100000 * self.created}",
        )
        self.ask(
            CONFIGS,
            "--alter",
            "--client",
            f"client-{self.created}",
            "--add-config",
            "producer_byte_rate=1024",
        )

    def state(self):
        """What the broker shows of the cluster, less what differs between lives."""
        topics = self.ask(TOPICS, "--describe")
        configs = [
            self.ask(CONFIGS, "--describe", *entity)
            for entity in (["--entity-type", "topics"], ["--broker-defaults"], ["--entity-type", "clients"])
        ]
        features = re.sub(r"\s+Epoch: \d+", "", self.ask(FEATURES, "describe"))
        return ["\n".join(sorted(text.strip().splitlines())) for text in (topics, *configs, features)]

    def changed_state(self):
        """The state with the last of every kind of change: Kafka's broker learns of each after its controller has said that it is made."""
        last = (
            f"Topic: topic-{self.created}\t",
            f"max.message.bytes={5000 + self.created}",
            f"log.retention.ms={100000 * self.created}",
            f"client-{self.created}",
        )
        deadline = time.monotonic() + 30
        while True:
            state = self.state()
            missing = [word for word in last if word not in "\n".join(state)]
            if not missing:
                return state
            if time.monotonic() > deadline:
                raise AssertionError(f"what was changed does not show: {missing}")

    def check_files(self):
        """Kafka's own reader takes every file of metadata; how many batches it read."""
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
        wrong = [
            line for line in text.splitlines() if "Error" in line or "Could not" in line or "unable" in line
        ]
        if bad or wrong or not batches:
            raise AssertionError(f"DumpLogSegments: {(bad + wrong)[:3] or 'no batches'}")
        return len(files), len(batches)

    def live(self, life, expected):
        """One life: finds what is expected, changes something, ends. What the next one must find."""
        it = broker.Broker(life.kind, self.folder, self.port, life.settings)
        it.start()
        try:
            found = self.state()
            if expected is not None and found != expected:
                pairs = [(a, b) for a, b in zip(expected, found) if a != b]
                raise AssertionError("\n".join(f"expected\n{a}\nfound\n{b}" for a, b in pairs))
            self.change()
            expected = self.changed_state()
        finally:
            getattr(it, life.end)()
        files, batches = self.check_files()
        print(
            f"    {life.kind:5} {life.end}  ready after {it.ready_seconds * 1000:6.0f} ms, "
            f"{len(expected[0].splitlines())} lines of topics, {batches} batches in {files} files"
        )
        return expected


@pytest.mark.compat
@pytest.mark.parametrize("name", CASES)
def test_next_broker_finds_same_metadata(name, options, tools, work_dir):
    case, expected = Case(tools, work_dir, options.port or broker.free_port()), None
    for life in CASES[name]:
        if life == "standalone":
            case.format_standalone()
        else:
            expected = case.live(life, expected)
