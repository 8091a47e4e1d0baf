"""An unchanged third-party client of version 2 of the REST Proxy's API: `kafka-bridge-client`."""

import json
import os
import subprocess

import pytest

from ottla_compat.lib import clients

pytestmark = [pytest.mark.compat, pytest.mark.ottla_only]

REQUIREMENTS = os.path.join(os.path.dirname(os.path.abspath(__file__)), "bridge-requirements.txt")
PROGRAM = """
import ast, sys
from kafka_bridge_client import KafkaBridgeProducer

KafkaBridgeProducer(sys.argv[1], timeout=60).sends(**ast.literal_eval(sys.stdin.read()))
"""


@pytest.fixture(scope="module")
def send(node):
    """A function that passes its arguments to the client, and returns the client's exception or None."""
    python = clients.python()

    def install(directory):
        options = ["--quiet", "--no-compile", "--disable-pip-version-check", "--target", directory]
        clients.run(python, "-m", "pip", "install", *options, "-r", REQUIREMENTS)

    environment = {"PYTHONPATH": clients.once("kafka-bridge-client", [REQUIREMENTS], install)}

    def call(**arguments):
        command = [python, "-c", PROGRAM, f"http://{node.rest}"]
        done = subprocess.run(command, input=repr(arguments), env=environment, capture_output=True, text=True)
        return done.stderr.splitlines()[-1] if done.returncode else None

    return call


def test_json_and_binary_records_arrive(node, send):
    node.create_topic("bridge")
    value = {"room": "Küche", "celsius": 21.5}
    assert send(topic="bridge", records=[{"key": "a", "value": value}]) is None
    assert send(topic="bridge", records=[{"key": "b", "value": b"<?>"}], binary=True) is None

    compact = json.dumps(value, separators=(",", ":"))
    assert node.run("consume", "bridge", "--print", "key") == f'"a"\t{compact}\nb\t<?>\n'


def test_client_recognizes_the_errors(node, send):
    node.create_topic("bridge-small", configs={"max.message.bytes": "1000"})
    records = [{"key": None, "value": "x" * 1000}]
    assert "ValidationError" in send(topic="bridge-small", records=records)
    assert "TopicNotFoundError" in send(topic="bridge-missing", records=records)
