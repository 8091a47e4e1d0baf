"""A cluster of three nodes, as Kafka's own administration tools see it, while nodes are paused, stopped and killed.

  compat/cluster/admin                      three Ottla nodes
  compat/cluster/admin --kind kafka         three nodes of the real Apache Kafka: tries the script itself
  compat/cluster/admin --kind kafka --record     writes what its tools say into expected-admin.json
  compat/cluster/admin --quick              nothing is killed or paused

What the tools say is compared with what they say of the real Kafka's nodes; what differs from run to run (ports, epochs, offsets,
times, who leads the quorum) is left out. Ends with `N passed, N failed`.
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
# For a fence to be committed, and seen.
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

    def says(self, name, *arguments, at=1, what=None):
        """What a tool says is what it says of the real Kafka."""
        what = what or f"{name} {' '.join(str(a) for a in arguments if not str(a).startswith('/'))}"
        said = self.tool(name, *arguments, at=at)
        lines = settled(said, self.nodes)
        if self.is_recording:
            self.expected[what] = lines
        self.check(
            f"kafka-{what}",
            lines == self.expected.get(what),
            "\n".join(["", *lines, "expected:", *self.expected.get(what, [])]),
        )
        return said

    def tool(self, name, *arguments, at=1):
        """What a tool says, through one node."""
        server = ["--bootstrap-server", self.nodes[at].address]
        line = [arguments[0], *server, *arguments[1:]] if name == "cluster" else [*server, *arguments]
        outcome = self.tools.run(
            {"main": CLASSES[name], "args": [str(a) for a in line], "timeout_ms": 60_000}
        )
        return outcome["stdout"] + outcome["stderr"]

    def address(self, but=()):
        return next(node.address for node_id, node in self.nodes.items() if node_id not in but)

    def leaders(self, but=()):
        return [leader for leader, *_ in partitions(self.address(but), TOPIC).values()]

    def is_in_sync(self, but=()):
        found = partitions(self.address(but), TOPIC).values()
        return bool(found) and all(sorted(isr) == sorted(replicas) for _, replicas, isr in found)


def settled(text, nodes):
    """The lines without what differs from run to run."""
    for node_id, node in nodes.items():
        text = text.replace(node.address, f"node-{node_id}").replace(
            f"127.0.0.1:{node.port + 1}", f"controller-{node_id}"
        )
        text = re.sub(rf"\b{node.port}\b", f"port-{node_id}", text)
    text = text.replace(broker.CLUSTER_ID, "ID")
    text = re.sub(r"/[\w/]*ottla-cluster-\w+", "FOLDER", text)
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
    # Stack traces, the log, and how the driver of the tools sees their end.
    is_noise = re.compile(r"\s*at |\[\d{4}-|ToolDriver").match
    return sorted(" ".join(line.split()) for line in text.splitlines() if line.strip() and not is_noise(line))


def quorum_and_features(admin):
    status = admin.tool("quorum", "describe", "--status")
    admin.check(
        "kafka-metadata-quorum shows a leader and three voters",
        "LeaderId:" in status and all(f'"id": {n}' in status or f"{n}" in status for n in (1, 2, 3)),
        status,
    )
    said = admin.tool("cluster", "cluster-id", at=2)
    admin.check("kafka-cluster shows the id", broker.CLUSTER_ID in said, said)
    said = admin.tool("features", "describe", at=3)
    admin.check("kafka-features describes through any node", "metadata.version" in said, said)
    said = admin.tool("features", "upgrade", "--feature", "metadata.version=30", at=2)
    admin.check("kafka-features changes through any node", "upgraded" in said or "was upgraded" in said, said)


def look(admin):
    """What does not change anything, and a few errors."""
    admin.says("quorum", "describe", "--status", at=2)
    admin.says("features", "describe", at=3)
    admin.says("cluster", "cluster-id", at=3)
    admin.says("cluster", "list-endpoints", at=2)
    admin.says("cluster", "unregister", "--id", 99, at=2)
    admin.says("topics", "--describe", "--topic", TOPIC, at=3)
    admin.says("topics", "--describe", "--under-replicated-partitions", at=2)
    admin.says("reassign", "--list", at=3)


def configure(admin):
    """Configs of topics, of one broker and of all, set through one node and read through another."""
    for entity, changes in (
        (("--entity-type", "topics", "--entity-name", TOPIC), "retention.ms=3600000,min.insync.replicas=2"),
        (("--entity-type", "brokers", "--entity-name", 2), "log.cleaner.threads=2"),
        (("--entity-type", "brokers", "--entity-default"), "message.max.bytes=2000000"),
    ):
        admin.says("configs", "--alter", *entity, "--add-config", changes, at=3)
        time.sleep(0.5)
        admin.says("configs", "--describe", *entity, at=1)
        admin.says("configs", "--alter", *entity, "--delete-config", changes.split("=")[0], at=2)
    admin.says(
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
    said = admin.tool("topics", "--create", "--topic", TOPIC, "--replica-assignment", "1:2,2:3,3:1,1:2", at=3)
    admin.check(
        "kafka-topics creates through a node that is not the controller", "Created topic" in said, said
    )
    admin.check("all replicas are in sync", wait(admin.is_in_sync))


def move(admin, folder):
    plan = os.path.join(folder, "plan.json")
    target = {0: [2, 3], 1: [3, 1], 2: [1, 2], 3: [3, 2]}
    moves = [{"topic": TOPIC, "partition": p, "replicas": r} for p, r in target.items()]
    with open(plan, "w") as file:
        json.dump({"version": 1, "partitions": moves}, file)
    admin.says("reassign", "--reassignment-json-file", plan, "--execute", "--throttle", 50_000_000, at=2)
    done = wait(lambda: {p: list(f[1]) for p, f in partitions(admin.address(), TOPIC).items()} == target)
    admin.check("every partition has its new replicas", done, partitions(admin.address(), TOPIC))
    admin.says("reassign", "--reassignment-json-file", plan, "--verify")
    admin.says("reassign", "--reassignment-json-file", plan, "--cancel", at=3)
    admin.says("reassign", "--list", at=2, what="reassign --list, afterwards")
    said = admin.tool("elect", "--election-type", "preferred", "--all-topic-partitions", at=3)
    preferred = wait(lambda: admin.leaders() == [replicas[0] for replicas in target.values()])
    admin.check("kafka-leader-election gives leaderships to preferred replicas", preferred, said)
    admin.says("elect", "--election-type", "preferred", "--topic", TOPIC, "--partition", 0, at=2)
    admin.says("elect", "--election-type", "unclean", "--topic", TOPIC, "--partition", 1, at=1)
    admin.says("topics", "--describe", "--topic", TOPIC, at=2, what="topics --describe, afterwards")


def pause(admin):
    for role, is_active in (("node", False), ("active controller", True)):
        admin.tool("elect", "--election-type", "preferred", "--all-topic-partitions")
        victim = wait_for_role(admin, is_active)
        # The real Kafka's next controller begins all sessions anew.
        limit = SESSION_S + (SLACK_S if admin.nodes[victim].kind == "ottla" else SESSION_S)
        admin.nodes[victim].pause()
        moved = wait(lambda: not {victim, -1} & set(admin.leaders(but=(victim,))), limit)
        admin.check(
            f"a paused {role} is fenced within its session of {SESSION_S} s",
            moved,
            admin.leaders(but=(victim,)),
        )
        admin.nodes[victim].resume()
        admin.check("it comes back into sync", wait(admin.is_in_sync))


def wait_for_role(admin, is_active):
    """A node that is the active controller, or is not, once it leads a partition."""
    victim = next(node_id for node_id, node in admin.nodes.items() if bool(node.quorum_state()) == is_active)
    wait(lambda: victim in admin.leaders())
    return victim


def stop(admin):
    admin.tool("elect", "--election-type", "preferred", "--all-topic-partitions")
    wait(lambda: 3 in admin.leaders())
    began = time.monotonic()
    admin.nodes[3].stop()
    took = time.monotonic() - began
    leaders = admin.leaders(but=(3,))
    admin.check(
        "a stopping node has given its leaderships away before it ends",
        not {3, -1} & set(leaders) and took,
        leaders,
    )
    admin.nodes[3].start()
    admin.check("it comes back into sync", wait(admin.is_in_sync))


def kill(admin):
    for victim in (1, 2, 3):
        admin.tool("elect", "--election-type", "preferred", "--all-topic-partitions", at=victim)
        wait(lambda: victim in admin.leaders())
        admin.nodes[victim].kill()
        moved = wait(lambda: not {victim, -1} & set(admin.leaders(but=(victim,))))
        admin.check(f"after kill -9 of node {victim} others lead", moved, admin.leaders(but=(victim,)))
        admin.nodes[victim].start()
        admin.check("it comes back into sync", wait(admin.is_in_sync, 60))


@pytest.mark.full
def test_admin_tools_match_kafka(options, tools, checks, work_dir):
    settings = {"broker.session.timeout.ms": SESSION_S * 1000, "broker.heartbeat.interval.ms": 500}
    nodes = cluster.Cluster(work_dir, [(options.kind, cluster.BOTH_ROLES)] * 3, settings, options.port)
    with nodes, recording.expected_results(EXPECTED, options.record) as expected:
        admin = Admin(tools, nodes.nodes, checks, expected, options.record)
        admin.check("three nodes form one cluster", nodes.start())
        quorum_and_features(admin)
        create(admin)
        look(admin)
        configure(admin)
        move(admin, work_dir)
        pause(admin)
        stop(admin)
        kill(admin)
