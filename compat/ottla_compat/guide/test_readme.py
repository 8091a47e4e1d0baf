"""Runs the README in an empty directory, and in its own network namespace, because it uses the default ports.

The search path has `ottla`, Kafka's scripts, kcat, and a Python with confluent-kafka. Requires root.
"""

import os
import pathlib
import shlex

import pytest

from ottla_compat.guide.runner import Runner
from ottla_compat.guide.shell import Shell
from ottla_compat.lib import clients, javatools, paths

KAFKA_SCRIPTS = {
    "kafka-console-consumer.sh": "org.apache.kafka.tools.consumer.ConsoleConsumer",
    "kafka-console-producer.sh": "org.apache.kafka.tools.ConsoleProducer",
    "kafka-consumer-groups.sh": "org.apache.kafka.tools.consumer.group.ConsumerGroupCommand",
    "kafka-dump-log.sh": "org.apache.kafka.tools.DumpLogSegments",
    "kafka-topics.sh": "org.apache.kafka.tools.TopicCommand",
}


@pytest.fixture
def shell(work_dir):
    """A shell in a directory that has what the README's build commands leave behind."""
    programs = pathlib.Path(work_dir, "target", "release")
    programs.mkdir(parents=True)
    (programs / "ottla").symlink_to(paths.ottla_binary())
    (programs / "kcat").symlink_to(clients.kcat())
    for name, main in KAFKA_SCRIPTS.items():
        (programs / name).write_text(f'#!/bin/sh\nexec {shlex.join([*javatools.jvm(), main])} "$@"\n')
        (programs / name).chmod(0o755)
    search_path = f"{programs}:{os.path.dirname(clients.python())}:{os.environ['PATH']}"
    environment = {"PATH": search_path, "HOME": work_dir, "TMPDIR": work_dir, "LANG": "C.UTF-8"}
    # All processes of a PID namespace end with its first one.
    isolated = ["unshare", "--net", "--pid", "--mount-proc", "--kill-child", "bash"]
    shell = Shell(isolated, cwd=work_dir, env=environment)
    shell.check(f"{paths.need('ip')} link set lo up")
    yield shell
    shell.close()


@pytest.mark.compat
@pytest.mark.ottla_only
@pytest.mark.parametrize(
    "page",
    [
        "README.md",
        *(f"docs/guide/{name}.md" for name in ("queues", "backups", "schemas", "http-producer", "mirrors")),
    ],
)
def test_page(checks, shell, page):
    runner = Runner(checks, {"localhost": shell})
    runner.run(page)
    runner.stop_all()
