"""Controller quorums of three voters: Ottla only, and mixed with Apache Kafka.

Each voter is killed (kill -9) and restarted, the leader first. The others must elect a leader and commit
config changes, and the restarted voter must catch up from the log or a snapshot. kafka-metadata-quorum must
report the expected leader, voters and lag.

The `grown` cases start with one voter (KIP-853). The second joins automatically, the third is added with
`add-controller`, and finally the leader is removed with `remove-controller`. The `upgraded` case starts with
a static quorum, which `kafka-features upgrade` makes dynamic.
"""

import os
import re
import time

import pytest

from ottla_compat.lib import cluster, wire
from ottla_compat.tiers import both_tiers, full_tier

CONFIGS = "kafka.admin.ConfigCommand"
FEATURES = "org.apache.kafka.tools.FeatureCommand"
QUORUM = "org.apache.kafka.tools.MetadataQuorumCommand"

OTTLA, KAFKA = ("ottla", "controller"), ("kafka", "controller")
# Frequent snapshots, so that a voter that was down long enough must fetch one.
SNAPSHOTS = {
    "metadata.log.max.record.bytes.between.snapshots": "1500",
    "metadata.max.retention.bytes": "3000",
}
CASES = {
    "ottla": ([OTTLA] * 3, {}),
    "ottla-snapshots": ([OTTLA] * 3, SNAPSHOTS),
    "ottla-upgraded": ([OTTLA] * 3, {}),
    "ottla-grown": ([OTTLA] * 3, SNAPSHOTS),
    "mixed-2-1": ([OTTLA, OTTLA, KAFKA], {}),
    "mixed-1-2": ([OTTLA, KAFKA, KAFKA], {}),
    "kafka-grown": ([KAFKA, OTTLA, OTTLA], SNAPSHOTS),
    "mixed-grown": ([OTTLA, KAFKA, OTTLA], SNAPSHOTS),
}
QUICK = ["ottla-grown"]


def registered_controllers(address):
    """Returns the number of controllers in the DescribeCluster response."""
    with wire.Connection(address) as connection:
        response = connection.call(60, 1, b"\0\2\0", flexible=True)
        response.i32(), response.i16(), response.take(max(response.uvarint() - 1, 0))
        response.i8(), response.take(response.uvarint() - 1), response.i32()
        return response.uvarint() - 1


class Case:
    def __init__(self, tools, quorum):
        self.tools, self.quorum, self.changes = tools, quorum, 0

    def call_tool(self, main, node, *arguments):
        outcome = self.tools.call(main, "--bootstrap-controller", node.controller_address, *arguments)
        if outcome["exit"] or outcome["timed_out"]:
            raise AssertionError(f"{main} {' '.join(arguments)}: {outcome['stdout']}{outcome['stderr']}")
        return outcome["stdout"]

    def change(self, node, count=1):
        """Changes a config through the leader."""
        for _ in range(count):
            self.changes += 1
            self.call_tool(
                CONFIGS,
                node,
                "--alter",
                "--entity-type",
                "brokers",
                "--entity-default",
                "--add-config",
                f"log.retention.ms={100000 + self.changes}",
            )

    def first_change(self, leader, timeout=60):
        """Makes the first change, with retries until the new cluster's features are finalized."""
        deadline = time.monotonic() + timeout
        while True:
            try:
                return self.change(leader)
            except AssertionError:
                if time.monotonic() > deadline:
                    raise
                time.sleep(0.5)

    def check_caught_up(self, leader):
        """Waits until kafka-metadata-quorum reports no lag for any running voter."""
        deadline = time.monotonic() + 90
        while True:
            table = self.call_tool(QUORUM, leader, "describe", "--replication")
            rows = [line.split() for line in table.splitlines()[1:] if line.strip()]
            lags = {int(row[0]): int(row[3]) for row in rows}
            running = {node.node_id for node in self.quorum.running}
            if running <= set(lags) and all(lags[id] == 0 for id in running):
                break
            if time.monotonic() > deadline:
                raise AssertionError(f"replicas lag behind:\n{table}")
        status = self.call_tool(QUORUM, leader, "describe", "--status")
        found = dict(re.findall(r"^(\w+):\s+(.*)$", status, re.M))
        if int(found["LeaderId"]) != leader.node_id:
            raise AssertionError(f"leader {leader.node_id} is not seen:\n{status}")
        output = self.call_tool(CONFIGS, leader, "--describe", "--entity-type", "brokers", "--entity-default")
        if self.changes and f"log.retention.ms={100000 + self.changes} " not in output:
            raise AssertionError(f"the last change is gone: {output}")

    def await_registrations(self, leader):
        """Waits for Kafka's late controller registrations. Its admin client cannot find an unregistered
        leader.
        """
        deadline, wanted = time.monotonic() + 60, len(self.quorum.running)
        while (found := registered_controllers(leader.controller_address)) < wanted:
            if time.monotonic() > deadline:
                raise AssertionError(f"{found} of {wanted} controllers are registered")
            time.sleep(0.1)

    def kill_voter(self, node):
        """Kills a voter, commits changes, and restarts it."""
        was_leader = self.quorum.leader().node_id == node.node_id
        node.kill()
        began = time.monotonic()
        leader = self.quorum.leader(other_than=node.node_id)
        gap = time.monotonic() - began
        self.change(leader, 12)
        self.check_caught_up(leader)
        node.launch()
        self.check_caught_up(self.quorum.leader())
        print(
            f"    {node.kind} {node.node_id} {'(the leader) ' if was_leader else ''}was killed: "
            f"{node.kind if not was_leader else leader.kind} {leader.node_id} leads after {gap * 1000:.0f} ms"
        )
        if (
            was_leader
            and leader.kind == "ottla"
            and all(n.kind == "ottla" for n in self.quorum.controllers)
            and gap > 1
        ):
            raise AssertionError(f"{gap:.2f} s without a leader")

    def run(self, name):
        if name.endswith("grown"):
            self.grow()
        leader = self.quorum.leader(60)
        self.first_change(leader)
        self.check_caught_up(leader)
        self.await_registrations(leader)
        first = leader.node_id
        for node in sorted(self.quorum.controllers, key=lambda node: node.node_id != first):
            self.kill_voter(node)
        if name.endswith("upgraded"):
            self.upgrade()
        if self.quorum.is_dynamic or name.endswith("upgraded"):
            self.remove_leader()

    def replicas(self, leader):
        """Returns `{node ID: (directory ID, role)}` as the leader reports them."""
        rows = [
            line.split()
            for line in self.call_tool(QUORUM, leader, "describe", "--replication").splitlines()[1:]
        ]
        return {int(row[0]): (row[1], row[-1]) for row in rows if row}

    def await_roles(self, leader, roles):
        deadline = time.monotonic() + 60
        while {i: role for i, (_, role) in self.replicas(leader).items()} != roles:
            if time.monotonic() > deadline:
                raise AssertionError(f"not {roles}, but {self.replicas(leader)}")
            time.sleep(0.2)

    def grow(self):
        """Grows the quorum to three voters: the second joins automatically, the third by `add-controller`."""
        first, second, third = self.quorum.controllers
        first.launch()
        leader = self.quorum.leader(60)
        self.first_change(leader)
        self.change(leader, 12)
        second.configs["controller.quorum.auto.join.enable"] = "true"
        second.launch()
        self.await_roles(leader, {1: "Leader", 2: "Follower"})
        # After its next restart, it must not rejoin automatically when it is removed.
        del second.configs["controller.quorum.auto.join.enable"]
        third.launch()
        self.await_roles(leader, {1: "Leader", 2: "Follower", 3: "Observer"})
        # The tool reads the node's identity from its config file.
        properties = os.path.join(third.directory, "server.properties")
        output = self.call_tool(QUORUM, leader, "--command-config", properties, "add-controller")
        self.await_roles(leader, {1: "Leader", 2: "Follower", 3: "Follower"})
        print(
            f"    {second.kind} 2 has joined {first.kind} 1, and {third.kind} 3 was added: "
            f"{output.strip()[:100]}"
        )

    def upgrade(self):
        leader, deadline = self.quorum.leader(), time.monotonic() + 20
        while True:
            try:
                output = self.call_tool(FEATURES, leader, "upgrade", "--feature", "kraft.version=1")
                break
            except AssertionError:
                # The leader must first learn that every voter supports this version.
                if time.monotonic() > deadline:
                    raise
                time.sleep(0.5)
        print(f"    {output.strip()}")
        shown = self.call_tool(FEATURES, leader, "describe")
        if not re.search(r"kraft.version.*FinalizedVersionLevel: 1", shown):
            raise AssertionError(f"the level is not shown:\n{shown}")

    def remove_leader(self):
        """Removes the leader from the quorum. The other two voters must continue."""
        leader = self.quorum.leader()
        directory, _ = self.replicas(leader)[leader.node_id]
        self.call_tool(
            QUORUM,
            leader,
            "remove-controller",
            "--controller-id",
            str(leader.node_id),
            "--controller-directory-id",
            directory,
        )
        following = self.quorum.leader(other_than=leader.node_id)
        self.change(following)
        self.check_caught_up(following)
        roles = {node.node_id: "Follower" for node in self.quorum.controllers}
        self.await_roles(following, {**roles, leader.node_id: "Observer", following.node_id: "Leader"})
        print(
            f"    {leader.kind} {leader.node_id} (the leader) was removed: "
            f"{following.kind} {following.node_id} leads"
        )


@pytest.mark.parametrize("name", [both_tiers(name) if name in QUICK else full_tier(name) for name in CASES])
def test_quorum_survives_loss_of_each_voter(name, options, tools, work_dir):
    members, configs = CASES[name]
    is_grown = name.endswith("grown")
    with cluster.Cluster(work_dir, members, configs, options.port, is_dynamic=is_grown) as quorum:
        if not is_grown:
            quorum.launch()
        Case(tools, quorum).run(name)
