"""Harness for the share group tests: share consumers in one JVM, and Kafka's tools."""

import contextlib
import json
import os
import re
import subprocess
import tempfile
import time

from ottla_compat.lib import clients, javatools, paths

HERE = os.path.dirname(os.path.abspath(__file__))
TOOLS = {
    "topics": "org.apache.kafka.tools.TopicCommand",
    "share-groups": "org.apache.kafka.tools.consumer.group.ShareGroupCommand",
    "groups": "org.apache.kafka.tools.GroupsCommand",
    "configs": "kafka.admin.ConfigCommand",
}
# Short heartbeat intervals and lock durations keep the tests fast.
BROKER_CONFIGS = {
    "group.share.heartbeat.interval.ms": "500",
    "group.share.min.heartbeat.interval.ms": "500",
    "group.share.min.session.timeout.ms": "2000",
    "group.share.min.record.lock.duration.ms": "1000",
    "group.share.assignment.interval.ms": "0",
    "share.coordinator.state.topic.num.partitions": "3",
    "offsets.topic.num.partitions": "3",
}


def driver_classes():
    source = os.path.join(HERE, "java", "ShareDriver.java")
    libs = paths.kafka_libs()
    return clients.once(
        "share-driver",
        [source],
        lambda directory: clients.javac(f"{libs}/*", directory, source),
    )


@contextlib.contextmanager
def consumers(address, name):
    """Starts the consumers' JVM. Its log goes to a file, because it is only useful after a failure."""
    os.makedirs(os.path.join(paths.CACHE, "run"), exist_ok=True)
    command = javatools.jvm()
    command[command.index("-cp") + 1] += f":{driver_classes()}"
    with open(os.path.join(paths.CACHE, "run", f"share-{name}.log"), "w") as log:
        driver = subprocess.Popen(
            [*command, "ShareDriver", address],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=log,
            text=True,
            encoding="utf-8",
        )
        try:
            yield driver
        finally:
            driver.stdin.close()
            driver.wait(60)


def ranges(records):
    """Formats `[[partition, offset, delivery count], ...]` as ranges such as `0:0-9 x1`."""
    shown = []
    for partition, offset, count in sorted(map(tuple, records)):
        if shown and shown[-1][0] == partition and shown[-1][2] == offset - 1 and shown[-1][3] == count:
            shown[-1][2] = offset
        else:
            shown.append([partition, offset, offset, count])
    return [f"{partition}:{first}-{last} x{count}" for partition, first, last, count in shown]


class Harness:
    def __init__(self, address, driver, tools):
        self.address, self.driver, self.tools = address, driver, tools
        self.topics, self.prefix = 0, ""

    def begin(self, name):
        """Starts a case, with its own namespace for groups, consumers and topics."""
        self.prefix, self.topics = name, 0

    def send_job(self, **job):
        self.driver.stdin.write(json.dumps(job) + "\n")
        self.driver.stdin.flush()
        line = self.driver.stdout.readline()
        if not line:
            raise RuntimeError(f"the consumers' JVM exited with {self.driver.wait()}")
        return json.loads(line)

    def request(self, **job):
        outcome = self.send_job(**job)
        if "error" in outcome:
            raise RuntimeError(f"{job}: {outcome['error']}")
        return outcome

    def topic(self, partitions=1):
        self.topics += 1
        name = f"{self.prefix}-{self.topics}"
        self.tools.call(
            TOOLS["topics"],
            "--bootstrap-server",
            self.address,
            "--create",
            "--topic",
            name,
            "--partitions",
            partitions,
            "--replication-factor",
            1,
        )
        return name

    def produce(self, topic, *counts, partition=0, end=""):
        """Produces one batch of each size in `counts`."""
        for count in counts:
            self.request(op="produce", topic=topic, partition=partition, count=count, end=end)

    def group(self, name="g", **configs):
        """Configures a group and returns its ID. By default, it starts at the earliest offset."""
        group = f"{self.prefix}-{name}"
        configs = {"share_auto_offset_reset": "earliest", **configs}
        configs = {key.replace("_", "."): value for key, value in configs.items()}
        self.request(op="config", group=group, settings=configs)
        return group

    def start(self, name, group, *topics, **configs):
        configs = {key.replace("_", "."): value for key, value in configs.items()}
        self.request(
            op="start", name=f"{self.prefix}/{name}", group=group, topics=list(topics), settings=configs
        )

    def poll(self, name, count=1, seconds=20):
        return ranges(
            self.request(op="poll", name=f"{self.prefix}/{name}", ms=int(seconds * 1000), count=count)[
                "records"
            ]
        )

    def acknowledge(self, name, kind, first, last):
        self.request(op="acknowledge", name=f"{self.prefix}/{name}", type=kind, **{"from": first, "to": last})

    def commit(self, name):
        return sorted(self.request(op="commit", name=f"{self.prefix}/{name}")["results"])

    def close(self, name):
        self.request(op="close", name=f"{self.prefix}/{name}")

    def offsets(self, group, lag=None, seconds=5):
        """Returns the group's start offset and lag by partition, after waiting for the given `lag`."""
        deadline = time.monotonic() + seconds
        while True:
            found = self.request(op="offsets", group=group)["partitions"]
            if (
                lag is None
                or all(one.endswith(f" lag {lag}") for one in found.values())
                or time.monotonic() > deadline
            ):
                return found
            time.sleep(0.1)

    def tool(self, name, *arguments):
        outcome = self.tools.call(TOOLS[name], "--bootstrap-server", self.address, *arguments)
        return self.normalize(outcome["stdout"] + outcome["stderr"])

    def program(self, main, *arguments, timeout=60):
        """Runs a tool in a JVM of its own."""
        with tempfile.TemporaryDirectory():
            outcome = javatools.run_in_own_jvm(
                main, "--bootstrap-server", self.address, *arguments, timeout=timeout
            )
        return outcome

    def normalize(self, text):
        """Returns the sorted lines of `text`, with the values that differ between runs masked."""
        text = text.replace(self.address, "<broker>").replace("/127.0.0.1", "<host>")
        text = re.sub(r"127\.0\.0\.1:\d+", "<broker>", text)
        text = re.sub(r"(?<![\w-])[\w-]{22}(?![\w-])", "<member>", text)
        # The client library numbers its consumers.
        text = re.sub(r"(consumer-[\w-]+)-\d+", r"\1-N", text)
        text = re.sub(r"\[\d{4}-\d\d-\d\d [\d:,]+\] ", "", text)
        lines = [" ".join(line.split()) for line in text.splitlines()]
        return sorted(
            line for line in lines if line and not line.startswith(("WARN", "INFO", "at ", "Caused by"))
        )
