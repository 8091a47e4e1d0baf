"""Writes the trees in `crates/migration/tests/fixtures`, which real one-broker clusters create.

Run `python -m ottla_compat.zookeeper.fixtures` in `compat`. Each line of a fixture is the JSON array
`[path, version, czxid, content]` of one znode, read while the broker runs.
"""

import hashlib
import json
import os
import tempfile

from ottla_compat.lib import cluster, messages, paths, wire, zookeeper, zookeeper_cluster

# The Kafka release and the additional configs of each fixture.
FIXTURES = {
    "kafka-2.8.2": ("2.8.2", {"inter.broker.protocol.version": "2.7"}),
    "kafka-3.9.1": ("3.9.1", {}),
}
CONFIGS = {
    "listeners": "PLAINTEXT://127.0.0.1:{port},SASL_PLAINTEXT://127.0.0.1:{second_port}",
    "sasl.enabled.mechanisms": "PLAIN",
    "listener.name.sasl_plaintext.plain.sasl.jaas.config": (
        'org.apache.kafka.common.security.plain.PlainLoginModule required user_admin="admin";'
    ),
    "authorizer.class.name": zookeeper_cluster.ACL_AUTHORIZER,
    "super.users": "User:ANONYMOUS;User:admin",
    "delegation.token.secret.key": "token-secret",
    "password.encoder.secret": "encoder-secret",
    "broker.rack": "east",
}
USER = "CN=ann,O=a b/c*"
TOPIC_CONFIGS = {"segment.bytes": "1000", "message.timestamp.difference.max.ms": "60000"}
BROKER_CONFIGS = {
    "": {"log.retention.ms": "86400000"},
    "1": {"listener.name.tls.ssl.keystore.password": "store-pässword", "max.connections": "500"},
}
QUOTAS = [
    ({"user": USER}, "producer_byte_rate", 1000.0),
    ({"user": None}, "request_percentage", 12.5),
    ({"user": USER, "client-id": "app 1"}, "consumer_byte_rate", 2000.0),
    ({"user": None, "client-id": None}, "controller_mutation_rate", 0.5),
    ({"client-id": "app 1"}, "producer_byte_rate", 3000.0),
    ({"client-id": None}, "consumer_byte_rate", 4000.0),
    ({"ip": "10.0.0.1"}, "connection_creation_rate", 5.0),
    ({"ip": None}, "connection_creation_rate", 100.0),
]
ACL_FIELDS = ("ResourceType", "ResourceName", "ResourcePatternType", "Principal", "Host", "Operation")
ACLS = [
    ((2, "orders", 3, f"User:{USER}", "*", 3), 3),
    ((2, "orders", 3, "User:bob", "10.0.0.2", 2), 2),
    ((2, "app.", 4, "User:*", "*", 10), 3),
    ((3, "team a%20b", 3, "User:bob", "*", 3), 3),
    ((4, "kafka-cluster", 3, "User:bob", "*", 12), 3),
    ((5, "*", 3, "User:bob", "*", 4), 3),
    ((6, "*", 3, "User:bob", "*", 8), 3),
]


def populate(node):
    with messages.Connection(node.address, timeout=60) as connection:

        def send(api, version, results, **fields):
            response = connection.request(api, version, **fields)
            assert not any(result["ErrorCode"] for result in response[results]), response

        assert wire.create_topic(connection, "orders", 2, TOPIC_CONFIGS)[0] == wire.NONE
        assert cluster.wait(lambda: wire.init_producer_id(connection)[0] == wire.NONE, 60) is not None
        for name, configs in BROKER_CONFIGS.items():
            configs = [{"Name": key, "Value": value} for key, value in configs.items()]
            resource = {"ResourceType": 4, "ResourceName": name, "Configs": configs}
            send("IncrementalAlterConfigs", 0, "Responses", Resources=[resource])
        for entity, key, value in QUOTAS:
            entity = [{"EntityType": kind, "EntityName": name} for kind, name in entity.items()]
            entry = {"Entity": entity, "Ops": [{"Key": key, "Value": value}]}
            send("AlterClientQuotas", 0, "Entries", Entries=[entry])
        for mechanism, digest in ((1, "sha256"), (2, "sha512")):
            credential = {"Name": USER, "Mechanism": mechanism, "Iterations": 4096, "Salt": b"salt"}
            credential["SaltedPassword"] = hashlib.pbkdf2_hmac(digest, b"ann-secret", b"salt", 4096)
            send("AlterUserScramCredentials", 0, "Results", Upsertions=[credential])
        creations = [dict(zip(ACL_FIELDS, acl), PermissionType=permission) for acl, permission in ACLS]
        send("CreateAcls", 1, "Results", Creations=creations)
    with messages.Connection(f"127.0.0.1:{node.port + 1}", timeout=60) as connection:
        connection.request("SaslHandshake", 1, Mechanism="PLAIN")
        connection.request("SaslAuthenticate", 1, AuthBytes=b"\0admin\0admin")
        renewers = [{"PrincipalType": "User", "PrincipalName": USER}]
        response = connection.request("CreateDelegationToken", 1, Renewers=renewers, MaxLifetimeMs=-1)
        assert not response["ErrorCode"], response


def main():
    directory = os.path.join(paths.COMPAT, "../crates/migration/tests/fixtures")
    with tempfile.TemporaryDirectory() as work, zookeeper.Server(f"{work}/zookeeper") as server:
        for name, (version, configs) in FIXTURES.items():
            chroot = server.chroot()
            with zookeeper_cluster.Cluster(
                f"{work}/{name}", chroot, version, (1,), CONFIGS | configs
            ) as kafka:
                populate(kafka.start_as("kafka").node)
                znodes = chroot.dump()
            with open(f"{directory}/{name}.jsonl", "w") as file:
                for path, znode in sorted(znodes.items()):
                    if path and "change" not in path:
                        line = [path, znode.version, znode.czxid, (znode.data or b"").decode()]
                        print(json.dumps(line), file=file)


if __name__ == "__main__":
    paths.main(main)
