"""Distributed Kafka Connect copies a file through a topic while workers and the broker are killed.

A Connect 4.3.1 worker reads a growing file into a topic, exactly once, and writes the topic to another file.
The worker is killed and restarted, a second worker takes over when the first stops, and the broker is killed.
The topic must contain every line once and in order. The output file must contain every line, because sinks
write at least once.
"""

import json
import os
import pathlib
import subprocess
import time
import urllib.error
import urllib.request

import pytest

from ottla_compat.lib import broker, maven, paths, wire
from ottla_compat.tiers import compat_tier, full_tier

HERE = os.path.dirname(os.path.abspath(__file__))
PHASES = 5
BROKER_CONFIGS = {
    "offsets.topic.num.partitions": "4",
    "transaction.state.log.num.partitions": "4",
    "transaction.abort.timed.out.transaction.cleanup.interval.ms": "1000",
}
# Worker config. All other keys keep their defaults.
WORKER = {
    "group.id": "connect",
    "config.storage.topic": "connect-configs",
    "offset.storage.topic": "connect-offsets",
    "status.storage.topic": "connect-status",
    "config.storage.replication.factor": "1",
    "offset.storage.replication.factor": "1",
    "status.storage.replication.factor": "1",
    "offset.storage.partitions": "2",
    "status.storage.partitions": "2",
    "key.converter": "org.apache.kafka.connect.storage.StringConverter",
    "value.converter": "org.apache.kafka.connect.storage.StringConverter",
    "offset.flush.interval.ms": "500",
    "exactly.once.source.support": "enabled",
    "scheduled.rebalance.max.delay.ms": "1000",
    "session.timeout.ms": "6000",
    "heartbeat.interval.ms": "1000",
    "plugin.discovery": "service_load",
    "producer.transaction.timeout.ms": "10000",
}


def libs():
    """Returns the directory of Connect's jars."""
    return str(maven.dependencies("connect", pathlib.Path(HERE, "pom.xml")))


class Worker:
    """A Connect worker process, controlled through its REST API."""

    def __init__(self, name, address, directory, port):
        self.url = f"http://127.0.0.1:{port}"
        self.log = os.path.join(directory, f"{name}.log")
        self.properties = os.path.join(directory, f"{name}.properties")
        values = {
            **WORKER,
            "bootstrap.servers": address,
            "listeners": self.url,
            "client.id": name,
            "plugin.path": libs(),
        }
        with open(self.properties, "w") as file:
            file.writelines(f"{key}={value}\n" for key, value in values.items())
        self.process = None

    def start(self):
        line = [
            paths.java(),
            "-Xmx384m",
            "-XX:TieredStopAtLevel=1",
            "-XX:+UseSerialGC",
            f"-Dlog4j2.configurationFile={paths.COMPAT}/kafka/log4j2-tools.properties",
            "-cp",
            f"{libs()}/*",
            "org.apache.kafka.connect.cli.ConnectDistributed",
            self.properties,
        ]
        with open(self.log, "ab") as log:
            self.process = subprocess.Popen(line, stdout=log, stderr=log, stdin=subprocess.DEVNULL)

    def end(self, kill=False):
        if self.process is not None:
            self.process.kill() if kill else self.process.terminate()
            self.process.wait(90)
            self.process = None

    def request(self, method, path, body=None, timeout_s=120):
        """Sends a request and returns the JSON response. Retries while the worker starts or rebalances."""
        deadline, last = time.monotonic() + timeout_s, None
        while time.monotonic() < deadline:
            data = None if body is None else json.dumps(body).encode()
            request = urllib.request.Request(
                self.url + path, data, {"Content-Type": "application/json"}, method=method
            )
            try:
                with urllib.request.urlopen(request, timeout=30) as response:
                    return json.loads(response.read() or "null")
            except (urllib.error.URLError, OSError) as error:
                last = error
                time.sleep(0.3)
        raise TimeoutError(f"{method} {path}: {last}")

    def running(self, timeout_s=120):
        """Waits until both connectors and their tasks are running. Returns the IDs of the tasks' workers."""
        deadline, status = time.monotonic() + timeout_s, None
        while time.monotonic() < deadline:
            status = [self.request("GET", f"/connectors/{name}/status") for name in ("source", "sink")]
            parts = [part for one in status for part in [one["connector"], *one["tasks"]]]
            if len(parts) == 4 and all(part["state"] == "RUNNING" for part in parts):
                return {part["worker_id"] for one in status for part in one["tasks"]}
            time.sleep(0.3)
        raise TimeoutError(f"not all connectors and tasks are running: {json.dumps(status)[:600]}")

    def takes_over(self, timeout_s=120):
        """Returns `True` once all tasks run on this worker.

        The status comes from a topic, so it names a stopped worker until the next one has started the task.
        """
        deadline = time.monotonic() + timeout_s
        while self.running() != {self.url.removeprefix("http://")}:
            if time.monotonic() > deadline:
                return False
            time.sleep(0.3)
        return True


class Files:
    """The input file of the source connector and the output file of the sink connector."""

    def __init__(self, directory, lines):
        self.source, self.sink = os.path.join(directory, "in.txt"), os.path.join(directory, "out.txt")
        self.lines, self.written = lines, 0
        open(self.source, "w").close()

    def grow(self):
        """Appends the lines of the next phase."""
        count = self.lines // PHASES
        with open(self.source, "a") as file:
            file.writelines(f"line {number}\n" for number in range(self.written, self.written + count))
        self.written += count

    def arrived(self):
        try:
            with open(self.sink) as file:
                return file.read().splitlines()
        except FileNotFoundError:
            return []

    def wait(self, count, timeout_s=180):
        deadline = time.monotonic() + timeout_s
        while time.monotonic() < deadline:
            if len(set(self.arrived())) >= count:
                return True
            time.sleep(0.3)
        return False


def committed(address, topic):
    """Returns the committed record values of partition 0."""
    line = [
        os.path.join(paths.COMPAT, "kafka", "run"),
        "org.apache.kafka.tools.consumer.ConsoleConsumer",
        "--bootstrap-server",
        address,
        "--topic",
        topic,
        "--from-beginning",
        "--isolation-level",
        "read_committed",
        "--timeout-ms",
        "8000",
    ]
    return subprocess.run(line, capture_output=True, text=True, timeout=180).stdout.splitlines()


def scenario(node, first, second, files, check):
    with wire.Connection(node.address, timeout=60) as connection:
        wire.create_topic(connection, "lines", 1)
    first.start()
    configs = {
        "source": {
            "connector.class": "org.apache.kafka.connect.file.FileStreamSourceConnector",
            "tasks.max": "1",
            "file": files.source,
            "topic": "lines",
            "exactly.once.support": "required",
        },
        "sink": {
            "connector.class": "org.apache.kafka.connect.file.FileStreamSinkConnector",
            "tasks.max": "1",
            "file": files.sink,
            "topics": "lines",
        },
    }
    for name, config in configs.items():
        first.request("PUT", f"/connectors/{name}/config", config)
    check("both connectors run", len(first.running()) == 1)
    files.grow()
    check("lines arrive", files.wait(files.written))
    files.grow()
    time.sleep(0.5)
    first.end(kill=True)
    first.start()
    check("lines arrive after the worker was killed", files.wait(files.written))
    second.start()
    second.running()
    files.grow()
    time.sleep(0.5)
    first.end()
    check("another worker takes over", second.takes_over())
    check("lines arrive through it", files.wait(files.written))
    files.grow()
    time.sleep(0.5)
    node.kill()
    node.start()
    check("lines arrive after the broker was killed", files.wait(files.written))
    second.request("PUT", "/connectors/source/pause")
    second.request("PUT", "/connectors/source/resume")
    files.grow()
    check("lines arrive after a pause", files.wait(files.written))
    offsets = second.request("GET", "/connectors/source/offsets")["offsets"]
    check(
        "the source's offset is the size of the file",
        [o["offset"]["position"] for o in offsets] == [os.path.getsize(files.source)],
    )
    wanted = [f"line {number}" for number in range(files.written)]
    check("the topic has every line once, in order", committed(node.address, "lines") == wanted)
    arrived = files.arrived()
    check("the sink has every line, in order", list(dict.fromkeys(arrived)) == wanted)
    check(
        "deleted connectors are gone",
        all(second.request("DELETE", f"/connectors/{n}") is None for n in configs)
        and second.request("GET", "/connectors") == [],
    )
    return len(arrived)


@pytest.mark.parametrize("lines", [compat_tier(5000), full_tier(50_000)])
def test_file_is_copied_despite_kills(lines, options, checks):
    libs()
    directory = os.path.join(paths.CACHE, "run", f"connect-{options.kind}-{os.getpid()}")
    port = options.port or broker.free_port()
    node = broker.Broker(options.kind, directory, port, BROKER_CONFIGS)
    node.start()
    rest = broker.free_port()
    first, second = (
        Worker(name, node.address, directory, rest + number)
        for number, name in enumerate(("first", "second"))
    )
    try:
        arrived = scenario(node, first, second, Files(directory, lines), checks.expect)
    finally:
        first.end(kill=True)
        second.end(kill=True)
        if node.pid is not None:
            node.kill()
        print(f"the files are in {directory}")
    print(f"{lines} lines, {arrived} in the sink")
    if not (options.keep or checks.failures):
        node.remove()
