"""SASL at wire level: the state machine, PLAIN, SCRAM and re-authentication."""

import contextlib
import struct
import time

import pytest

from ottla_compat.lib import messages, wire
from ottla_compat.security import sasl
from ottla_compat.security.sasl import PLAIN, SCRAM_256, SCRAM_512
from ottla_compat.security.server import REAUTH_MS, is_closed, password, principal

pytestmark = [pytest.mark.compat, pytest.mark.full]
INVALID = "Authentication failed during authentication due to invalid credentials with SASL mechanism "
OTHER_AUTHZID = "Authentication failed: Client requested an authorization id that is different from username"


@pytest.fixture
def connection(server):
    with server.connect("clear") as opened:
        yield opened


def check_fails(connection, response, message):
    assert (response["ErrorCode"], response["ErrorMessage"]) == (58, message)
    assert is_closed(connection)


def create_topic_request(topic):
    fields = {"Topics": [{"Name": topic, "NumPartitions": 1, "ReplicationFactor": 1}]}
    return wire.framed(messages.encode_request("CreateTopics", 7, fields))


def raw_token(connection, token):
    """Sends a token as after SaslHandshake v0. Returns the broker's token."""
    connection.send(wire.framed(token))
    return connection.receive()


@pytest.mark.parametrize("mechanism", [PLAIN, SCRAM_256, SCRAM_512])
def test_login(connection, mechanism):
    assert connection.request("ApiVersions", 0)["ErrorCode"] == 0
    response = sasl.login(connection, mechanism, "alice", password("alice"), authzid="alice")
    assert (response["ErrorCode"], response["SessionLifetimeMs"]) == (0, 0)
    assert principal(connection) == "alice"


def test_quoted_jaas_options(connection):
    sasl.login(connection, PLAIN, "o.hara", 'a "quoted"; password')
    assert principal(connection) == "o.hara"


def test_jaas_section_of_listener_replaces_common_one(server):
    with server.connect("reauth") as connection:
        assert sasl.login(connection, PLAIN, "bob", password("bob"))["ErrorCode"] == 58


@pytest.mark.parametrize("mechanism", ["GSSAPI", "plain", SCRAM_512])
def test_mechanism_that_is_not_enabled(server, mechanism):
    with server.connect("reauth") as connection:
        response = connection.request("SaslHandshake", 1, Mechanism=mechanism)
        assert (response["ErrorCode"], sorted(response["Mechanisms"])) == (33, [PLAIN, SCRAM_256])
        assert is_closed(connection)


def test_handshake_v0_with_plain(connection):
    assert sasl.handshake(connection, PLAIN, 0) == 0
    assert raw_token(connection, sasl.plain("alice", password("alice"))) == b""
    assert principal(connection) == "alice"


def test_handshake_v0_with_scram(connection):
    scram = sasl.Scram(SCRAM_512, "alice", password("alice"))
    assert sasl.handshake(connection, SCRAM_512, 0) == 0
    assert raw_token(connection, scram.final(raw_token(connection, scram.first()))) == scram.server_final
    assert principal(connection) == "alice"


def test_handshake_v0_with_wrong_password(connection):
    assert sasl.handshake(connection, PLAIN, 0) == 0
    connection.send(wire.framed(sasl.plain("alice", "wrong")))
    assert is_closed(connection)


@pytest.mark.parametrize(
    ("token", "message"),
    [
        (b"\0alice\0wrong", "Authentication failed: Invalid username or password"),
        (b"\0stranger\0wrong", "Authentication failed: Invalid username or password"),
        (b"\0\0wrong", "Authentication failed: username not specified"),
        (b"\0alice\0", "Authentication failed: password not specified"),
        (b"alice\0wrong", "Invalid SASL/PLAIN response: expected 3 tokens, got 2"),
    ],
    ids=["password", "user", "no-user", "no-password", "malformed"],
)
def test_failed_plain_login_is_delayed(connection, token, message):
    sasl.handshake(connection, PLAIN)
    began = time.monotonic()
    response = sasl.authenticate(connection, token)
    assert time.monotonic() - began >= 0.29
    check_fails(connection, response, message)


@pytest.mark.parametrize("user", ["alice", "stranger"])
def test_failed_scram_login(connection, user):
    check_fails(connection, sasl.login(connection, SCRAM_256, user, "wrong"), INVALID + SCRAM_256)


def test_only_kafka_reveals_an_unknown_scram_user(server, connection):
    assert sasl.handshake(connection, SCRAM_256) == 0
    response = sasl.authenticate(connection, sasl.Scram(SCRAM_256, "stranger", "wrong").first())
    assert response["ErrorCode"] == (58 if server.kind == "kafka" else 0)


def test_changed_scram_credential_keeps_its_sessions_only_in_kafka(server, connection):
    def error(secret):
        with server.connect("clear") as new:
            return sasl.login(new, SCRAM_256, "a=b,c", secret)["ErrorCode"]

    server.set_scram_password(SCRAM_256, "a=b,c", "first")
    sasl.login(connection, SCRAM_256, "a=b,c", "first")
    server.set_scram_password(SCRAM_256, "a=b,c", "second")
    assert (error("first"), error("second")) == (58, 0)
    server.set_scram_password(SCRAM_256, "a=b,c", None)
    assert error("second") == 58
    assert principal(connection) == ("a=b,c" if server.kind == "kafka" else "closed")


def test_sasl_requests_after_login_change_nothing(server):
    with server.login("alice") as connection:
        assert sasl.handshake(connection, PLAIN) == 34
        assert sasl.authenticate(connection, sasl.plain("admin", password("admin")))["ErrorCode"] == 34
        assert principal(connection) == "alice"


def test_session_ends_unless_it_is_renewed(server):
    with server.login("alice", "reauth") as expired, server.login("alice", "reauth") as renewed:
        time.sleep(REAUTH_MS / 1000 + 0.1)
        assert principal(expired) == "closed"
        response = sasl.login(renewed, PLAIN, "alice", password("alice"))
        assert (response["ErrorCode"], response["SessionLifetimeMs"]) == (0, REAUTH_MS)
        assert principal(renewed) == "alice"


def test_reauthentication_with_other_mechanism_closes(server):
    with server.login("alice", "reauth") as connection, pytest.raises(wire.Closed):
        sasl.login(connection, SCRAM_256, "alice", password("alice"))


@pytest.mark.parametrize(
    "data",
    [
        struct.pack(">i", 600_000),
        struct.pack(">i", 2**31 - 1),
        struct.pack(">i", -1),
        wire.request(wire.API_VERSIONS, 3, wire.uvarint(2**31 - 1), flexible=True),
        wire.request(wire.API_VERSIONS, 3, wire.uvarint(2**31 - 1)),
        wire.request(wire.METADATA, 1, struct.pack(">i", 2**31 - 1)),
    ],
    ids=["large-frame", "huge-frame", "negative-frame", "string-length", "tag-count", "array-length"],
)
def test_attack_01_huge_size_before_login(server, connection, data):
    connection.send(data)
    assert is_closed(connection)
    with server.login("alice") as other:
        assert principal(other) == "alice"


def test_attack_02_request_before_handshake(server, connection, name):
    connection.send(create_topic_request(name))
    assert is_closed(connection)
    assert server.end_offset(name) is None


def test_attack_02_token_before_handshake(connection):
    with pytest.raises(wire.Closed):
        sasl.authenticate(connection, sasl.plain("admin", password("admin")))


def test_attack_02_repeated_api_versions(connection):
    assert connection.request("ApiVersions", 0)["ErrorCode"] == 0
    with pytest.raises(wire.Closed):
        connection.request("ApiVersions", 0)


def test_attack_02_request_after_handshake(server, connection, name):
    sasl.handshake(connection, PLAIN)
    connection.send(create_topic_request(name))
    assert messages.decode_response("CreateTopics", 7, connection.receive())["Topics"][0]["ErrorCode"] == 34
    assert is_closed(connection)
    assert server.end_offset(name) is None


def test_attack_02_requests_behind_failed_login(server, connection, name):
    sasl.handshake(connection, PLAIN)
    logins = [{"AuthBytes": sasl.plain("admin", secret)} for secret in ("wrong", password("admin"))]
    requests = [wire.framed(messages.encode_request("SaslAuthenticate", 2, login)) for login in logins]
    connection.send(b"".join(requests) + create_topic_request(name))
    assert messages.decode_response("SaslAuthenticate", 2, connection.receive())["ErrorCode"] == 58
    assert is_closed(connection)
    assert server.end_offset(name) is None


@pytest.mark.parametrize("mechanism", [PLAIN, SCRAM_256])
def test_attack_03_authzid_of_other_user(connection, mechanism):
    check_fails(
        connection, sasl.login(connection, mechanism, "alice", password("alice"), "admin"), OTHER_AUTHZID
    )


def test_attack_04_scram_replay(server, connection):
    scram = sasl.Scram(SCRAM_256, "alice", password("alice"))
    with server.connect("clear") as victim:
        sasl.handshake(victim, SCRAM_256)
        final = scram.final(sasl.authenticate(victim, scram.first())["AuthBytes"])
        assert sasl.authenticate(victim, final)["ErrorCode"] == 0
    sasl.handshake(connection, SCRAM_256)
    sasl.authenticate(connection, scram.first())
    check_fails(connection, sasl.authenticate(connection, final), INVALID + SCRAM_256)


def test_attack_04_scram_with_other_nonce(connection):
    scram = sasl.Scram(SCRAM_256, "alice", password("alice"))
    sasl.handshake(connection, SCRAM_256)
    final = scram.final(sasl.authenticate(connection, scram.first())["AuthBytes"], nonce_prefix="other")
    check_fails(connection, sasl.authenticate(connection, final), INVALID + SCRAM_256)


def test_attack_05_scram_with_empty_name(connection):
    check_fails(connection, sasl.login(connection, SCRAM_256, "", "wrong"), INVALID + SCRAM_256)


def test_attack_05_scram_with_tokenauth_false(connection):
    sasl.login(connection, SCRAM_256, "alice", password("alice"), extensions=",tokenauth=false")
    assert principal(connection) == "alice"


# Kafka overflows its stack, and never responds.
@pytest.mark.ottla_only
def test_attack_06_scram_with_long_name(connection):
    check_fails(connection, sasl.login(connection, SCRAM_256, "a" * 50_000, "wrong"), INVALID + SCRAM_256)


def test_attack_06_scram_with_short_proof(server, connection):
    scram = sasl.Scram(SCRAM_256, "alice", password("alice"))
    sasl.handshake(connection, SCRAM_256)
    final = scram.final(sasl.authenticate(connection, scram.first())["AuthBytes"], proof_size=3)
    if server.kind == "kafka":
        with pytest.raises(wire.Closed):
            sasl.authenticate(connection, final)
    else:
        check_fails(connection, sasl.authenticate(connection, final), INVALID + SCRAM_256)


def test_attack_13_reauthentication_as_other_user(server):
    with server.login("mallory", "reauth") as connection:
        response = sasl.login(connection, PLAIN, "alice", password("alice"))
        message = "Cannot change principals during re-authentication from User.mallory: User.alice"
        check_fails(connection, response, message)


def test_attack_14_stalled_and_failing_logins_block_no_other_client(server):
    with contextlib.ExitStack() as stack:
        for _ in range(100):
            # The start of a TLS record, and of a request.
            stack.enter_context(server.connect("sasl", tls=None)).send(b"\x16\x03\x01\x02\x00\x01")
            stack.enter_context(server.connect("clear")).send(b"\0\0\1\0\0")
        failing = [stack.enter_context(server.connect("clear")) for _ in range(200)]
        for connection in failing:
            sasl.handshake(connection, PLAIN, 0)
        began = time.monotonic()
        for connection in failing:
            connection.send(wire.framed(sasl.plain("alice", "wrong")))
        for listener in ("sasl", "clear"):
            with server.login("alice", listener) as connection:
                assert principal(connection) == "alice"
        assert all(map(is_closed, failing))
        # One after another, the delays would take a minute.
        assert time.monotonic() - began < 10
