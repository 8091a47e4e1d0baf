"""Empty nodes form or join a cluster through ZooKeeper, and the cluster does not depend on it afterwards."""

import os
import select
import socket

import pytest

from ottla_compat.lib import broker, cluster, messages, paths, wire, zookeeper, zookeeper_cluster
from ottla_compat.zookeeper import replicated, sample
from ottla_compat.zookeeper.replicated import until, voters

pytestmark = pytest.mark.ottla_only

KAFKA_DEFAULTS = dict.fromkeys(
    [
        "offsets.topic.replication.factor",
        "transaction.state.log.replication.factor",
        "transaction.state.log.min.isr",
    ]
)


class FlagNode(zookeeper_cluster.Node):
    """A node without a config file. With a `seed`, it does not use ZooKeeper."""

    seed = None

    def _ottla_command(self):
        discovery = ["--join", self.seed] if self.seed else ["--zookeeper", self.chroot.connect]
        options = [*discovery, "--listen", self.address, "--data-dir", self.data]
        return [paths.ottla_binary(), "serve", *options, "--set", "ottla.shard.count=2"], os.environ


def add_flag_node(target, key):
    directory = os.path.join(target.directory, f"node-{key}")
    target.nodes[key] = FlagNode(directory, target.chroot, None, target.version)
    return target.nodes[key]


def add_kafka_broker(target, node_id):
    """Adds a stopped broker without replicas. As with a generated ID, only its directory has the ID."""
    node = target.add_node(node_id, {"broker.id": None})
    os.makedirs(node.data)
    values = {"version": 0, "broker.id": node_id}
    zookeeper.write_properties(os.path.join(node.data, "meta.properties"), values)
    return node


def start(nodes, broker_count):
    """Starts nodes at once, and returns the IDs of all brokers."""
    for node in [node.launch_as("ottla") for node in nodes]:
        node.wait_until_ready()
    until(lambda: len(cluster.brokers(nodes[0].address)) == broker_count, f"{broker_count} brokers")
    return cluster.brokers(nodes[0].address)


def default_replication_factor(address, topic):
    with messages.Connection(address, timeout=60) as connection:
        topics = [{"Name": topic, "NumPartitions": 1, "ReplicationFactor": -1}]
        created = connection.request("CreateTopics", 5, Topics=topics, timeoutMs=60_000)["Topics"][0]
    assert created["ErrorCode"] == wire.NONE, created
    return created["ReplicationFactor"]


def describe_cluster(address):
    with messages.Connection(address) as connection:
        return connection.request("DescribeCluster", 0)


@pytest.mark.full
def test_simultaneous_nodes_without_a_file_form_one_cluster_with_three_voters(new_cluster):
    target = new_cluster(node_ids=())
    nodes = [add_flag_node(target, key) for key in range(4)]
    assert start(nodes, 4) == [1, 2, 3, 4]
    until(lambda: len(voters(nodes[0].address)) == 3, "three voters")
    assert sum("is_voter=true" in node.output() for node in nodes) == 3
    assert {describe_cluster(node.address)["ClusterId"] for node in nodes} == {
        target.chroot.read_json("/cluster/id")["id"]
    }
    assert default_replication_factor(nodes[0].address, "first") == 3
    features = nodes[0].ottla("cluster", "features", "-b", nodes[0].address).stdout
    assert "4.3-IV0" in features, features

    assert start([add_flag_node(target, "later")], 5) == [1, 2, 3, 4, 5]
    assert len(voters(nodes[0].address)) == 3


@pytest.mark.full
def test_cluster_from_kafka_files_survives_the_loss_of_zookeeper(new_cluster, work_dir):
    with zookeeper.Server(os.path.join(work_dir, "own-zookeeper")) as server:
        target = new_cluster(node_ids=(0, 7), configs=KAFKA_DEFAULTS, chroot=server.chroot())
        target.add_node("generated", {"broker.id": None})
        nodes = list(target.nodes.values())
        nodes[1].environment["CLUSTER_ID"] = broker.CLUSTER_ID
        assert start(nodes[1:2], 1) == [7]
        assert default_replication_factor(nodes[1].address, "alone") == 1
        assert start([nodes[0], nodes[2]], 3) == [0, 7, 1001]
        until(lambda: voters(nodes[0].address) == [0, 7, 1001], "three voters")
        assert describe_cluster(nodes[0].address)["ClusterId"] == broker.CLUSTER_ID
    assert default_replication_factor(nodes[0].address, "without-zookeeper") == 3

    target.kill()
    with socket.create_server(("127.0.0.1", server.port)) as listener:
        assert start(nodes, 3) == [0, 7, 1001]
        assert default_replication_factor(nodes[0].address, "restarted") == 3
        assert select.select([listener], [], [], 0)[0] == [], "a node has connected to ZooKeeper"


@pytest.mark.full
def test_new_node_of_a_taken_over_cluster_keeps_kafka_defaults_and_takes_no_imported_id(sample_cluster):
    target = replicated.replicate(sample_cluster(), isr=[1])
    new = add_flag_node(target, "new").launch_as("ottla")
    replicated.wait_for_log(new, "has not been taken over")
    assert not target.chroot.exists("/ottla")
    target.node.start_as("ottla")
    new.wait_until_ready()
    assert cluster.brokers(new.address) == [1, 4]
    assert replicated.broker_config(new.address, 4, "transaction.state.log.min.isr")["Value"] == "2"
    assert default_replication_factor(new.address, "kafka-default") == 1
    assert sample.read_values(target.node.address, 0) == sample.VALUES


@pytest.mark.full
def test_node_with_a_seed_does_not_take_the_id_of_an_absent_in_sync_broker(sample_cluster):
    target = replicated.replicate(sample_cluster(), isr=[2, 3]).start_as("ottla", [1])
    new = add_flag_node(target, "new")
    new.seed = target.node.address
    assert start([new], 2) == [1, 4]


@pytest.mark.full
def test_late_broker_joins_while_the_claimant_is_down(sample_cluster):
    target = replicated.replicate(sample_cluster())
    target.add_node(4)
    target.start_as("ottla", [1])
    target.start_as("ottla", [2, 4])
    until(lambda: voters(target.node.address) == [1, 2, 4], "three voters")
    replicated.verify_records(target, [1, 2])
    target.node.stop()
    target.start_as("ottla", [3])
    replicated.verify_records(target, [2, 3])
    assert voters(target.nodes[3].address) == [1, 2, 4]


@pytest.mark.full
def test_thirty_simultaneous_brokers_have_one_import_and_three_voters(sample_cluster):
    target = sample_cluster(configs={"ottla.http.listener": ""})
    for node_id in [0, *range(2, 29), 1001]:
        add_kafka_broker(target, node_id)
    target.start_as("ottla", timeout=600)
    until(lambda: len(voters(target.node.address)) == 3, "three voters")
    logs = "".join(node.output() for node in target.running)
    assert (logs.count("imported the metadata from ZooKeeper"), logs.count("is_voter=true")) == (1, 3)
    replicated.verify_records(target, [1])


@pytest.mark.full
def test_late_broker_joins_a_finalized_cluster(sample_cluster):
    target = sample_cluster().start_as("ottla")
    replicated.verify_records(target, [1])
    done = target.node.ottla("migrate", "finalize", "-b", target.node.address, "--yes")
    assert done.returncode == 0, done.stdout + done.stderr
    add_kafka_broker(target, 2).start_as("ottla")
    until(lambda: voters(target.node.address) == [1, 2], "two voters")
    replicated.verify_records(target, [1])
