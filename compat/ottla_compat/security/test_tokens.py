"""Delegation tokens at wire level: creation, login, renewal, expiry and visibility."""

import base64
import hmac
import time

import pytest

from ottla_compat.lib import acls
from ottla_compat.security import sasl
from ottla_compat.security.server import TOKEN_SECRET, principal

pytestmark = [pytest.mark.compat, pytest.mark.full]
DAY_MS = 86_400_000


def create(server, requester, owner=None, renewers=(), lifetime_ms=-1):
    with server.login(requester) as connection:
        token = connection.request(
            "CreateDelegationToken",
            3,
            OwnerPrincipalType=owner and "User",
            OwnerPrincipalName=owner,
            Renewers=[{"PrincipalType": "User", "PrincipalName": renewer} for renewer in renewers],
            MaxLifetimeMs=lifetime_ms,
        )
    server.await_metadata()
    return token


def login(connection, token, mechanism=sasl.SCRAM_256, extensions=",tokenauth=true"):
    secret = base64.b64encode(token["Hmac"]).decode()
    return sasl.login(connection, mechanism, token["TokenId"], secret, extensions=extensions)


def call(server, user, api, token, **fields):
    with server.login(user) as connection:
        response = connection.request(api, 2, Hmac=token["Hmac"], **fields)
    server.await_metadata()
    return response


def is_visible(server, user, token):
    with server.login(user) as connection:
        response = connection.request("DescribeDelegationToken", 3, Owners=None)
    assert response["ErrorCode"] == 0
    return token["Hmac"] in [found["Hmac"] for found in response["Tokens"]]


@pytest.mark.parametrize("mechanism", list(sasl.HASHES))
def test_token_logs_in_as_its_owner(server, mechanism):
    token = create(server, "alice")
    assert token["Hmac"] == hmac.digest(TOKEN_SECRET.encode(), token["TokenId"].encode(), "sha512")
    assert token["ExpiryTimestampMs"] - token["IssueTimestampMs"] == DAY_MS
    assert token["MaxTimestampMs"] - token["IssueTimestampMs"] == 7 * DAY_MS
    with server.connect("clear") as connection:
        assert DAY_MS - 60_000 < login(connection, token, mechanism)["SessionLifetimeMs"] <= DAY_MS
        assert principal(connection) == "alice"


def test_login_needs_extension_and_hmac(server):
    token = create(server, "alice")
    with server.connect("clear") as first, server.connect("clear") as second:
        assert login(first, token, extensions="")["ErrorCode"] == 58
        assert login(second, {**token, "Hmac": bytes(64)})["ErrorCode"] == 58


def test_token_for_other_user_needs_acl(server):
    assert create(server, "bob", owner="alice")["ErrorCode"] == 65
    server.grant(acls.Acl("bob", acls.CREATE_TOKENS, acls.USER, "User:alice"))
    token = create(server, "bob", owner="alice")
    assert (token["PrincipalName"], token["TokenRequesterPrincipalName"]) == ("alice", "bob")
    with server.connect("clear") as connection:
        login(connection, token)
        assert principal(connection) == "alice"


def test_token_is_visible_only_to_entitled_users(server):
    token = create(server, "alice", renewers=["bob"])
    users = ("alice", "bob", "admin", "mallory")
    assert [is_visible(server, user, token) for user in users] == [True, True, True, False]


def test_renewal_is_capped_by_maximum_lifetime(server):
    token = create(server, "alice", renewers=["bob"], lifetime_ms=600_000)
    response = call(server, "bob", "RenewDelegationToken", token, RenewPeriodMs=DAY_MS)
    assert (response["ErrorCode"], response["ExpiryTimestampMs"]) == (0, token["MaxTimestampMs"])


def test_removed_token_keeps_its_sessions_only_in_kafka(server):
    token = create(server, "alice")
    with server.connect("clear") as old, server.connect("clear") as new:
        login(old, token)
        assert call(server, "alice", "ExpireDelegationToken", token, ExpiryTimePeriodMs=-1)["ErrorCode"] == 0
        assert login(new, token)["ErrorCode"] == 58
        assert principal(old) == ("alice" if server.kind == "kafka" else "closed")
    assert call(server, "alice", "RenewDelegationToken", token)["ErrorCode"] == 62


def test_expired_token_is_not_served(server):
    token = create(server, "alice", lifetime_ms=1)
    time.sleep(0.01)
    with server.connect("clear") as connection:
        login(connection, token)
        assert principal(connection) == "closed"
    assert call(server, "alice", "RenewDelegationToken", token)["ErrorCode"] == 66


def test_attack_25_token_or_anonymous_client_creates_token(server):
    with server.connect("clear") as with_token, server.connect("oneway") as anonymous:
        login(with_token, create(server, "alice"))
        for connection in (with_token, anonymous):
            assert connection.request("CreateDelegationToken", 2)["ErrorCode"] == 64
            assert connection.request("DescribeDelegationToken", 3, Owners=None)["ErrorCode"] == 64


@pytest.mark.parametrize("api", ["RenewDelegationToken", "ExpireDelegationToken"])
def test_attack_25_stranger_changes_token(server, api):
    assert call(server, "mallory", api, create(server, "alice"))["ErrorCode"] == 63
