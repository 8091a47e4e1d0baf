"""A cluster of Ottla with short intervals, as its operator uses it."""

import contextlib
import json
import os
import pathlib
import subprocess
import time

from ottla_compat.lib import broker, cluster, paths

CONFIGS = {
    "offsets.topic.num.partitions": "2",
    "transaction.state.log.num.partitions": "2",
    "share.coordinator.state.topic.num.partitions": "2",
    "group.initial.rebalance.delay.ms": "0",
    "group.share.min.heartbeat.interval.ms": "200",
    "group.share.heartbeat.interval.ms": "200",
    "group.share.assignment.interval.ms": "0",
    "log.cleaner.backoff.ms": "200",
    "log.initial.task.delay.ms": "0",
    "log.retention.check.interval.ms": "200",
    "auto.create.topics.enable": "false",
    "ottla.monitor.interval.ms": "500",
}
REPLICA_COUNTS = [
    "default.replication.factor",
    "offsets.topic.replication.factor",
    "transaction.state.log.replication.factor",
    "share.coordinator.state.topic.replication.factor",
    "rlmm.config.remote.log.metadata.topic.replication.factor",
]
ISR_MINIMUMS = [
    "min.insync.replicas",
    "transaction.state.log.min.isr",
    "share.coordinator.state.topic.min.isr",
    "rlmm.config.remote.log.metadata.topic.min.isr",
]


class CommandFailed(AssertionError):
    pass


def eventually(read, expected, timeout=60):
    """Waits until `read()` returns `expected`. A command that fails is tried again."""
    deadline = time.monotonic() + timeout
    while time.monotonic() < deadline:
        with contextlib.suppress(CommandFailed):
            if read() == expected:
                return
        time.sleep(0.2)

    actual = read()
    assert actual == expected, f"{actual} instead of {expected}"


class Site(cluster.Cluster):
    """A cluster in `directory/name`. The other sites of `directory` can mirror it under that name."""

    def __init__(self, directory, name, node_count=1, configs=None, kind="ottla"):
        mirrors = pathlib.Path(directory, "mirrors")
        mirrors.mkdir(exist_ok=True)

        configs = {
            **CONFIGS,
            **dict.fromkeys(REPLICA_COUNTS, node_count),
            **dict.fromkeys(ISR_MINIMUMS, min(node_count, 2)),
            "ottla.mirror.config.dir": mirrors,
            **(configs or {}),
        }
        super().__init__(os.path.join(directory, name), [(kind, cluster.BOTH_ROLES)] * node_count, configs)
        for node in self.nodes.values():
            node.release = "4.4" if kind == "ottla" else None
            node.configs["ottla.registry.listener"] = f"127.0.0.1:{broker.free_port()}"

        self.name = name
        self.environment = {}
        definition = f"bootstrap.servers={self.addresses}\nmirror.refresh.interval.ms=300\n"
        (mirrors / f"{name}.properties").write_text(definition)

    def run(self, line, lines=()):
        """Runs a command of `ottla` with the input `lines`, and returns its output."""
        done = subprocess.run(
            [paths.ottla_binary(), *line.split()],
            input="".join(f"{it}\n" for it in lines),
            env=os.environ | self.environment | {"OTTLA_BOOTSTRAP": self.addresses},
            capture_output=True,
            text=True,
            timeout=150,
        )
        if done.returncode:
            raise CommandFailed(f"{self.name}: ottla {line}: {done.stdout[-3000:]}{done.stderr}")
        return done.stdout

    def refuses(self, line, reason, lines=()):
        """Checks that a command fails, and that its error contains `reason`."""
        try:
            self.run(line, lines)
        except CommandFailed as error:
            assert reason in str(error).removeprefix(f"{self.name}: ottla {line}"), error
        else:
            raise AssertionError(f"{self.name}: ottla {line} has succeeded")

    def numbers(self, line):
        """Runs a command that prints one number for each record."""
        return [int(word) for word in self.run(line).split()]

    def records(self, topic):
        return self.numbers(f"consume {topic} --from beginning --read-committed")

    def dead_letter_count(self, group):
        return len(json.loads(self.run(f"queue dead-letters {group} --json")))

    def mirror(self, source, options=""):
        self.run(f"mirror start {source.name} --topic .* {options}")

    def catch_up(self, source):
        self.run(f"mirror status {source.name} --wait 60s")

    def promote(self, source, options=""):
        # Both clusters would otherwise release the pending records of a delay topic.
        for topic in source.run("topic list").split():
            if topic.endswith(".later"):
                source.run(f"topic alter {topic} --set ottla.delay.paused=true")
        return self.run(f"mirror promote {source.name} --yes --quiet-time 1s --wait 60s {options}")

    def kill(self):
        for node in self.running:
            node.kill()
