"""Compaction of the same logs by Ottla's and Apache Kafka's cleaners, which must retain the same data.

1. Ottla's writer generates random logs: every codec, tombstones, idempotent and fenced producers, committed
   and aborted transactions, magic 0 and 1, and many segments. In each round they grow, and each cleaner
   compacts its own copy (`lib/java/CleanerOracle.java` runs Kafka's). Kafka's classes then read both copies.
   The dirty range, the cleaner checkpoint, all batch and record fields, the aborted transactions and the
   producer state must be equal.
2. The cleaners swap copies and continue.
3. DumpLogSegments reads every file of the logs that Ottla compacted last.
4. Ottla's cleaner crashes at every disk operation, and Kafka recovers the log. It must contain every record
   that a complete round retains, and no duplicate.
5. In the full test only, Kafka's producers fill topics of a Kafka broker, and both cleaners compact copies of
   its log directory.
"""

import glob
import os
import re
import shutil
import subprocess
import time

import pytest

from ottla_compat.lib import broker, javatools, paths
from ottla_compat.tiers import compat_tier, full_tier

DUMP = "org.apache.kafka.tools.DumpLogSegments"
ORACLE = "org.apache.kafka.storage.internals.log.CleanerOracle"
# File suffixes, and the DumpLogSegments options for each.
READS = (
    (".log", ["--deep-iteration", "--print-data-log"]),
    (".index", ["--verify-index-only"]),
    (".index", ["--index-sanity-check"]),
    (".timeindex", ["--verify-index-only"]),
    (".timeindex", ["--index-sanity-check"]),
    (".txnindex", []),
    (".snapshot", []),
)


# Warnings that DumpLogSegments also prints for logs compacted by Kafka: offset gaps, and time index entries
# that point to an empty batch.
EXPECTED_WARNINGS = re.compile(
    r"Non-consecutive offsets in .*|  -?\d+ is followed by \d+"
    r"|Found timestamp mismatch in :.*|  Index timestamp: \d+, log timestamp: -1"
)


class Oracle:
    """Apache Kafka's log classes, running in one JVM."""

    def __init__(self):
        self.process = subprocess.Popen(
            [*javatools.jvm("-Xmx1g"), ORACLE],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            text=True,
            encoding="utf-8",
        )

    def request(self, *arguments):
        self.process.stdin.write(" ".join(map(str, arguments)) + "\n")
        self.process.stdin.flush()
        lines = []
        for line in self.process.stdout:
            line = line.rstrip("\n")
            if line == ".":
                return lines
            if line == "!":
                raise RuntimeError(f"{' '.join(map(str, arguments))}: {' '.join(lines)}")
            lines.append(line)
        raise RuntimeError(f"the oracle's JVM exited with {self.process.wait()}")

    def close(self):
        self.process.stdin.close()
        self.process.wait(30)


class Suite:
    def __init__(self, directory, port, checks):
        self.directory, self.port, self.checks = directory, port, checks
        self.oracle = Oracle()
        self.program = paths.rust_example("compaction")

    def path(self, *names):
        return os.path.join(self.directory, *names)

    def run_ottla(self, *arguments):
        done = subprocess.run([self.program, *map(str, arguments)], capture_output=True, text=True)
        if done.returncode != 0:
            raise RuntimeError(f"{' '.join(map(str, arguments))}: {done.stderr.strip()}")
        return done.stdout.splitlines()

    def expect(self, what, is_right, why=""):
        if is_right:
            self.checks.passed += 1
        else:
            self.checks.fail(f"{what}: {why}")
        return is_right

    def dump(self, side, name):
        """Returns the content of a log as Kafka reads it, as lines."""
        file = self.path(f"{side}-{name}.dump")
        self.oracle.request("dump", self.path(side), name, file)
        with open(file, encoding="utf-8") as lines:
            return lines.read().splitlines()

    def compare(self, what, kafkas, ottlas, names):
        """Compares both cleaners' reports of a round, and the resulting logs."""
        kafkas, ottlas = sorted(kafkas), sorted(ottlas)
        same = self.expect(f"{what}: the rounds", kafkas == ottlas, first_difference(kafkas, ottlas))
        records = 0
        for name in names:
            left, right = self.dump("kafka", name), self.dump("ottla", name)
            same &= self.expect(f"{what}, {name}", left == right, first_difference(left, right))
            records += sum(line.startswith("  ") for line in left)
        print(
            f"{what}: {len(names)} logs, {records} records and their metadata "
            f"{'the same' if same else 'DIFFERENT'}"
        )

    def rounds(self, count, rounds):
        now = int(time.time() * 1000)
        names = [f"log{seed}-0" for seed in range(count)]
        compacted = 0
        for at in range(rounds + 2):
            is_swapped = at >= rounds
            for side in ("kafka", "ottla"):
                self.run_ottla("fill", self.path(side), count, at, now)
            now += 2000 if is_swapped else 600
            mine, others = ("kafka", "ottla") if is_swapped else ("ottla", "kafka")
            others = self.oracle.request("clean", self.path(others), count, now)
            mine = self.run_ottla("clean", self.path(mine), count, now)
            compacted += sum("dirty from" in line for line in mine)
            self.compare(f"round {at}{', by the other cleaner' * is_swapped}", others, mine, names)
        self.expect("the logs were dirty", compacted > count * rounds // 2, f"{compacted} times")

    def dump_log_segments(self, side):
        """Runs DumpLogSegments on every file of the logs that Ottla compacted last."""
        with javatools.Tools() as tools:
            for suffix, options in READS:
                files = sorted(glob.glob(self.path(side, "*-0", f"*{suffix}")))
                done = tools.call(DUMP, "--files", ",".join(files), *options, timeout_ms=300_000)
                complaints = [
                    line
                    for line in done["stderr"].splitlines()
                    if line and not EXPECTED_WARNINGS.fullmatch(line)
                ]
                bad = ("isvalid: false", "invalid bytes", "Could not", "Mismatch", "out of order")
                complaints += [
                    line for line in done["stdout"].splitlines() if any(word in line for word in bad)
                ]
                read = sum(line.startswith("Dumping ") for line in done["stdout"].splitlines())
                what = f"DumpLogSegments on {read} {suffix} files {' '.join(options)}"
                right = done["exit"] == 0 and not complaints and read == len(files) > 0
                self.expect(what, right, f"{len(files)} files, {complaints[:3]}")
                print(f"{what}: {len(complaints)} complaints")

    def crashes(self, seeds):
        now = int(time.time() * 1000)
        for seed in seeds:
            side = f"seed{seed}"
            output = self.run_ottla("crashes", self.path(side), seed, now)[0]
            point = output.rsplit(" ", 1)[1]
            before, after = (Content(self.dump(side, name)) for name in ("before-0", "after-0"))
            count = 0
            for path in sorted(glob.glob(self.path(side, "crash*-0"))):
                name = os.path.basename(path)
                file = self.path(f"{side}-{name}.dump")
                self.oracle.request("recover", self.path(side), name, point, file)
                with open(file, encoding="utf-8") as lines:
                    found = Content(lines.read().splitlines())
                why = found.fault(before, after)
                self.expect(f"{side}, {name}", not why, why)
                count += 1
            print(f"seed {seed}: {output}; Kafka has opened {count}")

    def real(self):
        """Compacts topics that Kafka's producers wrote to a Kafka broker."""
        directory = self.path("broker")
        node = broker.Broker(
            "kafka", directory, self.port or broker.free_port(), {"log.cleaner.backoff.ms": "3600000"}
        )
        node.start()
        topics = [f"real{number}" for number in range(2)]
        configs = ["cleanup.policy=compact", "segment.bytes=1048576", "min.cleanable.dirty.ratio=1"]
        try:
            with javatools.Tools() as tools:
                for topic in topics:
                    line = [
                        "--bootstrap-server",
                        node.address,
                        "--create",
                        "--topic",
                        topic,
                        "--partitions",
                        "1",
                    ]
                    line += [word for config in configs for word in ("--config", config)]
                    done = tools.call("org.apache.kafka.tools.TopicCommand", *line)
                    if done["exit"] != 0:
                        raise RuntimeError(done["stderr"])
            for seed, topic in enumerate(topics):
                print(
                    f"{topic}: {self.oracle.request('produce', node.address, topic, seed)[0]} by real "
                    "producers"
                )
        finally:
            node.stop()
        names = [f"{topic}-0" for topic in topics]
        for side in ("kafka", "ottla"):
            shutil.rmtree(self.path(side), ignore_errors=True)
            for name in names:
                shutil.copytree(os.path.join(directory, "data", name), self.path(side, name))
        now = int(time.time() * 1000)
        for at in range(3):
            # Remove the checkpoint, so that the remaining records are dirty again.
            for side in ("kafka", "ottla"):
                if at > 0:
                    os.remove(self.path(side, "cleaner-offset-checkpoint"))
            kafkas = self.oracle.request("foreign", self.path("kafka"), now)
            ottlas = self.run_ottla("foreign", self.path("ottla"), now)
            self.compare(f"real producers, round {at}", kafkas, ottlas, names)
            now += 2000
        self.dump_log_segments("ottla")


class Content:
    """A parsed dump, for checking a log whose compaction was interrupted."""

    def __init__(self, lines):
        self.records = [
            line for line in lines if line.startswith("  ") and (" key " in line or " -=" in line)
        ]
        self.rest = [line for line in lines if line.startswith(("producer ", "end ", "left behind"))]
        self.offsets = [int(line.split()[0]) for line in lines if line.startswith("  ")]

    def fault(self, before, after):
        """Returns the problem, or an empty string if this log lies between `before` and `after`."""
        if self.rest != after.rest:
            return first_difference(after.rest, self.rest)
        if any(a >= b for a, b in zip(self.offsets, self.offsets[1:])):
            return "offsets do not ascend"
        if missing := set(after.records) - set(self.records):
            return f"{len(missing)} records are missing, such as {min(missing)}"
        if new := set(self.records) - set(before.records):
            return f"{len(new)} records were not in the original log, such as {min(new)}"
        return ""


def first_difference(left, right):
    for at, (a, b) in enumerate(zip(left, right)):
        if a != b:
            return f"line {at + 1}: «{a}» and «{b}»"
    return f"{len(left)} and {len(right)} lines" if len(left) != len(right) else ""


@pytest.mark.parametrize("quick", [compat_tier(True, id="quick"), full_tier(False, id="full")])
def test_compacted_logs_match_kafka(quick, options, checks, work_dir):
    suite = Suite(work_dir, options.port, checks)
    try:
        suite.rounds(15 if quick else 60, 4)
        # After the swap, Ottla has compacted Kafka's copy.
        suite.dump_log_segments("kafka")
        suite.crashes([2] if quick else range(6))
        if not quick:
            suite.real()
    finally:
        suite.oracle.close()
