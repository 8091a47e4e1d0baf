"""`ottla migrate status` and `roll` on a cluster with ZooKeeper, before and after its takeover."""

import json

import pytest

from ottla_compat.lib.cluster import wait


@pytest.mark.full
@pytest.mark.ottla_only
@pytest.mark.parametrize("version", ["2.8.2", "2.4.1", "3.9.1"])
def test_status_shows_the_way_back_and_roll_refuses_the_cluster(version, sample_cluster):
    cluster = sample_cluster(version)
    node = cluster.node

    def migrate(*arguments):
        return node.ottla("migrate", *arguments, "-b", node.address)

    def refusal(target):
        done = migrate("roll", "--to", target, "--accept-downtime", "--stop", "false", "--start", "false")
        assert done.returncode == 1
        return done.stderr

    cluster.start_as("kafka")
    status = json.loads(migrate("status", "--json").stdout)
    found = [(it["state"], it["program"], it["version"]) for it in status["nodes"]]
    assert (status["mode"], found) == ("zookeeper", [("up", "kafka", version[:3])])
    assert "this cluster uses ZooKeeper" in refusal("ottla")
    assert "cannot be rolled" in migrate("roll", "--to", "ottla").stderr
    problems = json.loads(node.ottla("cluster", "--json", "-b", node.address).stdout)["problems"]
    assert "quorum_unknown" not in [it["kind"] for it in problems]

    cluster.stop()
    assignment = {"version": 1, "partitions": {"0": [node.node_id, 7]}}
    cluster.chroot.write("/brokers/topics/shared", json.dumps(assignment).encode())
    cluster.start_as("ottla")
    status = json.loads(migrate("status", "--json").stdout)
    assert status["back_to_zookeeper"] == {"is_possible": True, "brokers_not_started": [7]}
    assert not status["back_to_kraft"]["is_possible"]
    assert "is not finalized" in refusal("kafka")


@pytest.mark.ottla_only
@pytest.mark.full
def test_kafka_that_starts_after_the_takeover_is_explained(sample_cluster):
    cluster = sample_cluster()
    cluster.start_as("ottla")
    late = cluster.add_node(9).launch_as("kafka")

    def is_explained():
        done = late.ottla("migrate", "status", "-b", late.address)
        return done.returncode == 1 and "started after Ottla took the cluster over" in done.stderr

    assert wait(is_explained, 180) is not None
