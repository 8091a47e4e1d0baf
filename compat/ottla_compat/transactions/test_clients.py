"""Transactions with five clients and Kafka's tools, in all three transaction versions.

The observations are compared with `expected.txt`, recorded from Apache Kafka. Each line counts as one case.
"""

import difflib
import glob
import itertools
import json
import os
import re
import subprocess
import time

import pytest

from ottla_compat.lib import broker, clients, javatools, paths, wire

HERE = os.path.dirname(os.path.abspath(__file__))
EXPECTED = os.path.join(HERE, "expected.txt")
TRANSACTIONS = "org.apache.kafka.tools.TransactionsCommand"
DUMP = "org.apache.kafka.tools.DumpLogSegments"
BROKER_CONFIGS = {
    "transaction.abort.timed.out.transaction.cleanup.interval.ms": "500",
    # Few partitions keep the dump small.
    "transaction.state.log.num.partitions": "3",
    "offsets.topic.num.partitions": "3",
}
# Values that differ between runs.
VOLATILE = [
    (re.compile(r'(?i)((?:producer|last)\w*(?:id|timestamp)(?:ms)?\w*"?[=:] ?)-?\d+'), r"\1N"),
    (re.compile(r"\b1[0-9]{12}\b"), "TIME"),
]


def java(node):
    """Runs every scenario of Kafka's Java client in every transaction version."""
    line = [*javatools.jvm(), "TransactionClient", node.address, "scenarios"]
    done = subprocess.run(line, capture_output=True, text=True, encoding="utf-8", timeout=600)
    if done.returncode:
        yield f"the client exited with {done.returncode}: {done.stderr[-500:]}"
    yield from done.stdout.splitlines()


def confluent(node):
    program = os.path.join(clients.SOURCES, "python", "transactions_confluent.py")
    done = subprocess.run(
        [clients.python(), program, node.address], capture_output=True, text=True, timeout=300
    )
    if done.returncode:
        yield f"the client exited with {done.returncode}: {done.stderr[-500:]}"
    yield from done.stdout.splitlines()


def client_part(library, count, command):
    """Returns a part that runs a client, which copies `count` numbers from one topic to another."""

    def part(node):
        source, target = f"{library}-source", f"{library}-target"
        with wire.Connection(node.address, timeout=60) as connection:
            for name in (source, target):
                error, message = wire.create_topic(connection, name, 1)
                if error:
                    yield f"no topic {name}: error {error} {message}"
        for name in (source, target):
            wire.wait_for_leaders(node.address, name)
        with wire.Connection(node.address, timeout=60) as connection:
            for number in range(count):
                wire.produce(connection, source, 0, wire.batch([str(number).encode()]))
        line, environment = command(node.address, source, target)
        done = subprocess.run(
            line, capture_output=True, text=True, timeout=300, env={**os.environ, **environment}
        )
        if done.returncode:
            yield f"the client exited with {done.returncode}: {done.stderr[-500:]}"
        yield from done.stdout.splitlines()

    return part


def franz(address, source, target):
    return [clients.go_client(), "transactions", "--broker", address, "--topic", source, "--out", target], {}


def kafka_python(*arguments):
    return [
        clients.python(),
        os.path.join(clients.SOURCES, "python", "transactions_kafka_python.py"),
        *arguments,
    ], {}


def kafkajs(*arguments):
    program = os.path.join(clients.SOURCES, "kafkajs", "transactions.js")
    return [paths.need("node"), program, *arguments], {"NODE_PATH": clients.node_modules()}


def in_order(found):
    """Sorts the partitions, which Apache Kafka writes in hash order."""
    topics = json.loads(found.group(2))
    for topic in topics:
        topic["partitionIds"].sort()
    topics.sort(key=lambda topic: topic["topic"])
    return found.group(1) + json.dumps(topics, separators=(",", ":"))


def normalize(text):
    text = re.sub(r'("transactionPartitions":)(\[.*?\}\]|\[\])', in_order, text)
    for pattern, replacement in VOLATILE:
        text = pattern.sub(replacement, text)
    # Column widths depend on the masked numbers.
    return re.sub(r"\s+", " ", text).strip()


def tools(node):
    """Runs kafka-transactions.sh on a hanging transaction: a late batch, appended without verification."""
    topic = "hanging"
    with javatools.Tools() as jvm:

        def call(main, *arguments):
            outcome = jvm.call(main, *arguments)
            output = outcome["stdout"] + outcome["stderr"]
            return [f"exit {outcome['exit']}", *filter(None, map(normalize, output.splitlines()))]

        def run_tool(*arguments):
            shown = " ".join(str(argument) for argument in arguments)
            for line in call(TRANSACTIONS, "--bootstrap-server", node.address, *arguments):
                yield f"tools {shown}: {line}"

        call(
            "kafka.admin.ConfigCommand",
            "--bootstrap-server",
            node.address,
            "--alter",
            "--entity-type",
            "brokers",
            "--entity-default",
            "--add-config",
            "transaction.partition.verification.enable=false",
        )
        with wire.Connection(node.address, timeout=60) as connection:
            wire.create_topic(connection, topic, 1)
        wire.wait_for_leaders(node.address, topic)
        with wire.Connection(node.address, timeout=60) as connection:
            old = int(time.time() * 1000) - 3 * 3600 * 1000
            late = wire.batch(
                [b"late"], producer_id=4711, producer_epoch=3, base_sequence=0, attributes=0x10, timestamp=old
            )
            body = wire.string("hanging-id") + wire.produce_body(topic, 0, late)[2:]
            # Apache Kafka's broker becomes the leader shortly after Metadata names it.
            deadline, response = time.monotonic() + 10, (6, -1)
            while response[0] == 6 and time.monotonic() < deadline:
                response = wire.read_produced(connection.call(wire.PRODUCE, 7, body))
            yield f"tools: the late batch: {response[:2]}"
        yield from run_tool("describe-producers", "--topic", topic, "--partition", 0)
        yield from run_tool("find-hanging", "--broker-id", 1)
        yield from run_tool("find-hanging", "--topic", topic)
        yield from run_tool("abort", "--topic", topic, "--partition", 0, "--start-offset", 0)
        yield from run_tool("find-hanging", "--topic", topic)
        yield from run_tool("describe-producers", "--topic", topic, "--partition", 0)
        yield from run_tool("describe", "--transactional-id", "absent")
        yield from run_tool("abort", "--topic", topic, "--partition", 0, "--start-offset", 7)
        yield from run_tool("list", "--transactional-id-pattern", "absent.*")


def dump(node):
    """Stops the broker and runs DumpLogSegments on the transaction log. Must be the last part."""
    node.stop()
    records = []
    with javatools.Tools() as jvm:
        for path in sorted(glob.glob(os.path.join(node.data, "__transaction_state-*", "*.log"))):
            outcome = jvm.call(
                DUMP,
                "--transaction-log-decoder",
                "--skip-record-metadata",
                "--files",
                path,
                timeout_ms=300_000,
            )
            if outcome["exit"]:
                yield f"dump {path}: {outcome['stderr'][:300]}"
            records += [line for line in outcome["stdout"].splitlines() if "payload" in line]
        for path in sorted(glob.glob(os.path.join(node.data, "tv2-*", "*.txnindex"))):
            outcome = jvm.call(DUMP, "--files", path)
            if outcome["exit"]:
                yield f"dump {path}: {outcome['stderr'][:300]}"
    for version in ("tv2", "tv1", "tv0"):
        for scenario in ("commit", "abort", "fencing", "offsets", "open"):
            own = [
                line
                for line in records
                if f'{version}-{scenario}"' in line
                or f"{version}-{scenario}," in line
                or line.endswith(f"{version}-{scenario}")
            ]
            yield from (f"dump {version} {scenario}: {normalize(line)}" for line in own)


PARTS = {
    "java": java,
    "confluent-kafka": confluent,
    "franz-go": client_part("franz", 20, franz),
    "kafka-python": client_part("kafka-python", 6, kafka_python),
    "kafkajs": client_part("kafkajs", 6, kafkajs),
    "tools": tools,
    "dump": dump,
}


def show(options, directory):
    node = broker.Broker(options.kind, directory, options.port or broker.free_port(), BROKER_CONFIGS)
    node.start()
    seen = []
    try:
        for name, part in PARTS.items():
            began = time.monotonic()
            lines = list(part(node))
            print(f"{name}: {len(lines)} lines in {time.monotonic() - began:.0f} s", flush=True)
            seen += lines
    finally:
        if node.pid is not None:
            node.kill()
    node.remove()
    return seen


@pytest.mark.compat
def test_transactions_match_kafka(options, checks):
    directory = os.path.join(paths.CACHE, "run", f"transactions-{options.kind}-{os.getpid()}")
    seen = show(options, directory)
    if options.record:
        with open(EXPECTED, "w", encoding="utf-8") as file:
            file.writelines(line + "\n" for line in seen)
    with open(EXPECTED, encoding="utf-8") as file:
        expected = file.read().splitlines()
    for operation, a, b, c, d in difflib.SequenceMatcher(None, expected, seen, autojunk=False).get_opcodes():
        if operation == "equal":
            checks.passed += b - a
            continue
        for expected_line, line in itertools.zip_longest(expected[a:b], seen[c:d]):
            checks.fail(f"expected {expected_line!r}, got {line!r}")
