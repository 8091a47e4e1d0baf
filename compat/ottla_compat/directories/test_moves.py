"""Replica moves between log directories, with the tool output compared between Ottla and Apache Kafka.

kafka-reassign-partitions moves the partitions of a topic to the other log directory, throttled and under
load, and kafka-log-dirs shows the future replicas and their lag. Then kill -9 interrupts moves (only on
Ottla: Apache Kafka may fail to start afterwards). No record may be lost, and no replica may exist in two
directories. Finally, one directory is unreadable at startup, and the other must be served.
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
NOT_LEADER_OR_FOLLOWER = 6
TOPIC, PARTITIONS = "orders", 3
DIRS = ("data", "more")


class Harness:
    def __init__(self, kind, directory, port, tools, records):
        self.directory, self.tools, self.records = directory, tools, records
        dirs = ",".join(os.path.join(directory, name) for name in DIRS)
        self.node = broker.Broker(
            kind,
            directory,
            port,
            {"log.dirs": dirs, "file.delete.delay.ms": "1000", "log.segment.delete.delay.ms": "1000"},
        )
        self.written = {partition: [] for partition in range(PARTITIONS)}
        self.is_writing = False

    def call(self, main, *arguments):
        outcome = self.tools.call(
            main, "--bootstrap-server", self.node.address, *arguments, timeout_ms=60_000
        )
        return outcome["exit"], outcome["stdout"] + outcome["stderr"]

    def locations(self):
        """Returns `{partition: {(directory, is_future)}}` and the largest lag, from kafka-log-dirs."""
        code, output = self.call(LOG_DIRS, "--describe", "--topic-list", TOPIC)
        if code:
            raise AssertionError(f"kafka-log-dirs: {output}")
        found, lag = {}, 0
        for line in output.splitlines():
            if not line.startswith("{"):
                continue
            for directory in json.loads(line)["brokers"][0]["logDirs"]:
                for replica in directory["partitions"]:
                    partition = int(replica["partition"].rsplit("-", 1)[1])
                    location = (os.path.basename(directory["logDir"]), replica["isFuture"])
                    found.setdefault(partition, set()).add(location)
                    lag = max(lag, replica["offsetLag"])
        return found, lag

    def target(self):
        """Returns the other log directory for each partition."""
        found, _ = self.locations()
        own = {
            partition: next(name for name, future in where if not future)
            for partition, where in found.items()
        }
        return {partition: DIRS[1 - DIRS.index(name)] for partition, name in own.items()}

    def plan(self, target):
        path = os.path.join(self.directory, "plan.json")
        partitions = [
            {
                "topic": TOPIC,
                "partition": partition,
                "replicas": [1],
                "log_dirs": [os.path.join(self.directory, name)],
            }
            for partition, name in sorted(target.items())
        ]
        with open(path, "w") as file:
            json.dump({"version": 1, "partitions": partitions}, file)
        return path

    def move(self, target):
        """Sends AlterReplicaLogDirs v1. Returns the error of each partition."""
        dirs = []
        for name in sorted(set(target.values())):
            partitions = [struct.pack(">i", partition) for partition, to in target.items() if to == name]
            path = wire.string(os.path.join(self.directory, name))
            dirs.append(path + wire.array([wire.string(TOPIC) + wire.array(partitions)]))
        with wire.Connection(self.node.address, timeout=30) as connection:
            reader = connection.call(ALTER_REPLICA_LOG_DIRS, 1, wire.array(dirs))
        reader.i32()
        return [
            error
            for _, results in reader.array(lambda r: (r.string(), r.array(lambda p: (p.i32(), p.i16()))))
            for _, error in results
        ]

    def normalize(self, text):
        """Returns the sorted lines of `text`, with the values that differ between runs masked."""
        text = text.replace(self.directory, "DIR")
        # Apache Kafka's initial placement varies, and so does the target of each move.
        text = re.sub(rf"DIR/({'|'.join(DIRS)})\b", "DIR/OTHER", text)
        return sorted(line.strip() for line in text.splitlines() if line.strip() and "{" not in line)

    def produce(self, connection, partition, batch):
        """Returns the error and the offset. Apache Kafka can list a leader before it has opened the log, so
        its NOT_LEADER_OR_FOLLOWER is retried.
        """
        deadline = time.monotonic() + 30
        while True:
            error, offset = wire.produce(connection, TOPIC, partition, batch)
            if self.node.kind != "kafka" or error != NOT_LEADER_OR_FOLLOWER or time.monotonic() > deadline:
                return error, offset
            time.sleep(0.1)

    def write(self, count, size=1000):
        """Produces `count` batches round-robin to the partitions, and records the acknowledged ones."""
        with wire.Connection(self.node.address, timeout=30) as connection:
            for at in range(count):
                partition = at % PARTITIONS
                values = [f"{len(self.written[partition])}/{n} ".encode() + b"x" * size for n in range(50)]
                error, offset = self.produce(connection, partition, wire.batch(values))
                if error:
                    raise AssertionError(f"produce: error {error}")
                self.written[partition].append((offset, values[0]))

    def start_writer(self):
        """Starts a thread that produces until `is_writing` is cleared. Returns the thread."""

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
        """Checks that every acknowledged batch is at its offset. Returns their number."""
        count = 0
        with wire.Connection(self.node.address, timeout=30) as connection:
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

    def partition_dirs(self):
        """Returns the partition directories in each log directory."""
        own = re.compile(rf"^{TOPIC}-\d+$")
        return {
            name: sorted(node for node in os.listdir(os.path.join(self.directory, name)) if own.match(node))
            for name in DIRS
        }

    def wait_until_moved(self, target, timeout=120):
        deadline = time.monotonic() + timeout
        while time.monotonic() < deadline:
            found, _ = self.locations()
            if found == {partition: {(name, False)} for partition, name in target.items()}:
                return
            time.sleep(0.2)
        raise AssertionError(f"after {timeout} s the replicas are in {found}, not in {target}")


def moved_by_tool(env):
    """Runs a throttled move with kafka-reassign-partitions. Returns the tool's output."""
    env.write(env.records)
    target = env.target()
    plan = env.plan(target)
    size = env.records * 50 * 1000
    throttle = size // 4
    writer = env.start_writer()
    began = time.monotonic()
    try:
        code, output = env.call(
            REASSIGN,
            "--execute",
            "--reassignment-json-file",
            plan,
            "--replica-alter-log-dirs-throttle",
            str(throttle),
        )
        lines = [f"exit {code}", *env.normalize(output)]
        found, lag = env.locations()
        copies = {name for where in found.values() for name, future in where if future}
        if not copies or not lag:
            raise AssertionError(f"kafka-log-dirs shows no future replicas: {found}, lag {lag}")
        env.wait_until_moved(target)
    finally:
        took = time.monotonic() - began
        env.is_writing = False
        writer.join()
    # A throttle allows a burst in its first second.
    if took < 2:
        raise AssertionError(f"{size} bytes moved in {took:.1f} s under a throttle of {throttle} a second")
    code, output = env.call(REASSIGN, "--verify", "--reassignment-json-file", plan)
    lines += [f"exit {code}", *env.normalize(output)]
    count = env.check()
    print(
        f"    {size / 1e6:.0f} MB moved in {took:.1f} s under a throttle of {throttle / 1e6:.0f} "
        f"MB/s, {count} batches verified"
    )
    return lines


def rejected(env):
    """Requests a move to an unknown directory. Returns the tool's error."""
    plan = env.plan({0: "elsewhere"})
    code, output = env.call(REASSIGN, "--execute", "--reassignment-json-file", plan)
    first = [
        line for line in env.normalize(output) if "log dir" in line.lower() or "directory" in line.lower()
    ]
    return [f"exit {code}", *first[:1]]


def killed(env, kills, seed=7):
    """Kills the broker at random points during moves."""
    rng = random.Random(seed)
    for kill in range(kills):
        target = env.target()
        writer = env.start_writer()
        try:
            errors = env.move(target)
            if any(errors):
                raise AssertionError(f"AlterReplicaLogDirs: errors {errors}")
            time.sleep(rng.uniform(0, 0.25))
            env.node.kill()
        finally:
            env.is_writing = False
            writer.join()
        partition_dirs = env.partition_dirs()
        both = set(partition_dirs[DIRS[0]]) & set(partition_dirs[DIRS[1]])
        if both:
            raise AssertionError(
                f"kill {kill}: {both} exist in both directories; Apache Kafka would not start"
            )
        env.node.start()
        env.check()
        env.wait_until_moved(target)
        env.check()
    print(f"    {kills} moves interrupted by kill -9, {sum(map(len, env.written.values()))} batches verified")


def one_offline(env):
    """Starts the broker with one unreadable log directory. The other must be served."""
    # Only partition 2 is in the second directory.
    target = {0: DIRS[0], 1: DIRS[0], 2: DIRS[1]}
    env.move(target)
    env.wait_until_moved(target)
    env.node.stop()
    lost = os.path.join(env.directory, DIRS[1])
    os.rename(lost, lost + ".away")
    with open(lost, "w"):
        pass
    env.node.start()
    errors = []
    with wire.Connection(env.node.address, timeout=30) as connection:
        for partition in range(PARTITIONS):
            deadline = time.monotonic() + 20
            while True:
                error, _ = wire.produce(connection, TOPIC, partition, wire.batch([b"after"]))
                if not error or partition == 2 or time.monotonic() > deadline:
                    break
                time.sleep(0.1)
            errors.append(error == 0)
    env.node.stop()
    os.remove(lost)
    os.rename(lost + ".away", lost)
    env.node.start()
    env.check()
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

    with tempfile.TemporaryDirectory(prefix="ottla-moves-") as directory:
        env = Harness(kind, directory, port, tools, 600)
        env.node.start()
        try:
            with wire.Connection(env.node.address, timeout=30) as connection:
                wire.create_topic(connection, TOPIC, PARTITIONS, {"segment.bytes": str(8 << 20)})
            wire.wait_for_leaders(env.node.address, TOPIC)
            part("moved by kafka-reassign-partitions", lambda: moved_by_tool(env))
            part("invalid move rejected", lambda: rejected(env))
            if kind == "ottla":
                part("killed", lambda: killed(env, 10))
            part("one directory offline", lambda: one_offline(env))
        finally:
            if env.node.pid is not None:
                env.node.kill()
    return outputs


@pytest.mark.full
def test_replica_moves_match_kafka(options, tools, checks):
    port = options.port or broker.free_port()
    ottla, kafka = run("ottla", port, tools, checks), run("kafka", port, tools, checks)
    for name, expected in kafka.items():
        checks.expect(
            f"{name}: same output", ottla.get(name) == expected, f"{ottla.get(name)}, expected {expected}"
        )
