"""Exactly-once processing with Kafka Streams while the application and the broker are killed.

Run it with `python -m ottla_compat.streams.scenario`.

The applications use Kafka Streams 4.3.1 with processing.guarantee=exactly_once_v2. The word count emits every
update: for a word that occurs n times, the committed output must be 1, 2, ... n, once and in order. The join
must emit every pair of records with the same key once. Each kill and each key count as one case.
"""

import argparse
import os
import random
import subprocess
import time

from ottla_compat.lib import broker, javatools, paths, wire
from ottla_compat.lib.checks import run_standalone
from ottla_compat.streams import apps

PARTITIONS = 3
WORDS = [f"word{number}" for number in range(40)]
BROKER_CONFIGS = {
    "transaction.abort.timed.out.transaction.cleanup.interval.ms": "1000",
    "transaction.state.log.num.partitions": "4",
    "offsets.topic.num.partitions": "4",
    **apps.BROKER_CONFIGS,
}


def create(node, *topics):
    with wire.Connection(node.address, timeout=60) as connection:
        for topic in topics:
            error, message = wire.create_topic(connection, topic, PARTITIONS)
            if error:
                raise RuntimeError(f"no topic {topic}: error {error} {message}")
    for topic in topics:
        wire.wait_for_leaders(node.address, topic)


def produce(node, topic, lines):
    with wire.Connection(node.address, timeout=60) as connection:
        for at in range(0, len(lines), 500):
            batch = wire.batch([line.encode() for line in lines[at : at + 500]])
            error, _ = wire.produce(connection, topic, at // 500 % PARTITIONS, batch)
            if error:
                raise RuntimeError(f"{topic} cannot be filled: error {error}")


class Words:
    """The word count workload."""

    program, results = "WordCount", "counts"

    def fill(self, node, rng, count):
        """Produces the input. Returns `{word: expected counts}`."""
        expected = dict.fromkeys(WORDS, 0)
        create(node, "lines", "counts")
        lines = []
        for _ in range(count):
            words = rng.choices(WORDS, k=5)
            for word in words:
                expected[word] += 1
            lines.append(" ".join(words))
        produce(node, "lines", lines)
        return {word: [str(number + 1) for number in range(count)] for word, count in expected.items()}

    @staticmethod
    def in_order(found):
        return found


class Pairs:
    """The stream-stream join workload."""

    program, results = "Join", "pairs"

    def fill(self, node, rng, count):
        """Produces equally many records per key on both sides. Returns `{key: expected pairs}`."""
        create(node, "left", "right", "pairs")
        each = max(2, round((count / len(WORDS)) ** 0.5))
        for topic in ("left", "right"):
            lines = [f"{word} {number}" for word in WORDS for number in range(each)]
            rng.shuffle(lines)
            produce(node, topic, lines)
        return {word: sorted(f"{a} {b}" for a in range(each) for b in range(each)) for word in WORDS}

    @staticmethod
    def in_order(found):
        # The order of the pairs depends on which side arrived first.
        return {key: sorted(pairs) for key, pairs in found.items()}


PROGRAMS = {"words": Words, "join": Pairs}


def read(node, topic):
    """Returns the committed results of each key, in order."""
    line = [*javatools.jvm(), "TransactionClient", node.address, "read", topic, str(PARTITIONS)]
    done = subprocess.run(line, capture_output=True, text=True, timeout=120)
    if done.returncode:
        raise RuntimeError(f"the results cannot be read: {done.stderr[-300:]}")
    found = {word: [] for word in WORDS}
    for line in done.stdout.splitlines():
        _, key, result = line.split(maxsplit=2)
        found[key].append(result)
    return found


def run_with_kills(options, node, app, work, rng):
    expected = work.fill(node, rng, options.lines)
    app.start()
    kills = 0
    time.sleep(options.up_max)
    while kills < options.kills:
        time.sleep(rng.uniform(options.up_min, options.up_max))
        what = rng.random()
        if what < 0.6:
            node.kill()
            node.start()
        else:
            app.kill()
            if what > 0.9:
                app.lose_state()
            app.start()
        kills += 1
    deadline, total = time.monotonic() + options.timeout, sum(map(len, expected.values()))
    while time.monotonic() < deadline:
        if sum(map(len, read(node, work.results).values())) >= total:
            break
        time.sleep(1)
    app.kill()
    node.kill()
    node.start()
    found = work.in_order(read(node, work.results))
    node.stop()
    return kills, expected, found


def parse_options(arguments=None):
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--kind", choices=broker.KINDS, default="ottla")
    parser.add_argument("--program", choices=PROGRAMS, default="words")
    parser.add_argument(
        "--protocol", choices=("classic", "streams"), default="classic", help="of the program's group"
    )
    parser.add_argument("--port", type=int)
    parser.add_argument(
        "--kills", type=int, default=10, help="kills of the broker or the program (default: 10)"
    )
    parser.add_argument("--lines", type=int, default=60_000, help="lines of five words, or pairs")
    parser.add_argument("--up-min", type=float, default=2.0, help="shortest time between kills, s")
    parser.add_argument("--up-max", type=float, default=6.0, help="longest time between kills, s")
    parser.add_argument("--timeout", type=float, default=240, help="seconds to finish after the last kill")
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--keep", action="store_true", help="keep the broker's directory")
    return parser.parse_args(arguments)


def run(options, checks):
    began, work = time.monotonic(), PROGRAMS[options.program]()
    directory = os.path.join(paths.CACHE, "run", f"streams-{options.kind}-{os.getpid()}")
    apps.class_path()
    node = broker.Broker(options.kind, directory, options.port or broker.free_port(), BROKER_CONFIGS)
    node.start()
    app = apps.App(work.program, options.protocol, node.address, node.directory)
    try:
        kills, expected, found = run_with_kills(options, node, app, work, random.Random(options.seed))
    finally:
        if app.process is not None:
            app.kill()
        if node.pid is not None:
            node.kill()
    # Each kill after which the broker and the program restarted counts as one case.
    checks.passed += kills
    for key, results in expected.items():
        seen = found[key]
        detail = f"{len(seen)} results instead of {len(results)}, {len(seen) - len(set(seen))} duplicates"
        checks.expect(key, seen == results, f"{detail}, last {seen[-1:]}")
    if options.keep or checks.failures:
        print(f"the files are in {directory}")
    else:
        node.remove()
    print(
        f"{options.program}, {options.protocol} group, seed {options.seed}, "
        f"{time.monotonic() - began:.0f} s: {kills} kills, the "
        f"program was started {app.starts} times, {sum(map(len, expected.values()))} results, "
        f"{sum(map(len, found.values()))} found"
    )


if __name__ == "__main__":
    paths.main(lambda: run_standalone(run, parse_options()))
