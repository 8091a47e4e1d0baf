"""Repeated kill -9 under load. No acknowledged record may be lost, duplicated, changed or reordered.

Run it with `python -m ottla_compat.kill9.scenario`.

Idempotent producers (several on the raw protocol, one with librdkafka) write numbered records with acks=all
and log every acknowledgement. The broker is killed at a random time, sometimes during startup. Every log,
including the metadata log, then gets a torn tail. After each restart, the new records are read and checked.
Each cycle counts as one case.
"""

import argparse
import contextlib
import glob
import os
import random
import signal
import statistics
import subprocess
import sys
import threading
import time

from ottla_compat.lib import broker, clients, javatools, numbered, paths, torn_writes, wire
from ottla_compat.lib.checks import run_standalone

TOPIC = "numbered"


class Load:
    """The producer processes and their acknowledgement logs."""

    def __init__(self, options, address, directory):
        self.producers, self.read_to = {}, {}
        self.directory = directory
        for index in range(options.producers):
            self.start(
                [sys.executable, "-m", numbered.__name__], f"wire{index}", index % options.partitions, address
            )
        if not options.no_confluent:
            program = os.path.join(clients.SOURCES, "python", "numbered_confluent.py")
            self.start([clients.python(), program], "librdkafka", 0, address)

    def start(self, program, name, partition, address):
        path = os.path.join(self.directory, f"acks-{name}")
        open(path, "w").close()
        self.producers[name] = subprocess.Popen(
            [*program, address, TOPIC, str(partition), name, path], env=clients.python_environment()
        )
        self.read_to[name] = 0

    def new_acknowledgements(self):
        """Returns `{producer: lines}` with the complete lines written since the last call."""
        new = {}
        for name in self.producers:
            with open(os.path.join(self.directory, f"acks-{name}"), "rb") as file:
                file.seek(self.read_to[name])
                data = file.read()
            data = data[: data.rfind(b"\n") + 1]
            self.read_to[name] += len(data)
            new[name] = data.splitlines()
        return new

    def dead(self):
        return [
            f"{name} failed" for name, process in self.producers.items() if process.poll() not in (None, 0)
        ]

    def send_signal(self, number):
        for process in self.producers.values():
            process.send_signal(number)

    @contextlib.contextmanager
    def paused_after(self, seconds):
        """Pauses the producers once the block has run for `seconds`, until it ends."""
        timer = threading.Timer(seconds, self.send_signal, [signal.SIGSTOP])
        timer.start()
        try:
            yield
        finally:
            timer.cancel()
            timer.join()
            self.send_signal(signal.SIGCONT)

    def end(self, timeout=90):
        self.send_signal(signal.SIGTERM)
        for process in self.producers.values():
            try:
                process.wait(timeout)
            except subprocess.TimeoutExpired:
                process.kill()
                process.wait()
        return self.dead()


def check(reader, load, partitions):
    """Reads and checks the new records. Returns the number of newly acknowledged records."""
    acknowledged = load.new_acknowledgements()
    # On a busy machine, the producers can write faster than the reader reads.
    with load.paused_after(1):
        for partition in range(partitions):
            reader.read(partition)
    return sum(reader.acknowledged(name, lines) for name, lines in acknowledged.items())


def dump(directory):
    """Runs DumpLogSegments on every segment, index and snapshot. Returns the problems."""
    problems = []
    with javatools.Tools() as tools:
        for path in sorted(glob.glob(os.path.join(directory, f"{TOPIC}-*", "*.*"))):
            extra = {
                ".log": ["--deep-iteration"],
                ".index": ["--index-sanity-check"],
                ".timeindex": [],
                ".snapshot": [],
            }
            suffix = os.path.splitext(path)[1]
            if suffix not in extra:
                continue
            outcome = tools.call(
                "org.apache.kafka.tools.DumpLogSegments", "--files", path, *extra[suffix], timeout_ms=300_000
            )
            output = outcome["stdout"] + outcome["stderr"]
            bad = [
                line
                for line in output.splitlines()
                if "isvalid: false" in line or "Exception" in line or "mismatch" in line.lower()
            ]
            if outcome["exit"] or bad:
                problems.append(
                    f"DumpLogSegments on {path}: exit {outcome['exit']} {bad[:2] or outcome['stderr'][:300]}"
                )
    return problems


def kill(options, node, rng):
    """Kills the broker and appends a torn write to its logs. Returns the number of torn logs."""
    node.kill()
    return 0 if options.no_torn_tails else torn_writes.tear_all(node.data, [TOPIC, "__cluster_metadata"], rng)


def run_cycles(options, checks, node, rng):
    reader = numbered.Reader(node.address, TOPIC, options.partitions)
    with wire.Connection(node.address, timeout=60) as connection:
        error, message = wire.create_topic(
            connection, TOPIC, options.partitions, {"segment.bytes": str(options.segment_bytes)}
        )
        if error:
            raise RuntimeError(f"no topic: error {error} {message}")
    wire.wait_for_leaders(node.address, TOPIC)
    load = Load(options, node.address, node.directory)
    acknowledged, restarts, tails = 0, [], 0
    try:
        for cycle in range(1, options.cycles + 1):
            time.sleep(rng.uniform(options.up_min, options.up_max))
            tails += kill(options, node, rng)
            if rng.random() < 0.15:
                node.launch()
                time.sleep(rng.uniform(0, (restarts[-1] if restarts else node.ready_seconds) * 1.2))
                tails += kill(options, node, rng)
            before = len(reader.problems)
            try:
                node.start()
            except broker.StartFailed as error:
                reader.problems.append(str(error))
                checks.fail(f"cycle {cycle}: {error}")
                return reader, acknowledged, restarts
            restarts.append(node.ready_seconds)
            acknowledged += check(reader, load, options.partitions)
            reader.problems += load.dead()
            good = checks.expect_no_problem(f"cycle {cycle}", "; ".join(reader.problems[before:][:5]))
            if not good and load.dead():
                break
            if cycle % 20 == 0:
                print(
                    f"{cycle} cycles, {tails} torn tails, {acknowledged} records acknowledged and found",
                    flush=True,
                )
    finally:
        failed_producers = load.end()
    reader.problems += failed_producers
    acknowledged += check(reader, load, options.partitions)
    # Read everything again, before and after a clean restart.
    for partition in range(options.partitions):
        reader.read(partition, again=True)
    node.stop()
    node.start()
    for partition in range(options.partitions):
        reader.read(partition, again=True)
    node.stop()
    if options.dump:
        reader.problems += dump(node.data)
    return reader, acknowledged, restarts


def parse_options(arguments=None):
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--kind", choices=broker.KINDS, default="ottla")
    parser.add_argument("--port", type=int)
    parser.add_argument("--keep", action="store_true", help="keep the broker's directory")
    parser.add_argument("--cycles", type=int, default=200)
    parser.add_argument(
        "--producers", type=int, default=3, help="number of raw-protocol producers (default: 3)"
    )
    parser.add_argument("--partitions", type=int, default=2)
    parser.add_argument("--no-confluent", action="store_true", help="without the librdkafka producer")
    parser.add_argument("--no-torn-tails", action="store_true", help="do not append torn writes")
    parser.add_argument("--up-min", type=float, default=0.05, help="shortest time between ready and kill, s")
    parser.add_argument("--up-max", type=float, default=0.6, help="longest time between ready and kill, s")
    parser.add_argument(
        "--segment-bytes", type=int, default=1 << 20, help="small, so that segments roll (default: 1 MiB)"
    )
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument(
        "--dump", action="store_true", help="let Kafka's DumpLogSegments read the files at the end"
    )
    return parser.parse_args(arguments)


def run(options, checks):
    began = time.monotonic()
    directory = os.path.join(paths.CACHE, "run", f"kill9-{options.kind}-{os.getpid()}")
    node = broker.Broker(options.kind, directory, options.port or broker.free_port())
    node.start()
    try:
        reader, acknowledged, restarts = run_cycles(options, checks, node, random.Random(options.seed))
    finally:
        if node.pid is not None:
            node.kill()
    late = [text for text in reader.problems if text]
    if late and not checks.failures:
        checks.fail(f"final check: {late[0]}")
    for text in late[-5:]:
        print(f"at the end: {text}")
    if options.keep or late:
        print(f"the files are in {directory}")
    else:
        node.remove()
    restarts = restarts or [0.0]
    print(
        f"seed {options.seed}, {time.monotonic() - began:.0f} s: {len(restarts)} kills, "
        f"{acknowledged} records acknowledged, "
        f"{sum(map(len, reader.found.values()))} in the log, {len(late)} problems; "
        "restart to first Metadata response: "
        f"median {statistics.median(restarts) * 1000:.0f} ms, longest {max(restarts) * 1000:.0f} ms"
    )


if __name__ == "__main__":
    paths.main(lambda: run_standalone(run, parse_options()))
