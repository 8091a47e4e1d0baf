"""A small one-broker cluster that Kafka writes once. It is kept in the cache, and copied for each case.

It has the topic `TOPIC`, offsets of `GROUP`, a producer ID block and `ACL`. From Kafka 2.8 on it also has
`QUOTA` and a SCRAM-SHA-256 credential of `USER`. Anonymous clients are super users.
"""

import hashlib
import os
import pickle
import shutil
import tempfile

from ottla_compat.lib import acls, clients, cluster, messages, wire, zookeeper, zookeeper_cluster

NODE_ID = 1
TOPIC, PARTITIONS, TOPIC_CONFIGS = "orders", 3, {"retention.ms": "-1"}
# The values in each partition.
VALUES = [b"order-%d" % index for index in range(10)]
GROUP, COMMITTED_OFFSET = "billing", 4
USER, PASSWORD = "alice", "alice-secret"
QUOTA = ("producer_byte_rate", 1_000_000.0)
ACL = acls.Acl(USER, acls.READ, acls.TOPIC, TOPIC)
CONFIGS = {
    "authorizer.class.name": zookeeper_cluster.ACL_AUTHORIZER,
    "super.users": "User:ANONYMOUS",
    # The copy in the cache may be old.
    "offsets.retention.minutes": 10_000_000,
}


def copy_into(target, kafka_configs):
    """Copies the files and znodes into a new cluster. Runs Kafka only if the cache has no such original."""
    key = hashlib.sha256(repr(sorted(kafka_configs.items())).encode()).hexdigest()[:8]
    original = clients.once(
        f"zookeeper-sample-{target.version}-{key}",
        [__file__],
        lambda directory: _build(directory, target.version, kafka_configs),
    )
    shutil.copytree(os.path.join(original, "data"), target.node.data)
    with open(os.path.join(original, "znodes"), "rb") as file:
        target.chroot.restore(pickle.load(file))


def read_values(address, partition, topic=TOPIC):
    """Returns the values of a partition that this broker leads, or will lead soon."""
    with wire.Connection(address, timeout=60) as connection:
        _until(lambda: wire.fetch(connection, topic, partition, 0, wait_ms=0)[0] == wire.NONE)
        data = wire.fetch(connection, topic, partition, 0, wait_ms=0)[2]
    return [value for batch in wire.batches(data) for _, _, value in wire.records(*batch)]


def _build(directory, version, configs):
    with (
        tempfile.TemporaryDirectory(prefix="ottla-zookeeper-") as work,
        zookeeper.Server(os.path.join(work, "zookeeper")) as server,
        zookeeper_cluster.Cluster(work, server.chroot(), version, (NODE_ID,), configs) as kafka,
    ):
        kafka.start_as("kafka")
        with messages.Connection(kafka.node.address, timeout=60) as connection:
            _populate(connection)
            if version >= "2.8":
                _add_user(connection)
        kafka.stop()
        shutil.copytree(kafka.node.data, os.path.join(directory, "data"))
        with open(os.path.join(directory, "znodes"), "wb") as file:
            pickle.dump(kafka.chroot.dump(), file)


def _until(condition):
    assert cluster.wait(condition, 120) is not None, "the request did not succeed in time"


def _populate(connection):
    assert wire.create_topic(connection, TOPIC, PARTITIONS, TOPIC_CONFIGS)[0] == wire.NONE
    for partition in range(PARTITIONS):
        _until(lambda: wire.produce(connection, TOPIC, partition, wire.batch(VALUES))[0] == wire.NONE)
    _until(lambda: wire.init_producer_id(connection)[0] == wire.NONE)
    _until(lambda: connection.request("FindCoordinator", 1, Key=GROUP)["ErrorCode"] == wire.NONE)
    offsets = [{"PartitionIndex": index, "CommittedOffset": COMMITTED_OFFSET} for index in range(PARTITIONS)]

    def commit():
        topics = [{"Name": TOPIC, "Partitions": offsets}]
        response = connection.request("OffsetCommit", 7, GroupId=GROUP, Topics=topics)
        return not any(partition["ErrorCode"] for partition in response["Topics"][0]["Partitions"])

    _until(commit)
    assert not connection.request("CreateAcls", 1, Creations=[ACL.creation()])["Results"][0]["ErrorCode"]


def _add_user(connection):
    entry = {
        "Entity": [{"EntityType": "user", "EntityName": USER}],
        "Ops": [{"Key": QUOTA[0], "Value": QUOTA[1]}],
    }
    assert not connection.request("AlterClientQuotas", 0, Entries=[entry])["Entries"][0]["ErrorCode"]
    salt = os.urandom(16)
    credential = {"Name": USER, "Mechanism": 1, "Iterations": 4096, "Salt": salt}
    credential["SaltedPassword"] = hashlib.pbkdf2_hmac("sha256", PASSWORD.encode(), salt, 4096)
    response = connection.request("AlterUserScramCredentials", 0, Upsertions=[credential])
    assert not response["Results"][0]["ErrorCode"]
