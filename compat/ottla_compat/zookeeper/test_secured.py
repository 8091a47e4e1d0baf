"""Secured brokers form a quorum with the credentials and the rights that they had with Kafka."""

import glob
import os
import struct
import subprocess

import pytest

from ottla_compat.lib import cluster, messages, pki, wire, zookeeper, zookeeper_cluster
from ottla_compat.zookeeper import replicated, sample
from ottla_compat.zookeeper.replicated import NODE_IDS, until, voters

pytestmark = pytest.mark.ottla_only

DESCRIBE_TOPIC_PARTITIONS = 75
PLAIN, SCRAM = (
    f"org.apache.kafka.common.security.{name}LoginModule required" for name in ("plain.Plain", "scram.Scram")
)
LOGIN = f'username="{sample.USER}" password="{sample.PASSWORD}"'
CLUSTER_ACTION = {
    "principal": f"User:{sample.USER}",
    "permissionType": "Allow",
    "operation": "ClusterAction",
    "host": "*",
}


def sasl(mechanism, jaas):
    return {
        "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,INTERNAL:SASL_PLAINTEXT",
        "sasl.enabled.mechanisms": mechanism,
        "sasl.mechanism.inter.broker.protocol": mechanism,
        f"listener.name.internal.{mechanism.lower()}.sasl.jaas.config": jaas,
    }


def mutual_tls():
    return {
        "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,INTERNAL:SSL",
        "listener.name.internal.ssl.client.auth": "required",
        "ssl.principal.mapping.rules": f"RULE:^.*CN=.*$/{sample.USER}/",
        "ssl.keystore.location": pki.path("node.p12"),
        "ssl.keystore.password": pki.STORE_PASSWORD,
        "ssl.keystore.type": "PKCS12",
        "ssl.truststore.location": pki.path("trusted.jks"),
        "ssl.truststore.password": pki.STORE_PASSWORD,
    }


# The brokers authenticate as `sample.USER`, whose SCRAM credential is imported.
LOGINS = {
    "plain": lambda: sasl("PLAIN", f'{PLAIN} {LOGIN} user_{sample.USER}="{sample.PASSWORD}";'),
    "scram": lambda: sasl("SCRAM-SHA-256", f"{SCRAM} {LOGIN};"),
    "mutual-tls": mutual_tls,
}
RIGHTS = {
    "super-user": {"super.users": f"User:ANONYMOUS;User:{sample.USER}"},
    "cluster-action": {},
    "allow-everyone": {"allow.everyone.if.no.acl.found": "true"},
}


def describe_partitions(connection):
    """Returns the sample topic's error code. `messages` cannot encode the request's null cursor."""
    body = wire.uvarint(2) + wire.compact_string(sample.TOPIC) + b"\0" + struct.pack(">ib", 100, -1) + b"\0"
    reader = connection.call(DESCRIBE_TOPIC_PARTITIONS, 0, body, flexible=True)
    reader.i32(), reader.uvarint()
    return {"ErrorCode": reader.i16()}


class SeededNode(zookeeper_cluster.Node):
    """A node that joins through `seed`, the address of an inter-broker listener."""

    seed = None

    def _ottla_command(self):
        command, environment = super()._ottla_command()
        return [*command, "--join", self.seed], environment


def secured_cluster(sample_cluster, login, rights, isr=NODE_IDS):
    listeners = {
        "listeners": "PLAINTEXT://127.0.0.1:{port},INTERNAL://127.0.0.1:{second_port}",
        "inter.broker.listener.name": "INTERNAL",
    }
    target = replicated.replicate(sample_cluster(configs=listeners | LOGINS[login]() | RIGHTS[rights]), isr)
    if rights == "cluster-action":
        target.chroot.write("/kafka-acl/Cluster/kafka-cluster", {"version": 1, "acls": [CLUSTER_ACTION]})
    return target


@pytest.mark.full
@pytest.mark.parametrize("rights", RIGHTS)
@pytest.mark.parametrize("login", LOGINS)
def test_three_voters_form_a_quorum_and_restart_at_once(login, rights, sample_cluster):
    target = secured_cluster(sample_cluster, login, rights).start_as("ottla")
    until(lambda: voters(target.node.address) == NODE_IDS, "three voters")
    replicated.verify_records(target)
    target.kill()
    target.start_as("ottla")
    replicated.verify_records(target)


@pytest.mark.full
def test_empty_node_joins_with_only_cluster_action(sample_cluster):
    target = secured_cluster(sample_cluster, "plain", "cluster-action")
    target.nodes[3].configure({"log.dirs": "{directory}/empty"})
    target.start_as("ottla")
    until(lambda: voters(target.node.address) == NODE_IDS, "three voters")
    replicated.verify_records(target)


@pytest.mark.full
@pytest.mark.parametrize("rights", ["super-user", "cluster-action"])
def test_node_with_a_seed_does_not_take_the_id_of_an_absent_in_sync_broker(rights, sample_cluster):
    target = secured_cluster(sample_cluster, "plain", rights, isr=[2, 3])
    # The sample's ACL would let the brokers' principal describe the topic.
    target.chroot.write(f"/kafka-acl/Topic/{sample.TOPIC}", {"version": 1, "acls": []})
    target.start_as("ottla", [1])

    directory = os.path.join(target.directory, "node-new")
    new = target.nodes["new"] = SeededNode(directory, target.chroot, None, target.version, target.configs)
    new.seed = f"127.0.0.1:{target.node.port + 1}"
    controller_port = new.port + 1 + zookeeper_cluster.CONTROLLER_PORT_OFFSET
    new.configure(
        {
            "zookeeper.connect": None,
            "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
            "ottla.authorizer.node.acls.enable": "true",
            "listeners": f"{new.configs['listeners']},CONTROLLER://127.0.0.1:{controller_port}",
            "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,INTERNAL:SASL_PLAINTEXT,"
            "CONTROLLER:SASL_PLAINTEXT",
            "controller.listener.names": "CONTROLLER",
            "sasl.mechanism.controller.protocol": "PLAIN",
            "listener.name.controller.plain.sasl.jaas.config": new.configs[
                "listener.name.internal.plain.sasl.jaas.config"
            ],
        }
    )
    new.start_as("ottla", timeout=60)

    until(lambda: len(cluster.brokers(target.node.address)) == 2, "two brokers")
    assert cluster.brokers(target.node.address) == [1, 4]


@pytest.mark.full
def test_broker_with_its_own_secret_imports_its_passwords(sample_cluster):
    target = secured_cluster(sample_cluster, "plain", "cluster-action")
    node, key, password = target.nodes[2], "listener.name.internal.ssl.key.password", "dynamic-secret-577"
    command = ["kafka.admin.ConfigCommand", "--zookeeper", target.chroot.connect, "--alter"]
    command += ["--entity-type", "brokers", "--entity-name", "2"]
    command += ["--add-config", f"{key}={password},password.encoder.secret=second"]
    subprocess.run([*zookeeper.jvm(target.version, target.directory), *command], check=True, timeout=180)
    target.node.configure({"password.encoder.secret": "first"})
    target.start_as("ottla", [1])

    before = target.state()
    assert node.launch_as("ottla").wait_for_exit() == 1
    assert "password.encoder.secret is not set" in node.output()
    changed = zookeeper.differences(before, target.state())
    assert [path for path in changed if not path.startswith(target.node.data)] == []

    node.configure({"password.encoder.secret": "second"})
    target.start_as("ottla", [2])
    with open(glob.glob(f"{node.data}/__cluster_metadata-0/*.log")[0], "rb") as log:
        assert password.encode() in log.read()
    assert password not in node.output() + target.node.output()
    replicated.verify_records(target, [1, 2])


@pytest.mark.full
@pytest.mark.parametrize(
    ("configs", "has_acl", "expected"),
    [
        ({}, True, {"quorum", "partitions"}),
        ({"ottla.authorizer.node.acls.enable": "false"}, True, set()),
        # The sample topic has an ACL of another user, which hides it.
        (RIGHTS["allow-everyone"], False, {"quorum", "acls"}),
    ],
)
def test_only_an_acl_for_cluster_action_gives_the_rights_of_a_node(
    configs, has_acl, expected, sample_cluster
):
    target = sample_cluster(configs={"super.users": None} | configs)
    if has_acl:
        acl = CLUSTER_ACTION | {"principal": "User:ANONYMOUS"}
        target.chroot.write("/kafka-acl/Cluster/kafka-cluster", {"version": 1, "acls": [acl]})
    with messages.Connection(target.start_as("ottla").node.address, timeout=60) as connection:
        quorum = [{"TopicName": cluster.METADATA_TOPIC, "Partitions": [{"PartitionIndex": 0}]}]
        responses = {
            "quorum": connection.request("DescribeQuorum", 0, Topics=quorum),
            "partitions": describe_partitions(connection),
            "acls": connection.request("DescribeAcls", 3, **sample.ACL.filter()),
        }
    assert {name for name, response in responses.items() if not response["ErrorCode"]} == expected
