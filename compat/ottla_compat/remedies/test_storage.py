"""The remedies of the findings about disks, remote storage, schemas and mirrors. The disks need root."""

import glob
import json
import os
import shutil

import pytest

from ottla_compat.disk_faults.test_disk_faults import MIB, Disk
from ottla_compat.remedies.incident import until

pytestmark = [pytest.mark.full, pytest.mark.ottla_only]

RECORD = "x" * 99_999 + "\n"
FAST_RETENTION = {
    "log.initial.task.delay.ms": 0,
    "log.retention.check.interval.ms": 500,
    "log.segment.delete.delay.ms": 0,
}


@pytest.fixture
def start_on_small_disk(cluster, work_dir):
    """A function that starts a node on 100 MiB, with the topics `big` and `small`."""
    disk = Disk(os.path.join(work_dir, "disk"), 100 * MIB)

    def start(configs):
        cluster.add({"ottla.disk.warning.percent": 85, **configs}, data=os.path.join(disk.path, "data"))
        cluster.run("topic create big small --partitions 1 --config message.timestamp.type=LogAppendTime")
        cluster.run("produce small", RECORD)

    yield start
    cluster.close()
    disk.close()


def free_space(cluster, finding):
    assert "the largest topics are big (" in finding["evidence"][1]
    cluster.follow(finding, "topic alter big", AGE="2s")
    cluster.expect_gone(finding)


def test_almost_full_disk_gets_space(cluster, start_on_small_disk):
    start_on_small_disk(FAST_RETENTION)
    cluster.run("produce big", RECORD * 900)
    finding = cluster.finding("disk_almost_full")
    assert "disk_almost_full" in cluster.attempt("cluster").stdout
    free_space(cluster, finding)


def test_full_disk_gets_space_without_waiting_for_the_retention_check(cluster, start_on_small_disk):
    start_on_small_disk({})
    assert cluster.attempt("produce big --timeout 5", RECORD * 1100).returncode == 1
    free_space(cluster, cluster.finding("disk_full"))
    cluster.run("produce small", RECORD)


def test_filling_disk_levels_off(cluster, start_on_small_disk):
    start_on_small_disk(FAST_RETENTION | {"log.segment.bytes": MIB})
    with cluster.load("big", 500_000):
        free_space(cluster, cluster.finding("disk_filling"))


def test_stray_replica_is_removed(cluster):
    node = cluster.add()
    cluster.run("topic create orders --partitions 1")
    cluster.run("produce orders", "a\n")
    node.stop()
    shutil.copytree(f"{node.data}/orders-0", f"{node.data}/old-0.{'1' * 32}-stray")
    node.start()
    finding = cluster.finding("stray_replica")
    node.stop()
    cluster.follow(finding, "doctor", DIR=node.data)
    node.start()
    cluster.expect_gone(finding)


def start_tiered(cluster):
    """Starts a node with the tiered topic `orders`. Returns it, and a function that lists the objects."""
    store = os.path.join(cluster.directory, "store")
    os.mkdir(store)
    configs = {
        "ottla.remote.storage.url": f"file://{store}",
        "ottla.remote.backup.interval.ms": 200,
        "remote.log.manager.task.interval.ms": 200,
        "rlmm.config.remote.log.metadata.topic.num.partitions": 2,
    }
    node = cluster.add(FAST_RETENTION | configs)
    cluster.run(
        f"topic create orders -p 1 -c remote.storage.enable=true -c segment.bytes={MIB} "
        "-c local.retention.bytes=1"
    )
    return node, lambda: sorted(glob.glob(f"{store}/**/orders*/0/*.log", recursive=True))


def upload(cluster, objects):
    """Produces until two more segments are only in the store."""
    count = len(objects())
    cluster.run("produce orders", RECORD * 25)
    local = f"{cluster.nodes[0].data}/orders-0/*.log"
    until("the segments are remote", lambda: len(objects()) >= count + 2 and len(glob.glob(local)) == 1)


def test_records_of_a_missing_object_are_given_up(cluster):
    _, objects = start_tiered(cluster)
    upload(cluster, objects)
    os.remove(objects()[0])
    assert cluster.attempt("consume orders").returncode == 1
    finding = cluster.finding("corrupt_remote_log")
    intact = int(os.path.basename(objects()[0])[:20])
    cluster.follow(finding, "topic delete-records", TOPIC="orders", N=0, OFFSET=intact)
    cluster.expect_gone(finding)
    cluster.run("consume orders")


@pytest.mark.parametrize("command", ["remote adopt", "remote delete"])
def test_segments_that_a_backup_lacks_are_adopted_or_deleted(cluster, command):
    node, objects = start_tiered(cluster)
    upload(cluster, objects)
    node.stop()
    shutil.copytree(node.data, f"{node.data}.backup")
    node.start()
    upload(cluster, objects)
    node.kill()
    shutil.rmtree(node.data)
    shutil.copytree(f"{node.data}.backup", node.data)
    cluster.run(f"storage recover-quorum --data-dir {node.data}")
    node.start()
    foreign = cluster.finding("foreign_prefix")
    # Without an adoption, the claim needs the flag, and leaves the segments unknown.
    cluster.run("remote claim --force")
    cluster.expect_gone(foreign)
    finding = cluster.finding("unknown_remote_segments")
    cluster.follow(finding, command, TOPIC="orders")
    cluster.expect_gone(finding)


def test_new_cluster_restores_the_prefix_of_a_lost_one(cluster, source):
    lost, objects = start_tiered(source)
    upload(source, objects)
    url = lost.configs["ottla.remote.storage.url"]
    until("the topic is in a backup", lambda: source.json(f"restore {url} --dry-run").get("topics"))
    lost.kill()
    cluster.add(lost.configs | {"ottla.remote.storage.restore.enable": "true"})
    finding = cluster.finding("foreign_prefix")
    cluster.follow(finding, "restore", URL=url)
    cluster.expect_gone(finding)
    assert cluster.run("consume orders --count 1") == RECORD


def register(cluster, number):
    fields = [{"name": f"field_{number}_{index}", "type": "int", "default": 0} for index in range(50)]
    schema = json.dumps({"type": "record", "name": "Order", "fields": fields})
    return cluster.attempt("schema register orders-value - --type avro", schema).returncode == 0


def test_registry_gets_a_compacted_topic(cluster):
    cluster.start().run("topic create _schemas --partitions 1")
    assert not register(cluster, 2)
    finding = cluster.finding("registry_topic_invalid")
    cluster.follow(finding, "topic alter")
    cluster.expect_gone(finding)
    assert register(cluster, 2)


def test_full_registry_loses_a_subject(cluster):
    cluster.start(configs={"ottla.registry.memory.max.bytes": MIB})
    assert not all(register(cluster, number) for number in range(500))
    finding = cluster.finding("registry_full")
    cluster.follow(finding, "schema delete", SUBJECT="orders-value")
    cluster.expect_gone(finding)


def start_mirror(cluster, source, options=""):
    source.start().run("topic create orders --partitions 1")
    with open(os.path.join(cluster.directory, "prod.properties"), "w") as file:
        file.write(f"bootstrap.servers={source.nodes[0].address}\nmirror.refresh.interval.ms=500\n")
    cluster.add({"ottla.mirror.config.dir": cluster.directory})
    cluster.run(f"mirror start prod --topic orders {options}")
    cluster.run("mirror status prod --wait 50s")


def test_mirror_of_a_lost_source_is_promoted(cluster, source):
    start_mirror(cluster, source)
    source.close()
    finding = cluster.finding("mirror_stalled")
    cluster.follow(finding, "mirror promote")
    cluster.expect_gone(finding)


def test_paused_mirror_is_resumed(cluster, source):
    start_mirror(cluster, source)
    cluster.run("mirror pause prod")
    source.run("produce orders", "a\n")
    finding = cluster.finding("mirror_paused", timeout=150, pause=2)
    cluster.follow(finding, "mirror resume")
    cluster.expect_gone(finding)
    assert cluster.run("consume orders") == "a\n"


def test_lagging_mirror_gets_more_bandwidth(cluster, source):
    start_mirror(cluster, source, "--throttle 10KB")
    source.run("produce orders", RECORD * 300)
    finding = cluster.finding("mirror_lagging", timeout=150, pause=2)
    cluster.follow(finding, "mirror start", BYTES="100MB")
    cluster.expect_gone(finding)
