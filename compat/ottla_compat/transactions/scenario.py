"""Exactly-once consume-transform-produce while the broker and the client are killed.

Run it with `python -m ottla_compat.transactions.scenario`.

The client (Kafka's Java client, or Ottla's with `--client ottla`) reads numbers from one topic, and writes
their doubles and its offsets in transactions. The broker is killed at random times, and occasionally the
client. At the end, the output topic must contain every doubled number once and in order.
"""

import argparse
import os
import random
import subprocess
import time

from ottla_compat.lib import broker, javatools, paths, wire
from ottla_compat.lib.checks import run_standalone

SOURCE, TARGET, PARTITIONS = "numbers", "doubles", 2
BROKER_CONFIGS = {
    "transaction.abort.timed.out.transaction.cleanup.interval.ms": "1000",
    "transaction.state.log.num.partitions": "4",
    "offsets.topic.num.partitions": "4",
}


class Client:
    """The client, in a child process."""

    def __init__(self, kind, address, count, directory):
        arguments = [SOURCE, TARGET, "doubling", "doubler", str(count)]
        if kind == "ottla":
            self.line = [paths.rust_example("exactly_once"), address, *arguments]
        else:
            self.line = [*javatools.jvm(), "TransactionClient", address, "transform", *arguments]
        self.log = os.path.join(directory, "client.log")
        self.starts, self.process = 0, None

    def start(self):
        self.starts += 1
        with open(self.log, "ab") as log:
            self.process = subprocess.Popen(self.line, stdout=log, stderr=log, stdin=subprocess.DEVNULL)

    def kill(self):
        self.process.kill()
        self.process.wait()

    def is_done(self):
        return self.process.poll() is not None

    def wait(self, timeout):
        try:
            return self.process.wait(timeout) == 0
        except subprocess.TimeoutExpired:
            self.kill()
            return False

    def log_tail(self):
        with open(self.log, errors="replace") as file:
            return "".join(file.readlines()[-5:])


def fill(node, count):
    """Creates the topics and produces the input. Returns `{partition: numbers}`."""
    with wire.Connection(node.address, timeout=60) as connection:
        for topic in (SOURCE, TARGET):
            error, message = wire.create_topic(connection, topic, PARTITIONS)
            if error:
                raise RuntimeError(f"no topic {topic}: error {error} {message}")
    for topic in (SOURCE, TARGET):
        wire.wait_for_leaders(node.address, topic)
    numbers = {partition: list(range(partition, count, PARTITIONS)) for partition in range(PARTITIONS)}
    with wire.Connection(node.address, timeout=60) as connection:
        for partition, inputs in numbers.items():
            for at in range(0, len(inputs), 1000):
                values = [str(number).encode() for number in inputs[at : at + 1000]]
                error, _ = wire.produce(connection, SOURCE, partition, wire.batch(values))
                if error:
                    raise RuntimeError(f"the source cannot be filled: error {error}")
    return numbers


def read(node):
    """Returns the committed output as `{partition: numbers}`."""
    line = [*javatools.jvm(), "TransactionClient", node.address, "read", TARGET, str(PARTITIONS)]
    done = subprocess.run(line, capture_output=True, text=True, timeout=120, check=True)
    found = {partition: [] for partition in range(PARTITIONS)}
    for partition, value in map(str.split, done.stdout.splitlines()):
        found[int(partition)].append(int(value))
    return found


def compare(numbers, found):
    problems = []
    for partition, inputs in numbers.items():
        expected, seen = [2 * number for number in inputs], found[partition]
        if seen == expected:
            continue
        missing, doubled = len(set(expected) - set(seen)), len(seen) - len(set(seen))
        problems.append(
            f"partition {partition}: {len(seen)} instead of {len(expected)}, {missing} missing, "
            f"{doubled} twice"
        )
    return problems


def run_with_kills(options, node, client, rng):
    numbers = fill(node, options.records)
    client.start()
    kills, problems = 0, []
    while not client.is_done() and kills < options.kills:
        time.sleep(rng.uniform(options.up_min, options.up_max))
        node.kill()
        if rng.random() < 0.1 and not client.is_done():
            client.kill()
            client.start()
        kills += 1
        try:
            node.start()
        except broker.StartFailed as error:
            return kills, [str(error)]
    if not client.wait(options.timeout):
        problems.append(f"the client did not finish: {client.log_tail()}")
    for phase in ("running", "after kill -9", "after a clean stop"):
        if phase == "after kill -9":
            node.kill()
            node.start()
        elif phase == "after a clean stop":
            node.stop()
            node.start()
        problems += [f"{phase}: {problem}" for problem in compare(numbers, read(node))]
    node.stop()
    return kills, problems


def parse_options(arguments=None):
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--kind", choices=broker.KINDS, default="ottla")
    parser.add_argument("--port", type=int)
    parser.add_argument("--client", choices=("java", "ottla"), default="java")
    parser.add_argument("--kills", type=int, default=40, help="kills of the broker (default: 40)")
    parser.add_argument(
        "--records", type=int, default=100_000, help="numbers to double; enough for all kills"
    )
    parser.add_argument("--up-min", type=float, default=0.5, help="shortest time between ready and kill, s")
    parser.add_argument("--up-max", type=float, default=2.0, help="longest time between ready and kill, s")
    parser.add_argument("--timeout", type=float, default=300, help="seconds to finish after the last kill")
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--keep", action="store_true", help="keep the broker's directory")
    return parser.parse_args(arguments)


def run(options, checks):
    began = time.monotonic()
    directory = os.path.join(paths.CACHE, "run", f"transactions-kill9-{options.kind}-{os.getpid()}")
    node = broker.Broker(options.kind, directory, options.port or broker.free_port(), BROKER_CONFIGS)
    node.start()
    client = Client(options.client, node.address, options.records, node.directory)
    try:
        kills, problems = run_with_kills(options, node, client, random.Random(options.seed))
    finally:
        if client.process is not None:
            client.kill()
        if node.pid is not None:
            node.kill()
    # Each kill and each of the three final reads counts as one case.
    checks.passed += max(0, kills + 3 - len(problems))
    for problem in problems:
        checks.fail(problem)
    if options.keep or problems:
        print(f"the files are in {directory}")
    else:
        node.remove()
    print(
        f"seed {options.seed}, {time.monotonic() - began:.0f} s: {kills} kills of the broker, "
        f"{client.starts - 1} of the client, "
        f"{options.records} numbers, {len(problems)} problems"
    )


if __name__ == "__main__":
    paths.main(lambda: run_standalone(run, parse_options()))
