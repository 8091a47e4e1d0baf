"""Starts that are refused or delayed: a refusal changes nothing, and a wrong disk causes no data loss."""

import os
import shutil
import signal
import socket
import urllib.error
import urllib.request

import pytest

from ottla_compat.lib import broker, cluster, zookeeper
from ottla_compat.zookeeper import replicated, sample
from ottla_compat.zookeeper.replicated import edit_meta_properties, until, wait_for_log

pytestmark = pytest.mark.ottla_only

REASSIGNMENT = {"version": 1, "partitions": [{"topic": sample.TOPIC, "partition": 0, "replicas": [2]}]}
KRAFT_CONTROLLER = {"version": 2, "brokerid": 3000, "timestamp": "1", "kraftControllerEpoch": 4}
TIMEOUT = "initial.broker.registration.timeout.ms"


def register_broker(target):
    target.chroot.write("/brokers/ids/7", {"version": 4}, is_ephemeral=True)


def register_broker_and_limit_wait(target):
    register_broker(target)
    target.node.configure({TIMEOUT: 500})


def use_closed_port(target):
    address = f"127.0.0.1:{broker.free_port()}"
    target.node.configure({"zookeeper.connect": address, "zookeeper.connection.timeout.ms": 500})


def deny_writes(target):
    read_only = [zookeeper.ACL(1, zookeeper.Id("world", "anyone"))]
    target.chroot.client.set_acls(target.chroot.path, read_only)


def add_unreadable_directory(target):
    target.node.configure({"log.dirs": f"{target.node.data},{target.node.properties}"})


# The change to a cluster that could be taken over, and a part of the error.
REFUSALS = {
    "registered-broker": (register_broker_and_limit_wait, "the Kafka broker 7 is still registered"),
    "other-cluster-id": (
        lambda it: it.chroot.write("/cluster/id", {"version": "1", "id": "other"}),
        "ZooKeeper has the cluster id other",
    ),
    "no-cluster-id": (lambda it: it.chroot.delete("/cluster/id"), "ZooKeeper has no cluster here"),
    "no-chroot": (
        lambda it: it.node.configure({"zookeeper.connect": f"{it.chroot.connect}/typo"}),
        "does not exist in ZooKeeper",
    ),
    "other-broker-id": (lambda it: it.node.configure({"broker.id": 2}), "belong to broker 1"),
    "reassignment": (lambda it: it.chroot.write("/admin/reassign_partitions", REASSIGNMENT), "reassignment"),
    "kip-866": (lambda it: it.chroot.write("/controller", KRAFT_CONTROLLER), "KIP-866"),
    "unknown-version": (
        lambda it: edit_meta_properties(it.node, "version=0", "version=2"),
        "unsupported version `2`",
    ),
    "unreadable-directory": (add_unreadable_directory, "remove it from log.dirs"),
    "unreachable": (use_closed_port, "cannot connect to ZooKeeper"),
    "read-only-znodes": (deny_writes, "NOAUTH"),
}


def check_refusal(target, node, message):
    before = target.state()
    node.launch_as("ottla")
    assert node.wait_for_exit() == 1, node.output()
    assert message in node.output()
    assert zookeeper.differences(before, target.state()) == []


def wipe(node):
    shutil.rmtree(node.data)


@pytest.mark.full
@pytest.mark.parametrize("name", REFUSALS)
def test_refusal_changes_nothing(name, sample_cluster):
    target, (change, message) = sample_cluster(), REFUSALS[name]
    change(target)
    check_refusal(target, target.node, message)


@pytest.mark.full
def test_refusal_of_a_used_controller_port_names_its_flag(sample_cluster):
    target = sample_cluster()
    with socket.create_server(("127.0.0.1", int(target.node.controller_address.split(":")[1]))):
        check_refusal(target, target.node, "choose another with --controller-listen")


@pytest.mark.full
def test_own_running_kafka_is_refused_after_a_minute_and_awaited_if_it_stops(sample_cluster):
    target = sample_cluster().start_as("kafka")
    done = target.node.ottla("serve", "--config", target.node.properties)
    assert done.returncode == 1
    assert done.stderr.count("waiting for Kafka to stop") >= 5
    assert f"another broker has locked {target.node.data} after 60 s" in done.stderr
    assert not target.chroot.exists("/ottla")

    successor = target.add_node(9, target.node.configs)
    successor.launch_as("ottla")
    wait_for_log(successor, "waiting for Kafka to stop")
    target.node.stop()
    wait_for_log(successor, "node started")
    assert sample.read_values(target.node.address, 0) == sample.VALUES


@pytest.mark.full
def test_node_reports_its_wait_for_kafka_and_stops_on_sigterm(sample_cluster):
    http = f"127.0.0.1:{broker.free_port()}"
    target = sample_cluster(configs={"ottla.http.listener": http})
    register_broker(target)
    before = target.state()
    wait_for_log(target.node.launch_as("ottla"), "waiting for Kafka to stop")

    def reports_reason():
        with pytest.raises(urllib.error.HTTPError) as raised:
            urllib.request.urlopen(f"http://{http}/readyz", timeout=30)
        return b"the Kafka broker 7 is still registered" in raised.value.read()

    until(reports_reason, "the reason in /readyz")
    target.node.process.terminate()
    assert target.node.wait_for_exit() == -signal.SIGTERM
    assert zookeeper.differences(before, target.state()) == []

    target.node.launch_as("ottla")
    until(lambda: target.node.output().count("waiting for Kafka to stop") > 1, "the second wait")
    target.chroot.delete("/brokers/ids/7")
    target.node.wait_until_ready()
    replicated.verify_records(target, [1])


@pytest.mark.full
def test_only_node_never_imports_twice(sample_cluster):
    target = sample_cluster()
    backup = shutil.copytree(target.node.data, os.path.join(target.directory, "backup"))
    target.start_as("ottla").stop()
    wipe(target.node)
    check_refusal(target, target.node, "it is not imported again")
    shutil.copytree(backup, target.node.data)
    check_refusal(target, target.node, "it is not imported again")


@pytest.mark.full
def test_empty_disk_of_an_in_sync_broker_waits_for_a_leader_with_the_data(sample_cluster):
    target = replicated.replicate(sample_cluster(), isr=[2, 3])
    empty = target.nodes[3]
    wipe(empty)
    wait_for_log(empty.launch_as("ottla"), "has not been taken over")
    target.nodes[1].start_as("ottla")
    wait_for_log(empty, "would be elected although its log is missing")
    states = cluster.partitions(target.node.address, sample.TOPIC).values()
    assert [(leader, isr) for leader, _, isr in states] == [(-1, [2, 3])] * sample.PARTITIONS
    target.nodes[2].start_as("ottla")
    replicated.verify_records(target)


@pytest.mark.full
def test_empty_disk_of_the_only_in_sync_broker_starts_after_unclean_elections(sample_cluster):
    target = replicated.replicate(sample_cluster(), isr=[3])
    wipe(target.nodes[3])
    target.start_as("ottla", [1, 2])
    wait_for_log(target.nodes[3].launch_as("ottla"), "elect-leaders --unclean --topic")
    for topic in target.chroot.children("/brokers/topics"):
        command = ("cluster", "elect-leaders", "--unclean", "--topic", topic, "-b", target.node.address)
        assert target.node.ottla(*command).returncode == 0
    replicated.verify_records(target)


@pytest.mark.full
def test_log_that_no_broker_has_starts_empty_once_its_directory_is_created(sample_cluster):
    target = replicated.replicate(sample_cluster())
    target.chroot.write("/brokers/topics/new", {"version": 1, "partitions": {"0": replicated.NODE_IDS}})
    state = {"version": 1, "leader": 1, "leader_epoch": 0, "isr": replicated.NODE_IDS}
    target.chroot.write("/brokers/topics/new/partitions/0/state", state)
    for node in target.nodes.values():
        wait_for_log(node.launch_as("ottla"), "in the ISR of new-0, but has no log")
    os.mkdir(os.path.join(target.node.data, "new-0"))
    target.wait_until_ready()
    replicated.verify_records(target)
    assert sample.read_values(target.node.address, 0, "new") == []


@pytest.mark.full
def test_topic_whose_znode_has_lost_the_id_keeps_its_records(sample_cluster):
    target, path = sample_cluster(), f"/brokers/topics/{sample.TOPIC}"
    target.chroot.write(path, {"version": 1, "partitions": target.chroot.read_json(path)["partitions"]})
    replicated.verify_records(target.start_as("ottla"), [1])


@pytest.mark.full
def test_restored_disk_of_the_claimant_joins_as_a_replacement(sample_cluster):
    target = replicated.replicate(sample_cluster())
    backup = shutil.copytree(target.node.data, os.path.join(target.directory, "backup"))
    # No partition waits for the other members of its ISR.
    target.start_as("ottla", [1])
    replicated.verify_records(target, [1])
    target.start_as("ottla", [2, 3])
    replicated.verify_records(target)
    until(lambda: replicated.voters(target.node.address) == [1, 2, 3], "three voters")
    target.node.stop()
    wipe(target.node)
    shutil.copytree(backup, target.node.data)
    target.node.start_as("ottla")
    replicated.verify_records(target)
    assert "ZooKeeper is imported only once" in target.node.output()
    assert target.node.output().count("imported the metadata from ZooKeeper") == 1


@pytest.mark.full
def test_offline_commands_leave_kafka_directories_alone_and_work_afterwards(sample_cluster):
    target = sample_cluster()
    node, before = target.node, target.state()

    def run(*command, code=0):
        done = node.ottla(*command, "--config", node.properties)
        assert done.returncode == code, done.stdout + done.stderr
        return done.stdout + done.stderr

    assert "has not started through ZooKeeper yet" in run("doctor")
    assert "version=0" in run("storage", "info")
    run("config", "check")
    format_command = ("storage", "format", "--cluster-id", broker.CLUSTER_ID, "--standalone")
    assert "ZooKeeper-based cluster" in run(*format_command, "--ignore-formatted", code=1)
    assert "ZooKeeper-based cluster" in run("storage", "recover-quorum", "--dry-run", code=1)
    assert zookeeper.differences(before, target.state()) == []

    target.start_as("ottla").stop()
    assert "has not started through ZooKeeper yet" not in run("doctor")
    assert "version=1" in run("storage", "info")
    run("config", "check")
    assert "formats its empty directories" in run(*format_command, code=1)
    run("storage", "recover-quorum", "--yes")
    # As with Kafka, a directory can be added without formatting it.
    node.configure({"log.dirs": f"{node.data},{node.data}-2"})
    target.start_as("ottla")
    replicated.verify_records(target, [1])


@pytest.mark.full
def test_broker_without_one_of_its_disks_leaves_the_isr_before_it_starts(sample_cluster):
    target = replicated.replicate(sample_cluster())
    damaged = target.nodes[3]
    damaged.configure({"log.dirs": f"{damaged.data}-replaced,{damaged.data}"})
    shutil.rmtree(os.path.join(damaged.data, f"{sample.TOPIC}-1"))
    wait_for_log(damaged.launch_as("ottla"), f"in the ISR of {sample.TOPIC}-1, but has no log")
    assert not target.chroot.exists("/ottla")
    target.nodes[1].start_as("ottla")
    replicated.verify_records(target, [1, 3])


@pytest.mark.full
def test_logs_of_deleted_and_recreated_topics_become_stray(sample_cluster):
    target = sample_cluster()
    node = target.node
    for topic in ("doomed", "recreated"):
        shutil.copytree(f"{node.data}/{sample.TOPIC}-0", f"{node.data}/{topic}-0")
        target.chroot.write(f"/brokers/topics/{topic}", {"version": 1, "partitions": {"0": [1]}})
    os.remove(f"{node.data}/doomed-0/partition.metadata")
    os.mkdir(f"{node.data}/lost+found")
    target.chroot.write("/admin/delete_topics/doomed")
    target.start_as("ottla")
    replicated.verify_records(target, [1])
    assert sample.read_values(node.address, 0, "recreated") == []
    strays = sorted(name.split(".")[0] for name in os.listdir(node.data) if name.endswith("-stray"))
    assert strays == ["doomed-0", "recreated-0"]
