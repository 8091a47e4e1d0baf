"""Brokers whose stores, passwords and JAAS entries are only in ZooKeeper start with their unchanged files."""

import json
import os
import pathlib
import shutil
import subprocess

import pytest

from ottla_compat.lib import messages, pki, zookeeper
from ottla_compat.zookeeper import replicated, sample
from ottla_compat.zookeeper.replicated import NODE_IDS, until, voters

pytestmark = [pytest.mark.ottla_only, pytest.mark.full]

PREFIX = "listener.name.internal."
JAAS_KEY, STORE_KEY = f"{PREFIX}plain.sasl.jaas.config", f"{PREFIX}ssl.keystore.location"
USER, PASSWORD, NEW_PASSWORD = "node", "only-in-zookeeper-2236", "only-in-file-2645"
FILE = {
    "listeners": "PLAINTEXT://127.0.0.1:{port},INTERNAL://127.0.0.1:{second_port}",
    "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,INTERNAL:SASL_SSL",
    "inter.broker.listener.name": "INTERNAL",
    "sasl.enabled.mechanisms": "PLAIN",
    "sasl.mechanism.inter.broker.protocol": "PLAIN",
    "super.users": f"User:ANONYMOUS;User:{USER}",
    "ssl.keystore.type": "PKCS12",
    "ssl.truststore.location": "{directory}/missing.jks",
    STORE_KEY: "{directory}/missing.p12",
}


def jaas(password):
    options = f'username="{USER}" password="{password}" user_{USER}="{password}"'
    return f"org.apache.kafka.common.security.plain.PlainLoginModule required {options};"


def store_in_zookeeper(node, secret):
    """Writes the listener's configs with Kafka's tool, as Kafka documents it for a stopped broker."""
    configs = {
        STORE_KEY: shutil.copy(pki.path("node.p12"), node.directory),
        f"{PREFIX}ssl.keystore.password": pki.STORE_PASSWORD,
        f"{PREFIX}ssl.truststore.location": pki.path("trusted.jks"),
        f"{PREFIX}ssl.truststore.password": pki.STORE_PASSWORD,
        JAAS_KEY: f"[{jaas(PASSWORD)}]",
        "password.encoder.secret": secret,
    }
    command = ["kafka.admin.ConfigCommand", "--zookeeper", node.chroot.connect, "--alter"]
    command += ["--entity-type", "brokers", "--entity-name", str(node.node_id)]
    command += ["--add-config", ",".join(f"{key}={value}" for key, value in configs.items())]
    subprocess.run([*zookeeper.jvm(node.version, node.directory), *command], check=True, timeout=180)
    node.configure({"password.encoder.secret": secret})


def accepts(node, password):
    with messages.Connection(f"127.0.0.1:{node.port + 1}", timeout=60, tls=pki.client_context()) as client:
        assert not client.request("SaslHandshake", 1, Mechanism="PLAIN")["ErrorCode"]
        token = f"\0{USER}\0{password}".encode()
        return not client.request("SaslAuthenticate", 1, AuthBytes=token)["ErrorCode"]


def assert_no_secret(text):
    assert not [secret for secret in (PASSWORD, NEW_PASSWORD, pki.STORE_PASSWORD) if secret in text]


def run(node, *command, expected=0):
    """Runs a command with the node's file. Returns its output."""
    done = node.ottla(*command, "--config", node.properties)
    assert done.returncode == expected, done.stdout + done.stderr
    assert_no_secret(done.stdout + done.stderr)
    return done.stdout + done.stderr


def expect_refusal(target, node, reason):
    """Checks that the start and both checks fail for `reason`, and that nothing changes."""
    before = target.state()
    for command in (["serve"], ["config", "check"], ["migrate", "check"]):
        assert reason in " ".join(run(node, *command, expected=1).split())
    assert target.state() == before


def test_takeover_restart_and_rollback(sample_cluster, zookeeper_server):
    target = sample_cluster(configs=FILE)
    node = target.node
    store_in_zookeeper(node, "first")
    znode = target.chroot.read_json("/config/brokers/1")
    node.configure({"password.encoder.secret": "wrong"})
    expect_refusal(target, node, "cannot decrypt")
    node.configure({"password.encoder.secret": "first"})
    run(node, "config", "check")
    assert json.loads(node.migrate("check", "--json").stdout)["blockers"] == []

    assert accepts(target.start_as("ottla").node, PASSWORD)
    target.stop()
    assert_no_secret(pathlib.Path(node.data, ".ottla_zookeeper").read_text())
    zookeeper_server.stop()
    try:
        assert "imported from ZooKeeper" in run(node, "config", "check")
        run(node, "doctor")
        assert accepts(target.start_as("ottla").node, PASSWORD)
        target.stop()
    finally:
        zookeeper_server.start()

    # The imported store is gone after a rotation. The error names the remedy, which also changes the login.
    store = os.path.join(node.directory, "node.p12")
    os.remove(store)
    expect_refusal(target, node, "a new value of such a key in the configuration file")
    shutil.copy(pki.path("node.p12"), store + ".new")
    node.configure({STORE_KEY: store + ".new", JAAS_KEY: jaas(NEW_PASSWORD)})
    target.start_as("ottla")
    assert accepts(node, NEW_PASSWORD) and not accepts(node, PASSWORD)
    target.stop()
    assert_no_secret(node.output())

    os.rename(store + ".new", store)
    node.configure({STORE_KEY: FILE[STORE_KEY], JAAS_KEY: None})
    run(node, "migrate", "rollback", "--accept-warnings")
    assert target.chroot.read_json("/config/brokers/1") == znode
    assert accepts(target.start_as("kafka").node, PASSWORD)
    assert sample.read_values(node.address, 0) == sample.VALUES


def test_brokers_with_different_secrets_form_a_quorum(sample_cluster):
    target = replicated.replicate(sample_cluster(configs=FILE))
    for node in target.nodes.values():
        store_in_zookeeper(node, f"secret-of-{node.node_id}")
    for _ in range(2):
        target.start_as("ottla")
        until(lambda: voters(target.node.address) == NODE_IDS, "three voters")
        replicated.verify_records(target)
        target.kill()
