"""Groups of the consumer protocol (KIP-848), by the Java client and librdkafka, with members of the classic protocol among
them; and Kafka's tools on such groups, kafka-consumer-groups.sh in all its ways. What happens is compared with what happens on the real Kafka.

  compat/groups/run                           against Ottla; differences as unified diffs
  compat/groups/run --kind kafka              against the real Apache Kafka (should find no difference)
  compat/groups/run --kind kafka --record     writes expected.json anew
  compat/groups/run --case NAME               only cases whose name has this in it; `the_tool` is kafka-consumer-groups.sh
  compat/groups/run --broker HOST:PORT        against a broker that runs already

Ends with `N passed, N failed`.
"""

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
# Short sessions and frequent heartbeats, so that nothing takes long.
SETTINGS = {
    "group.consumer.heartbeat.interval.ms": "500",
    "group.consumer.min.heartbeat.interval.ms": "500",
    "group.consumer.min.session.timeout.ms": "2000",
}


class World:
    """A broker, and everybody who talks to it."""

    def __init__(self, address, driver, tools):
        self.address, self.driver, self.tools = address, driver, tools
        self.groups = self.topics = 0
        self.names = {}
        self.prefix = ""

    def begin(self, name):
        """Names of this case's consumers and topics are its own."""
        self.prefix = name
        self.names = {}

    def _ask(self, **job):
        self.driver.stdin.write(json.dumps(job) + "\n")
        self.driver.stdin.flush()
        line = self.driver.stdout.readline()
        if not line:
            raise RuntimeError(f"the consumers' JVM ended with {self.driver.wait()}")
        outcome = json.loads(line)
        if "error" in outcome:
            raise RuntimeError(f"{job}: {outcome['error']}")
        return outcome

    def tool(self, name, *arguments):
        outcome = self.tools.call(TOOLS[name], "--bootstrap-server", self.address, *arguments)
        return self._plain(outcome["stdout"] + outcome["stderr"])

    def listed(self, tool, group, *arguments):
        """The lines of a list that name this group."""
        return [line for line in self.tool(tool, "--list", *arguments) if group in line.split()]

    def _plain(self, text):
        """Without what differs from run to run, in order of lines."""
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
        # Which member has which partitions is chance.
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
        self._ask(op="produce", topic=topic, count=count)

    def start(self, name, group, protocol="consumer", **more):
        self._ask(op="start", name=f"{self.prefix}/{name}", group=group, protocol=protocol, **more)

    def close(self, name, leave="default"):
        self._ask(op="close", name=f"{self.prefix}/{name}", leave=leave)

    def settled(self, names, count, shared=False, seconds=30):
        """Waits until these have so many partitions together, and each some if they are `shared`."""
        names = [f"{self.prefix}/{name}" for name in names]
        outcome = self._ask(op="settled", names=names, count=count, shared=shared, ms=seconds * 1000)
        if not outcome["settled"]:
            state = self._ask(op="state", names=names)
            return {"not settled": outcome["last"], "state": state}
        return True

    def state(self, names):
        state = self._ask(op="state", names=[f"{self.prefix}/{name}" for name in names])
        return {name.split("/", 1)[1]: one for name, one in state.items()}

    def sizes(self, names):
        return sorted(len(one["has"]) for one in self.state(names).values())

    def told(self, names):
        """How many partitions each was given and gave up in all."""
        return {
            name: sorted({event.split()[0] for event in one["events"] if not event.endswith(" 0")})
            for name, one in self.state(names).items()
        }

    def read(self, names, count, seconds=30):
        """Waits until these have read so many records together, and sees that they read no more."""
        deadline = time.monotonic() + seconds
        while time.monotonic() < deadline and self._read(names) < count:
            time.sleep(0.05)
        time.sleep(0.3)
        return self._read(names)

    def _read(self, names):
        return sum(one["read"] for one in self.state(names).values())

    def failure(self, name, seconds=20):
        return self._ask(op="failure", name=f"{self.prefix}/{name}", ms=seconds * 1000)["failure"]

    def describe(self, group):
        return self._ask(op="describe", group=group)

    def member(self, library, group, protocol, *topics):
        return Member(clients.member(library, self.address, group, protocol, *topics))

    @staticmethod
    def members_settled(members, count, seconds=40):
        """Waits until these have so many partitions together, each some, and none twice; their numbers."""
        deadline = time.monotonic() + seconds
        since, last = time.monotonic(), None
        while time.monotonic() < deadline:
            has = [member.has for member in members]
            if has != last:
                since, last = time.monotonic(), has
            together = [partition for one in has for partition in one]
            settled = len(together) == len(set(together)) == count and all(has)
            if settled and time.monotonic() - since > 1:
                return sorted(map(len, has))
            time.sleep(0.05)
        return {"not settled": last}


class Member:
    """A consumer of another library in a process of its own."""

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
            said = json.loads(line)
            if isinstance(said, list):
                self.has = said
            else:
                self.read = said["read"]

    def leave(self):
        if self.process.poll() is None:
            self.process.stdin.write("\n")
            self.process.stdin.close()
            self.process.wait(30)
            self.reader.join(10)

    def __exit__(self, *_):
        self.leave()


def driver_classes():
    source = os.path.join(HERE, "java", "GroupDriver.java")
    libs = paths.kafka_libs()
    return clients.once(
        "group-driver",
        [source],
        lambda folder: clients.run(paths.need("javac"), "-cp", f"{libs}/*", "-d", folder, source),
    )


@contextlib.contextmanager
def consumers(address, name):
    """The JVM of the consumers. What they complain of goes to a file: it is of use only when a case fails."""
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
