"""Steady producers for cluster tests, and the check that the cluster retained their records.

Kafka's Java producer (default config) and librdkafka's write numbered records at a fixed rate and log every
acknowledgement. At the end, every acknowledged record must be at its offset, once and in order. The Java
producer's timestamps also show how long acknowledgements paused after an event.
"""

import contextlib
import os
import signal
import subprocess

from ottla_compat.lib import broker, clients, cluster, javatools, numbered, paths, wire

SOURCES = [os.path.join(paths.LIB, "java", name) for name in ("SteadyProducer.java", "HistoryClient.java")]


def classes():
    """Compiles the Java clients. Returns the class directory."""
    libs = paths.kafka_libs()
    return clients.once(
        "cluster-clients",
        SOURCES,
        lambda directory: clients.javac(f"{libs}/*", directory, *SOURCES),
    )


def java(main):
    """Returns the command line of a Java client, without its arguments."""
    return [
        paths.java(),
        "-Xmx256m",
        "-XX:+UseSerialGC",
        "-XX:TieredStopAtLevel=1",
        f"-Dlog4j2.configurationFile={paths.COMPAT}/kafka/log4j2-tools.properties",
        "-cp",
        f"{classes()}:{paths.kafka_libs()}/*",
        main,
    ]


class SendResult:
    """The result of sending one record. `offset` is -1 if the send failed."""

    __slots__ = ("partition", "offset", "number", "due", "completed", "error")

    def __init__(self, line):
        fields = line.split(maxsplit=5)
        self.partition, self.offset, self.number = map(int, fields[:3])
        self.due, self.completed = (int(ms) / 1000 for ms in fields[3:5])
        self.error = fields[5] if len(fields) > 5 else None


class JavaProducer:
    """Kafka's Java producer, with its default config plus `configs`. Times are from `time.time()`."""

    def __init__(self, addresses, topic, partitions, rate, directory, name="java", configs=()):
        self.name, self.partitions, self.path = name, partitions, os.path.join(directory, f"results-{name}")
        open(self.path, "w").close()
        line = [
            *self._program(),
            addresses,
            topic,
            str(partitions),
            name,
            str(rate),
            self.path,
            *configs,
        ]
        self.errors = open(os.path.join(directory, f"{name}.log"), "ab")
        self.process = subprocess.Popen(
            line, stdin=subprocess.PIPE, stderr=self.errors, env=clients.python_environment()
        )

    def _program(self):
        return java("SteadyProducer")

    def results(self):
        with open(self.path, "rb") as file:
            data = file.read()
        return [SendResult(line) for line in data[: data.rfind(b"\n") + 1].decode().splitlines()]

    def wait_for_first(self, timeout=30.0):
        if cluster.wait(lambda: os.path.getsize(self.path) > 0, timeout) is None:
            raise TimeoutError(f"{self.name}: nothing acknowledged in {timeout:.0f} s")

    def end(self, timeout=150.0):
        """Stops the producer and waits for its in-flight sends. Returns the problem, or `None`."""
        with contextlib.suppress(OSError):
            self.process.stdin.close()
        try:
            code = self.process.wait(timeout)
        except subprocess.TimeoutExpired:
            self.process.kill()
            self.process.wait()
            return f"{self.name}: sends still in flight after {timeout:.0f} s"
        finally:
            self.errors.close()
        return f"{self.name} exited with {code}: see {self.errors.name}" if code else None

    def acknowledged(self):
        """Returns `{record name: lines}` for each partition, as input to `numbered.Reader.acknowledged`."""
        found = {f"{self.name}-{partition}": [] for partition in range(self.partitions)}
        for result in self.results():
            if result.offset >= 0:
                line = f"{result.partition} {result.offset} {result.number} 1"
                found[f"{self.name}-{result.partition}"].append(line)
        return found

    def lost(self):
        """Returns the results of the failed sends."""
        return [result for result in self.results() if result.offset < 0]


class SteadyLibrdkafkaProducer(JavaProducer):
    """Like `JavaProducer`, with librdkafka and its default config."""

    def _program(self):
        return [clients.python(), os.path.join(clients.SOURCES, "python", "steady_confluent.py")]


class LibrdkafkaProducer:
    """A confluent-kafka producer that writes to one partition."""

    def __init__(self, addresses, topic, partition, directory, name="librdkafka"):
        self.name, self.path = name, os.path.join(directory, f"results-{name}")
        open(self.path, "w").close()
        program = os.path.join(clients.SOURCES, "python", "numbered_confluent.py")
        self.process = subprocess.Popen(
            [clients.python(), program, addresses, topic, str(partition), name, self.path],
            env=clients.python_environment(),
        )

    def end(self, timeout=150.0):
        self.process.send_signal(signal.SIGTERM)
        try:
            code = self.process.wait(timeout)
        except subprocess.TimeoutExpired:
            self.process.kill()
            self.process.wait()
            return f"{self.name}: sends still in flight after {timeout:.0f} s"
        return f"{self.name} exited with {code}" if code else None

    def acknowledged(self):
        with open(self.path) as file:
            return {self.name: file.read().splitlines()}


class Doubler:
    """An exactly-once Java client that reads numbers from one topic and writes their doubles to another."""

    SOURCE, TARGET, PARTITIONS = "numbers", "doubles", 2

    def __init__(self, nodes, count, directory):
        self.name, self.count, address = "the transactional client", count, nodes[1].address
        for topic in (self.SOURCE, self.TARGET):
            create_topic(address, topic, self.PARTITIONS, 3)
            wire.wait_for_leaders(address, topic)
        for partition in range(self.PARTITIONS):
            leader = nodes[cluster.partitions(address, self.SOURCE)[partition][0]].address
            numbers = range(partition, count, self.PARTITIONS)
            with wire.Connection(leader, timeout=60) as connection:
                for at in range(0, len(numbers), 1000):
                    values = [str(number).encode() for number in numbers[at : at + 1000]]
                    error, _ = wire.produce(connection, self.SOURCE, partition, wire.batch(values))
                    if error:
                        raise broker.StartFailed(f"{self.SOURCE} cannot be filled: error {error}")
        self.addresses = ",".join(node.address for node in nodes.values())
        self.log = os.path.join(directory, "doubler.log")
        line = [
            *javatools.jvm(),
            "TransactionClient",
            self.addresses,
            "transform",
            self.SOURCE,
            self.TARGET,
            "doubling",
            "doubler",
            str(count),
        ]
        with open(self.log, "ab") as log:
            self.process = subprocess.Popen(line, stdout=log, stderr=log, stdin=subprocess.DEVNULL)

    def end(self, timeout=300.0):
        """Waits until the client has finished. Returns the problem, or `None`."""
        try:
            code = self.process.wait(timeout)
        except subprocess.TimeoutExpired:
            self.process.kill()
            self.process.wait()
            return f"it did not finish in {timeout:.0f} s: see {self.log}"
        return f"it exited with {code}: see {self.log}" if code else None

    def problems(self):
        """Checks that every doubled number is present once and in order. Returns the problems."""
        line = [
            *javatools.jvm(),
            "TransactionClient",
            self.addresses,
            "read",
            self.TARGET,
            str(self.PARTITIONS),
        ]
        done = subprocess.run(line, capture_output=True, text=True, timeout=300, check=True)
        found = {partition: [] for partition in range(self.PARTITIONS)}
        for partition, value in map(str.split, done.stdout.splitlines()):
            found[int(partition)].append(int(value))
        expected = {p: [2 * number for number in range(p, self.count, self.PARTITIONS)] for p in found}
        return [
            f"partition {p}: {len(found[p])} instead of {len(expected[p])}, "
            f"{len(set(expected[p]) - set(found[p]))} missing, "
            f"{len(found[p]) - len(set(found[p]))} twice"
            for p in found
            if found[p] != expected[p]
        ]


class Reader(numbered.Reader):
    """Reads each partition from its leader."""

    def __init__(self, nodes, topic, partitions):
        """`nodes` maps node IDs to nodes, like `Cluster.nodes`."""
        super().__init__(None, topic, partitions)
        self.nodes = nodes

    def read_all(self):
        for partition in self.offsets:
            self.address = self.leader(partition)
            self.read(partition)
        return self

    def leader(self, partition):
        found = []

        def is_led():
            nodes = self.nodes.values()
            known = next(
                cluster.partitions(node.address, self.topic) for node in nodes if node.pid is not None
            )
            found[:] = [self.nodes[known[partition][0]].address] if known[partition][0] in self.nodes else []
            return found

        if cluster.wait(is_led, 60) is None:
            raise TimeoutError(f"no leader for partition {partition}")
        return found[0]


def check(nodes, topic, partitions, producers):
    """Checks the topic against the producers' acknowledgements. Returns `(acknowledged count, problems)`."""
    reader = Reader(nodes, topic, partitions).read_all()
    total = sum(
        reader.acknowledged(name, lines)
        for producer in producers
        for name, lines in producer.acknowledged().items()
    )
    return total, reader.problems


def gap(results, begin, end):
    """Returns `(seconds, start)` of the longest interval without an acknowledgement from `begin` to `end`."""
    times = sorted(a.completed for a in results if a.offset >= 0 and begin <= a.completed <= end)
    times = [begin, *times, end]
    return max((after - before, before) for before, after in zip(times, times[1:]))


def waits(results, begin, end):
    """Returns the sorted latencies, in seconds, of the records scheduled from `begin` to `end`."""
    return sorted(a.completed - a.due for a in results if a.offset >= 0 and begin <= a.due <= end)


def percentile(ascending, share):
    return ascending[min(len(ascending) - 1, int(len(ascending) * share))] if ascending else float("nan")


def create_topic(address, topic, partitions, replication):
    with wire.Connection(address, timeout=30) as connection:
        error, message = wire.create_topic(connection, topic, partitions=partitions, replication=replication)
    if error:
        raise broker.StartFailed(f"{topic} was not created: error {error}, {message}")
    return topic
