"""Transactions as clients and tools see them: the same as with the real Apache Kafka, in all three versions of the protocol.

  compat/transactions/run                          Ottla, compared with what the real Kafka showed (expected.txt)
  compat/transactions/run --kind kafka             the same on the real one
  compat/transactions/run --kind kafka --record    write down what the real one shows
  compat/transactions/run --part java              one part alone: java, confluent-kafka, franz-go,
                                                   kafka-python, kafkajs, tools, dump

Ends with `N passed, N failed`: lines that are the same and lines that are not.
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
SETTINGS = {
    "transaction.abort.timed.out.transaction.cleanup.interval.ms": "500",
    # Few partitions, so that what is dumped is easy to find.
    "transaction.state.log.num.partitions": "3",
    "offsets.topic.num.partitions": "3",
}
# What is another number in every run.
VOLATILE = [
    (re.compile(r'(?i)((?:producer|last)\w*(?:id|timestamp)(?:ms)?\w*"?[=:] ?)-?\d+'), r"\1N"),
    (re.compile(r"\b1[0-9]{12}\b"), "TIME"),
]


def java(it):
    """Kafka's Java client, every scenario in every version of the protocol."""
    line = [*javatools.jvm(), "TransactionClient", it.address, "scenarios"]
    done = subprocess.run(line, capture_output=True, text=True, encoding="utf-8", timeout=600)
    if done.returncode:
        yield f"the client ended with {done.returncode}: {done.stderr[-500:]}"
    yield from done.stdout.splitlines()


def confluent(it):
    program = os.path.join(clients.SOURCES, "python", "transactions_confluent.py")
    done = subprocess.run(
        [clients.python(), program, it.address], capture_output=True, text=True, timeout=300
    )
    if done.returncode:
        yield f"the client ended with {done.returncode}: {done.stderr[-500:]}"
    yield from done.stdout.splitlines()


def between(library, count, command):
    """What a program says that takes `count` numbers from a topic and writes to another."""

    def part(it):
        source, target = f"{library}-source", f"{library}-target"
        with wire.Connection(it.address, timeout=60) as connection:
            for name in (source, target):
                error, message = wire.create_topic(connection, name, 1)
                if error:
                    yield f"no topic {name}: error {error} {message}"
        for name in (source, target):
            wire.wait_for_leaders(it.address, name)
        with wire.Connection(it.address, timeout=60) as connection:
            for number in range(count):
                wire.produce(connection, source, 0, wire.batch([str(number).encode()]))
        line, environment = command(it.address, source, target)
        done = subprocess.run(
            line, capture_output=True, text=True, timeout=300, env={**os.environ, **environment}
        )
        if done.returncode:
            yield f"the client ended with {done.returncode}: {done.stderr[-500:]}"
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
    """Partitions in order: the real Kafka writes a set as it comes."""
    topics = json.loads(found.group(2))
    for topic in topics:
        topic["partitionIds"].sort()
    topics.sort(key=lambda topic: topic["topic"])
    return found.group(1) + json.dumps(topics, separators=(",", ":"))


def steady(text):
    text = re.sub(r'("transactionPartitions":)(\[.*?\}\]|\[\])', in_order, text)
    for pattern, replacement in VOLATILE:
        text = pattern.sub(replacement, text)
    # Columns are as wide as the numbers in them.
    return re.sub(r"\s+", " ", text).strip()


def tools(it):
    """kafka-transactions.sh on a transaction that hangs: a late batch, which the partition took without asking."""
    topic = "hanging"
    with javatools.Tools() as jvm:

        def call(main, *arguments):
            outcome = jvm.call(main, *arguments)
            said = outcome["stdout"] + outcome["stderr"]
            return [f"exit {outcome['exit']}", *filter(None, map(steady, said.splitlines()))]

        def ask(*arguments):
            shown = " ".join(str(argument) for argument in arguments)
            for line in call(TRANSACTIONS, "--bootstrap-server", it.address, *arguments):
                yield f"tools {shown}: {line}"

        call(
            "kafka.admin.ConfigCommand",
            "--bootstrap-server",
            it.address,
            "--alter",
            "--entity-type",
            "brokers",
            "--entity-default",
            "--add-config",
            "transaction.partition.verification.enable=false",
        )
        with wire.Connection(it.address, timeout=60) as connection:
            wire.create_topic(connection, topic, 1)
        wire.wait_for_leaders(it.address, topic)
        with wire.Connection(it.address, timeout=60) as connection:
            old = int(time.time() * 1000) - 3 * 3600 * 1000
            late = wire.batch(
                [b"late"], producer_id=4711, producer_epoch=3, base_sequence=0, attributes=0x10, timestamp=old
            )
            body = wire.string("hanging-id") + wire.produce_body(topic, 0, late)[2:]
            # The real Kafka's broker leads a new partition a moment after it says so.
            deadline, answer = time.monotonic() + 10, (6, -1)
            while answer[0] == 6 and time.monotonic() < deadline:
                answer = wire.read_produced(connection.call(wire.PRODUCE, 7, body))
            yield f"tools: the late batch: {answer[:2]}"
        yield from ask("describe-producers", "--topic", topic, "--partition", 0)
        yield from ask("find-hanging", "--broker-id", 1)
        yield from ask("find-hanging", "--topic", topic)
        yield from ask("abort", "--topic", topic, "--partition", 0, "--start-offset", 0)
        yield from ask("find-hanging", "--topic", topic)
        yield from ask("describe-producers", "--topic", topic, "--partition", 0)
        yield from ask("describe", "--transactional-id", "nobody")
        yield from ask("abort", "--topic", topic, "--partition", 0, "--start-offset", 7)
        yield from ask("list", "--transactional-id-pattern", "nobody.*")


def dump(it):
    """The records of the coordinator's log by Kafka's own reader; runs last, on a broker that has stopped."""
    it.stop()
    records = []
    with javatools.Tools() as jvm:
        for path in sorted(glob.glob(os.path.join(it.data, "__transaction_state-*", "*.log"))):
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
        for path in sorted(glob.glob(os.path.join(it.data, "tv2-*", "*.txnindex"))):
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
            yield from (f"dump {version} {scenario}: {steady(line)}" for line in own)


PARTS = {
    "java": java,
    "confluent-kafka": confluent,
    "franz-go": between("franz", 20, franz),
    "kafka-python": between("kafka-python", 6, kafka_python),
    "kafkajs": between("kafkajs", 6, kafkajs),
    "tools": tools,
    "dump": dump,
}


def show(options, folder):
    it = broker.Broker(options.kind, folder, options.port or broker.free_port(), SETTINGS)
    it.start()
    seen = []
    try:
        for name, part in PARTS.items():
            began = time.monotonic()
            lines = list(part(it))
            print(f"{name}: {len(lines)} lines in {time.monotonic() - began:.0f} s", flush=True)
            seen += lines
    finally:
        if it.pid is not None:
            it.kill()
    it.remove()
    return seen


@pytest.mark.compat
def test_transactions_match_kafka(options, checks):
    folder = os.path.join(paths.CACHE, "run", f"transactions-{options.kind}-{os.getpid()}")
    seen = show(options, folder)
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
