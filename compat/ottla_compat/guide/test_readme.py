"""Runs the README in an empty directory, and in its own network namespace, because it uses the default ports.

The search path has `ottla`, Kafka's scripts, kcat, and a Python with confluent-kafka. Requires root.
"""

import os
import pathlib
import re
import shlex
import shutil
import types

import pytest

from ottla_compat.guide.page import Block
from ottla_compat.guide.runner import Runner
from ottla_compat.guide.shell import Shell
from ottla_compat.lib import clients, javatools, paths

SECURE_CLIENTS = "docs/guide/clients.md"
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
        "docs/guide/getting-started.md",
        *(f"docs/guide/{name}.md" for name in ("queues", "schemas", "http-producer", "mirrors")),
        "docs/guide/tables.md",
    ],
)
def test_page(checks, shell, page):
    def cargo_run():
        """Starts the binary as `cargo run --release` does after its build: without arguments."""
        block = Block(0, ["target/release/ottla"], {"background": "broker"})
        runner.run_block(f"{page} (cargo run)", block)

    def serve_with_authorizer():
        """Starts the broker so that it accepts ACLs. The page's commands still need no login."""
        command = (
            "ottla serve --set super.users=User:ANONYMOUS"
            " --set authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer"
        )
        runner.run_block(f"{page} (with an authorizer)", Block(0, [command], {"background": "broker"}))

    actions = types.SimpleNamespace(cargo_run=cargo_run, serve_with_authorizer=serve_with_authorizer)
    runner = Runner(checks, {"localhost": shell}, actions)
    runner.run(page)
    runner.stop_all()


@pytest.mark.ottla_only
@pytest.mark.parametrize(
    "name, selection",
    [
        # `test_cluster.py` runs the recovery of a quorum, which needs three hosts.
        pytest.param("backups", {"without": ["Recover a lost quorum"]}, marks=pytest.mark.compat),
        pytest.param("monitoring", {"only": ["Who uses a topic"]}, marks=pytest.mark.full),
        pytest.param("protection", {}, marks=pytest.mark.full),
        pytest.param("tiered-storage", {"only": ["Try it"]}, marks=pytest.mark.full),
    ],
)
def test_page_on_operations(checks, shell, name, selection):
    runner = Runner(checks, {"localhost": shell})
    runner.run(f"docs/guide/{name}.md", **selection)
    runner.stop_all()


@pytest.fixture
def secure_clients(checks, shell):
    """Runs the page on secure clients, and leaves its broker running."""
    # The page requires librdkafka 2.6.1. Debian 12 has an older one, and confluent-kafka a newer one.
    [library] = pathlib.Path(clients.python()).parents[1].glob("lib/*/*/confluent_kafka.libs/librdkafka*")
    shell.check(f'kcat() {{ LD_PRELOAD={shlex.quote(str(library))} command kcat "$@"; }}')
    runner = Runner(checks, {"localhost": shell})
    runner.run(SECURE_CLIENTS)
    yield
    runner.stop_all()


@pytest.mark.compat
@pytest.mark.ottla_only
def test_kcat_and_python_log_in_to_the_secure_broker(secure_clients, shell):
    assert ", 0 records behind" in shell.run("ottla group describe billing")[1]


@pytest.mark.full
@pytest.mark.ottla_only
def test_go_program_logs_in_to_the_secure_broker(secure_clients, shell, work_dir):
    # The shell has no network, so the program is built outside of it.
    source = re.search(r"```go\n(.*?)```", pathlib.Path(paths.ROOT, SECURE_CLIENTS).read_text(), re.DOTALL)
    pathlib.Path(work_dir, "main.go").write_text(source[1])
    for name in ("go.mod", "go.sum"):
        shutil.copy(os.path.join(clients.SOURCES, "go", name), work_dir)
    clients.run(paths.need("go"), "build", "-o", "orders", "main.go", cwd=work_dir)
    code, output = shell.run("./orders")
    assert (code, output.strip()) == (0, "5 plums")
