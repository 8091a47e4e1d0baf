"""kill -9 under exactly-once load: what was read is written once, whatever dies in between.

  compat/transactions/kill9                        40 kills on Ottla
  compat/transactions/kill9 --kind kafka --kills 5 the same on the real Apache Kafka
  compat/transactions/kill9 --client ottla         with the client library of this repository
  compat/transactions/kill9 --seed 7               another order of moments

A client, Kafka's Java client unless another is named, takes numbers from one topic, and writes their doubles and how far it has come in one transaction
after another. The broker is killed at random moments, and the client now and then. At the end the second topic holds
the double of every number, once and in order. Ends with `N passed, N failed`: kills, and what was found at the end.
"""

import argparse
import os
import random
import subprocess
import time

from ottla_compat.lib import broker, javatools, paths, wire
from ottla_compat.lib.checks import run_standalone

SOURCE, TARGET, PARTITIONS = "numbers", "doubles", 2
SETTINGS = {
    "transaction.abort.timed.out.transaction.cleanup.interval.ms": "1000",
    "transaction.state.log.num.partitions": "4",
    "offsets.topic.num.partitions": "4",
}


def ottla_client():
    """The program of the client library's example."""
    subprocess.run(
        [paths.need("cargo"), "build", "--quiet", "-p", "ottla-client", "--example", "exactly_once"],
        check=True,
        cwd=paths.ROOT,
    )
    target = os.environ.get("CARGO_TARGET_DIR") or os.path.join(paths.ROOT, "target")
    return os.path.join(target, "debug", "examples", "exactly_once")


class Client:
    """The client, a process of its own."""

    def __init__(self, kind, address, count, folder):
        arguments = [SOURCE, TARGET, "doubling", "doubler", str(count)]
        if kind == "ottla":
            self.line = [ottla_client(), address, *arguments]
        else:
            self.line = [*javatools.jvm(), "TransactionClient", address, "transform", *arguments]
        self.log = os.path.join(folder, "client.log")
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

    def last_words(self):
        with open(self.log, errors="replace") as file:
            return "".join(file.readlines()[-5:])


def fill(it, count):
    """Numbers in the source, some to each partition; {partition: numbers}."""
    with wire.Connection(it.address, timeout=60) as connection:
        for topic in (SOURCE, TARGET):
            error, message = wire.create_topic(connection, topic, PARTITIONS)
            if error:
                raise RuntimeError(f"no topic {topic}: error {error} {message}")
    for topic in (SOURCE, TARGET):
        wire.wait_for_leaders(it.address, topic)
    numbers = {partition: list(range(partition, count, PARTITIONS)) for partition in range(PARTITIONS)}
    with wire.Connection(it.address, timeout=60) as connection:
        for partition, all_of_it in numbers.items():
            for at in range(0, len(all_of_it), 1000):
                values = [str(number).encode() for number in all_of_it[at : at + 1000]]
                error, _ = wire.produce(connection, SOURCE, partition, wire.batch(values))
                if error:
                    raise RuntimeError(f"the source cannot be filled: error {error}")
    return numbers


def read(it):
    """What is committed in the target; {partition: numbers}."""
    line = [*javatools.jvm(), "TransactionClient", it.address, "read", TARGET, str(PARTITIONS)]
    done = subprocess.run(line, capture_output=True, text=True, timeout=120, check=True)
    found = {partition: [] for partition in range(PARTITIONS)}
    for partition, value in map(str.split, done.stdout.splitlines()):
        found[int(partition)].append(int(value))
    return found


def compare(numbers, found):
    problems = []
    for partition, all_of_it in numbers.items():
        expected, seen = [2 * number for number in all_of_it], found[partition]
        if seen == expected:
            continue
        missing, doubled = len(set(expected) - set(seen)), len(seen) - len(set(seen))
        problems.append(
            f"partition {partition}: {len(seen)} instead of {len(expected)}, {missing} missing, {doubled} twice"
        )
    return problems


def run_with_kills(options, it, client, chance):
    numbers = fill(it, options.records)
    client.start()
    kills, problems = 0, []
    while not client.is_done() and kills < options.kills:
        time.sleep(chance.uniform(options.up_min, options.up_max))
        it.kill()
        if chance.random() < 0.1 and not client.is_done():
            client.kill()
            client.start()
        kills += 1
        try:
            it.start()
        except broker.StartFailed as error:
            return kills, [str(error)]
    if not client.wait(options.timeout):
        problems.append(f"the client did not come to the end: {client.last_words()}")
    for life in ("running", "after kill -9", "after a clean stop"):
        if life == "after kill -9":
            it.kill()
            it.start()
        elif life == "after a clean stop":
            it.stop()
            it.start()
        problems += [f"{life}: {problem}" for problem in compare(numbers, read(it))]
    it.stop()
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
    parser.add_argument("--timeout", type=float, default=300, help="seconds for the rest after the last kill")
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--keep", action="store_true", help="keep the broker's folder")
    return parser.parse_args(arguments)


def run(options, checks):
    began = time.monotonic()
    folder = os.path.join(paths.CACHE, "run", f"transactions-kill9-{options.kind}-{os.getpid()}")
    it = broker.Broker(options.kind, folder, options.port or broker.free_port(), SETTINGS)
    it.start()
    client = Client(options.client, it.address, options.records, it.folder)
    try:
        kills, problems = run_with_kills(options, it, client, random.Random(options.seed))
    finally:
        if client.process is not None:
            client.kill()
        if it.pid is not None:
            it.kill()
    # Each kill and each of the three final reads counts as one case.
    checks.passed += max(0, kills + 3 - len(problems))
    for problem in problems:
        checks.fail(problem)
    if options.keep or problems:
        print(f"the files are in {folder}")
    else:
        it.remove()
    print(
        f"seed {options.seed}, {time.monotonic() - began:.0f} s: {kills} kills of the broker, {client.starts - 1} of the client, "
        f"{options.records} numbers, {len(problems)} problems"
    )


if __name__ == "__main__":
    paths.main(lambda: run_standalone(run, parse_options()))
