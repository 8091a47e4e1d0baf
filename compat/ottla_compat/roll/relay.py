"""The transactional load of a roll (`Relay.java`), and the checks of its results."""

import collections
import os
import struct
import subprocess

from ottla_compat.lib import clients, cluster, history, paths, wire

SOURCE = os.path.join(os.path.dirname(__file__), "Relay.java")
TOPICS, PARTITIONS = ("input", "output"), 3
INTERNAL_TOPICS = ("__consumer_offsets", "__transaction_state")


class Relay:
    """A running client that copies numbers from one topic to another, exactly once."""

    def __init__(self, members):
        self.members, self.path = members, os.path.join(members.directory, "relay.events")
        for topic in TOPICS:
            history.create_topic(members.brokers[0].address, topic, PARTITIONS, 3)
            wire.wait_for_leaders(members.brokers[0].address, topic, 120)
        properties = os.path.join(members.directory, "relay.properties")
        with open(properties, "w") as file:
            configs = {"bootstrap.servers": members.addresses, **members.client_configs}
            file.writelines(f"{name}={value}\n" for name, value in configs.items())
        libs = f"{paths.kafka_libs()}/*"
        classes = clients.once("roll-relay", [SOURCE], lambda to: clients.javac(libs, to, SOURCE))
        line = [
            *(paths.java(), "-Xmx128m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1"),
            f"-Dlog4j2.configurationFile={paths.COMPAT}/kafka/log4j2-tools.properties",
            *("-cp", f"{classes}:{libs}", "Relay", properties, str(PARTITIONS)),
        ]
        with open(self.path, "wb") as events, open(f"{self.path}.log", "wb") as log:
            self.process = subprocess.Popen(line, stdin=subprocess.PIPE, stdout=events, stderr=log)

    def events(self, kind):
        """Returns the remaining words of each event of this kind."""
        with open(self.path) as file:
            return [words[1:] for words in map(str.split, file) if words[:1] == [kind]]

    def makes_progress(self):
        """Waits until more transactions have committed and aborted. Returns the seconds, or `None`."""
        before = {kind: len(self.events(kind)) for kind in ("committed", "aborted")}
        return cluster.wait(lambda: all(len(self.events(kind)) > n for kind, n in before.items()), 120)

    def finish(self, checks):
        """Lets the client copy the rest, and checks the output and the replicas."""
        self.process.stdin.close()
        checks.expect("the client finishes", self.process.wait(180) == 0, self.events("restarted"))
        checks.expect_no_problem("no send has failed", self.events("failed")[:3])
        sent, read = int(self.events("sent")[0][0]), collections.defaultdict(list)
        for partition, value in self.events("read"):
            read[int(partition)].append(value)
        expected = {p: [str(number) for number in range(p, sent, PARTITIONS)] for p in range(PARTITIONS)}
        counts = ", ".join(
            f"{len(self.events(kind))} {kind}" for kind in ("committed", "aborted", "restarted")
        )
        checks.expect(
            f"the output has each of {sent} numbers once, in order, and nothing aborted ({counts})",
            read == expected,
            {
                p: (len(read[p]), len(expected[p]), sorted(set(read[p]) ^ set(expected[p]))[:9])
                for p in expected
            },
        )
        is_equal = cluster.wait(lambda: not self._differing_replicas(), 60)
        checks.expect("all replicas are identical", is_equal, self._differing_replicas())

    def _differing_replicas(self):
        names = [f"{topic}-{p}" for topic in (*TOPICS, *INTERNAL_TOPICS) for p in range(PARTITIONS)]
        logs = {name: [_batches(node, name) for node in self.members.brokers] for name in names}
        return {name: list(map(len, found)) for name, found in logs.items() if len(set(found)) > 1}

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.process.kill()
        self.process.wait()


def _batches(node, partition):
    """Returns the bytes of a replica's batches, without the zeros of preallocated segments."""
    directory, content = os.path.join(node.data, partition), b""
    for name in sorted(name for name in os.listdir(directory) if name.endswith(".log")):
        with open(os.path.join(directory, name), "rb") as file:
            while len(head := file.read(12)) == 12 and (size := struct.unpack(">qi", head)[1]):
                content += head + file.read(size)
    return content
