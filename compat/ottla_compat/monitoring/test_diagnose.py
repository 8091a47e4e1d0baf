"""`ottla diagnose` against Apache Kafka, whose nodes report no findings."""

import subprocess

import pytest

from ottla_compat.lib import broker, paths

pytestmark = [pytest.mark.compat, pytest.mark.ottla_only]


def test_diagnose_names_apache_kafka_instead_of_claiming_health(work_dir):
    kafka = broker.Broker("kafka", work_dir, broker.free_port()).start()
    try:
        command = [paths.ottla_binary(), "diagnose", "--bootstrap-server", kafka.address]
        result = subprocess.run(command, capture_output=True, text=True, timeout=60, check=False)
    finally:
        kafka.stop()
    assert (result.returncode, result.stdout) == (1, "")
    assert "the cluster runs Apache Kafka" in result.stderr
