"""Kafka's Java client, librdkafka and franz-go on every listener, with and without the rights they need."""

import base64

import pytest

from ottla_compat.lib import acls, pki
from ottla_compat.lib.acls import Acl
from ottla_compat.security import oauth, sasl
from ottla_compat.security.server import REAUTH_MS

pytestmark = [pytest.mark.compat, pytest.mark.full]


def check_round_trip(server, client, login, name):
    topic = server.create_topic(f"alice-{name}")
    assert client.run("produce", login, topic=topic, count=2) == "ok"
    assert client.run("consume", login, topic=topic, group=topic, count=2) == ["hello", "hello"]


@pytest.mark.parametrize("listener", ["pem", "inline", "jks", "pkcs12", "mapped"])
def test_mutual_tls(server, client, name, listener):
    check_round_trip(server, client, server.client_login(listener, certificate="alice"), name)


def test_tls_without_certificate_is_anonymous(server, client, name):
    topic = server.create_topic(name)
    login = server.client_login("oneway")
    assert client.run("produce", login, topic=topic) == "TOPIC_AUTHORIZATION_FAILED"
    server.grant(Acl("ANONYMOUS", acls.WRITE, acls.TOPIC, topic))
    assert client.run("produce", login, topic=topic) == "ok"


def test_large_records_cross_tls(server, client, name):
    topic, value = server.create_topic(f"alice-{name}"), "0123456789" * 70_001
    login = server.client_login("pem", certificate="alice")
    assert client.run("produce", login, topic=topic, value=value, count=3) == "ok"
    is_intact = client.run("consume", login, topic=topic, group=topic, count=3) == [value] * 3
    assert is_intact


def test_client_rejects_untrusted_broker(server, client):
    login = server.client_login("oneway")
    assert client.run("list_topics", login, ca=pki.path("pinned.crt")) == "TLS_FAILED"


@pytest.mark.parametrize("mechanism", sasl.MECHANISMS)
def test_sasl_over_tls(server, client, name, mechanism):
    check_round_trip(server, client, server.client_login("sasl", "alice", mechanism), name)


def test_sasl_without_tls(server, client, name):
    check_round_trip(server, client, server.client_login("clear", "alice", sasl.SCRAM_256), name)


@pytest.mark.parametrize("mechanism", sasl.MECHANISMS)
def test_wrong_credentials(server, client, mechanism):
    login = server.client_login("sasl", "alice", mechanism)
    wrong = {"jwt": oauth.jwt("alice", key="mallory")} if "jwt" in login else {"password": "wrong"}
    assert client.run("list_topics", login, **wrong) == "SASL_AUTHENTICATION_FAILED"


def test_producer_outlives_its_session(server, client, name):
    topic = server.create_topic(f"alice-{name}")
    login = server.client_login("reauth", "alice", sasl.SCRAM_256)
    assert client.run("produce", login, topic=topic, count=12, pause_ms=REAUTH_MS // 10) == "ok"
    assert server.end_offset(topic) == 12


def test_produce_needs_write(server, client, name):
    topic, bob = server.create_topic(name), server.client_login("sasl", "bob")
    server.grant(Acl("bob", acls.READ, acls.TOPIC, topic))
    assert client.run("produce", bob, topic=topic) == "TOPIC_AUTHORIZATION_FAILED"
    server.grant(Acl("bob", acls.WRITE, acls.TOPIC, topic))
    assert client.run("produce", bob, topic=topic) == "ok"
    assert server.end_offset(topic) == 1


def test_consume_needs_read_on_group_and_topic(server, client, name):
    topic, bob = server.create_topic(name, b"hello"), server.client_login("sasl", "bob")
    server.grant(Acl("bob", acls.DESCRIBE, acls.TOPIC, topic))
    assert client.run("consume", bob, topic=topic, group=name) == "GROUP_AUTHORIZATION_FAILED"
    server.grant(Acl("bob", acls.READ, acls.GROUP, name, acls.PREFIXED))
    assert client.run("consume", bob, topic=topic, group=f"{name}-1") == "TOPIC_AUTHORIZATION_FAILED"
    server.grant(Acl("bob", acls.READ, acls.TOPIC, topic))
    assert client.run("consume", bob, topic=topic, group=f"{name}-2") == ["hello"]


def test_transaction_needs_write_on_its_id(server, client, name):
    topic, bob = server.create_topic(name), server.client_login("sasl", "bob")
    server.grant(Acl("bob", acls.ALL, acls.TOPIC, topic), Acl("bob", acls.READ, acls.GROUP, name))
    job = {"topic": topic, "transactional_id": name}
    assert client.run("produce", bob, **job, value="denied") == "TRANSACTIONAL_ID_AUTHORIZATION_FAILED"
    server.grant(Acl("bob", acls.WRITE, acls.TRANSACTIONAL_ID, name))
    assert client.run("produce", bob, **job) == "ok"
    assert client.run("consume", bob, topic=topic, group=name) == ["hello"]


def test_topic_creation_needs_create(server, client, name):
    bob = server.client_login("sasl", "bob")
    assert client.run("create_topic", bob, topic=name) == "TOPIC_AUTHORIZATION_FAILED"
    assert server.end_offset(name) is None
    server.grant(Acl("bob", acls.CREATE, acls.TOPIC, name))
    assert client.run("create_topic", bob, topic=name) == "ok"


def test_topics_without_describe_are_hidden(server, client, name):
    topic, mallory = server.create_topic(name), server.client_login("sasl", "mallory")
    assert client.run("list_topics", mallory) == []
    rule = Acl("mallory", acls.DESCRIBE, acls.TOPIC, topic)
    server.grant(rule)
    visible = client.run("list_topics", mallory)
    server.revoke(rule)
    assert visible == [topic]


# librdkafka cannot send the `tokenauth` extension.
@pytest.mark.parametrize("client", ["java", "franz-go"], indirect=True)
def test_delegation_token(server, client, name):
    with server.login("alice") as alice:
        token = alice.request("CreateDelegationToken", 2, MaxLifetimeMs=-1)
    server.await_metadata()
    login = server.client_login("sasl", "alice", sasl.SCRAM_512)
    login |= {
        "username": token["TokenId"],
        "password": base64.b64encode(token["Hmac"]).decode(),
        "is_token": True,
    }
    check_round_trip(server, client, login, name)


def test_producer_over_quota_is_throttled(server, client, name):
    job = {"topic": server.create_topic(f"alice-{name}"), "client_id": name}
    login = server.client_login("sasl", "alice")
    with server.quota("producer_byte_rate", 10_000, user="alice", client_id=name):
        assert client.run("produce", login, **job) == "ok"
        assert client.run("produce", login, **job, value="x" * 125_000) == "throttled"
