"""Unchanged serializers with all three formats, a reference and an evolution, on topics that validate.

Each client takes `BROKER REGISTRY_URL FILES TOPIC EXTENSION USER...`. It produces the first user with version
1 of the schema and the second with version 2, consumes both, and prints them as JSON.
"""

import json
import os
import subprocess

import pytest

from ottla_compat.lib import clients, javatools, paths

pytestmark = [pytest.mark.compat, pytest.mark.ottla_only]

HERE = os.path.dirname(os.path.abspath(__file__))
USERS = [
    {"name": "Ada", "address": {"city": "London"}},
    {"name": "Zoë", "address": {"city": "Brno"}, "age": 36},
]


def go_program():
    source = os.path.join(clients.SOURCES, "go")
    files = [os.path.join(source, name) for name in ("schemas/main.go", "go.mod", "go.sum")]

    def build(directory):
        clients.run(
            paths.need("go"), "build", "-o", os.path.join(directory, "client"), "./schemas", cwd=source
        )

    return [os.path.join(clients.once("go-schemas", files, build), "client")]


PROGRAMS = {
    "confluent-kafka": lambda: [clients.python(), os.path.join(HERE, "serializers.py")],
    "franz-go": go_program,
    "kafkajs": lambda: [
        "env",
        f"NODE_PATH={clients.node_modules()}",
        paths.need("node"),
        os.path.join(clients.SOURCES, "kafkajs", "schemas.js"),
    ],
}


@pytest.mark.parametrize("extension", ["avsc", "proto", "json"])
@pytest.mark.parametrize("client", PROGRAMS)
def test_serializers_round_trip_and_the_command_line_reads_their_records(node, client, extension):
    topic = f"{client}.{extension}"
    # KafkaJS omits the indexes of a Protobuf message, so other deserializers cannot read its payloads.
    level = "id" if topic == "kafkajs.proto" else "payload"
    node.create_topic(topic, configs={"ottla.value.schema.validation": level})
    arguments = [node.address, node.registry, os.path.join(HERE, "files"), topic, extension]
    command = [*PROGRAMS[client](), *arguments, *map(json.dumps, USERS)]
    done = subprocess.run(command, capture_output=True, text=True, timeout=90)
    assert done.returncode == 0, done.stderr
    for output in (done.stdout, node.run("consume", topic)):
        assert [json.loads(line) for line in output.splitlines()] == USERS
    assert len(json.loads(node.run("schema", "list", f"{topic}-value", "--json"))) == 2


def test_java_producer_gets_the_reason_of_a_rejection(node):
    node.create_topic("strict", configs={"confluent.value.schema.validation": "true"})
    tool = ["org.apache.kafka.tools.ConsoleProducer", "--bootstrap-server", node.address, "--topic", "strict"]
    done = subprocess.run(
        [*javatools.jvm(), *tool], input="text\n", capture_output=True, text=True, timeout=90
    )
    assert "InvalidRecordException: the value of record 0 in the batch has no schema id" in done.stderr
