"""`ottla migrate rollback` and `ottla migrate finalize`, starting from the one-broker cluster of `sample`.

`test_takeover` verifies the contents of whole clusters. These cases cover the refusals and the special paths.
"""

import concurrent.futures
import glob
import json
import os

import pytest

from ottla_compat.lib import cluster, wire, zookeeper, zookeeper_cluster
from ottla_compat.zookeeper import sample, topics
from ottla_compat.zookeeper.client import TIMEOUT_S, Client

pytestmark = pytest.mark.ottla_only

SET_ASIDE = "__ottla_rollback-0"
MARKER = "ottla.zookeeper.rollback.enable"
BROKER_RESOURCE = 4
COMPLETE = "the rollback is complete: start Kafka on all nodes"
OTHER_USER_ID = 65534


def succeed(done):
    """Returns the standard output of a command that must succeed."""
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def roll_back(node, *arguments):
    return json.loads(succeed(node.migrate("rollback", "--json", "--accept-warnings", *arguments)))


def finalize(node, *arguments):
    return node.ottla("migrate", "finalize", "--bootstrap-server", node.address, *arguments)


def expect_refusal(brokers, node, reason, *arguments):
    """Checks that a rollback fails for `reason`, and changes no znode and no file of `node`."""
    before = brokers.chroot.dump(), node.pid or zookeeper_cluster.file_digests(node.data)
    done = node.migrate("rollback", *arguments)
    assert done.returncode == 1 and reason in done.stderr, done.stdout + done.stderr
    assert (brokers.chroot.dump(), node.pid or zookeeper_cluster.file_digests(node.data)) == before


def until(condition):
    assert cluster.wait(condition, TIMEOUT_S) is not None


def create_topic(client, name, replicas, values):
    """Creates a topic with one partition, and appends `values`."""
    assignments = [{"PartitionIndex": 0, "BrokerIds": replicas}]
    topic = {"Name": name, "NumPartitions": -1, "ReplicationFactor": -1, "Assignments": assignments}
    client.to_controller("CreateTopics", Topics=[topic], timeoutMs=90_000)
    client.produce(name, 0, wire.batch(values))


def recreate_topic(client, name, replicas, values):
    client.to_controller("DeleteTopics", TopicNames=[name], TimeoutMs=90_000)
    create_topic(client, name, replicas, values)


def add_nodes(brokers, node_ids):
    """Adds empty nodes to a running cluster, and waits until they are voters."""
    for node_id in node_ids:
        brokers.add_node(node_id)
    brokers.start_as("ottla", node_ids)
    command = ("cluster", "quorum", "--json", "--bootstrap-server", brokers.node.address)
    until(
        lambda: (
            len(json.loads(brokers.node.ottla(*command).stdout or "{}").get("voters", ()))
            == len(brokers.nodes)
        )
    )


def kafka_errors(node):
    """Returns Kafka's errors, except for the rebuilding of an index that a killed node had not written."""
    errors = [line for line in node.kafka_log().splitlines() if " ERROR " in line or " FATAL " in line]
    return [line for line in errors if "Could not find offset index file" not in line]


@pytest.mark.full
def test_refusals_and_dry_run_change_nothing(sample_cluster, chroot):
    brokers = sample_cluster("2.8.2")
    node, original = brokers.node, zookeeper_cluster.file_digests(brokers.node.data)
    expect_refusal(brokers, node, "never taken over")
    brokers.start_as("ottla")
    expect_refusal(brokers, node, "a broker is running")
    brokers.stop()

    chroot.write("/cluster/id", {"version": "1", "id": "another"})
    expect_refusal(brokers, node, "holds the cluster another", "--set", f"zookeeper.connect={chroot.connect}")
    unreachable = ("--zookeeper", node.address, "--set", "zookeeper.connection.timeout.ms=300")
    expect_refusal(brokers, node, "cannot connect to ZooKeeper", *unreachable)
    expect_refusal(brokers, node, "no such node", "--skip-node", 7)
    brokers.chroot.write("/brokers/ids/5", {}, is_ephemeral=True)
    expect_refusal(brokers, node, "Kafka is running as broker 5")
    brokers.chroot.delete("/brokers/ids/5")

    before = brokers.state()
    planned = roll_back(node, "--dry-run")
    assert zookeeper.differences(before, brokers.state()) == []
    assert roll_back(node) == planned and planned["is_complete"]
    assert not brokers.chroot.exists("/ottla") and not brokers.chroot.exists("/controller")
    restored = zookeeper_cluster.file_digests(node.data)
    assert restored["meta.properties"] == original["meta.properties"]
    assert {path.split("/")[0] for path in restored.keys() - original.keys()} <= {SET_ASIDE, ".lock"} | set(
        original
    )

    before = brokers.state()
    assert succeed(node.migrate("rollback")).splitlines() == [COMPLETE]
    assert zookeeper.differences(before, brokers.state()) == []


@pytest.mark.full
def test_finalize_raises_features_and_ends_the_way_back(sample_cluster):
    brokers = sample_cluster("2.8.2").start_as("ottla")
    node, client = brokers.node, Client(brokers)
    assert "newer than" in finalize(node, "--release-version", "3.8").stderr
    planned = json.loads(succeed(finalize(node, "--dry-run", "--json")))
    assert planned["gave_up_rollback"]
    assert MARKER in topics.dynamic_configs(client, 1, BROKER_RESOURCE, "", [MARKER])

    # This leaves the state of a run that is interrupted between its two steps.
    output = succeed(finalize(node, "--release-version", "3.9"))
    assert "upgraded" not in output and "ZooKeeper can be shut down" in output
    until(lambda: MARKER not in topics.dynamic_configs(client, 1, BROKER_RESOURCE, "", [MARKER]))
    assert json.loads(succeed(finalize(node, "--json"))) == planned | {"gave_up_rollback": False}
    until(lambda: succeed(finalize(node)).startswith("nothing to do"))
    brokers.stop()
    expect_refusal(brokers, node, "the migration was finalized")


@pytest.mark.full
@pytest.mark.parametrize(
    ("version", "configs"),
    [("2.4.1", {}), ("2.8.2", {"inter.broker.protocol.version": "2.4"}), ("3.9.1", {})],
)
def test_recreated_topic_survives_two_takeovers_and_rollbacks(sample_cluster, version, configs):
    brokers = sample_cluster(version, {"log.dirs": "{directory}/data,{directory}/second"}, configs)
    node, client = brokers.node, Client(brokers)
    # The directory of a topic that Kafka does not know becomes stray.
    os.makedirs(f"{node.data}/unknown-0")
    with open(f"{node.data}/unknown-0/00000000000000000000.log", "wb") as file:
        file.write(wire.batch([b"only copy"]))
    for number in range(2):
        brokers.start_as("ottla")
        # Each log directory then has something to set aside.
        os.makedirs(f"{node.log_dirs[1]}/empty-0.{number:032}-stray")
        assert sample.read_values(node.address, 0) == ([b"0", b"kafka"] if number else sample.VALUES)
        recreate_topic(client, sample.TOPIC, [1], [b"%d" % number])
        brokers.kill() if number else brokers.stop()
        assert succeed(node.migrate("rollback", "--accept-warnings")).splitlines()[-1] == COMPLETE

        has_id = "topic_id" in brokers.chroot.read_json(f"/brokers/topics/{sample.TOPIC}")
        files = glob.glob(f"{node.directory}/*/{sample.TOPIC}-0/partition.metadata")
        assert has_id == (version == "3.9.1") == bool(files)
        brokers.start_as("kafka")
        client.produce(sample.TOPIC, 0, wire.batch([b"kafka"]))
        assert sample.read_values(node.address, 0) == [b"%d" % number, b"kafka"]
        assert [key for key in client.partitions() if not key[0].startswith("__c")] == [(sample.TOPIC, 0)]
        assert topics.dynamic_configs(client, 1, topics.TOPIC_RESOURCE, sample.TOPIC) == {}
        brokers.stop()
        (kept,) = glob.glob(f"{node.data}/{SET_ASIDE}/**/unknown-0*/*0.log", recursive=True)
        assert os.path.getsize(kept) > 0
    assert kafka_errors(node) == []


@pytest.mark.full
def test_passwords_are_encrypted_and_files_keep_their_owner(sample_cluster):
    brokers = sample_cluster("3.9.1")
    node, client = brokers.node, Client(brokers)
    key, password = "listener.name.unused.ssl.keystore.password", "password-2236"
    brokers.start_as("ottla")
    topics.alter_configs(client, 1, BROKER_RESOURCE, "1", {key: password})
    bounds = {"message.timestamp.after.max.ms": "5000", "compression.zstd.level": "5"}
    topics.alter_configs(
        client, 1, topics.TOPIC_RESOURCE, sample.TOPIC, bounds | {"ack.durability": "synced"}
    )
    brokers.stop()
    expect_refusal(brokers, node, "password.encoder.secret is not set")

    node.configure({"password.encoder.secret": "encoder-2449"})
    expect_refusal(brokers, node, "add --accept-warnings")
    owner = OTHER_USER_ID if os.geteuid() == 0 else os.geteuid()
    os.chown(node.data, owner, -1)
    done = node.migrate("rollback", "--accept-warnings")
    assert "ack.durability" in done.stderr and password not in succeed(done) + done.stderr
    assert password.encode() not in b"".join(znode.data or b"" for znode in brokers.chroot.dump().values())
    paths = glob.glob(f"{node.data}/**", recursive=True, include_hidden=True)
    assert {os.stat(path).st_uid for path in paths} == {owner}

    brokers.start_as("kafka")
    assert sample.read_values(node.address, 0) == sample.VALUES
    # Kafka lists only the passwords that it can decrypt.
    assert topics.dynamic_configs(client, 1, BROKER_RESOURCE, "1") == {key: None}
    assert (
        topics.dynamic_configs(client, 1, topics.TOPIC_RESOURCE, sample.TOPIC)
        == sample.TOPIC_CONFIGS | bounds
    )
    assert kafka_errors(node) == []


@pytest.mark.full
def test_node_with_outdated_metadata_runs_again_before_the_fence_falls(sample_cluster):
    brokers = sample_cluster("2.8.2", kafka_configs={"inter.broker.protocol.version": "2.4"}).start_as(
        "ottla"
    )
    add_nodes(brokers, [2, 3])
    first, second, outdated = brokers.nodes.values()
    client = Client(brokers)
    create_topic(client, "moving", [3], [b"deleted"])
    outdated.stop()
    assert "missing: 3" in finalize(first).stderr
    expect_refusal(brokers, outdated, "node 1 is running")
    recreate_topic(client, "moving", [1], [b"current"])
    brokers.stop()

    assert roll_back(outdated)["remaining_nodes"] == [1, 2]
    assert outdated.launch_as("ottla").wait_for_exit() == 1
    report = roll_back(first, "--config", second.properties)
    assert report["remaining_nodes"] == report["repeated_nodes"] == [3]
    assert brokers.chroot.exists("/controller") and os.path.exists(f"{outdated.data}/moving-0")
    assert roll_back(outdated)["is_complete"] and not os.path.exists(f"{outdated.data}/moving-0")

    brokers.start_as("kafka")
    assert sample.read_values(first.address, 0, "moving") == [b"current"]
    create_topic(client, "on-added-nodes", [2, 3], [b"new"])


@pytest.mark.full
def test_concurrent_rollbacks_export_more_than_one_multi_without_a_lost_node(sample_cluster):
    brokers = sample_cluster("2.8.2").start_as("ottla")
    add_nodes(brokers, [2, 3])
    client, lost = Client(brokers), brokers.nodes[3]
    create_topic(client, "replicated", [3, 1, 2], [b"value"])
    names = [f"{index:0200}" for index in range(3000)]
    for start in range(0, len(names), 500):
        quota = [{"Key": "producer_byte_rate", "Value": 1000.0}]
        entities = [[{"EntityType": "client-id", "EntityName": name}] for name in names[start : start + 500]]
        client.to_controller("AlterClientQuotas", Entries=[{"Entity": it, "Ops": quota} for it in entities])
    brokers.kill()

    with concurrent.futures.ThreadPoolExecutor() as pool:
        reports = list(pool.map(lambda node_id: roll_back(brokers.nodes[node_id], "--skip-node", 3), (1, 2)))
    assert any(report["is_complete"] for report in reports) and not brokers.chroot.exists("/controller")
    assert brokers.chroot.children("/config/clients") == names
    assert brokers.chroot.read_json("/brokers/topics/replicated/partitions/0/state")["isr"] == [1, 2]
    expect_refusal(brokers, lost, "has returned to Kafka without node 3")
