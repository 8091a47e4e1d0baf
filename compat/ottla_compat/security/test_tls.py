"""TLS at wire level: client certificates, principal names, mapping rules and the reload of key stores."""

import shutil
import ssl

import pytest

from ottla_compat.lib import cluster, pki, wire
from ottla_compat.security import sasl
from ottla_compat.security.server import alter_broker_configs, is_closed, password, principal

pytestmark = [pytest.mark.compat, pytest.mark.full]
VERSIONS = pytest.mark.parametrize(
    "version", [ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3], ids=["1.2", "1.3"]
)
STORE = "listener.name.reload.ssl.keystore"


def principal_of(server, listener, certificate, version=None):
    """Returns the principal of a new connection. A refusal during or after the handshake is "closed"."""
    try:
        with server.connect(listener, certificate, version) as connection:
            return principal(connection)
    except (ssl.SSLError, ConnectionError):
        return "closed"


def is_served(server, identity):
    """Returns `True` if new connections to the listener RELOAD get the certificate of `identity`."""
    with server.connect("reload", "alice") as connection:
        return connection.socket.getpeercert(True) == ssl.PEM_cert_to_DER_cert(pki.read(f"{identity}.crt"))


@VERSIONS
@pytest.mark.parametrize("listener", ["internal", "pem", "inline", "jks", "pkcs12"])
def test_every_store_authenticates_both_sides(server, listener, version):
    assert principal_of(server, listener, "alice", version) == "CN=alice"


@VERSIONS
@pytest.mark.parametrize(
    ("name", "identity"), [("a.example", "name-a"), ("x.b.example", "name-b"), ("kafka.1", "name-b")]
)
def test_server_name_selects_certificate(server, name, identity, version):
    context = pki.client_context("alice", version)
    context.check_hostname = False
    with server.connect("names", tls=context, server_name=name) as connection:
        assert connection.socket.getpeercert(True) == ssl.PEM_cert_to_DER_cert(pki.read(f"{identity}.crt"))
        assert principal(connection) == "CN=alice"


def test_pss_keys_and_trusted_certificate_block(server):
    assert principal_of(server, "pss", "alice") == "CN=alice"
    assert principal_of(server, "pss", "node-pss") == "unknown"


@VERSIONS
def test_client_without_certificate(server, version):
    assert principal_of(server, "pem", None, version) == "closed"
    assert principal_of(server, "inline", None, version) == "ANONYMOUS"


def test_listener_without_client_auth_ignores_certificate(server):
    assert principal_of(server, "oneway", "admin") == "ANONYMOUS"


def test_disabled_protocol_is_refused(server):
    assert principal_of(server, "oneway", None, ssl.TLSVersion.TLSv1_3) == "closed"


def test_sasl_name_wins_over_certificate(server):
    with server.connect("sasl", "admin") as connection:
        sasl.login(connection, sasl.PLAIN, "mallory", password("mallory"))
        assert principal(connection) == "mallory"


def test_plaintext_request_to_tls_listener_is_not_served(server):
    with server.connect("pem", tls=None) as connection:
        connection.send(wire.request(wire.API_VERSIONS, 0, b""))
        assert is_closed(connection)


@VERSIONS
@pytest.mark.parametrize("certificate", ["chained", "version-1", "pinned", "mallory"])
def test_accepted_certificate(server, certificate, version):
    assert principal_of(server, "pem", certificate, version) == f"CN={certificate}"


@pytest.mark.parametrize("listener", ["pem", "inline"])
@pytest.mark.parametrize("certificate", ["forged", "self-signed", "signed-by-leaf", "expired", "server-only"])
def test_attack_15_bad_certificate_is_refused(server, certificate, listener):
    assert principal_of(server, listener, certificate) == "closed"


@VERSIONS
def test_attack_15_resumed_session_keeps_its_principal(server, version):
    context, session = pki.client_context("alice", version), None
    for _ in range(3):
        with server.connect("inline", tls=context, tls_session=session) as connection:
            assert principal(connection) == "CN=alice"
            session = connection.socket.session


@pytest.mark.parametrize(
    ("certificate", "subject", "mapped"),
    [
        ("alice", "CN=alice", "alice"),
        ("service", "CN=Billing,OU=Services,O=Shop,C=DE", "billing"),
        ("reversed", "C=DE,O=Shop,OU=Services,CN=Billing", "closed"),
        ("comma", r"CN=Billing\,OU\=Services,O=Shop", "closed"),
        ("email", r"1.2.840.113549.1.9.1=#16056140622e63,CN=dn,O=Kit\, Inc.,C=DE", "KIT-DN"),
        ("unicode", "CN=Zoë,O=Größe", "closed"),
    ],
    ids=["simple", "service", "reversed", "comma", "email", "unicode"],
)
def test_attack_16_subject_and_mapping_rules(server, certificate, subject, mapped):
    assert principal_of(server, "pem", certificate) == subject
    assert principal_of(server, "mapped", certificate) == mapped


@pytest.mark.parametrize(
    "change",
    [
        {"location": "missing.p12"},
        {"location": "node-renewed.p12", "password": "wrong"},
        {"location": "node-renamed.p12"},
        {"location": "node-fewer-names.p12"},
    ],
    ids=["unreadable", "wrong-password", "other-subject", "fewer-names"],
)
def test_bad_key_store_is_refused_and_old_one_stays(server, change):
    change = {**change, "location": pki.path(change["location"])}
    with server.admin() as admin:
        assert alter_broker_configs(admin, {f"{STORE}.{key}": change[key] for key in change})[0] == 42
    assert is_served(server, "node")


def test_key_store_is_reloaded_from_new_path(server):
    with server.admin() as admin, server.connect("reload", "alice") as old:
        assert principal(old) == "CN=alice"
        for identity, path in (
            ("node-renewed", pki.path("node-renewed.p12")),
            ("node", server.reloaded_store),
        ):
            assert alter_broker_configs(admin, {f"{STORE}.location": path})[0] == 0
            assert cluster.wait(lambda: is_served(server, identity)) is not None
        assert principal(old) == "CN=alice"


def test_changed_file_is_reloaded_by_unchanged_config(server):
    with server.admin() as admin:
        for identity in ("node-renewed", "node"):
            shutil.copy(pki.path(f"{identity}.p12"), server.reloaded_store)
            assert alter_broker_configs(admin, {f"{STORE}.location": server.reloaded_store})[0] == 0
            assert cluster.wait(lambda: is_served(server, identity)) is not None


@pytest.mark.ottla_only
def test_changed_file_is_reloaded_without_request(server):
    for identity in ("node-renewed", "node"):
        shutil.copy(pki.path(f"{identity}.p12"), server.reloaded_store)
        assert cluster.wait(lambda: is_served(server, identity), 90) is not None


def test_passwords_are_not_described(server):
    with server.admin() as admin:
        assert alter_broker_configs(admin, {f"{STORE}.password": pki.STORE_PASSWORD})[0] == 0
        server.await_metadata()
        resource = {"ResourceType": 4, "ResourceName": "1", "ConfigurationKeys": None}
        response = admin.request("DescribeConfigs", 4, Resources=[resource], IncludeSynonyms=True)
    configs = {config["Name"]: config for config in response["Results"][0]["Configs"]}
    assert (configs[f"{STORE}.password"]["Value"], configs[f"{STORE}.password"]["IsSensitive"]) == (
        None,
        True,
    )
    assert [
        config for config in configs.values() if "-secret-" in str(config) or "PRIVATE" in str(config)
    ] == []
