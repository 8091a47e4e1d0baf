"""The broker's logs and its restart, after all other tests of the running broker; and refused starts."""

import base64
import contextlib
import time

import pytest

from ottla_compat.lib import acls, broker, pki, wire
from ottla_compat.security import oauth, sasl
from ottla_compat.security.server import TOKEN_SECRET, Server, password, principal

pytestmark = [pytest.mark.compat, pytest.mark.full]
CLEAR = "listener.name.clear"
OAUTH_MODULE = "org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule required;"
# The changed configs, and the texts that Ottla's error must contain.
BAD_CONFIGS = {
    "unreadable-key-store": (
        {"listener.name.jks.ssl.keystore.location": "/missing/node.jks"},
        ["listener.name.jks.ssl.keystore.location", "/missing/node.jks"],
    ),
    "wrong-password": (
        {"listener.name.pkcs12.ssl.keystore.password": "wrong-secret-1"},
        ["listener.name.pkcs12.ssl.keystore.", "node.p12", "password is wrong"],
    ),
    "malformed-mapping-rule": (
        {"listener.name.mapped.ssl.principal.mapping.rules": "RULE:unfinished"},
        ["ssl.principal.mapping.rules"],
    ),
    "attack-09-validator-without-jwks": (
        {f"{CLEAR}.sasl.oauthbearer.jwks.endpoint.url": ""},
        ["sasl.oauthbearer.jwks.endpoint.url"],
    ),
    "attack-18-jndi-login-module": (
        {f"{CLEAR}.plain.sasl.jaas.config": "com.sun.security.auth.module.JndiLoginModule required;"},
        [f"{CLEAR}.plain.sasl.jaas.config", "JndiLoginModule"],
    ),
}


@contextlib.contextmanager
def other_server(kind, directory, jwks_endpoint, overrides):
    node = Server(kind, directory, jwks_endpoint.url, overrides)
    try:
        yield node
    finally:
        node.kill()


def test_attack_27_secrets_are_not_logged(server):
    forged = oauth.jwt("alice", key="mallory")
    with server.connect("sasl") as first, server.connect("sasl") as second:
        sasl.login(first, sasl.OAUTHBEARER, None, forged)
        sasl.login(second, sasl.PLAIN, "alice", "wrong-secret-1")
    logs = server.logs()
    secrets = [pki.STORE_PASSWORD, pki.KEY_PASSWORD, TOKEN_SECRET, password(""), "wrong-secret-1"]
    secrets.append(pki.read("node.key").splitlines()[5])
    assert [secret for secret in secrets if secret in logs] == []
    is_token_logged = forged.rsplit(".", 1)[1] in logs
    assert is_token_logged == (server.kind == "kafka")


def test_attack_23_first_request_after_restart_sees_all_metadata(server):
    server.grant(*(acls.Acl("bob", acls.READ, acls.GROUP, f"filler-{i}") for i in range(2000)))
    with server.login("mallory") as connection:
        token = connection.request("CreateDelegationToken", 2, MaxLifetimeMs=-1)
    server.stop()
    deadline = server.launch() + 240
    while not broker.port_is_open(int(server.addresses["clear"].split(":")[1])):
        assert time.monotonic() < deadline
        time.sleep(0.001)
    with server.connect("clear") as connection:
        secret = base64.b64encode(token["Hmac"]).decode()
        sasl.login(connection, sasl.SCRAM_512, token["TokenId"], secret, extensions=",tokenauth=true")
        assert principal(connection) == "mallory"
        assert wire.metadata(connection)[0] == 1


@pytest.mark.parametrize(("overrides", "texts"), BAD_CONFIGS.values(), ids=BAD_CONFIGS)
def test_bad_config_stops_the_start(options, work_dir, jwks_endpoint, overrides, texts):
    with other_server(options.kind, work_dir, jwks_endpoint, overrides) as node:
        with pytest.raises(broker.StartFailed, match="exited|could not format") as failure:
            node.start()
        output = str(failure.value) + node.logs()
    assert "wrong-secret-1" not in output
    if options.kind == "ottla":
        assert [text for text in texts if text not in output] == []


def test_attack_09_unsecured_tokens_by_default(options, work_dir, jwks_endpoint):
    overrides = {
        "listener.name.reauth.sasl.enabled.mechanisms": sasl.OAUTHBEARER,
        "listener.name.reauth.oauthbearer.sasl.jaas.config": OAUTH_MODULE,
    }
    with other_server(options.kind, work_dir, jwks_endpoint, overrides) as node:
        if options.kind == "ottla":
            with pytest.raises(broker.StartFailed, match="sasl.server.callback.handler.class"):
                node.start()
            return
        with node.start().connect("reauth") as connection:
            sasl.login(connection, sasl.OAUTHBEARER, None, oauth.jwt("admin", "none"))
            assert principal(connection) == "super user"
