"""A single node with Ottla's own defaults, on the files at `archive.PLACE`."""

import glob
import json
import os
import subprocess
import time
from typing import Any

from ottla_compat.combinations.sites import CommandFailed
from ottla_compat.lib import broker, messages, paths
from ottla_compat.stored.archive import COMMITS, PLACE

BUCKET = f"file://{PLACE}/bucket"
PLAIN_MODULE = "org.apache.kafka.common.security.plain.PlainLoginModule"
SCRAM_MODULE = "org.apache.kafka.common.security.scram.ScramLoginModule"

# The configs that each commit was the first to know. They keep the archives small, and the waits short.
CONFIGS = {
    "e1ff8993": {
        "offsets.topic.num.partitions": "2",
        "transaction.state.log.num.partitions": "2",
        "share.coordinator.state.topic.num.partitions": "2",
        "group.initial.rebalance.delay.ms": "0",
        "group.streams.initial.rebalance.delay.ms": "0",
        "group.share.min.heartbeat.interval.ms": "200",
        "group.share.heartbeat.interval.ms": "200",
        "group.share.assignment.interval.ms": "0",
        "log.cleaner.backoff.ms": "200",
        "log.initial.task.delay.ms": "0",
        "log.retention.check.interval.ms": "200",
        "log.flush.start.offset.checkpoint.interval.ms": "200",
        "auto.create.topics.enable": "false",
        "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        "super.users": "User:ANONYMOUS",
        **broker.MANY_SHARDS,
    },
    "26152741": {
        "ottla.http.listener": "",
        "ottla.remote.backup.interval.ms": "1000",
        "remote.log.manager.task.interval.ms": "200",
        "rlmm.config.remote.log.metadata.topic.num.partitions": "2",
        "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,LOGIN:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT",
        "sasl.enabled.mechanisms": "PLAIN,SCRAM-SHA-256,SCRAM-SHA-512",
        "listener.name.login.plain.sasl.jaas.config": f'{PLAIN_MODULE} required user_owner="secret";',
        "listener.name.login.scram-sha-256.sasl.jaas.config": f"{SCRAM_MODULE} required;",
        "listener.name.login.scram-sha-512.sasl.jaas.config": f"{SCRAM_MODULE} required;",
        "delegation.token.secret.key": "a key for tests",
    },
    "7538d4ff": {"ottla.mirror.config.dir": f"{PLACE}/mirrors", **broker.ANY_DISK},
}


def knows(commit: str | None, first: str) -> bool:
    """Returns `True` if `commit` is `first` or newer. `None` is the binary under test."""
    return commit is None or COMMITS.index(commit) >= COMMITS.index(first)


def clock_at(time_s: int) -> dict[str, str]:
    """Returns the variables that set a program's clock to `time_s`, from where it runs on."""
    libraries = glob.glob("/usr/lib/*/faketime/libfaketimeMT.so.1")
    if not libraries:
        raise paths.MissingDependency("libfaketime is missing: apt-get install faketime")

    return {
        "LD_PRELOAD": libraries[0],
        "FAKETIME": f"{time_s - int(time.time()):+d}",
        "FAKETIME_DONT_FAKE_MONOTONIC": "1",
        "NO_FAKE_STAT": "1",
    }


class Node(broker.Broker):
    """The node `name`. `commit` is that of `binary`, or `None` for the binary under test."""

    def __init__(self, name: str, binary: str, commit: str | None, clock: dict[str, str], logs: str) -> None:
        super().__init__("ottla", os.path.join(logs, name), broker.free_port())
        self.name = name
        self.binary = binary
        self.commit = commit
        self.clock = clock
        self.data = str(PLACE / name)
        self.login_address = f"127.0.0.1:{broker.free_port()}"

        known = [configs for first, configs in CONFIGS.items() if knows(commit, first)]
        self.configs = {key: value for configs in known for key, value in configs.items()}

        listeners = f"PLAINTEXT://{self.address}"
        if knows(commit, "26152741"):
            listeners += f",LOGIN://{self.login_address}"
        self.configs["advertised.listeners"] = listeners
        self.configs["listeners"] = f"{listeners},CONTROLLER://127.0.0.1:{self.port + 1}"

        if knows(commit, "7538d4ff"):
            self.configs["ottla.registry.listener"] = f"127.0.0.1:{broker.free_port()}"

    def _ottla_command(self) -> tuple[list[str], dict[str, str]]:
        configs = [f"--set={key}={value}" for key, value in self.configs.items()]
        return [self.binary, "serve", "--data-dir", self.data, *configs], dict(os.environ) | self.clock

    def run(self, line: str, lines: list[Any] | None = None, binary: str | None = None) -> str:
        """Runs a command of `binary` or the node's own, with the input `lines`. Returns its output."""
        done = subprocess.run(
            [binary or self.binary, *line.split()],
            input="".join(f"{it}\n" for it in lines or []),
            env=dict(os.environ) | self.clock | {"OTTLA_BOOTSTRAP": self.address},
            capture_output=True,
            text=True,
            timeout=90,
        )
        if done.returncode:
            raise CommandFailed(f"ottla {line}: {done.stdout}{done.stderr}")
        return done.stdout

    def admin(self, line: str, lines: list[Any] | None = None) -> str:
        """Runs a command of the binary under test, which needs only Kafka's protocol for it."""
        return self.run(line, lines, paths.ottla_binary())

    def json(self, line: str) -> Any:
        return json.loads(self.admin(f"{line} --json"))

    def refuses(self, line: str, reason: str, lines: list[Any] | None = None) -> None:
        """Checks that a command fails with `reason` in its error."""
        try:
            self.run(line, lines)
        except CommandFailed as error:
            assert reason in str(error).removeprefix(f"ottla {line}"), error
        else:
            raise AssertionError(f"ottla {line} has succeeded")

    def values(self, topic: str) -> list[str]:
        """Returns the committed values of a topic."""
        return self.admin(f"consume {topic} --from beginning --read-committed").splitlines()

    def request(self, api: str, version: int, **fields: Any) -> Any:
        with messages.Connection(self.address, timeout=30) as connection:
            return connection.request(api, version, **fields)

    def now_ms(self) -> int:
        """Returns the time on the node's clock."""
        return int(time.time() + int(self.clock.get("FAKETIME", 0))) * 1000
