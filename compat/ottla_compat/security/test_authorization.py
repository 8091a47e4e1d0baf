"""The authorizer at wire level: matching rules, forwarding, and attempts to bypass a check."""

import concurrent.futures
import os
import socket
import threading

import pytest

from ottla_compat.lib import acls, cluster, messages, pki, wire
from ottla_compat.lib.acls import ALL, DENY, DESCRIBE, PREFIXED, READ, TOPIC, WRITE, Acl
from ottla_compat.security.server import alter_broker_configs, topic_errors

pytestmark = [pytest.mark.compat, pytest.mark.full]
# Metadata's errors for a topic that does not exist.
ALLOWED, DENIED = 3, 29


@pytest.fixture
def bob(server):
    with server.login("bob") as connection:
        yield connection


def fetch(connection, topic, **fields):
    """Sends Fetch v12 for the start of the first partition. Returns the response."""
    topics = [{"Topic": topic, "Partitions": [{"PartitionMaxBytes": 1 << 20}]}] if topic else []
    return connection.request("Fetch", 12, Topics=topics, **fields)


def fetch_result(response):
    (partition,) = response["Responses"][0]["Partitions"]
    return partition["ErrorCode"], bool(partition["Records"])


def test_deny_wins_except_for_super_users(server, bob, name):
    server.grant(Acl("bob", ALL, TOPIC, name), Acl("*", ALL, TOPIC, name, PREFIXED, DENY))
    with server.login("admin") as admin:
        assert topic_errors(bob, name) + topic_errors(admin, name) == [DENIED, ALLOWED]


def test_allow_implies_describe_but_deny_does_not(server, bob, name):
    topic = server.create_topic(name, b"secret")
    server.grant(Acl("bob", READ, TOPIC, topic), Acl("bob", READ, TOPIC, topic, permission=DENY))
    assert topic_errors(bob, topic) == [0]
    assert fetch_result(fetch(bob, topic)) == (DENIED, False)


def test_host_must_match(server, bob, name):
    server.grant(*(Acl("bob", DESCRIBE, TOPIC, f"{name}-{i}", host=f"127.0.0.{i}") for i in (1, 2)))
    assert topic_errors(bob, f"{name}-1", f"{name}-2") == [ALLOWED, DENIED]


def test_authorized_operations_include_implied_ones(server, bob, name):
    server.grant(Acl("bob", WRITE, TOPIC, server.create_topic(name)))
    response = bob.request("Metadata", 12, Topics=[{"Name": name}], IncludeTopicAuthorizedOperations=True)
    assert response["Topics"][0]["TopicAuthorizedOperations"] == 1 << WRITE | 1 << DESCRIBE


def test_revocation_reaches_fetch_session(server, bob, name):
    rule = Acl("bob", READ, TOPIC, server.create_topic(name, b"secret"))
    server.grant(rule)
    first = fetch(bob, name, SessionEpoch=0)
    assert fetch_result(first) == (0, True)
    server.revoke(rule)
    assert fetch_result(fetch(bob, None, SessionId=first["SessionId"], SessionEpoch=1)) == (DENIED, False)


def test_denied_produce_without_acks_closes(server, bob, name):
    with pytest.raises(wire.Closed):
        wire.produce(bob, server.create_topic(name), 0, wire.batch([b"denied"]), acks=0)
    assert server.end_offset(name) == 0


def test_user_cannot_grant_itself_rights(server, bob, name):
    response = bob.request("CreateAcls", 3, Creations=[Acl("bob", ALL, TOPIC, name).creation()])
    assert response["Results"][0]["ErrorCode"] == 31
    server.await_metadata()
    assert topic_errors(bob, name) == [DENIED]


def test_denial_is_audited(server, bob, name):
    def is_logged():
        assert wire.produce(bob, name, 0, wire.batch([b"denied"]))[0] == DENIED
        return any(
            "INFO" in line and "User:bob" in line and name in line for line in server.logs().splitlines()
        )

    server.create_topic(name)
    # Ottla limits the rate of the audit log, which earlier tests may have reached.
    assert cluster.wait(is_logged) is not None


def test_attack_17_config_provider(server, bob):
    path = os.path.join(server.directory, "private.properties")
    with open(path, "w") as file:
        file.write("key=private-value\n")
    configs = {
        "config.providers": "file",
        "config.providers.file.class": "org.apache.kafka.common.config.provider.FileConfigProvider",
        "log.cleaner.threads": f"${{file:{path}:key}}",
    }
    error, message = alter_broker_configs(bob, configs)
    assert (error, "private-value" in str(message)) == {"kafka": (42, True), "ottla": (31, False)}[
        server.kind
    ]


def test_attack_17_key_store_path(server, bob):
    key = "listener.name.reload.ssl.keystore.location"
    errors = [alter_broker_configs(bob, {key: pki.path(store)})[0] for store in ("node.p12", "missing.p12")]
    assert errors == {"kafka": [31, 42], "ottla": [31, 31]}[server.kind]


@pytest.mark.parametrize("replica_id", [0, 1, 2])
def test_attack_19_fetch_as_replica(server, bob, name, replica_id):
    server.grant(Acl("bob", ALL, TOPIC, server.create_topic(name, b"secret")))
    assert fetch_result(fetch(bob, name, ReplicaId=replica_id)) == (DENIED, False)


@pytest.mark.parametrize("transactional_id", [None, "alice-id"])
def test_attack_20_transactional_batch(server, bob, name, transactional_id):
    server.grant(Acl("bob", ALL, TOPIC, server.create_topic(name)))
    batch = wire.batch([b"denied"], attributes=0x10, producer_id=1, producer_epoch=0, base_sequence=0)
    data = [{"Name": name, "PartitionData": [{"Records": batch}]}]
    for version in range(3, 13):
        response = bob.request("Produce", version, TransactionalId=transactional_id, Acks=-1, TopicData=data)
        assert response["Responses"][0]["PartitionResponses"][0]["ErrorCode"] == 53, version
    assert server.end_offset(name) == 0


@pytest.mark.parametrize("api", ["InitProducerId", "AddOffsetsToTxn", "EndTxn"])
def test_attack_20_transaction_api(bob, api):
    for version in messages.versions(api):
        assert bob.request(api, version, TransactionalId="alice-id")["ErrorCode"] == 53, version


def create_in_envelope(server, sender, user, topic):
    """Returns the errors of an Envelope, and of the CreateTopics of `user` inside it."""
    topics = [{"Name": topic, "NumPartitions": 1, "ReplicationFactor": 1}]
    with server.connect("controller", sender) as connection:
        response = connection.request(
            "Envelope",
            0,
            RequestData=messages.encode_request("CreateTopics", 7, {"Topics": topics}),
            RequestPrincipal=b"\0\0" + wire.compact_string("User") + wire.compact_string(user) + b"\0\0",
            ClientHostAddress=socket.inet_aton("127.0.0.1"),
        )
    if response["ErrorCode"]:
        return response["ErrorCode"], None
    return 0, messages.decode_response("CreateTopics", 7, response["ResponseData"])["Topics"][0]["ErrorCode"]


def test_attack_21_envelope_claims_super_user(server, name):
    assert create_in_envelope(server, "mallory", "admin", name) == (31, None)
    assert create_in_envelope(server, "node", "mallory", name) == (0, DENIED)
    assert server.end_offset(name) is None
    assert create_in_envelope(server, "node", "admin", name) == (0, 0)


def test_attack_22_every_prefix_counts(server, bob):
    server.grant(
        Acl("bob", DESCRIBE, TOPIC, "Z", PREFIXED),
        Acl("bob", DESCRIBE, TOPIC, "Zoo", PREFIXED, DENY),
        *(Acl("bob", DESCRIBE, TOPIC, prefix, PREFIXED) for prefix in ("Za", "Zooa", "Zoobar")),
    )
    assert topic_errors(bob, "Z", "Zebra", "Zo") == [ALLOWED] * 3
    assert topic_errors(bob, "Zoo", "Zooa", "Zoob", "Zoobarn", "zebra") == [DENIED] * 5


def test_attack_23_acls_apply_in_order(server, bob, name):
    rules = [Acl("bob", ALL, TOPIC, name, permission=DENY), Acl("bob", ALL, TOPIC, name, PREFIXED)]
    is_done = threading.Event()

    def probe():
        seen = set()
        while not is_done.wait(0.001):
            seen.update(topic_errors(bob, name))
        return seen

    with concurrent.futures.ThreadPoolExecutor() as pool, server.admin() as admin:
        seen = pool.submit(probe)
        try:
            for _ in range(10):
                acls.create(admin, *rules)
                for rule in reversed(rules):
                    acls.delete(admin, rule)
        finally:
            is_done.set()
    assert seen.result() == {DENIED}


def test_attack_23_deleting_one_acl_keeps_the_others(server, bob, name):
    removed = Acl("alice", READ, TOPIC, name)
    server.grant(
        Acl("bob", ALL, TOPIC, name, PREFIXED), Acl("bob", ALL, TOPIC, name, permission=DENY), removed
    )
    server.revoke(removed)
    assert topic_errors(bob, name, f"{name}-other") == [DENIED, ALLOWED]


def test_attack_24_metadata_of_hidden_topic(server, bob, name):
    def describe(connection, **topic):
        (found,) = connection.request("Metadata", 12, Topics=[topic])["Topics"]
        return found["ErrorCode"], found["Name"], found["TopicId"], found["Partitions"]

    with server.admin() as admin:
        _, _, topic_id, _ = describe(admin, Name=server.create_topic(name))
    for topic in (name, f"{name}-missing"):
        assert describe(bob, Name=topic) == (DENIED, topic, messages.ZERO_UUID, [])
    assert describe(bob, Name=None, TopicId=topic_id) == (DENIED, None, topic_id, [])
