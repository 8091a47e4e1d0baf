"""The start sequences of Testcontainers' Kafka modules.

Each module starts a container that waits for a script, because the advertised listener must contain the port
that the engine has published. It then copies the script in, and waits for a line in the log.
"""

import pytest

from ottla_compat.image import client
from ottla_compat.lib import broker

pytestmark = [pytest.mark.full, pytest.mark.ottla_only]

PUBLISHED = 32768
RUNNING = "Transitioning from RECOVERY to RUNNING"
DIR = "/etc/confluent/docker"
ENVIRONMENT = {
    "CLUSTER_ID": broker.CLUSTER_ID,
    "KAFKA_NODE_ID": "1",
    "KAFKA_BROKER_ID": "1",
    "KAFKA_PROCESS_ROLES": "broker,controller",
    "KAFKA_LISTENERS": "PLAINTEXT://0.0.0.0:9093,BROKER://0.0.0.0:9092,CONTROLLER://0.0.0.0:9094",
    "KAFKA_LISTENER_SECURITY_PROTOCOL_MAP": "BROKER:PLAINTEXT,PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT",
    "KAFKA_INTER_BROKER_LISTENER_NAME": "BROKER",
    "KAFKA_CONTROLLER_LISTENER_NAMES": "CONTROLLER",
    "KAFKA_CONTROLLER_QUORUM_VOTERS": "1@localhost:9094",
    "KAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR": "1",
    "KAFKA_OFFSETS_TOPIC_NUM_PARTITIONS": "1",
    "KAFKA_TRANSACTION_STATE_LOG_MIN_ISR": "1",
    "KAFKA_LOG_FLUSH_INTERVAL_MESSAGES": str(2**63 - 1),
    "KAFKA_GROUP_INITIAL_REBALANCE_DELAY_MS": "0",
}
ADVERTISE = (
    f"export KAFKA_ADVERTISED_LISTENERS=PLAINTEXT://localhost:{PUBLISHED},BROKER://$(hostname -i):9092"
)
NO_ZOOKEEPER = f"sed -i /KAFKA_ZOOKEEPER_CONNECT/d {DIR}/configure"


def add_format(cluster_id, options=""):
    command = f"kafka-storage format --ignore-formatted -t {cluster_id} -c /etc/kafka/kafka.properties"
    return f"echo '{command} {options}' >> {DIR}/configure"


def start(host, lines, shell="", replaces_entrypoint=False, environment=None):
    path = "/testcontainers_start.sh"
    command = ["sh", "-c", f"while [ ! -f {path} ]; do sleep 0.1; done; {shell} {path}"]
    overrides = {"entrypoint": command} if replaces_entrypoint else {"command": command}
    environment = ENVIRONMENT | (environment or {})
    container = host.create("kafka", {PUBLISHED: 9093}, environment=environment, **overrides).start()
    container.copy(path, "\n".join(["#!/bin/bash", *lines, ""]))
    return container


# The lines of the script, the options of `start`, and the expected line of the log.
MODULES = {
    "java-apache": ([ADVERTISE, "/etc/kafka/docker/run"], {}, RUNNING),
    "java-confluent": ([ADVERTISE, f"{DIR}/run"], {}, RUNNING),
    "go": (
        [
            f"source {DIR}/bash-config",
            ADVERTISE,
            NO_ZOOKEEPER,
            add_format('"$(kafka-storage random-uuid)"'),
            f"echo '' > {DIR}/ensure",
            f"{DIR}/configure",
            f"{DIR}/launch",
        ],
        {"shell": "bash", "replaces_entrypoint": True},
        RUNNING,
    ),
    "python": (
        [
            NO_ZOOKEEPER,
            add_format(broker.CLUSTER_ID),
            ADVERTISE,
            f". {DIR}/bash-config",
            f"{DIR}/configure",
            f"{DIR}/launch",
        ],
        {"shell": "sh"},
        "Kafka Server started",
    ),
    # This module waits for the ports instead, which are open before the line is printed.
    "node": (
        [ADVERTISE, f"echo '' > {DIR}/ensure", NO_ZOOKEEPER, add_format(broker.CLUSTER_ID), f"{DIR}/run"],
        {"replaces_entrypoint": True, "environment": {"KAFKA_CONFLUENT_SUPPORT_METRICS_ENABLE": "false"}},
        RUNNING,
    ),
}


@pytest.mark.parametrize("module", MODULES)
def test_broker_is_ready_when_it_prints_the_expected_line(host, module):
    lines, options, expected = MODULES[module]
    container = start(host, lines, **options).wait_for_log(expected)
    assert container.exec("ottla", "health").returncode == 0
    client.assert_serves(f"localhost:{PUBLISHED}")


def test_user_that_the_script_adds_can_log_in(host, tmp_path):
    prefix = "KAFKA_LISTENER_NAME_PLAINTEXT_SCRAM-SHA-512"
    protocols = "BROKER:PLAINTEXT,PLAINTEXT:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT"
    environment = {
        "KAFKA_LISTENER_SECURITY_PROTOCOL_MAP": protocols,
        "KAFKA_SASL_ENABLED_MECHANISMS": "SCRAM-SHA-512",
        f"{prefix}_SASL_JAAS_CONFIG": "org.apache.kafka.common.security.scram.ScramLoginModule required;",
    }
    user = add_format(broker.CLUSTER_ID, '--add-scram "SCRAM-SHA-512=[name=alice,password=secret]"')
    start(host, [ADVERTISE, user, f"{DIR}/run"], environment=environment).wait_for_log(RUNNING)
    (tmp_path / "password").write_text("secret")
    client.write(f"localhost:{PUBLISHED}", "--sasl-user=alice", f"--sasl-password-file={tmp_path}/password")


def test_broker_without_a_quorum_does_not_print_the_lines(host):
    voters = {"KAFKA_CONTROLLER_QUORUM_VOTERS": "1@localhost:9094,2@localhost:1,3@localhost:2"}
    container = start(host, [ADVERTISE, f"{DIR}/run"], environment=voters).wait_for_log("console http")
    assert container.exec("ottla", "health", "--wait=1").returncode == 1
    assert RUNNING not in container.logs()
    assert "Kafka Server started" not in container.logs()
