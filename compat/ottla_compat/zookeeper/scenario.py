"""The steps of a move between Kafka with ZooKeeper and Ottla, each with its checks."""

import json
import os
import re
import signal

from ottla_compat.lib import cluster, zookeeper, zookeeper_cluster
from ottla_compat.zookeeper import contents, topics
from ottla_compat.zookeeper.client import TIMEOUT_S, Client

UNSUPPORTED_VERSION = 35
# Kafka logs these at any start of a cluster: a follower fetches before its leader has the assignment, or the
# controller is elected before the brokers of an ISR have registered, or a producer's earlier batch was
# rejected just before the broker became the leader, or a preferred leader is not in sync yet, or a client
# looks for its coordinator before all brokers have registered.
HARMLESS_KAFKA_ERROR = re.compile(
    r"\[ReplicaFetcher .*Error for partition|failed to change state .* from OfflinePartition"
    r"|the new leader -?\d+ is unavailable|append operation on partition live.*OutOfOrderSequenceException"
    r"|under strategy PreferredReplicaPartitionLeaderElectionStrategy"
    r"|can be ignored if the cluster is starting"
)
# A broker that stops while the producer runs may have records that no follower has fetched. ZooKeeper does
# not record how the next leader was elected, so Ottla keeps them (docs/design/recovery.md#stray-copies). The
# checks of `surviving` prove that no acknowledged record is missing from that topic.
UNREPLICATED_LIVE_RECORDS = re.compile(rf"kept in a stray directory.*/{topics.LIVE}-\d+\.\w+-stray ")


class Scenario:
    """Creates the expected contents of an empty, stopped cluster of three brokers."""

    def __init__(self, brokers, checks):
        self.cluster, self.checks, self.chroot = brokers, checks, brokers.chroot
        self.client, self.contents = Client(brokers), contents.Contents(brokers.chroot)
        self.surviving = None

    def write(self):
        self.contents.write(self.client, self.checks)

    def verify(self, stage):
        self.contents.verify(self.client, self.checks, stage)
        if self.surviving:
            self.surviving.check_progress(self.checks, stage)

    def expect_success(self, description, done):
        """Checks the exit code of a command. Later steps depend on it, so a failure ends the scenario."""
        assert self.checks.expect(description, done.returncode == 0, done.stdout + done.stderr)
        return done.stdout

    def check_beside_kafka(self):
        for node in self.cluster.running:
            self.expect_success(f"`migrate check` accepts node {node.node_id}", node.migrate("check"))
        self.checks.expect("`migrate check` claims nothing", not self.chroot.exists("/ottla"))

    def stop_kafka(self, order):
        """Stops the running brokers in turn, which leaves the last one alone in most ISRs."""
        for node_id in order:
            self.cluster.nodes[node_id].stop(TIMEOUT_S)

    def stop_ottla(self):
        for node in self.cluster.running:
            os.kill(node.pid, signal.SIGTERM)
        codes = [node.wait_for_exit() for node in self.cluster.running]
        self.checks.expect("Ottla stops cleanly", set(codes) == {0}, codes)

    def take_over(self, order):
        """Starts the first node alone, so that it imports, and then the others."""
        before = self.chroot.dump()
        states = self._check_zookeeper_epochs("before the takeover")
        first = self.cluster.nodes[order[0]].start_as("ottla")
        wrong = {
            key: partition
            for key, partition in self.client.partitions().items()
            if not {partition["LeaderId"], *partition["IsrNodes"]} <= {-1, *states[key]["isr"]}
        }
        self.checks.expect_no_problem(
            f"node {first.node_id} alone: no leader or ISR beyond Kafka's ISR", wrong
        )
        self.cluster.start_as("ottla", order[1:])
        self.check_voters()
        changed = zookeeper.differences(before, self.chroot.dump())
        changed = [path for path in changed if not path.startswith("/ottla")]
        changed = [path for path in changed if not (path in before and before[path].is_ephemeral)]
        fences = {"/controller", "/controller_epoch"}
        self.checks.expect_no_problem("only the fence changes in Kafka's znodes", set(changed) - fences)

    def _check_zookeeper_epochs(self, stage):
        states = contents.partition_states(self.chroot)
        epochs = {key: state["leader_epoch"] for key, state in states.items()}
        problem = self.contents.topics.problem_with_epochs(epochs)
        self.checks.expect_no_problem(f"{stage}: no leader epoch in ZooKeeper is lower", problem)
        return states

    def check_voters(self):
        def voters():
            response = self.client.send(
                self.client.any_node(),
                "DescribeQuorum",
                Topics=[{"TopicName": cluster.METADATA_TOPIC, "Partitions": [{"PartitionIndex": 0}]}],
            )
            partitions = [partition for topic in response["Topics"] for partition in topic["Partitions"]]
            return sorted(voter["ReplicaId"] for it in partitions for voter in it["CurrentVoters"])

        seconds = cluster.wait(lambda: voters() == sorted(self.cluster.nodes), TIMEOUT_S)
        self.checks.expect("all three nodes are voters of one quorum", seconds, voters())

    def restart_one_node(self, node_id):
        """Restarts a node of Ottla, and tries to start Kafka on its directory in between."""
        node = self.cluster.nodes[node_id]
        node.stop()
        before = zookeeper_cluster.file_digests(node.data)
        code = node.launch_as("kafka").wait_for_exit()
        self.checks.expect("Kafka does not start on a directory of Ottla", code not in (0, None), code)
        changed = zookeeper.differences(before, zookeeper_cluster.file_digests(node.data))
        self.checks.expect_no_problem("the failed start changes no file", changed)
        self.cluster.start_as("ottla", [node_id])

    def restart_without_zookeeper(self):
        self.stop_ottla()
        self.chroot.server.stop()
        self.cluster.start_as("ottla")
        self.verify("restarted without ZooKeeper")
        self.chroot.server.start()

    def check_status(self, can_roll_back):
        done = self.cluster.node.ottla("migrate", "status", "-b", self.cluster.addresses, "--json")
        status = json.loads(self.expect_success("`migrate status` succeeds", done))
        programs = [node["program"] for node in status["nodes"]]
        self.checks.expect("the status shows three nodes of Ottla", programs == ["ottla"] * 3, status)
        is_possible = status["back_to_zookeeper"]["is_possible"]
        self.checks.expect(
            "the status shows whether a rollback is possible", is_possible == can_roll_back, status
        )

    def check_new_protocols(self, are_enabled):
        member = {"GroupId": "new-protocol", "MemberId": "member", "SubscribedTopicNames": [topics.EVENTS]}
        joining = member | {"RebalanceTimeoutMs": 60_000, "TopicPartitions": []}
        for api, fields in (
            ("ConsumerGroupHeartbeat", joining),
            ("ShareGroupHeartbeat", member | {"GroupId": "share"}),
        ):

            def error():
                return self.client.send(self.client.coordinator(fields["GroupId"]), api, **fields)[
                    "ErrorCode"
                ]

            seconds = cluster.wait(lambda: error() == (0 if are_enabled else UNSUPPORTED_VERSION), 30)
            self.checks.expect(f"{api} is {'served' if are_enabled else 'rejected'}", seconds, error())

    def roll_back(self, order):
        """Returns the stopped nodes to Kafka, and starts it."""
        for node_id in order:
            self.checks.expect("the fence stays until the last node", self.chroot.exists("/controller"))
            done = self.cluster.nodes[node_id].migrate("rollback", "--accept-warnings")
            self.expect_success(f"`migrate rollback` returns node {node_id}", done)
        remaining = [path for path in ("/ottla", "/controller") if self.chroot.exists(path)]
        self.checks.expect_no_problem("the claim and the fence are deleted", remaining)
        self._check_zookeeper_epochs("after the rollback")
        lengths = {node: len(node.kafka_log()) for node in self.cluster.nodes.values()}
        self.cluster.start_as("kafka")
        if not self.client.supports("AlterClientQuotas"):
            # Kafka 2.4 lacks this quota, so the rollback has left it out.
            self.contents.access.quotas.pop((("ip", "10.0.0.1"),), None)
        self.verify("Kafka after the rollback")
        errors = [
            f"node {node.node_id}: {line}"
            for node, length in lengths.items()
            # The line after a message has its exception.
            for line in re.sub(r"\n(?=org\.|kafka\.|java\.)", " ", node.kafka_log()[length:]).splitlines()
            if re.match(r"\[.{23}\] (ERROR|FATAL)", line) and not HARMLESS_KAFKA_ERROR.search(line)
        ]
        self.checks.expect_no_problem("Kafka logs no error", errors[:5])

    def finalize(self):
        done = self.cluster.node.ottla("migrate", "finalize", "--yes", "-b", self.cluster.addresses)
        self.expect_success("`migrate finalize` succeeds", done)
        # Eligible leader replicas need a cluster-wide value (KIP-966).
        self.contents.access.default_configs["min.insync.replicas"] = "1"
        self.check_new_protocols(True)
        self.check_status(can_roll_back=False)
        self.stop_ottla()
        before = self.cluster.state()
        for node in self.cluster.nodes.values():
            done = node.migrate("rollback")
            is_refused = done.returncode != 0 and "finalize" in done.stderr
            self.checks.expect(
                f"node {node.node_id} refuses a rollback", is_refused, done.stdout + done.stderr
            )
        changed = zookeeper.differences(before, self.cluster.state())
        self.checks.expect_no_problem("the refusals change no file and no znode", changed)
        self.cluster.start_as("ottla")

    def check_ottla_logs(self):
        lines = [line for node in self.cluster.nodes.values() for line in node.output().splitlines()]
        errors = [line for line in lines if re.search(r"\bERROR\b|panicked|-secret", line)]
        errors = [line for line in errors if not UNREPLICATED_LIVE_RECORDS.search(line)]
        self.checks.expect_no_problem("Ottla logs no error and no secret", errors[:5])
