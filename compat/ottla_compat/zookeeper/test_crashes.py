"""A node is killed after each step of its takeover, and the cluster must still be imported exactly once.

Kafka writes one three-broker cluster, whose files and znodes are restored for every kill. strace suspends the
node after each system call that changes a file or sends to ZooKeeper, so the product needs no test hook.
"""

import copy
import itertools
import os
import re
import shutil
import signal

import pytest

from ottla_compat.lib import broker, cluster, paths
from ottla_compat.zookeeper import contents, scenario, topics
from ottla_compat.zookeeper.client import TIMEOUT_S

pytestmark = [pytest.mark.full, pytest.mark.ottla_only]

CALLS = "/^(open|mkdir|rename|unlink|link|fsync|fdatasync|writev|send)"
# Without topic IDs, the takeover has the most steps.
VERSION, CONFIGS = "2.8.2", {"inter.broker.protocol.version": "2.4"}
VICTIM, OTHERS = 1, [0, 2]
FIRST_SNAPSHOT = "__cluster_metadata-0/00000000000000000000-0000000000.checkpoint"


class Original:
    """The stopped cluster as Kafka left it."""

    def __init__(self, steps):
        self.steps, self.znodes, self.contents = steps, steps.chroot.dump(), steps.contents
        self.controller_epoch = int(steps.chroot.read("/controller_epoch"))
        for node in steps.cluster.nodes.values():
            shutil.copytree(node.data, f"{node.data}.original")

    def restore(self):
        self.steps.cluster.kill()
        self.steps.client.close()
        self.steps.chroot.restore(self.znodes)
        self.steps.contents = copy.deepcopy(self.contents)
        for node in self.steps.cluster.nodes.values():
            shutil.rmtree(node.data)
            shutil.copytree(f"{node.data}.original", node.data)


def test_node_that_is_killed_at_any_step_completes_the_takeover(new_cluster, checks):
    brokers = new_cluster(VERSION, contents.NODE_IDS, contents.broker_configs(VERSION) | CONFIGS)
    steps = scenario.Scenario(brokers, checks)
    brokers.start_as("kafka")
    steps.write()
    steps.verify("Kafka")
    steps.stop_kafka([VICTIM, *OTHERS])
    original, victim = Original(steps), brokers.nodes[VICTIM]

    for role in ("importer", "joining node"):
        for count in itertools.count(1):
            original.restore()
            if role != "importer":
                brokers.start_as("ottla", OTHERS[:1])
            step = _kill_after_step(victim, count)
            if step is None:
                break
            # The other nodes claim the cluster if the victim has not, and otherwise wait for it.
            others_start_first = role == "importer" and count % 2 == 1
            _recover(steps, original, f"{role} killed after {step}", others_start_first)
        checks.expect(f"the {role} was killed at several steps", count > 8, count)
    steps.check_ottla_logs()


def _recover(steps, original, stage, others_start_first):
    brokers, checks, chroot = steps.cluster, steps.checks, steps.chroot
    claim = chroot.read_json("/ottla/cluster") if chroot.exists("/ottla/cluster") else None
    snapshots = _imports(brokers)
    if others_start_first:
        for node in (brokers.nodes[node_id] for node_id in OTHERS):
            length = len(node.output())
            node.launch_as("ottla")
            seconds = cluster.wait(
                lambda: re.search("waiting|no active controller|node started", node.output()[length:]),
                TIMEOUT_S,
            )
            assert seconds is not None, node.output()[length:]
    for node in brokers.nodes.values():
        if node.pid is None:
            node.launch_as("ottla")
    brokers.wait_until_ready()
    steps.check_voters()
    steps.verify(stage)

    claimant = chroot.read_json("/ottla/cluster")["node_id"]
    imports = _imports(brokers)
    checks.expect(f"{stage}: only the claimant has imported", list(imports) == [claimant], imports)
    if claim:
        checks.expect(f"{stage}: the claim stays", claimant == claim["node_id"], claim)
    if claim and claim["has_metadata_log"]:
        checks.expect(f"{stage}: the import is not written again", imports == snapshots, (snapshots, imports))
    epoch = int(chroot.read("/controller_epoch"))
    checks.expect(f"{stage}: Kafka was fenced once", epoch == original.controller_epoch + 1, epoch)


def _imports(brokers):
    """Returns `{node ID: modification time}` of the first snapshots that contain Kafka's topics."""
    found = {}
    for node in brokers.nodes.values():
        path = os.path.join(node.data, FIRST_SNAPSHOT)
        if os.path.exists(path):
            with open(path, "rb") as file:
                if topics.LEDGER.encode() in file.read():
                    found[node.node_id] = os.stat(path).st_mtime_ns
    return found


def _kill_after_step(node, count):
    """Starts a node, and kills it after step `count`. Returns the step, or `None` if there are fewer."""
    fifo = os.path.join(node.directory, "trace")
    os.mkfifo(fifo)
    node.wrapper = [paths.need("strace"), "-f", "-y", "-s", "1000", "-o", fifo, "-e", f"trace={CALLS}"]
    node.wrapper += ["-e", f"inject={CALLS}:signal=STOP"]
    try:
        node.launch_as("ottla")
        with open(fifo, errors="replace") as trace:
            try:
                return next(itertools.islice(_steps(_calls(trace), node.data), count - 1, None), None)
            finally:
                node.kill()
                # Only the exit of strace was awaited.
                cluster.wait(lambda: not broker.port_is_open(node.port), TIMEOUT_S)
    finally:
        node.wrapper = []
        os.remove(fifo)


def _calls(trace):
    """Yields the line of each traced call while the process is suspended after it, and then resumes it."""
    pending, signaled = {}, set()
    for line in trace:
        thread, event = line.split(maxsplit=1)
        if re.match(r"\w+\(", event):
            pending[thread] = event
        elif event.startswith("<... "):
            pending[thread] = pending.get(thread, "") + event
        elif event.startswith("--- SIGSTOP"):
            signaled.add(thread)
        elif event.startswith("--- stopped by") and thread in signaled:
            signaled.remove(thread)
            yield pending.pop(thread, "")
            os.kill(int(thread), signal.SIGCONT)
    raise AssertionError("the node exited during its takeover")


def _steps(calls, data):
    """Yields a description of each call that changes durable state, until the node has joined the quorum."""
    topic_id_files = 0
    for call in calls:
        name = call.partition("(")[0]
        if name.startswith(("writev", "send")):
            if "directory_id" in call and (znode := re.search(r"/ottla/(cluster|nodes/\d+)", call)):
                yield f"a write of {znode[0]}"
            continue
        if name.startswith("open") and "O_TRUNC" not in call:
            continue
        *_, path = re.findall(rf'{re.escape(data)}/?([^">]*)', call) or [None]
        # After a kill, unlike after a power loss, the sync of a directory makes no difference.
        if path is None or "= -1" in call or ("sync" in name and os.path.isdir(os.path.join(data, path))):
            continue
        topic_id_files += "partition.metadata" in path
        if "partition.metadata" not in path or topic_id_files <= 2:
            yield f"{name} of {path}"
        if path.endswith(".log"):
            return
