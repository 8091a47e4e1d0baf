"""The connection to ZooKeeper: the chroot, SASL, TLS, the ACLs of znodes, and lost connections."""

import collections
import contextlib
import json
import os
import select
import socket
import tempfile
import threading

import pytest
from kazoo.security import make_acl

from ottla_compat.lib import clients, cluster, paths, pki, wire, zookeeper
from ottla_compat.zookeeper import sample

pytestmark = pytest.mark.ottla_only

SENSITIVE = ("/config/users", "/config/brokers", "/delegation_token/tokens")
OWNER = make_acl("sasl", zookeeper.SASL_USER, all=True)
READER = make_acl("world", "anyone", read=True)
SECRETS = (zookeeper.SASL_PASSWORD, pki.STORE_PASSWORD)


@pytest.fixture(scope="module")
def secure_server():
    with (
        tempfile.TemporaryDirectory(prefix="ottla-zookeeper-") as path,
        zookeeper.Server(path, has_sasl=True, has_tls=True) as server,
    ):
        yield server


def plaintext_configs(chroot):
    return {"zookeeper.connect": chroot.server.address + chroot.path, "zookeeper.ssl.client.enable": None}


def java_key_store(directory):
    """Returns the configs of a JKS store. ZooKeeper's client needs one password for the store and its key."""
    store, password = os.path.join(directory, "client.jks"), pki.STORE_PASSWORD
    source = ("-srckeystore", pki.path("node.p12"), "-srcstorepass", password)
    target = ("-destkeystore", store, "-deststoretype", "JKS", "-deststorepass", password)
    clients.run(paths.need("keytool"), "-noprompt", "-importkeystore", *source, *target)
    return {"zookeeper.ssl.keystore.location": store, "zookeeper.ssl.keystore.type": "JKS"}


def create_user(node, name):
    done = node.ottla("user", "create", name, "--generate-password", "-b", node.address)
    assert done.returncode == 0, done.stderr


def check_refusal(target, *messages):
    node, before = target.node, target.state()
    start = len(node.output())
    assert node.launch_as("ottla").wait_for_exit() == 1
    output = node.output()[start:]
    assert all(message in output for message in messages), output
    assert not any(secret in output for secret in SECRETS)
    assert zookeeper.differences(before, target.state()) == []


def check_sample_is_served(target):
    target.start_as("ottla")
    assert sample.read_values(target.node.address, 0) == sample.VALUES


@pytest.mark.full
def test_protected_znodes_need_the_login_of_the_brokers(secure_server, sample_cluster, work_dir):
    chroot = secure_server.chroot()
    target = sample_cluster(configs=plaintext_configs(chroot), chroot=chroot)
    node, login = target.node, target.node.environment
    for path in chroot.dump():
        chroot.client.set_acls(chroot.path + path, [OWNER] if path.startswith(SENSITIVE) else [OWNER, READER])
    # Other applications share the chroot, and their znodes must not be read.
    for path in ("/hbase", "/admin/other", "/config/other", "/consumers/old"):
        chroot.client.create(chroot.path + path, acl=[make_acl("sasl", "other", all=True)])

    node.environment = {}
    check_refusal(target, "zookeeper.set.acl is true, but no identity is configured")
    node.configure({"zookeeper.set.acl": None})
    check_refusal(target, "denies access to the znode /", "(NOAUTH)", "java.security.auth.login.config")
    wrong = os.path.join(work_dir, "wrong.conf")
    with open(wrong, "w") as file:
        file.write(f'Client {{ {zookeeper.DIGEST_MODULE} required username="kafka" password="wrong"; }};')
    node.environment = {"KAFKA_OPTS": f"-Djava.security.auth.login.config={wrong}"}
    check_refusal(target, "the login to ZooKeeper failed", "the password of the user kafka was rejected")

    node.environment = login | {"OTTLA_LOG": "zookeeper_client=trace,ottla_migration=trace"}
    node.configure({"zookeeper.set.acl": "true"})
    check_sample_is_served(target)
    znodes = chroot.dump()
    for path in ("/controller", "/ottla", "/ottla/cluster", f"/ottla/nodes/{sample.NODE_ID}"):
        assert set(znodes[path].acls) == set(znodes["/controller_epoch"].acls), path
    assert not any(text in node.output() for text in ("zookeeper_client", *SECRETS))


@pytest.mark.full
@pytest.mark.parametrize("identity", ["sasl", "x509"])
def test_cluster_that_kafka_protected_is_taken_over_and_rolled_back(
    identity, secure_server, new_cluster, work_dir
):
    chroot = secure_server.chroot()
    configs = plaintext_configs(chroot) if identity == "sasl" else java_key_store(work_dir)
    target = new_cluster(configs=sample.CONFIGS | configs, chroot=chroot)
    if identity == "x509":
        target.node.environment = {}
    target.start_as("kafka")
    with wire.Connection(target.node.address, timeout=60) as connection:
        assert wire.create_topic(connection, sample.TOPIC, 1)[0] == wire.NONE
        batch = wire.batch(sample.VALUES)
        is_written = cluster.wait(
            lambda: wire.produce(connection, sample.TOPIC, 0, batch)[0] == wire.NONE, 120
        )
        assert is_written is not None
    create_user(target.node, sample.USER)
    target.stop()
    of_kafka = chroot.dump()
    assert [scheme for _, scheme, _ in of_kafka[f"/config/users/{sample.USER}"].acls] == [identity]

    check_sample_is_served(target)
    znodes = chroot.dump()
    for path in znodes.keys() - of_kafka.keys():
        assert set(znodes[path].acls) == set(of_kafka["/controller_epoch"].acls), path
    create_user(target.node, "bob")
    target.stop()
    done = target.node.migrate("rollback", "--accept-warnings")
    assert done.returncode == 0, done.stderr
    assert chroot.dump()["/config/users/bob"].acls == of_kafka[f"/config/users/{sample.USER}"].acls
    target.start_as("kafka")
    assert sample.read_values(target.node.address, 0) == sample.VALUES


@pytest.mark.full
def test_cluster_on_zookeeper_3_4_is_taken_over_and_rolled_back(sample_cluster, tmp_path):
    with zookeeper.Server(str(tmp_path), version=zookeeper.OLD_RELEASE) as server:
        chroot = server.chroot()
        target = sample_cluster(chroot=chroot)
        check_sample_is_served(target)
        assert "/ottla/cluster" in chroot.dump()
        create_user(target.node, "bob")
        target.stop()
        done = target.node.migrate("rollback", "--accept-warnings")
        assert done.returncode == 0, done.stderr
        assert "/config/users/bob" in chroot.dump() and "/ottla" not in chroot.dump()


@pytest.mark.full
def test_tls_failure_is_explained(secure_server, sample_cluster):
    chroot = secure_server.chroot()
    target = sample_cluster(configs={"zookeeper.connection.timeout.ms": 5000}, chroot=chroot)
    node, valid = target.node, dict(target.node.configs)

    def pem(store, name):
        values = {"location": pki.path(name), "type": "PEM", "password": None}
        return {f"zookeeper.ssl.{store}.{key}": value for key, value in values.items()}

    # This address of the server is not in its certificate.
    other_name = {"zookeeper.connect": f"[::ffff:127.0.0.1]:{secure_server.port + 1}{chroot.path}"}
    for configs, message in [
        (pem("truststore", "pinned.crt"), "the TLS handshake with ZooKeeper failed"),
        (pem("keystore", "self-signed.pem"), "the TLS handshake with ZooKeeper failed"),
        (other_name, "the TLS handshake with ZooKeeper failed"),
        ({"zookeeper.ssl.keystore.password": "wrong"}, "zookeeper.ssl.keystore.location: "),
        ({"zookeeper.ssl.client.enable": "false"}, "requires TLS"),
        ({"zookeeper.connect": secure_server.address + chroot.path}, "secureClientPort"),
        ({"zookeeper.connect": f"{chroot.connect}/absent"}, "/absent does not exist in ZooKeeper"),
    ]:
        node.configs = dict(valid)
        node.configure(configs)
        check_refusal(target, message)
    node.configs = dict(valid)
    node.configure(other_name | pem("keystore", "version-1.pem"))
    node.configure({"zookeeper.ssl.endpoint.identification.algorithm": ""})
    check_sample_is_served(target)


@contextlib.contextmanager
def interrupting_proxy(port, size_limits):
    """Yields the address of a proxy that closes one connection for each of the `size_limits`.

    A limit is a number of bytes of responses, and is removed from the list when it is reached.
    """

    def forward(client):
        with client, socket.create_connection(("127.0.0.1", port)) as server, contextlib.suppress(OSError):
            size = 0
            while not size_limits or size < size_limits[0]:
                source = select.select([client, server], [], [])[0][0]
                if not (data := source.recv(1024)):
                    return
                (server if source is client else client).sendall(data)
                size += len(data) if source is server else 0
            size_limits.pop(0)

    def accept():
        with contextlib.suppress(OSError):
            while True:
                threading.Thread(target=forward, args=(listener.accept()[0],), daemon=True).start()

    with socket.create_server(("127.0.0.1", 0)) as listener:
        threading.Thread(target=accept, daemon=True).start()
        yield f"127.0.0.1:{listener.getsockname()[1]}"
        listener.shutdown(socket.SHUT_RDWR)


@pytest.mark.full
def test_tree_is_read_completely_despite_dead_servers_and_lost_connections(sample_cluster):
    target, user_count = sample_cluster(), 3000
    chroot, quota = target.chroot, b'{"version":1,"config":{"producer_byte_rate":"1000"}}'
    with chroot.client.transaction() as transaction:
        for index in range(user_count):
            transaction.create(f"{chroot.path}/config/users/u{index}", quota)
    size_limits = [10, 100_000, 200_000]
    with (
        socket.create_server(("127.0.0.1", 0)) as silent,
        interrupting_proxy(chroot.server.port, size_limits) as proxy,
    ):
        servers = f"absent.invalid,127.0.0.1:{silent.getsockname()[1]},{proxy}"
        target.node.configure({"zookeeper.connect": servers + chroot.path})
        check_sample_is_served(target)
    assert size_limits == []
    assert f"quota_count={user_count + 1}" in target.node.output()


@pytest.mark.full
def test_correct_login_never_fails(secure_server, sample_cluster):
    """The client library gets one in 16 logins wrong."""
    node = sample_cluster(chroot=secure_server.chroot()).node
    reports = [json.loads(node.migrate("check", "--json").stdout) for _ in range(100)]
    assert collections.Counter(it["reason"] for report in reports for it in report["blockers"]) == {}
