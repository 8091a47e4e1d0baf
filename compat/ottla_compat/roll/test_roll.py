"""Real KRaft clusters are rolled to Ottla and back by `ottla migrate roll`, under transactional load.

Each cluster has the feature levels of its own release. Both programs run on the same directories and the same
server.properties, and shell scripts stop and start them, as an operator's would. The first node is rolled on
its own, so that the load also runs on a mixed cluster for a while. That first step differs between the
cases: the roll is killed between its stop and its start, its start command fails, it prompts on a terminal,
or the stop command also starts the new program.
"""

import base64
import json
import os
import pathlib
import pty
import shlex
import signal
import subprocess
import typing

import pytest

from ottla_compat.lib import broker, cluster, paths, pki, secured
from ottla_compat.roll.relay import PARTITIONS, TOPICS, Relay
from ottla_compat.tiers import both_tiers, full_tier

COMBINED = [("kafka", cluster.BOTH_ROLES)] * 3
DEDICATED = [("kafka", "controller")] * 3 + [("kafka", "broker")] * 3
CONFIGS = {
    "min.insync.replicas": "2",
    "offsets.topic.num.partitions": str(PARTITIONS),
    "transaction.state.log.num.partitions": str(PARTITIONS),
    "group.initial.rebalance.delay.ms": "0",
    # Only the command may restore the preferred leaders.
    "auto.leader.rebalance.enable": "false",
    # Each program starts from snapshots that the other has written.
    "metadata.log.max.record.bytes.between.snapshots": "8000",
    "log.cleaner.dedupe.buffer.size": str(4 << 20),
    # Apache Kafka ignores these keys.
    "ottla.audit.enable": "true",
    "ottla.trash.retention.ms": "86400000",
}
# Kafka 3 logs through log4j 1.
KAFKA_OPTS = f"-Dlog4j.configuration=file:{paths.COMPAT}/kafka/log4j-zookeeper.properties"
STOP_SCRIPT = """
pid=$(cat pid)
kill $pid
while grep -qs '^State:.[^Z]' /proc/$pid/status; do sleep 0.1; done
"""


class Setup(typing.NamedTuple):
    version: str
    members: list = COMBINED
    security: str | None = None
    is_dynamic: bool = False


class Scenario:
    def __init__(self, setup, members, checks):
        self.setup, self.members, self.check = setup, members, checks.expect
        self.release = setup.version.rsplit(".", 1)[0]
        self.stop = f"cd {members.directory}/node-{{id}} && sh stop"

    def start_kafka(self):
        """Starts the cluster, and writes the scripts that take over the control of its processes."""
        directory_ids = (base64.b64encode(b"directory-id-%3d" % i).decode()[:22] for i in self.members.nodes)
        controllers = zip(self.members.controllers, directory_ids)
        voters = ",".join(f"{node.node_id}@{node.controller_address}:{id}" for node, id in controllers)
        for node in self.members.nodes.values():
            node.version = None if self.setup.version == "4.3.1" else self.setup.version
            node.environment["KAFKA_OPTS"] = KAFKA_OPTS
            if self.setup.is_dynamic and node.is_controller:
                node.first_voters = ["--initial-controllers", voters]
        self.check(f"Apache Kafka {self.setup.version} starts", self.members.start(300))
        for node in self.members.nodes.values():
            write_scripts(node)

    def migrate(self, *arguments):
        """Runs `ottla migrate` with `--json`. Returns its exit code, its JSON and its messages."""
        line = [paths.ottla_binary(), "migrate", *arguments, "--json", "-b", self.members.addresses]
        done = subprocess.run([*line, *self.members.tool_options()], capture_output=True, text=True)
        print(done.stderr, end="", flush=True)
        return done.returncode, json.loads(done.stdout or "null"), done.stderr

    def roll(self, target, *options, start=None):
        start = start or f"cd {self.members.directory}/node-$ROLL_NODE_ID && sh {target}"
        commands = ["--stop", self.stop, "--start", start, "--step-timeout", "4m"]
        return self.migrate("roll", "--to", target, *commands, *options)

    def expect_roll(self, target, *options, count):
        code, result, messages = self.roll(target, *options)
        assert code == 0, messages
        self.check(
            f"the nodes {result['rolled']} are rolled to {target}", count in (None, len(result["rolled"]))
        )
        address = self.members.brokers[0].address
        found = [it for topic in TOPICS for it in cluster.partitions(address, topic).values()]
        is_restored = all(leader == replicas[0] and len(isr) == 3 for leader, replicas, isr in found)
        self.check("the ISRs are full, and the preferred replicas lead", is_restored, found)
        return result["rolled"]

    def expect_status(self, ottla=(), down=()):
        """Checks that `status` shows Ottla on the nodes `ottla`, and the original Kafka on the others."""
        expected, status = [], {}
        for node in self.members.nodes.values():
            program = "ottla" if node.node_id in ottla else f"kafka {self.release}"
            expected.append((node.node_id, node.roles, "down" if node.node_id in down else f"up {program}"))

        def shown():
            status.update(self.migrate("status")[1] or {})
            return [(it["id"], ",".join(it["roles"]), _state(it)) for it in status.get("nodes", [])]

        is_shown = cluster.wait(lambda: shown() == expected, 60)
        self.check(f"status shows Ottla on {list(ottla)}, and {list(down)} down", is_shown, status)
        way_back = {"is_possible": True, "oldest_release": self.release, "warnings": [], "corrupt_ranges": []}
        self.check(f"it shows the way back to {self.release}", status["back_to_kraft"] == way_back, status)
        return status

    def expect_check(self):
        for node in (self.members.controllers[0], self.members.brokers[-1]):
            properties = os.path.join(node.directory, "server.properties")
            code, result, _ = self.migrate("check", "--config", properties)
            self.check(f"check accepts node {node.node_id}", code == 0, result)

    def follower(self):
        """Returns a controller that is not the active one."""
        active = self.active_controller()
        return next(node for node in self.members.controllers if node.node_id != active)

    def roll_one(self, target="ottla"):
        return self.expect_roll(target, "--node", str(self.follower().node_id), count=1)

    def replace_in_one_command(self):
        """Starts Ottla in the stop command, as Kubernetes does when a pod is deleted."""
        node_id = self.follower().node_id
        commands = ["--stop", f"{self.stop} && sh ottla", "--start", "true"]
        code, _, messages = self.migrate("roll", "--to", "ottla", "--node", str(node_id), *commands)
        self.check("a node that a supervisor restarts is rolled", code == 0, messages)
        return [node_id]

    def follow_prompts(self):
        node, (terminal, device) = self.follower(), pty.openpty()
        line = [paths.ottla_binary(), "migrate", "roll", "--to", "ottla", "--node", str(node.node_id)]
        line += ["-b", self.members.addresses, *self.members.tool_options()]
        with subprocess.Popen(line, stdin=device, stderr=device) as process, open(terminal) as lines:
            os.close(device)
            for prompt, script in (("Stop Apache Kafka", "stop"), ("Start Ottla", "ottla")):
                assert f"on node {node.node_id} " in next(it for it in lines if it.startswith(prompt))
                subprocess.run(["sh", script], cwd=node.directory, check=True)
                os.write(terminal, b"\n")
            self.check("a node is rolled by following the prompts", process.wait() == 0)
        return [node.node_id]

    def roll_rest(self, target):
        """Rolls the active controller out of turn, so that one voter of each program elects its successor."""
        rolled = self.expect_roll(target, "--node", str(self.active_controller()), count=None)
        self.expect_roll(target, count=len(self.members.nodes) - 1 - len(rolled))

    def active_controller(self):
        return next(node["id"] for node in self.migrate("status")[1]["nodes"] if node["is_active_controller"])

    def interrupt_and_resume(self):
        code, _, _ = self.roll("ottla", start="kill -KILL $PPID")
        self.check("the roll is killed between the stop and the start", code == -signal.SIGKILL, code)
        stopped = self.migrate("roll", "--to", "ottla", "--dry-run")[1][0]["id"]
        self.expect_status(down=[stopped])
        return self.expect_roll("ottla", "--node", str(stopped), count=1)

    def fail_and_go_back(self):
        code, result, messages = self.roll("ottla", start="exit 3")
        failed = result["left"][0]
        is_reported = f"the start command failed for node {failed}: exit status: 3" in messages
        self.check("a failing command ends the roll", code == 1 and is_reported, messages)
        self.expect_status(down=[failed])
        self.expect_roll("kafka", count=1)
        return self.roll_one()


def write_scripts(node):
    """Hands the control of a running node to the scripts `stop`, `ottla` and that of its own kind."""
    shards = [f"--set={name}={value}" for name, value in broker.MANY_SHARDS.items()]
    ottla = [paths.ottla_binary(), "serve", "--config", "server.properties", *shards]
    for name, line in {"ottla": ottla, node.kind: node.process.args}.items():
        script = f"{shlex.join(line)} >>stdout.log 2>>stderr.log &\necho $! >pid\n"
        pathlib.Path(node.directory, name).write_text(script)
    pathlib.Path(node.directory, "stop").write_text(STOP_SCRIPT)
    node.process = None


def _state(node):
    version = node["version"] if node["program"] == "kafka" else None
    return " ".join(filter(None, (node["state"], node["program"], version)))


@pytest.mark.ottla_only
@pytest.mark.parametrize(
    ("setup", "first_step"),
    [
        both_tiers(Setup("3.9.1"), Scenario.interrupt_and_resume, id="3.9.1-interrupted"),
        full_tier(Setup("3.9.1", is_dynamic=True), Scenario.follow_prompts, id="3.9.1-dynamic"),
        full_tier(Setup("4.0.2", is_dynamic=True), Scenario.fail_and_go_back, id="4.0.2-dynamic-failing"),
        full_tier(Setup("4.3.1", security=secured.SASL), Scenario.replace_in_one_command, id="4.3.1-secured"),
        full_tier(Setup("4.4.0", DEDICATED, secured.SASL), Scenario.roll_one, id="4.4.0-dedicated"),
    ],
)
def test_cluster_is_rolled_to_ottla_and_back_without_loss(setup, first_step, options, checks, work_dir):
    arguments = (work_dir, setup.members, CONFIGS, options.port, setup.is_dynamic)
    with secured.cluster_with(setup.security, *arguments) as members:
        scenario, ids = Scenario(setup, members, checks), list(members.nodes)
        scenario.start_kafka()
        with Relay(members) as relay:
            checks.expect("transactions run on Kafka", relay.makes_progress())
            features = scenario.expect_status()["features"]
            checks.expect(
                "the quorum is of the intended kind", ("kraft.version" in features) == setup.is_dynamic
            )
            scenario.expect_check()

            scenario.expect_status(ottla=first_step(scenario))
            checks.expect("transactions run on the mixed cluster", relay.makes_progress())
            scenario.roll_rest("ottla")
            scenario.expect_status(ottla=ids)
            checks.expect("transactions run on Ottla", relay.makes_progress())
            if setup.security:
                members.check_denials(checks, TOPICS[0])

            scenario.roll_one("kafka")
            scenario.roll_rest("kafka")
            checks.expect(
                "the feature levels are unchanged", scenario.expect_status()["features"] == features
            )
            checks.expect("transactions run on Kafka again", relay.makes_progress())
            relay.finish(checks)


@pytest.mark.ottla_only
@pytest.mark.full
def test_unreachable_controller_is_followed_through_the_quorum(options, checks, work_dir):
    roles = [("ottla", "controller")] * 3 + [("ottla", "broker")]
    configs = {
        "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,CONTROLLER:SSL",
        "ssl.keystore.type": "PKCS12",
        "ssl.keystore.location": pki.path("node.p12"),
        "ssl.keystore.password": pki.STORE_PASSWORD,
        "ssl.truststore.location": pki.path("trusted.jks"),
        "ssl.truststore.password": pki.STORE_PASSWORD,
    }
    with cluster.Cluster(work_dir, roles, configs, options.port) as members:
        checks.expect("the cluster starts", members.start())
        scenario = Scenario(Setup("4.3.1"), members, checks)

        def states():
            return [_state(node) for node in scenario.migrate("status")[1]["nodes"]]

        is_shown = cluster.wait(lambda: states() == ["up", "up", "up", "up ottla"], 60)
        checks.expect("status shows no program for the controllers", is_shown, states())
        code, _, messages = scenario.roll("ottla")
        checks.expect("a roll of all nodes is refused", code == 1 and "is unknown" in messages, messages)
        node = members.nodes[scenario.active_controller()]
        write_scripts(node)
        pid = node.pid
        code, _, messages = scenario.roll("ottla", "--node", str(node.node_id))
        is_rolled = code == 0 and "cannot be verified" in messages and node.pid != pid
        checks.expect("a controller that is named is restarted", is_rolled, messages)
