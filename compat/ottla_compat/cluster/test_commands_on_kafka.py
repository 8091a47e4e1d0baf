"""The administrative commands of `ottla` against two nodes of Apache Kafka."""

import subprocess

import pytest

from ottla_compat.lib import cluster, paths

# Each step is a command, its exit code, and a part of its output.
STEPS = [
    ("cluster", 1, "__consumer_offsets cannot be created"),
    ("cluster quorum", 0, "observer"),
    ("cluster quorum add-voter 2", 0, "the quorum of 1,2"),
    ("cluster quorum remove-voter 2", 0, "the quorum of 1 "),
    ("broker list", 0, " up "),
    ("broker alter --all --set message.max.bytes=2000000", 0, "altered all brokers"),
    ("broker alter 2 --set log.retention.ms=1d", 0, "altered broker 2"),
    ("broker alter 2 --log-level kafka.log.LogManager=trace", 0, "altered broker 2"),
    ("broker describe --all", 0, "2000000"),
    ("broker describe 2", 0, "86400000 (1 d)"),
    ("broker describe 2 --log-levels --json", 0, '"kafka.log.LogManager":"TRACE"'),
    ("broker alter 1 --set broker.rack=a", 1, "read-only"),
    ("topic create orders --replica-assignment 1,1", 0, "created"),
    ("produce orders --partition 0", 0, "3 records"),
    ("topic list orders", 0, " 85 B"),
    ("topic alter orders --replication-factor 2 --bandwidth 50MB", 0, "altered topic orders"),
    ("cluster rebalance", 0, "lead 1/1"),
    ("cluster elect-leaders", 0, "nothing to do"),
    ("cluster reassignments", 0, "no reassignments"),
    ("topic delete-records orders:0 --before-offset 2", 0, "deleted 2 offsets"),
    ("cluster drain 2", 1, "--replicas 1"),
    ("cluster drain 2 --replicas 1", 0, "broker 2 is empty"),
    ("cluster uncordon 2", 0, "is uncordoned"),
    ("cluster downgrade --feature group.version=0 --dry-run", 0, "would downgrade group.version from 1"),
    ("cluster downgrade --feature group.version=0", 0, "downgraded group.version from 1"),
    ("cluster upgrade --feature group.version=1", 0, "upgraded group.version from 0"),
]


def run_step(address, line, code, fragment):
    """Repeats a command until its result is as expected, because brokers apply changes asynchronously."""
    command = [paths.ottla_binary(), *line.split(), "-b", address]
    results = []

    def is_as_expected():
        done = subprocess.run(command, input="a\nb\nc\n", capture_output=True, text=True, timeout=120)
        results.append(done)
        return done.returncode == code and fragment in done.stdout + done.stderr

    assert cluster.wait(is_as_expected) is not None, (results[0], results[-1])


@pytest.mark.full
@pytest.mark.ottla_only
def test_administrative_commands_work_on_kafka(work_dir):
    members = [("kafka", cluster.BOTH_ROLES)] * 2
    configs = {"offsets.topic.replication.factor": 3}
    with cluster.Cluster(work_dir, members, configs, is_dynamic=True) as nodes:
        assert nodes.start(timeout=300) is not None
        for step in STEPS:
            run_step(nodes.addresses, *step)
