"""Clusters with dedicated controllers and with brokers of both Ottla and Apache Kafka.

Topics have three replicas, on brokers of both kinds. Each broker (in the quick test, one broker) is killed
while VerifiableProducer writes with acks=all. It restarts, catches up, and leads again after a preferred
leader election. A consumer group must read every acknowledged record once, regardless of the kind of its
coordinator. Transactions commit across both kinds.

Under load, one broker of each kind hands its log directory to the other kind and gets it back.
kafka-reassign-partitions moves partitions between brokers. At the end, all replicas must be identical.

The secured cases have TLS on every listener, SASL between the nodes, and clients that depend on their ACLs.
"""

import collections
import json
import os
import subprocess
import time

import pytest

from ottla_compat.lib import cluster, javatools, paths, secured
from ottla_compat.tiers import compat_tier, full_tier

TOOLS = {
    "topics": "org.apache.kafka.tools.TopicCommand",
    "elect": "org.apache.kafka.tools.LeaderElectionCommand",
    "reassign": "org.apache.kafka.tools.reassign.ReassignPartitionsCommand",
    "groups": "org.apache.kafka.tools.consumer.group.ConsumerGroupCommand",
    "quorum": "org.apache.kafka.tools.MetadataQuorumCommand",
    "produce": "org.apache.kafka.tools.ProducerPerformance",
    "consume": "org.apache.kafka.tools.consumer.ConsoleConsumer",
}
CASES = {
    "ottla": [("ottla", "controller")] * 3 + [("ottla", "broker")] * 3,
    "kafka-controller": [
        ("kafka", "controller"),
        ("ottla", "broker"),
        ("kafka", "broker"),
        ("ottla", "broker"),
    ],
    "ottla-controllers": [("ottla", "controller")] * 3
    + [("kafka", "broker"), ("ottla", "broker"), ("kafka", "broker")],
}
BROKER_CONFIGS = {
    "default.replication.factor": "3",
    "min.insync.replicas": "2",
    "offsets.topic.num.partitions": "3",
    "transaction.state.log.num.partitions": "3",
    "group.initial.rebalance.delay.ms": "0",
    "broker.session.timeout.ms": "4000",
    "broker.heartbeat.interval.ms": "500",
    # A node that was down finds the start of the metadata log deleted, and must fetch a snapshot.
    "metadata.log.max.record.bytes.between.snapshots": "3000",
    "metadata.max.retention.bytes": "6000",
}
LOAD, MOVED, TRANSACTIONS = "load", "moved", "transactions"
GROUP = "readers"
# Number of records that are produced while each broker is killed.
LOAD_RECORDS = 3000


class Case:
    def __init__(self, tools, checks, members, load, is_quick):
        self.tools, self.check, self.members, self.load = tools, checks.expect, members, load
        self.brokers = members.brokers
        self.checks, self.is_quick = checks, is_quick
        self.ids = [node.node_id for node in self.brokers]
        self.sent, self.read, self.loads = set(), [], 0

    def tool(self, name, *arguments, at=None, timeout=60):
        """Runs a tool against broker `at`, or all brokers. Returns its output."""
        server = ["--bootstrap-server", at.address if at else self.members.addresses]
        server += self.members.tool_options()
        outcome = self.tools.call(TOOLS[name], *server, *arguments, timeout_ms=timeout * 1000)
        return outcome["stdout"] + outcome["stderr"]

    def partitions(self, topic, at=None):
        running = [node for node in self.brokers if node.pid is not None]
        return cluster.partitions((at or running[0]).address, topic)

    def is_in_sync(self, topic):
        """Returns `True` if every broker reports that all replicas are in sync."""
        found = [self.partitions(topic, node).values() for node in self.brokers]
        return all(
            seen and all(sorted(isr) == sorted(replicas) for _, replicas, isr in seen) for seen in found
        )

    def run(self):
        together = self.members.start()
        self.check("every broker knows all others", together, [node.node_id for node in self.members.running])
        if together is None:
            return
        output = self.tool("quorum", "describe", "--replication")
        seen = all(
            any(line.split()[:1] == [str(i)] for line in output.splitlines()) for i in self.members.nodes
        )
        self.check("kafka-metadata-quorum sees every node follow the metadata log", seen, output)
        self.create()
        self.transactions()
        for node in self.brokers[:1] if self.is_quick else self.brokers:
            self.kill_under_load(node)
        if {node.kind for node in self.brokers} == {"ottla", "kafka"}:
            self.check_no_topic_is_idle()
            # The first two brokers are of different kinds.
            for node in self.brokers[:2]:
                self.exchange(node)
        self.move()
        if isinstance(self.members, secured.Cluster):
            self.members.check_denials(self.checks, LOAD)
        self.compare()

    def create(self):
        for topic, node in zip((LOAD, MOVED, TRANSACTIONS), self.brokers):
            output = self.tool(
                "topics", "--create", "--topic", topic, "--partitions", 6, "--replication-factor", 3, at=node
            )
            self.check(
                f"kafka-topics creates {topic} through {node.kind} {node.node_id}",
                "Created topic" in output,
                output,
            )
            self.check("all replicas are in sync", cluster.wait(lambda: self.is_in_sync(topic), 60))

    def check_no_topic_is_idle(self):
        """Checks that the unused topic `MOVED` is not idle, because a broker of Kafka may have served it."""
        command = [paths.ottla_binary(), "topic", "list", "--idle", "1s", "--names-only"]
        command += ["--bootstrap-server", self.members.addresses, *self.members.tool_options()]
        done = subprocess.run(command, capture_output=True, text=True, timeout=60)

        self.check("no topic is idle", done.returncode == 0 and done.stdout == "", done.stdout + done.stderr)
        self.check("the note names the gap", MOVED in done.stderr and "Kafka" in done.stderr, done.stderr)

    def transactions(self):
        """Runs transactions whose coordinators and partitions are on brokers of both kinds."""
        for number in range(3):
            output = self.tool(
                "produce",
                "--topic",
                TRANSACTIONS,
                "--num-records",
                500,
                "--record-size",
                100,
                "--throughput",
                2000,
                "--transactional-id",
                f"t-{number}",
                "--transaction-duration-ms",
                50,
            )
            self.check(f"transactions of t-{number} commit", "500 records sent" in output, output)
        output = self.consume(TRANSACTIONS, "auditors", 1500, "--isolation-level", "read_committed")
        self.check("their records are present once", len(output) == 1500, len(output))

    def consume(self, topic, group, expected, *arguments):
        """Returns the records that `group` has not read yet, which should be `expected` in number.

        The console consumer's timeout includes the time to join the group, so silence alone does not show
        that a topic has no more records. The first consumer stops at the expected number. The second reads
        any surplus.
        """
        line = ["--bootstrap-server", self.members.addresses, *self.members.tool_options()]
        line += ["--topic", topic, "--group", group, "--from-beginning", *arguments]

        def read(*limits):
            return self.tools.call(TOOLS["consume"], *line, *limits, timeout_ms=90_000)

        start = time.monotonic()
        first = read("--max-messages", expected, "--timeout-ms", 40_000)
        records = first["stdout"].split()
        self.check(
            f"{group} reads {expected} records in {time.monotonic() - start:.1f} s",
            len(records) == expected,
            first["stderr"],
        )
        return records + read("--timeout-ms", 6000)["stdout"].split()

    def under_load(self, what, act):
        """Calls `act` while a producer writes with acks=all. Every record must be acknowledged."""
        self.loads += 1
        retries = os.path.join(self.members.directory, "producer.properties")
        with open(retries, "w") as file:
            # By default, the tool does not retry.
            file.write("retries=2147483647\n")
            file.writelines(f"{name}={value}\n" for name, value in self.members.client_configs.items())
        producer = subprocess.Popen(
            [
                *javatools.jvm("-Xmx128m"),
                "org.apache.kafka.tools.VerifiableProducer",
                "--bootstrap-server",
                self.members.addresses,
                "--topic",
                LOAD,
                "--acks",
                "-1",
                "--throughput",
                "400",
                "--max-messages",
                str(self.load),
                "--value-prefix",
                str(self.loads),
                "--command-config",
                retries,
            ],
            stdout=subprocess.PIPE,
            stderr=subprocess.DEVNULL,
            text=True,
        )
        lines = []
        for line in producer.stdout:
            lines.append(line)
            if "producer_send_success" in line:
                break
        time.sleep(self.load / 400 / 3)
        act()
        lines += producer.stdout
        producer.wait(30)
        sent = [json.loads(line) for line in lines if "producer_send_success" in line]
        failed = [line for line in lines if "producer_send_error" in line]
        times = [line["timestamp"] for line in sent]
        gap = max((after - before for before, after in zip(times, times[1:])), default=0)
        self.sent |= {line["value"] for line in sent}
        self.check(
            f"{what}: every record is acknowledged, after {gap} ms at most",
            len(sent) == self.load,
            f"{len(sent)} were, {len(failed)} not, such as {failed[:1]}",
        )

    def kill_under_load(self, node):
        """Kills a broker under load, and restarts it."""
        self.under_load(f"{node.kind} {node.node_id} is killed", node.kill)
        others = cluster.wait(
            lambda: not {node.node_id, -1} & {leader for leader, *_ in self.partitions(LOAD).values()}
        )
        self.check("other brokers lead", others, self.partitions(LOAD))
        self.follow_group()
        node.launch()
        self.leads_again()

    def leads_again(self):
        self.check("it rejoins the ISR", cluster.wait(lambda: self.is_in_sync(LOAD), 90))
        output = self.tool("elect", "--election-type", "preferred", "--all-topic-partitions")

        def preferred():
            return all(leader == replicas[0] for leader, replicas, _ in self.partitions(LOAD).values())

        self.check("kafka-leader-election makes it the leader again", cluster.wait(preferred), output)

    def exchange(self, node):
        """Replaces a broker with the other kind, on the same directory and node ID, and then swaps back."""
        own, other = node.kind, "ottla" if node.kind == "kafka" else "kafka"
        for former, kind in ((own, other), (other, own)):

            def act():
                node.stop()
                node.kind = kind
                node.launch()

            self.under_load(f"{former} {node.node_id} stops, and {kind} takes over its directory", act)
            self.leads_again()
            self.follow_group()

    def follow_group(self):
        """Checks that the group resumes from its committed offsets, on whichever broker coordinates it."""
        self.read += self.consume(LOAD, GROUP, len(self.sent - set(self.read)))
        missing, doubled = len(self.sent - set(self.read)), len(self.read) - len(set(self.read))
        self.check(
            "the group has read every acknowledged record once",
            not missing and not doubled,
            f"{missing} missing, {doubled} doubled of {len(self.sent)}, such as "
            f"{[value for value, count in collections.Counter(self.read).items() if count > 1][:40]}",
        )
        output = self.tool("groups", "--describe", "--group", GROUP)
        rows = [line.split() for line in output.splitlines() if line.startswith(GROUP)]
        self.check(
            "kafka-consumer-groups sees no lag", len(rows) == 6 and all(row[5] == "0" for row in rows), output
        )

    def move(self):
        """Reassigns each partition to a single replica, and then to the next broker, of either kind."""
        following = dict(zip(self.ids, self.ids[1:] + self.ids[:1]))
        output = self.tool(
            "produce", "--topic", MOVED, "--num-records", 3000, "--record-size", 100, "--throughput", -1
        )
        self.check("records are written", "3000 records sent" in output, output)
        plan = os.path.join(self.members.directory, "plan.json")
        for target in (
            {p: [self.ids[p % 3]] for p in range(6)},
            {p: [following[self.ids[p % 3]]] for p in range(6)},
        ):
            moves = [{"topic": MOVED, "partition": p, "replicas": replicas} for p, replicas in target.items()]
            with open(plan, "w") as file:
                json.dump({"version": 1, "partitions": moves}, file)
            output = self.tool("reassign", "--reassignment-json-file", plan, "--execute")

            def arrived():
                # The tool may ask any broker, and each applies the metadata on its own.
                views = [self.partitions(MOVED, node) for node in self.brokers]
                return all({p: list(found[1]) for p, found in view.items()} == target for view in views)

            self.check(
                f"kafka-reassign-partitions moves to {list(target.values())}",
                cluster.wait(arrived, 60),
                output,
            )
        output = self.tool("reassign", "--reassignment-json-file", plan, "--verify")
        self.check("it finds every move complete", output.count("is completed") == 6, output)
        read = self.consume(MOVED, "movers", 3000)
        self.check("no record was lost", len(read) == 3000, len(read))

    def compare(self):
        """Checks that all replicas of each partition are identical, byte for byte."""
        for node in self.brokers:
            node.stop()
        for topic in (LOAD, TRANSACTIONS):
            differ = []
            total = 0
            for partition in range(6):
                logs = {node.node_id: log_of(node, f"{topic}-{partition}") for node in self.brokers}
                total += len(logs[self.ids[0]])
                if len(set(logs.values())) != 1:
                    differ.append((partition, {i: len(log) for i, log in logs.items()}))
            self.check(f"the replicas of {topic} are equal", total and not differ, differ)


def log_of(node, partition):
    """Returns the bytes of a replica's segments, without trailing preallocated zeros."""
    directory = os.path.join(node.data, partition)
    segments = sorted(name for name in os.listdir(directory) if name.endswith(".log"))
    content = b""
    for name in segments:
        with open(os.path.join(directory, name), "rb") as file:
            content += file.read().rstrip(b"\0")
    return content


@pytest.mark.parametrize(
    ("name", "quick", "security"),
    [
        compat_tier("kafka-controller", True, None, id="quick"),
        *(full_tier(name, False, None, id=name) for name in CASES),
        *(
            full_tier(name, True, secured.SASL, id=f"{name}-secured")
            for name in ("kafka-controller", "ottla-controllers")
        ),
    ],
)
def test_mixed_cluster_loses_no_record(name, quick, security, options, tools, checks, work_dir):
    with secured.cluster_with(security, work_dir, CASES[name], BROKER_CONFIGS, options.port) as members:
        Case(tools, checks, members, LOAD_RECORDS, quick).run()
