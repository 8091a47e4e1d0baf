"""OAUTHBEARER at wire level: the validation of JWTs against a JWKS from HTTP and from a file."""

import time

import pytest

from ottla_compat.lib import wire
from ottla_compat.security import sasl
from ottla_compat.security.oauth import jwt
from ottla_compat.security.sasl import OAUTHBEARER
from ottla_compat.security.server import alter_broker_configs, is_closed, principal

pytestmark = [pytest.mark.compat, pytest.mark.full]
INVALID_TOKEN = '{"status":"invalid_token"}'


def outcome(server, token, listener="sasl", authzid=""):
    """Returns the principal of a login, or its error message."""
    with server.connect(listener) as connection:
        try:
            response = sasl.login(connection, OAUTHBEARER, None, token, authzid)
        except wire.Closed:
            return "closed"
        if response["ErrorCode"] == 0:
            return principal(connection)
        assert response["ErrorCode"] == 58
        assert is_closed(connection)
        return response["ErrorMessage"]


@pytest.mark.parametrize("algorithm", ["RS256", "ES256", "ES512"])
def test_valid_token(server, algorithm):
    assert outcome(server, jwt("alice", algorithm, scope="read write")) == "alice"
    assert outcome(server, jwt("alice", algorithm, aud=None), "clear") == "alice"


def test_modulus_with_leading_zero_padding_and_standard_alphabet(server):
    assert outcome(server, jwt("alice", key_id="padded")) == "alice"


def test_session_ends_with_token(server):
    with server.connect("sasl") as connection:
        response = sasl.login(connection, OAUTHBEARER, None, jwt("alice"))
    assert 540_000 < response["SessionLifetimeMs"] <= 600_000


@pytest.mark.parametrize(
    "claims",
    [
        {"iss": "other"},
        {"iss": None},
        {"aud": "third"},
        {"aud": None},
        {"exp": None},
        {"iat": None},
        {"nbf": 2**32},
        {"sub": " "},
        {"sub": None},
    ],
    ids=str,
)
def test_invalid_claim(server, claims):
    assert outcome(server, jwt("alice", **claims)) == INVALID_TOKEN


def test_audience_is_refused_if_none_is_expected(server):
    assert outcome(server, jwt("alice"), "clear") == INVALID_TOKEN


def test_attack_03_authzid_of_other_user(server):
    assert outcome(server, jwt("alice"), authzid="admin") == (
        "Authentication failed: Client requested an authorization id (admin) that is different from the "
        "token's principal name (alice)"
    )


@pytest.mark.parametrize(
    "forgery",
    [
        {"algorithm": "none"},
        {"algorithm": "HS256"},
        {"key": "mallory"},
        {"algorithm": "ES256", "key_id": "rsa"},
    ],
    ids=["unsigned", "public-key-as-secret", "other-key", "other-algorithm"],
)
def test_attack_08_forged_token(server, forgery):
    assert outcome(server, jwt("admin", **forgery)) == INVALID_TOKEN


def test_attack_10_missing_issuer_is_reported(server):
    assert outcome(server, jwt("alice", iss="other", aud=None), "clear") == "alice"
    assert [line for line in server.logs().splitlines() if "WARN" in line and "expected.issuer" in line]


def test_attack_11_second_token_on_one_connection(server):
    with server.connect("sasl") as connection:
        sasl.handshake(connection, OAUTHBEARER)
        first = sasl.authenticate(connection, sasl.bearer(jwt("alice", key="mallory")))
        assert (first["ErrorCode"], first["AuthBytes"]) == (0, INVALID_TOKEN.encode())
        second = sasl.authenticate(connection, sasl.bearer(jwt("alice")))
        assert second["ErrorCode"] == {"kafka": 0, "ottla": 58}[server.kind]


# Kafka limits the fetches only per key ID.
@pytest.mark.ottla_only
def test_attack_11_random_key_ids(server, jwks_endpoint):
    before = len(jwks_endpoint.requests)
    for number in range(40):
        with server.connect("sasl") as connection:
            sasl.handshake(connection, OAUTHBEARER)
            response = sasl.authenticate(connection, sasl.bearer(jwt("alice", key_id=f"unknown-{number}")))
            assert response["AuthBytes"] == INVALID_TOKEN.encode()
    assert outcome(server, jwt("alice")) == "alice"
    assert len(jwks_endpoint.requests) - before <= 3


def test_attack_12_distant_expiry(server):
    assert (
        outcome(server, jwt("alice", exp=99_999_999_999))
        == {"kafka": "closed", "ottla": "alice"}[server.kind]
    )


def test_attack_12_expired_token(server):
    assert outcome(server, jwt("alice", exp=int(time.time()) - 120)) == INVALID_TOKEN
    # Within the clock skew, the login succeeds, but its session has already ended.
    assert outcome(server, jwt("alice", exp=int(time.time()) - 2)) == "closed"


def test_attack_18_url_in_dynamic_config_is_not_fetched(server, jwks_endpoint):
    key = "listener.name.sasl.oauthbearer.sasl.oauthbearer.jwks.endpoint.url"
    with server.admin() as admin:
        alter_broker_configs(admin, {key: f"{jwks_endpoint.url}/other"})
        server.await_metadata()
        assert outcome(server, jwt("alice")) == "alice"
        alter_broker_configs(admin, {key: None})
    assert set(jwks_endpoint.requests) == {"/jwks"}
