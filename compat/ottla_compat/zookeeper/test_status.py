"""`ottla migrate status` and `roll` on a cluster with ZooKeeper, before and after its takeover."""

import json

import pytest

from ottla_compat.tiers import both_tiers, full_tier


@pytest.mark.ottla_only
@pytest.mark.parametrize("version", [both_tiers("2.8.2"), full_tier("2.4.1"), full_tier("3.9.1")])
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

    cluster.stop()
    assignment = {"version": 1, "partitions": {"0": [node.node_id, 7]}}
    cluster.chroot.write("/brokers/topics/shared", json.dumps(assignment).encode())
    cluster.start_as("ottla")
    status = json.loads(migrate("status", "--json").stdout)
    assert status["back_to_zookeeper"] == {"is_possible": True, "brokers_not_started": [7]}
    assert not status["back_to_kraft"]["is_possible"]
    assert "is not finalized" in refusal("kafka")
