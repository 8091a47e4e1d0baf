"""Harness for the group tests: Java consumers in one JVM, members of other libraries, and Kafka's tools."""

import contextlib
import json
import os
import re
import subprocess
import threading
import time

from ottla_compat.lib import clients, javatools, paths

HERE = os.path.dirname(os.path.abspath(__file__))
TOOLS = {
    "topics": "org.apache.kafka.tools.TopicCommand",
    "configs": "kafka.admin.ConfigCommand",
    "groups": "org.apache.kafka.tools.consumer.group.ConsumerGroupCommand",
    "all-groups": "org.apache.kafka.tools.GroupsCommand",
}
# Short sessions and heartbeat intervals keep the tests fast.
BROKER_CONFIGS = {
    "group.consumer.heartbeat.interval.ms": "500",
    "group.consumer.min.heartbeat.interval.ms": "500",
    "group.consumer.min.session.timeout.ms": "2000",
}


class Harness:
    """The clients and tools that are connected to one broker."""

    def __init__(self, address, driver, tools):
        self.address, self.driver, self.tools = address, driver, tools
        self.groups = self.topics = 0
        self.names = {}
        self.prefix = ""

    def begin(self, name):
        """Starts a case, with its own namespace for consumers and topics."""
        self.prefix = name
        self.names = {}

    def _request(self, **job):
        self.driver.stdin.write(json.dumps(job) + "\n")
        self.driver.stdin.flush()
        line = self.driver.stdout.readline()
        if not line:
            raise RuntimeError(f"the consumers' JVM exited with {self.driver.wait()}")
        outcome = json.loads(line)
        if "error" in outcome:
            raise RuntimeError(f"{job}: {outcome['error']}")
        return outcome

    def tool(self, name, *arguments):
        outcome = self.tools.call(TOOLS[name], "--bootstrap-server", self.address, *arguments)
        return self._normalize(outcome["stdout"] + outcome["stderr"])

    def listed(self, tool, group, *arguments):
        """Returns the lines of the tool's `--list` output that name `group`."""
        return [line for line in self.tool(tool, "--list", *arguments) if group in line.split()]

    def _normalize(self, text):
        """Returns the sorted lines of `text`, with the values that differ between runs masked."""
        text = text.replace(self.address, "<broker>")
        text = re.sub(r"127\.0\.0\.1:\d+", "<broker>", text)
        text = re.sub(r"/127\.0\.0\.1", "<host>", text)
        # Member ids: 22 characters of base64, or a name and a UUID.
        text = re.sub(
            r"[\w.-]*[0-9a-f]{8}-[0-9a-f]{4}-[0-9a-f]{4}-[0-9a-f]{4}-[0-9a-f]{12}", "<member>", text
        )
        text = re.sub(r"(?<![\w-])[\w-]{22}(?![\w-])", "<member>", text)
        text = re.sub(r"\[\d{4}-\d\d-\d\d [\d:,]+\] ", "", text)
        for topic, shown in self.names.items():
            text = text.replace(topic, shown)
        # The assignment of partitions to members is not deterministic.
        text = re.sub(r"<topic \d+>:[\d,]+", "<partitions>", text)
        lines = [" ".join(line.split()) for line in text.splitlines()]
        return sorted(line for line in lines if line and not line.startswith(("WARN", "INFO")))

    def topic(self, partitions, records=0, name=None):
        if name is None:
            self.topics += 1
            name = f"topic-{self.topics:04}"
            self.names[name] = f"<topic {len(self.names)}>"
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
        if records:
            self.produce(name, records)
        return name

    def produce(self, topic, count):
        self._request(op="produce", topic=topic, count=count)

    def start(self, name, group, protocol="consumer", **more):
        self._request(op="start", name=f"{self.prefix}/{name}", group=group, protocol=protocol, **more)

    def close(self, name, leave="default"):
        self._request(op="close", name=f"{self.prefix}/{name}", leave=leave)

    def stable(self, names, count, shared=False, seconds=30):
        """Waits until the consumers own `count` partitions in total, and at least one each if `shared`."""
        names = [f"{self.prefix}/{name}" for name in names]
        outcome = self._request(op="stable", names=names, count=count, shared=shared, ms=seconds * 1000)
        if not outcome["stable"]:
            state = self._request(op="state", names=names)
            return {"not stable": outcome["last"], "state": state}
        return True

    def state(self, names):
        state = self._request(op="state", names=[f"{self.prefix}/{name}" for name in names])
        return {name.split("/", 1)[1]: one for name, one in state.items()}

    def sizes(self, names):
        return sorted(len(one["has"]) for one in self.state(names).values())

    def callback_kinds(self, names):
        """Returns the kinds of rebalance callback that each consumer received with at least one partition."""
        return {
            name: sorted({event.split()[0] for event in one["events"] if not event.endswith(" 0")})
            for name, one in self.state(names).items()
        }

    def read(self, names, count, seconds=30):
        """Waits until the consumers have read `count` records in total. Returns the total after a short
        delay.
        """
        deadline = time.monotonic() + seconds
        while time.monotonic() < deadline and self._read(names) < count:
            time.sleep(0.05)
        time.sleep(0.3)
        return self._read(names)

    def _read(self, names):
        return sum(one["read"] for one in self.state(names).values())

    def failure(self, name, seconds=20):
        return self._request(op="failure", name=f"{self.prefix}/{name}", ms=seconds * 1000)["failure"]

    def describe(self, group):
        return self._request(op="describe", group=group)

    def member(self, library, group, protocol, *topics):
        return Member(clients.member(library, self.address, group, protocol, *topics))

    @staticmethod
    def members_stable(members, count, seconds=40):
        """Waits until `count` partitions are spread over all members without overlap. Returns the counts."""
        deadline = time.monotonic() + seconds
        since, last = time.monotonic(), None
        while time.monotonic() < deadline:
            has = [member.has for member in members]
            if has != last:
                since, last = time.monotonic(), has
            together = [partition for one in has for partition in one]
            stable = len(together) == len(set(together)) == count and all(has)
            if stable and time.monotonic() - since > 1:
                return sorted(map(len, has))
            time.sleep(0.05)
        return {"not stable": last}


class Member:
    """A consumer of a non-Java library, in a child process."""

    def __init__(self, command):
        self.command, self.environment = command
        self.has, self.read = [], None

    def __enter__(self):
        self.process = subprocess.Popen(
            self.command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True, env=self.environment
        )
        self.reader = threading.Thread(target=self._read, daemon=True)
        self.reader.start()
        return self

    def _read(self):
        for line in self.process.stdout:
            output = json.loads(line)
            if isinstance(output, list):
                self.has = output
            else:
                self.read = output["read"]

    def leave(self):
        if self.process.poll() is None:
            self.process.stdin.write("\n")
            self.process.stdin.close()
            self.process.wait(30)
            self.reader.join(10)

    def __exit__(self, *_):
        self.leave()


def driver_classes():
    sources = [os.path.join(HERE, "java", name) for name in ("GroupDriver.java", "RollingRestart.java")]
    libs = paths.kafka_libs()
    return clients.once(
        "group-driver",
        sources,
        lambda directory: clients.javac(f"{libs}/*", directory, *sources),
    )


@contextlib.contextmanager
def consumers(address, name):
    """Starts the consumers' JVM. Its log goes to a file, because it is only useful after a failure."""
    os.makedirs(os.path.join(paths.CACHE, "run"), exist_ok=True)
    command = javatools.jvm()
    command[command.index("-cp") + 1] += f":{driver_classes()}"
    with open(os.path.join(paths.CACHE, "run", f"groups-{name}.log"), "w") as log:
        driver = subprocess.Popen(
            [*command, "GroupDriver", address],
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
