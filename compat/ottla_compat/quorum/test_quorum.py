"""Controller quorums of three voters, Ottla's alone and mixed with the real Apache Kafka's.

  compat/quorum/run                     every case
  compat/quorum/run --case mixed-2-1    one case
  compat/quorum/run --quick             Ottla's alone, which grow from one

In each case every voter in turn is killed (kill -9) and comes back, the leader first. Each time the others elect a leader,
take a change of the cluster's configs, and the one that comes back has it, from the log or from a snapshot. Kafka's
kafka-metadata-quorum must see the same leader, voters and logs.

The `grown` ones begin with one voter (KIP-853): the second joins by itself, the third by `kafka-metadata-quorum
add-controller`, and in the end the leader is taken out by `remove-controller`. `upgraded` begins with three fixed ones, which
`kafka-features upgrade` makes changeable. Ends with `N passed, N failed`.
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
# A snapshot after every few changes, so that whoever was away long enough must fetch one.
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
    """How many controllers DescribeCluster names."""
    with wire.Connection(address) as connection:
        answer = connection.call(60, 1, b"\0\2\0", flexible=True)
        answer.i32(), answer.i16(), answer.take(max(answer.uvarint() - 1, 0))
        answer.i8(), answer.take(answer.uvarint() - 1), answer.i32()
        return answer.uvarint() - 1


class Case:
    def __init__(self, tools, quorum):
        self.tools, self.quorum, self.changes = tools, quorum, 0

    def ask(self, main, node, *arguments):
        outcome = self.tools.call(main, "--bootstrap-controller", node.controller_address, *arguments)
        if outcome["exit"] or outcome["timed_out"]:
            raise AssertionError(f"{main} {' '.join(arguments)}: {outcome['stdout']}{outcome['stderr']}")
        return outcome["stdout"]

    def change(self, node, count=1):
        """Changes a config through the leader."""
        for _ in range(count):
            self.changes += 1
            self.ask(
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
        """The first one may have to wait until the new cluster's features are known."""
        deadline = time.monotonic() + timeout
        while True:
            try:
                return self.change(leader)
            except AssertionError:
                if time.monotonic() > deadline:
                    raise
                time.sleep(0.5)

    def check_all_know(self, leader):
        """Every running voter has the leader's whole log, as kafka-metadata-quorum sees it."""
        deadline = time.monotonic() + 90
        while True:
            table = self.ask(QUORUM, leader, "describe", "--replication")
            rows = [line.split() for line in table.splitlines()[1:] if line.strip()]
            lags = {int(row[0]): int(row[3]) for row in rows}
            running = {node.node_id for node in self.quorum.running}
            if running <= set(lags) and all(lags[id] == 0 for id in running):
                break
            if time.monotonic() > deadline:
                raise AssertionError(f"replicas lag behind:\n{table}")
        status = self.ask(QUORUM, leader, "describe", "--status")
        found = dict(re.findall(r"^(\w+):\s+(.*)$", status, re.M))
        if int(found["LeaderId"]) != leader.node_id:
            raise AssertionError(f"leader {leader.node_id} is not seen:\n{status}")
        said = self.ask(CONFIGS, leader, "--describe", "--entity-type", "brokers", "--entity-default")
        if self.changes and f"log.retention.ms={100000 + self.changes} " not in said:
            raise AssertionError(f"the last change is gone: {said}")

    def await_registrations(self, leader):
        """Kafka's controllers register late. If one leads that has not yet, Kafka's admin client looks for it in vain."""
        deadline, wanted = time.monotonic() + 60, len(self.quorum.running)
        while (found := registered_controllers(leader.controller_address)) < wanted:
            if time.monotonic() > deadline:
                raise AssertionError(f"{found} of {wanted} controllers are registered")
            time.sleep(0.1)

    def lose(self, node):
        """Kills a voter, and lets it come back after changes that it has missed."""
        was_leader = self.quorum.leader().node_id == node.node_id
        node.kill()
        began = time.monotonic()
        leader = self.quorum.leader(other_than=node.node_id)
        gap = time.monotonic() - began
        self.change(leader, 12)
        self.check_all_know(leader)
        node.launch()
        self.check_all_know(self.quorum.leader())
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
        self.check_all_know(leader)
        self.await_registrations(leader)
        first = leader.node_id
        for node in sorted(self.quorum.controllers, key=lambda node: node.node_id != first):
            self.lose(node)
        if name.endswith("upgraded"):
            self.upgrade()
        if self.quorum.is_dynamic or name.endswith("upgraded"):
            self.take_out()

    def replicas(self, leader):
        """{node: (directory, what it is)} as the leader sees them."""
        rows = [
            line.split() for line in self.ask(QUORUM, leader, "describe", "--replication").splitlines()[1:]
        ]
        return {int(row[0]): (row[1], row[-1]) for row in rows if row}

    def await_roles(self, leader, roles):
        deadline = time.monotonic() + 60
        while {i: role for i, (_, role) in self.replicas(leader).items()} != roles:
            if time.monotonic() > deadline:
                raise AssertionError(f"not {roles}, but {self.replicas(leader)}")
            time.sleep(0.2)

    def grow(self):
        """From one voter to three: the second joins by itself, the third when an administrator says so."""
        first, second, third = self.quorum.controllers
        first.launch()
        leader = self.quorum.leader(60)
        self.first_change(leader)
        self.change(leader, 12)
        second.settings["controller.quorum.auto.join.enable"] = "true"
        second.launch()
        self.await_roles(leader, {1: "Leader", 2: "Follower"})
        # In its next life it shall not come back when it is taken out.
        del second.settings["controller.quorum.auto.join.enable"]
        third.launch()
        self.await_roles(leader, {1: "Leader", 2: "Follower", 3: "Observer"})
        # The tool reads of the node's own configuration who it is.
        properties = os.path.join(third.folder, "server.properties")
        said = self.ask(QUORUM, leader, "--command-config", properties, "add-controller")
        self.await_roles(leader, {1: "Leader", 2: "Follower", 3: "Follower"})
        print(
            f"    {second.kind} 2 has joined {first.kind} 1, and {third.kind} 3 was added: {said.strip()[:100]}"
        )

    def upgrade(self):
        leader, deadline = self.quorum.leader(), time.monotonic() + 20
        while True:
            try:
                said = self.ask(FEATURES, leader, "upgrade", "--feature", "kraft.version=1")
                break
            except AssertionError:
                # The leader must have heard from every voter that it supports the level.
                if time.monotonic() > deadline:
                    raise
                time.sleep(0.5)
        print(f"    {said.strip()}")
        shown = self.ask(FEATURES, leader, "describe")
        if not re.search(r"kraft.version.*FinalizedVersionLevel: 1", shown):
            raise AssertionError(f"the level is not shown:\n{shown}")

    def take_out(self):
        """The leader leaves the quorum; the two others go on."""
        leader = self.quorum.leader()
        directory, _ = self.replicas(leader)[leader.node_id]
        self.ask(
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
        self.check_all_know(following)
        roles = {node.node_id: "Follower" for node in self.quorum.controllers}
        self.await_roles(following, {**roles, leader.node_id: "Observer", following.node_id: "Leader"})
        print(
            f"    {leader.kind} {leader.node_id} (the leader) was taken out: {following.kind} {following.node_id} leads"
        )


@pytest.mark.parametrize("name", [both_tiers(name) if name in QUICK else full_tier(name) for name in CASES])
def test_quorum_survives_loss_of_each_voter(name, options, tools, work_dir):
    members, settings = CASES[name]
    is_grown = name.endswith("grown")
    with cluster.Cluster(work_dir, members, settings, options.port, is_dynamic=is_grown) as quorum:
        if not is_grown:
            quorum.launch()
        Case(tools, quorum).run(name)
