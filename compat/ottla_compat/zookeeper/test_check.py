"""`ottla migrate check` beside real Kafka of either kind: its report, and that it changes nothing."""

import json
import os
import pathlib
import socket
import subprocess

import pytest

from ottla_compat.lib import acls, broker, cluster, messages, paths, wire, zookeeper, zookeeper_cluster
from ottla_compat.zookeeper import sample

pytestmark = pytest.mark.ottla_only

PASSWORD = "inter-broker-secret-2449"
PLAIN_MODULE = "org.apache.kafka.common.security.plain.PlainLoginModule"
# The first listener is for the test. The check must find the second one, and log in to it.
SASL = {
    "listeners": "PLAINTEXT://127.0.0.1:{port},INTERNAL://127.0.0.1:{second_port}",
    "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,INTERNAL:SASL_PLAINTEXT",
    "inter.broker.listener.name": "INTERNAL",
    "sasl.enabled.mechanisms": "PLAIN",
    "sasl.mechanism.inter.broker.protocol": "PLAIN",
    "listener.name.internal.plain.sasl.jaas.config": (
        f'{PLAIN_MODULE} required username="node" password="{PASSWORD}" user_node="{PASSWORD}";'
    ),
}
# Kafka loads no class for a listener that it does not have, so the test needs none.
PLUG_IN = "listener.name.other.principal.builder.class"


def check(*arguments):
    """Returns the JSON report, after checking that the exit code agrees with it."""
    command = [paths.ottla_binary(), "migrate", "check", "--json", *arguments]
    done = subprocess.run(command, capture_output=True, text=True, timeout=180)
    assert PASSWORD not in done.stdout + done.stderr
    report = json.loads(done.stdout)
    assert done.returncode == (report["verdict"] == "unsafe"), report
    return report


def check_until(verdict, *arguments):
    """Returns the first report with this verdict, because brokers learn of changes asynchronously."""
    cluster.wait(lambda: check(*arguments)["verdict"] == verdict, 60)
    report = check(*arguments)
    assert report["verdict"] == verdict, report
    return report


def subjects(report, kind="blockers"):
    return [problem["subject"] for problem in report[kind]]


def commands(report):
    """Returns the name of each command of the plan, without `ottla migrate`."""
    lines = [step["command"] for step in report["plan"] if step["command"]]
    return [line.removeprefix("ottla ").removeprefix("migrate ").split()[0] for line in lines]


def changes(before, after):
    """Returns the differences, except for the checkpoints that a running Kafka rewrites on a timer."""
    return [key for key in zookeeper.differences(before, after) if "-offset-checkpoint" not in key]


def create_topic(address, name, **options):
    # Before 3.0, only the controller accepts the request.
    with messages.Connection(address, timeout=60) as connection:
        metadata = connection.request("Metadata", 4, Topics=[])
    [controller] = [it for it in metadata["Brokers"] if it["NodeId"] == metadata["ControllerId"]]
    with wire.Connection(f"{controller['Host']}:{controller['Port']}", timeout=60) as connection:
        assert wire.create_topic(connection, name, **options)[0] == wire.NONE
    wire.wait_for_leaders(address, name, 60)


@pytest.mark.full
def test_stopped_cluster_is_safe_until_it_is_taken_over(sample_cluster):
    kafka = sample_cluster()
    pathlib.Path(kafka.node.data, ".lock").unlink(missing_ok=True)
    before = kafka.state()
    report = check("--config", kafka.node.properties)
    assert zookeeper.differences(before, kafka.state()) == []
    assert (report["verdict"], report["kind"], report["warnings"]) == ("safe", "zookeeper", [])
    assert report["added_controller_listener"] == kafka.node.controller_address
    counts = [report["import"][f"{name}_count"] for name in ("topic", "acl", "quota", "scram_user")]
    assert counts == [2, 1, 1, 1]
    assert commands(report) == ["serve", "status", "rollback", "finalize"]

    kafka.start_as("ottla")
    report = check_until("safe", "--config", kafka.node.properties)
    assert (report["import"], commands(report)) == (None, ["status", "rollback", "finalize"])


@pytest.mark.full
def test_every_refusal_of_serve_is_a_blocker(sample_cluster):
    kafka = sample_cluster()
    node, znodes = kafka.node, kafka.chroot.dump()
    requested = {"topic": sample.TOPIC, "partition": 0, "replicas": [2]}
    tiered = {"version": 1, "config": {"remote.storage.enable": "true"}}
    migration = {"version": 0, "kraft_controller_id": 9, "kraft_controller_epoch": 1}
    refusals = {
        "/admin/reassign_partitions": {"version": 1, "partitions": [requested]},
        "/cluster/id": {"version": "1", "id": "another-cluster"},
        f"/config/topics/{sample.TOPIC}": tiered,
        "/migration": migration | {"kraft_metadata_offset": 5, "kraft_metadata_epoch": 1},
    }
    for path, value in refusals.items():
        kafka.chroot.restore(znodes)
        kafka.chroot.write(path, value)
        [blocker] = check("--config", node.properties)["blockers"]
        assert node.launch_as("ottla").wait_for_exit() == 1
        assert blocker["subject"] == path and blocker["reason"] in node.output()

    for path, value in refusals.items():
        kafka.chroot.write(path, value)
    node.configure({PLUG_IN: "a.Builder"})
    before = kafka.state()
    with socket.create_server(("127.0.0.1", node.port + zookeeper_cluster.CONTROLLER_PORT_OFFSET)):
        report = check("--config", node.properties)
    assert subjects(report) == [*refusals, "controller listener", PLUG_IN]
    assert zookeeper.differences(before, kafka.state()) == []


@pytest.mark.full
@pytest.mark.parametrize("version", ["2.4.1", "2.8.2", "3.9.1"])
def test_running_cluster_with_zookeeper(new_cluster, version):
    kafka = new_cluster(version, (1, 2), SASL)
    first, second = kafka.nodes.values()
    second.configure(
        {PLUG_IN: "a.Builder", "kafka.metrics.reporters": "kafka.metrics.KafkaCSVMetricsReporter"}
    )
    kafka.start_as("kafka")
    create_topic(first.address, "orders", replication=2)
    create_topic(first.address, "old", configs={"message.format.version": "0.10.2"})
    assert (
        cluster.wait(lambda: subjects(check("-b", first.address)) == [f"{PLUG_IN} (node 2)"], 60) is not None
    )

    before = kafka.state()
    with_file, with_address = check("--config", first.properties), check("-b", first.address)
    assert changes(before, kafka.state()) == []
    release = version.rpartition(".")[0]
    for report in (with_file, with_address):
        assert (report["kind"], subjects(report)) == ("zookeeper", [f"{PLUG_IN} (node 2)"])
        assert [(node["version"], node["is_version_inferred"]) for node in report["nodes"]] == [
            (release, True)
        ] * 2
        assert report["nodes"][0]["inter_broker_protocol_version"].startswith(release)
        assert "kafka.metrics.reporters (node 2)" in subjects(report, "warnings")
        assert any("message.format.version" in subject for subject in subjects(report, "warnings"))
        assert commands(report) == [
            "check",
            "kafka-server-stop.sh",
            "serve",
            "status",
            "rollback",
            "finalize",
        ]
    assert (with_file["import"]["partition_count"], with_address["import"]) == (2, None)
    assert any("znodes" in line for line in with_address["not_checked"])

    # The file counts, and not the settings with which the broker was started.
    second.configure({PLUG_IN: None})
    assert check("--config", second.properties)["verdict"] == "safe"

    second.stop(120)
    report = check_until("unsafe", "--config", second.properties)
    assert {"node 2", "1 under-replicated partition"} <= set(subjects(report))

    # The cluster is half migrated once the first broker runs Ottla.
    first.stop(120)
    assert check_until("partial", "--config", second.properties)["state"].endswith("stopped")
    first.start_as("ottla")
    report = check_until("partial", "--config", second.properties)
    assert commands(report) == ["serve", "status", "rollback", "finalize"]


@pytest.mark.full
@pytest.mark.parametrize("version", ["3.9.1", None], ids=["3.9.1", "current"])
def test_running_cluster_with_kraft(work_dir, version):
    with broker.Broker(
        "kafka", os.path.join(work_dir, "kafka"), broker.free_port(), version=version
    ) as kafka:
        properties = os.path.join(kafka.directory, "server.properties")
        create_topic(kafka.address, "orders")
        check_until("partial", "-b", kafka.address)
        before = zookeeper_cluster.file_digests(kafka.data)
        report = check("--config", properties)
        changed = changes(before, zookeeper_cluster.file_digests(kafka.data))
        assert [path for path in changed if not path.startswith("__cluster_metadata-0/")] == []
        assert (report["verdict"], report["kind"], report["quorum"]) == ("safe", "kraft", "static")
        [node] = report["nodes"]
        assert (node["roles"], node["program"]) == ("broker,controller", "kafka")
        assert {"quorum", "one replica"} <= set(subjects(report, "warnings"))
        assert report["plan"][0]["command"].startswith("ottla migrate roll --to ottla --accept-downtime")
        has_old_default = "log.message.timestamp.after.max.ms (node 1)" in subjects(report, "warnings")
        assert has_old_default == (node["version"] == "3.9") == (version == "3.9.1")

        key = "listener.name.other.plain.sasl.jaas.config"
        config = {"Name": key, "ConfigOperation": 0, "Value": f'{PLAIN_MODULE} required user_a="{PASSWORD}";'}
        with messages.Connection(kafka.address, timeout=60) as connection:
            resources = [{"ResourceType": 4, "ResourceName": "1", "Configs": [config]}]
            response = connection.request("IncrementalAlterConfigs", 1, Resources=resources)
        assert not response["Responses"][0]["ErrorCode"], response
        [blocker] = check_until("unsafe", "--config", properties)["blockers"]
        assert blocker["subject"] == f"{key} (node 1)"
        roll = ["migrate", "roll", "--to", "ottla", "--accept-downtime", "--dry-run", "-b", kafka.address]
        done = subprocess.run([paths.ottla_binary(), *roll], capture_output=True, text=True, timeout=180)
        assert done.returncode == 1 and blocker["reason"] in done.stderr

        # The start fails as predicted. The check also finds the config in the stopped node's metadata log.
        kafka.stop()
        serve = [paths.ottla_binary(), "serve", "--config", properties]
        assert key in subprocess.run(serve, capture_output=True, text=True, timeout=180).stderr
        assert key in json.dumps(check("--config", properties)["blockers"])


@pytest.mark.full
def test_acl_for_a_network_blocks_a_roll_and_kafka_is_not_finalized(work_dir):
    configs = {
        "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        "super.users": "User:ANONYMOUS",
    }
    directory = os.path.join(work_dir, "kafka")
    with broker.Broker("kafka", directory, broker.free_port(), configs, version="3.9.1") as kafka:
        check_until("partial", "-b", kafka.address)
        acl = acls.Acl("alice", acls.READ, acls.TOPIC, "orders", host="10.0.0.0/8")
        with messages.Connection(kafka.address, timeout=60) as connection:
            response = connection.request("CreateAcls", 1, Creations=[acl.creation()])
        assert not response["Results"][0]["ErrorCode"], response
        [blocker] = check_until("unsafe", "-b", kafka.address)["blockers"]
        assert blocker["reason"].endswith("User:alice at 10.0.0.0/8")
        for arguments, expected in [
            (["roll", "--to", "ottla", "--accept-downtime", "--dry-run"], blocker["reason"]),
            (["finalize", "--release-version", "3.9"], "Apache Kafka runs on: 1"),
        ]:
            command = [paths.ottla_binary(), "migrate", *arguments, "-b", kafka.address]
            done = subprocess.run(command, capture_output=True, text=True, timeout=180)
            assert done.returncode == 1 and expected in done.stderr, done.stderr
