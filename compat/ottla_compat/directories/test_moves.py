"""Replicas move between log directories: Kafka's own tools see the same with Ottla as with the real Apache Kafka.

  compat/directories/moves                     both brokers, 10 kills in the middle of moves
  compat/directories/moves --quick             fewer records, 3 kills
  compat/directories/moves --kind ottla        one broker alone

kafka-reassign-partitions moves the partitions of a topic into the other of two log directories, throttled, while producers write;
kafka-log-dirs shows the copies and how far they are. Then moves are interrupted by kill -9 of the broker (of Ottla: the real
Kafka may refuse to start after that). No record may be missing, and no replica may lie in two directories. At last one of the
directories cannot be read at a start: what lies in the other is served. Ends with `N passed, N failed`.
"""

import json
import os
import random
import re
import struct
import tempfile
import threading
import time

import pytest

from ottla_compat.lib import broker, wire

REASSIGN = "org.apache.kafka.tools.reassign.ReassignPartitionsCommand"
LOG_DIRS = "org.apache.kafka.tools.LogDirsCommand"
ALTER_REPLICA_LOG_DIRS = 34
TOPIC, PARTITIONS = "orders", 3
DIRS = ("data", "more")


class World:
    def __init__(self, kind, folder, port, tools, records):
        self.folder, self.tools, self.records = folder, tools, records
        dirs = ",".join(os.path.join(folder, name) for name in DIRS)
        self.it = broker.Broker(
            kind,
            folder,
            port,
            {"log.dirs": dirs, "file.delete.delay.ms": "1000", "log.segment.delete.delay.ms": "1000"},
        )
        self.written = {partition: [] for partition in range(PARTITIONS)}
        self.is_writing = False

    def call(self, main, *arguments):
        outcome = self.tools.call(main, "--bootstrap-server", self.it.address, *arguments, timeout_ms=60_000)
        return outcome["exit"], outcome["stdout"] + outcome["stderr"]

    def places(self):
        """Where each partition lies, by kafka-log-dirs: {partition: {(directory, is it a copy)}}, and the largest lag."""
        code, said = self.call(LOG_DIRS, "--describe", "--topic-list", TOPIC)
        if code:
            raise AssertionError(f"kafka-log-dirs: {said}")
        found, lag = {}, 0
        for line in said.splitlines():
            if not line.startswith("{"):
                continue
            for directory in json.loads(line)["brokers"][0]["logDirs"]:
                for replica in directory["partitions"]:
                    partition = int(replica["partition"].rsplit("-", 1)[1])
                    place = (os.path.basename(directory["logDir"]), replica["isFuture"])
                    found.setdefault(partition, set()).add(place)
                    lag = max(lag, replica["offsetLag"])
        return found, lag

    def target(self):
        """The directory that each partition is not in."""
        found, _ = self.places()
        own = {
            partition: next(name for name, future in where if not future)
            for partition, where in found.items()
        }
        return {partition: DIRS[1 - DIRS.index(name)] for partition, name in own.items()}

    def plan(self, target):
        path = os.path.join(self.folder, "plan.json")
        partitions = [
            {
                "topic": TOPIC,
                "partition": partition,
                "replicas": [1],
                "log_dirs": [os.path.join(self.folder, name)],
            }
            for partition, name in sorted(target.items())
        ]
        with open(path, "w") as file:
            json.dump({"version": 1, "partitions": partitions}, file)
        return path

    def move(self, target):
        """AlterReplicaLogDirs, version 1: the errors of the partitions."""
        dirs = []
        for name in sorted(set(target.values())):
            partitions = [struct.pack(">i", partition) for partition, to in target.items() if to == name]
            path = wire.string(os.path.join(self.folder, name))
            dirs.append(path + wire.array([wire.string(TOPIC) + wire.array(partitions)]))
        with wire.Connection(self.it.address, timeout=30) as connection:
            reader = connection.call(ALTER_REPLICA_LOG_DIRS, 1, wire.array(dirs))
        reader.i32()
        return [
            error
            for _, results in reader.array(lambda r: (r.string(), r.array(lambda p: (p.i32(), p.i16()))))
            for _, error in results
        ]

    def steady(self, text):
        """What the tool says, without what differs between two runs."""
        text = text.replace(self.folder, "DIR")
        # The real Kafka puts the first replicas where chance has it, so which is moved where differs.
        text = re.sub(rf"DIR/({'|'.join(DIRS)})\b", "DIR/OTHER", text)
        return sorted(line.strip() for line in text.splitlines() if line.strip() and "{" not in line)

    def write(self, count, size=1000):
        """Numbered records to every partition in turn; what was acknowledged is remembered."""
        with wire.Connection(self.it.address, timeout=30) as connection:
            for at in range(count):
                partition = at % PARTITIONS
                values = [f"{len(self.written[partition])}/{n} ".encode() + b"x" * size for n in range(50)]
                error, offset = wire.produce(connection, TOPIC, partition, wire.batch(values))
                if error:
                    raise AssertionError(f"produce: error {error}")
                self.written[partition].append((offset, values[0]))

    def write_on(self):
        """Writes until told to stop, or until the broker is gone."""

        def run():
            while self.is_writing:
                try:
                    self.write(3, 100)
                except (OSError, ValueError, wire.Closed, AssertionError):
                    time.sleep(0.02)
                time.sleep(0.002)

        self.is_writing = True
        thread = threading.Thread(target=run)
        thread.start()
        return thread

    def check(self):
        """Every acknowledged batch is where it was said to be."""
        count = 0
        with wire.Connection(self.it.address, timeout=30) as connection:
            for partition, written in self.written.items():
                for offset, value in written:
                    error, _, data = wire.fetch(
                        connection, TOPIC, partition, offset, max_bytes=2000, wait_ms=0
                    )
                    if error or not data or data[:8] != offset.to_bytes(8, "big") or value[:20] not in data:
                        raise AssertionError(
                            f"{TOPIC}-{partition}: the batch at offset {offset} is gone (error {error})"
                        )
                    count += 1
        return count

    def folders(self):
        """The replica folders on the disk, by directory."""
        own = re.compile(rf"^{TOPIC}-\d+$")
        return {
            name: sorted(it for it in os.listdir(os.path.join(self.folder, name)) if own.match(it))
            for name in DIRS
        }

    def wait_until_moved(self, target, timeout=120):
        deadline = time.monotonic() + timeout
        while time.monotonic() < deadline:
            found, _ = self.places()
            if found == {partition: {(name, False)} for partition, name in target.items()}:
                return
            time.sleep(0.2)
        raise AssertionError(f"after {timeout} s the replicas are in {found}, not in {target}")


def moved_by_tool(world):
    """A throttled move, as kafka-reassign-partitions and kafka-log-dirs tell it. Returns what they said."""
    world.write(world.records)
    target = world.target()
    plan = world.plan(target)
    size = world.records * 50 * 1000
    throttle = size // 4
    writer = world.write_on()
    began = time.monotonic()
    try:
        code, said = world.call(
            REASSIGN,
            "--execute",
            "--reassignment-json-file",
            plan,
            "--replica-alter-log-dirs-throttle",
            str(throttle),
        )
        lines = [f"exit {code}", *world.steady(said)]
        found, lag = world.places()
        copies = {name for where in found.values() for name, future in where if future}
        if not copies or not lag:
            raise AssertionError(f"kafka-log-dirs shows no copies on their way: {found}, lag {lag}")
        world.wait_until_moved(target)
    finally:
        took = time.monotonic() - began
        world.is_writing = False
        writer.join()
    # The first second of a throttle is free.
    if took < 2:
        raise AssertionError(f"{size} bytes moved in {took:.1f} s under a throttle of {throttle} a second")
    code, said = world.call(REASSIGN, "--verify", "--reassignment-json-file", plan)
    lines += [f"exit {code}", *world.steady(said)]
    count = world.check()
    print(
        f"    {size / 1e6:.0f} MB moved in {took:.1f} s under a throttle of {throttle / 1e6:.0f} MB/s, {count} batches are there"
    )
    return lines


def refused(world):
    """What cannot be done, in the tools' words."""
    plan = world.plan({0: "elsewhere"})
    code, said = world.call(REASSIGN, "--execute", "--reassignment-json-file", plan)
    first = [line for line in world.steady(said) if "log dir" in line.lower() or "directory" in line.lower()]
    return [f"exit {code}", *first[:1]]


def killed(world, kills, seed=7):
    """Moves that are interrupted at any moment."""
    chance = random.Random(seed)
    for kill in range(kills):
        target = world.target()
        writer = world.write_on()
        try:
            errors = world.move(target)
            if any(errors):
                raise AssertionError(f"AlterReplicaLogDirs: errors {errors}")
            time.sleep(chance.uniform(0, 0.25))
            world.it.kill()
        finally:
            world.is_writing = False
            writer.join()
        folders = world.folders()
        both = set(folders[DIRS[0]]) & set(folders[DIRS[1]])
        if both:
            raise AssertionError(
                f"kill {kill}: {both} lie in both directories, which Apache Kafka would not start on"
            )
        world.it.start()
        world.check()
        world.wait_until_moved(target)
        world.check()
    print(
        f"    {kills} moves interrupted by kill -9, {sum(map(len, world.written.values()))} batches are there"
    )


def one_offline(world):
    """One directory cannot be read at a start: the other serves."""
    # All in the first one but one.
    target = {0: DIRS[0], 1: DIRS[0], 2: DIRS[1]}
    world.move(target)
    world.wait_until_moved(target)
    world.it.stop()
    lost = os.path.join(world.folder, DIRS[1])
    os.rename(lost, lost + ".away")
    with open(lost, "w"):
        pass
    world.it.start()
    errors = []
    with wire.Connection(world.it.address, timeout=30) as connection:
        for partition in range(PARTITIONS):
            deadline = time.monotonic() + 20
            while True:
                error, _ = wire.produce(connection, TOPIC, partition, wire.batch([b"after"]))
                if not error or partition == 2 or time.monotonic() > deadline:
                    break
                time.sleep(0.1)
            errors.append(error == 0)
    world.it.stop()
    os.remove(lost)
    os.rename(lost + ".away", lost)
    world.it.start()
    world.check()
    return [f"with one directory offline: {errors}"]


def run(kind, port, tools, checks):
    """Runs all parts with one kind of broker. Returns the tool output of each part."""
    print(kind, flush=True)
    outputs = {}

    def part(name, function):
        problem = None
        try:
            outputs[name] = function()
        except (AssertionError, broker.StartFailed, OSError, wire.Closed) as error:
            problem = repr(error)
        checks.expect_no_problem(f"{kind}: {name}", problem)

    with tempfile.TemporaryDirectory(prefix="ottla-moves-") as folder:
        world = World(kind, folder, port, tools, 600)
        world.it.start()
        try:
            with wire.Connection(world.it.address, timeout=30) as connection:
                wire.create_topic(connection, TOPIC, PARTITIONS, {"segment.bytes": str(8 << 20)})
            wire.wait_for_leaders(world.it.address, TOPIC)
            part("moved by kafka-reassign-partitions", lambda: moved_by_tool(world))
            part("refused", lambda: refused(world))
            if kind == "ottla":
                part("killed", lambda: killed(world, 10))
            part("one directory offline", lambda: one_offline(world))
        finally:
            if world.it.pid is not None:
                world.it.kill()
    return outputs


@pytest.mark.full
def test_replica_moves_match_kafka(options, tools, checks):
    port = options.port or broker.free_port()
    ottla, kafka = run("ottla", port, tools, checks), run("kafka", port, tools, checks)
    for name, expected in kafka.items():
        checks.expect(
            f"{name}: same output", ottla.get(name) == expected, f"{ottla.get(name)}, expected {expected}"
        )
