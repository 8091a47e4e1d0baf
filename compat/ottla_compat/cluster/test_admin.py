"""Kafka's admin tools on a three-node cluster whose nodes are paused, stopped and killed.

The output is compared with `expected-admin.json`, recorded from Apache Kafka. Values that differ between runs
(ports, epochs, offsets, times, the quorum leader) are masked.
"""

import json
import os
import re
import time

import pytest

from ottla_compat.lib import broker, cluster, recording
from ottla_compat.lib.cluster import partitions, wait

HERE = os.path.dirname(os.path.abspath(__file__))
SESSION_S = 6
# Time for the fencing record to be committed and propagated.
SLACK_S = 0.5
TOPIC = "moved"
EXPECTED = os.path.join(HERE, "expected-admin.json")
CLASSES = {
    "topics": "org.apache.kafka.tools.TopicCommand",
    "cluster": "org.apache.kafka.tools.ClusterTool",
    "quorum": "org.apache.kafka.tools.MetadataQuorumCommand",
    "features": "org.apache.kafka.tools.FeatureCommand",
    "elect": "org.apache.kafka.tools.LeaderElectionCommand",
    "reassign": "org.apache.kafka.tools.reassign.ReassignPartitionsCommand",
    "configs": "kafka.admin.ConfigCommand",
}


class Admin:
    def __init__(self, tools, nodes, checks, expected, is_recording):
        self.tools, self.nodes, self.check = tools, nodes, checks.expect
        self.expected, self.is_recording = expected, is_recording

    def expect_output(self, name, *arguments, at=1, what=None):
        """Checks that a tool prints the same as on Apache Kafka. Returns the output."""
        what = what or f"{name} {' '.join(str(a) for a in arguments if not str(a).startswith('/'))}"
        output = self.tool(name, *arguments, at=at)
        lines = normalize(output, self.nodes)
        if self.is_recording:
            self.expected[what] = lines
        self.check(
            f"kafka-{what}",
            lines == self.expected.get(what),
            "\n".join(["", *lines, "expected:", *self.expected.get(what, [])]),
        )
        return output

    def tool(self, name, *arguments, at=1):
        """Runs a tool against node `at`. Returns its output."""
        server = ["--bootstrap-server", self.nodes[at].address]
        line = [arguments[0], *server, *arguments[1:]] if name == "cluster" else [*server, *arguments]
        outcome = self.tools.run(
            {"main": CLASSES[name], "args": [str(a) for a in line], "timeout_ms": 60_000}
        )
        return outcome["stdout"] + outcome["stderr"]

    def address(self, excluding=()):
        return next(node.address for node_id, node in self.nodes.items() if node_id not in excluding)

    def leaders(self, excluding=()):
        return [leader for leader, *_ in partitions(self.address(excluding), TOPIC).values()]

    def is_in_sync(self):
        """Whether all nodes report full ISRs. One that has just resumed still has its earlier metadata."""
        views = [partitions(node.address, TOPIC).values() for node in self.nodes.values()]
        return all(views) and all(set(isr) == set(replicas) for view in views for _, replicas, isr in view)


def normalize(text, nodes):
    """Returns the sorted lines of `text`, with the values that differ between runs masked."""
    for node_id, node in nodes.items():
        text = text.replace(node.address, f"node-{node_id}").replace(
            f"127.0.0.1:{node.port + 1}", f"controller-{node_id}"
        )
        text = re.sub(rf"\b{node.port}\b", f"port-{node_id}", text)
    text = text.replace(broker.CLUSTER_ID, "ID")
    text = re.sub(r"/[\w/]*ottla-cluster-\w+", "DIR", text)
    # Ottla supports the levels of Kafka 4.4.
    text = re.sub(r"((?:metadata|share)\.version\s.*SupportedMaxVersion:).*?\s(?=Finalized)", r"\1 N ", text)
    text = re.sub(r"TopicId: \S+", "TopicId: ID", text)
    text = re.sub(
        r"(Epoch|LeaderId|HighWatermark|MaxFollowerLag|MaxFollowerLagTimeMs):\s*-?\d+", r"\1: N", text
    )
    text = re.sub(
        rf"{TOPIC}-\d+(, ?{TOPIC}-\d+)+",
        lambda found: ", ".join(sorted(re.split(", ?", found.group(0)))),
        text,
    )
    text = re.sub(
        r"Isr: (\d+(,\d+)*)", lambda found: "Isr: " + ",".join(sorted(found.group(1).split(","))), text
    )
    # Stack traces, log lines, and the exit report of `ToolDriver`.
    is_noise = re.compile(r"\s*at |\[\d{4}-|ToolDriver").match
    return sorted(" ".join(line.split()) for line in text.splitlines() if line.strip() and not is_noise(line))


def quorum_and_features(admin):
    status = admin.tool("quorum", "describe", "--status")
    admin.check(
        "kafka-metadata-quorum shows a leader and three voters",
        "LeaderId:" in status and all(f'"id": {n}' in status or f"{n}" in status for n in (1, 2, 3)),
        status,
    )
    output = admin.tool("cluster", "cluster-id", at=2)
    admin.check("kafka-cluster shows the id", broker.CLUSTER_ID in output, output)
    output = admin.tool("features", "describe", at=3)
    admin.check("kafka-features describes through any node", "metadata.version" in output, output)
    output = admin.tool("features", "upgrade", "--feature", "metadata.version=30", at=2)
    admin.check(
        "kafka-features changes through any node", "upgraded" in output or "was upgraded" in output, output
    )


def describe(admin):
    """Runs read-only commands, and a few that fail."""
    admin.expect_output("quorum", "describe", "--status", at=2)
    admin.expect_output("features", "describe", at=3)
    admin.expect_output("cluster", "cluster-id", at=3)
    admin.expect_output("cluster", "list-endpoints", at=2)
    admin.expect_output("cluster", "unregister", "--id", 99, at=2)
    admin.expect_output("topics", "--describe", "--topic", TOPIC, at=3)
    admin.expect_output("topics", "--describe", "--under-replicated-partitions", at=2)
    admin.expect_output("reassign", "--list", at=3)


def configure(admin):
    """Sets topic, broker and default broker configs through one node, and reads them through another."""
    for entity, changes in (
        (("--entity-type", "topics", "--entity-name", TOPIC), "retention.ms=3600000,min.insync.replicas=2"),
        (("--entity-type", "brokers", "--entity-name", 2), "log.cleaner.threads=2"),
        (("--entity-type", "brokers", "--entity-default"), "message.max.bytes=2000000"),
    ):
        admin.expect_output("configs", "--alter", *entity, "--add-config", changes, at=3)
        time.sleep(0.5)
        admin.expect_output("configs", "--describe", *entity, at=1)
        admin.expect_output("configs", "--alter", *entity, "--delete-config", changes.split("=")[0], at=2)
    admin.expect_output(
        "configs",
        "--alter",
        "--entity-type",
        "brokers",
        "--entity-name",
        77,
        "--add-config",
        "log.cleaner.threads=2",
    )


def create(admin):
    output = admin.tool(
        "topics", "--create", "--topic", TOPIC, "--replica-assignment", "1:2,2:3,3:1,1:2", at=3
    )
    admin.check(
        "kafka-topics creates through a node that is not the controller", "Created topic" in output, output
    )
    admin.check("all replicas are in sync", wait(admin.is_in_sync))


def move(admin, directory):
    plan = os.path.join(directory, "plan.json")
    target = {0: [2, 3], 1: [3, 1], 2: [1, 2], 3: [3, 2]}
    moves = [{"topic": TOPIC, "partition": p, "replicas": r} for p, r in target.items()]
    with open(plan, "w") as file:
        json.dump({"version": 1, "partitions": moves}, file)
    admin.expect_output(
        "reassign", "--reassignment-json-file", plan, "--execute", "--throttle", 50_000_000, at=2
    )
    done = wait(lambda: {p: list(f[1]) for p, f in partitions(admin.address(), TOPIC).items()} == target)
    admin.check("every partition has its new replicas", done, partitions(admin.address(), TOPIC))
    admin.expect_output("reassign", "--reassignment-json-file", plan, "--verify")
    admin.expect_output("reassign", "--reassignment-json-file", plan, "--cancel", at=3)
    admin.expect_output("reassign", "--list", at=2, what="reassign --list, afterwards")
    output = admin.tool("elect", "--election-type", "preferred", "--all-topic-partitions", at=3)
    preferred = wait(lambda: admin.leaders() == [replicas[0] for replicas in target.values()])
    admin.check("kafka-leader-election elects the preferred replicas", preferred, output)
    admin.expect_output("elect", "--election-type", "preferred", "--topic", TOPIC, "--partition", 0, at=2)
    admin.expect_output("elect", "--election-type", "unclean", "--topic", TOPIC, "--partition", 1, at=1)
    admin.expect_output("topics", "--describe", "--topic", TOPIC, at=2, what="topics --describe, afterwards")


def pause(admin):
    for role, is_active in (("node", False), ("active controller", True)):
        admin.tool("elect", "--election-type", "preferred", "--all-topic-partitions")
        victim = wait_for_role(admin, is_active)
        # On Apache Kafka, a new active controller restarts all session timers.
        limit = SESSION_S + (SLACK_S if admin.nodes[victim].kind == "ottla" else SESSION_S)
        admin.nodes[victim].pause()
        moved = wait(lambda: not {victim, -1} & set(admin.leaders(excluding=(victim,))), limit)
        admin.check(
            f"a paused {role} is fenced within its session of {SESSION_S} s",
            moved,
            admin.leaders(excluding=(victim,)),
        )
        admin.nodes[victim].resume()
        admin.check("it rejoins the ISR", wait(admin.is_in_sync))


def wait_for_role(admin, is_active):
    """Picks the active controller or another node, and returns its ID once it leads a partition."""
    victim = next(node_id for node_id, node in admin.nodes.items() if bool(node.quorum_state()) == is_active)
    wait(lambda: victim in admin.leaders())
    return victim


def stop(admin):
    admin.tool("elect", "--election-type", "preferred", "--all-topic-partitions")
    wait(lambda: 3 in admin.leaders())
    began = time.monotonic()
    admin.nodes[3].stop()
    took = time.monotonic() - began
    leaders = admin.leaders(excluding=(3,))
    admin.check(
        "a node hands off its leaderships during controlled shutdown",
        not {3, -1} & set(leaders) and took,
        leaders,
    )
    admin.nodes[3].start()
    admin.check("it rejoins the ISR", wait(admin.is_in_sync))


def kill(admin):
    for victim in (1, 2, 3):
        admin.tool("elect", "--election-type", "preferred", "--all-topic-partitions", at=victim)
        wait(lambda: victim in admin.leaders())
        admin.nodes[victim].kill()
        moved = wait(lambda: not {victim, -1} & set(admin.leaders(excluding=(victim,))))
        admin.check(
            f"after kill -9 of node {victim} other nodes lead", moved, admin.leaders(excluding=(victim,))
        )
        admin.nodes[victim].start()
        admin.check("it rejoins the ISR", wait(admin.is_in_sync, 60))


@pytest.mark.full
def test_admin_tools_match_kafka(options, tools, checks, work_dir):
    configs = {"broker.session.timeout.ms": SESSION_S * 1000, "broker.heartbeat.interval.ms": 500}
    nodes = cluster.Cluster(work_dir, [(options.kind, cluster.BOTH_ROLES)] * 3, configs, options.port)
    with nodes, recording.expected_results(EXPECTED, options.record) as expected:
        admin = Admin(tools, nodes.nodes, checks, expected, options.record)
        admin.check("three nodes form one cluster", nodes.start())
        quorum_and_features(admin)
        create(admin)
        describe(admin)
        configure(admin)
        move(admin, work_dir)
        pause(admin)
        stop(admin)
        kill(admin)
