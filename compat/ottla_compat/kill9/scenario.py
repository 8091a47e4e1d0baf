"""kill -9 under load, again and again: no acknowledged record may be missing, doubled, changed or out of order.

  compat/kill9                                200 cycles on Ottla
  compat/kill9 --kind kafka --cycles 10       the same on the real Apache Kafka
  compat/kill9 --seed 7 --dump                another order of moments; at the end Kafka's DumpLogSegments reads the files

Idempotent producers with acks=all write numbered records all the time, some straight on the wire and one through
librdkafka, and note every acknowledgement. The broker is killed at a random moment, sometimes while it still starts, and
every log, that of the metadata too, gets a torn tail: what a write leaves that was not finished. After each restart all
is read and compared. Ends with `N passed, N failed`, cycles each.
"""

import argparse
import glob
import os
import random
import signal
import statistics
import subprocess
import sys
import time

from ottla_compat.lib import broker, clients, javatools, numbered, paths, torn_writes, wire
from ottla_compat.lib.checks import run_standalone

TOPIC = "numbered"


class Load:
    """The producers, processes of their own, and the acknowledgements that they noted."""

    def __init__(self, options, address, folder):
        self.producers, self.read_to = {}, {}
        self.folder = folder
        for index in range(options.producers):
            self.start(
                [sys.executable, "-m", numbered.__name__], f"wire{index}", index % options.partitions, address
            )
        if not options.no_confluent:
            program = os.path.join(clients.SOURCES, "python", "numbered_confluent.py")
            self.start([clients.python(), program], "librdkafka", 0, address)

    def start(self, program, name, partition, address):
        path = os.path.join(self.folder, f"acks-{name}")
        open(path, "w").close()
        self.producers[name] = subprocess.Popen(
            [*program, address, TOPIC, str(partition), name, path], env=clients.python_environment()
        )
        self.read_to[name] = 0

    def new_acknowledgements(self):
        """{producer: lines} since the last call; an unfinished line waits."""
        new = {}
        for name in self.producers:
            with open(os.path.join(self.folder, f"acks-{name}"), "rb") as file:
                file.seek(self.read_to[name])
                data = file.read()
            data = data[: data.rfind(b"\n") + 1]
            self.read_to[name] += len(data)
            new[name] = data.splitlines()
        return new

    def dead(self):
        return [
            f"{name} gave up" for name, process in self.producers.items() if process.poll() not in (None, 0)
        ]

    def end(self, timeout=90):
        for process in self.producers.values():
            process.send_signal(signal.SIGTERM)
        for process in self.producers.values():
            try:
                process.wait(timeout)
            except subprocess.TimeoutExpired:
                process.kill()
                process.wait()
        return self.dead()


def check(reader, load, partitions):
    """One look at everything new; how many records were acknowledged and found."""
    acknowledged = load.new_acknowledgements()
    for partition in range(partitions):
        reader.read(partition)
    return sum(reader.acknowledged(name, lines) for name, lines in acknowledged.items())


def dump(folder):
    """Kafka's own reader over every log and index; what it finds wrong."""
    problems = []
    with javatools.Tools() as tools:
        for path in sorted(glob.glob(os.path.join(folder, f"{TOPIC}-*", "*.*"))):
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
            said = outcome["stdout"] + outcome["stderr"]
            bad = [
                line
                for line in said.splitlines()
                if "isvalid: false" in line or "Exception" in line or "mismatch" in line.lower()
            ]
            if outcome["exit"] or bad:
                problems.append(
                    f"DumpLogSegments on {path}: exit {outcome['exit']} {bad[:2] or outcome['stderr'][:300]}"
                )
    return problems


def kill(options, it, chance):
    """Kills the broker and tears its logs; how many."""
    it.kill()
    return (
        0 if options.no_torn_tails else torn_writes.tear_all(it.data, [TOPIC, "__cluster_metadata"], chance)
    )


def run_cycles(options, checks, it, chance):
    reader = numbered.Reader(it.address, TOPIC, options.partitions)
    with wire.Connection(it.address, timeout=60) as connection:
        error, message = wire.create_topic(
            connection, TOPIC, options.partitions, {"segment.bytes": str(options.segment_bytes)}
        )
        if error:
            raise RuntimeError(f"no topic: error {error} {message}")
    wire.wait_for_leaders(it.address, TOPIC)
    load = Load(options, it.address, it.folder)
    acknowledged, restarts, tails = 0, [], 0
    try:
        for cycle in range(1, options.cycles + 1):
            time.sleep(chance.uniform(options.up_min, options.up_max))
            tails += kill(options, it, chance)
            if chance.random() < 0.15:
                it.launch()
                time.sleep(chance.uniform(0, (restarts[-1] if restarts else it.ready_seconds) * 1.2))
                tails += kill(options, it, chance)
            before = len(reader.problems)
            try:
                it.start()
            except broker.StartFailed as error:
                reader.problems.append(str(error))
                checks.fail(f"cycle {cycle}: {error}")
                return reader, acknowledged, restarts
            restarts.append(it.ready_seconds)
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
        gave_up = load.end()
    reader.problems += gave_up
    acknowledged += check(reader, load, options.partitions)
    # The whole of it once more, and once more after a clean stop.
    for partition in range(options.partitions):
        reader.read(partition, again=True)
    it.stop()
    it.start()
    for partition in range(options.partitions):
        reader.read(partition, again=True)
    it.stop()
    if options.dump:
        reader.problems += dump(it.data)
    return reader, acknowledged, restarts


def parse_options(arguments=None):
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--kind", choices=broker.KINDS, default="ottla")
    parser.add_argument("--port", type=int)
    parser.add_argument("--keep", action="store_true", help="keep the broker's folder")
    parser.add_argument("--cycles", type=int, default=200)
    parser.add_argument(
        "--producers", type=int, default=3, help="producers straight on the wire (default: 3)"
    )
    parser.add_argument("--partitions", type=int, default=2)
    parser.add_argument("--no-confluent", action="store_true", help="without the librdkafka producer")
    parser.add_argument("--no-torn-tails", action="store_true", help="leave the ends of the logs as they are")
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
    folder = os.path.join(paths.CACHE, "run", f"kill9-{options.kind}-{os.getpid()}")
    it = broker.Broker(options.kind, folder, options.port or broker.free_port())
    it.start()
    try:
        reader, acknowledged, restarts = run_cycles(options, checks, it, random.Random(options.seed))
    finally:
        if it.pid is not None:
            it.kill()
    late = [text for text in reader.problems if text]
    if late and not checks.failures:
        checks.fail(f"final check: {late[0]}")
    for text in late[-5:]:
        print(f"at the end: {text}")
    if options.keep or late:
        print(f"the files are in {folder}")
    else:
        it.remove()
    restarts = restarts or [0.0]
    print(
        f"seed {options.seed}, {time.monotonic() - began:.0f} s: {len(restarts)} kills, {acknowledged} records acknowledged, "
        f"{sum(map(len, reader.found.values()))} in the log, {len(late)} problems; restart to first answered Metadata: "
        f"median {statistics.median(restarts) * 1000:.0f} ms, longest {max(restarts) * 1000:.0f} ms"
    )


if __name__ == "__main__":
    paths.main(lambda: run_standalone(run, parse_options()))
