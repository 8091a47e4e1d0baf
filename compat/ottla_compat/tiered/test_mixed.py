"""A tiered partition moves from Apache Kafka to Ottla and back, within one cluster.

Each new follower must start from the remote tier, with the leader epochs and the producer snapshot that the
other kind uploaded. It then becomes the only replica, and must serve the whole history.

A follower of Apache Kafka 4.3.1 deletes the producer snapshot right after downloading it, from either kind of
leader, and so forgets the producers that have no local batch. Kafka's dump tool therefore judges
these snapshots.
"""

import glob
import os
import re
import tempfile

import pytest

from ottla_compat.lib import cluster, javatools, wire
from ottla_compat.tiered.bucket import Bucket
from ottla_compat.tiered.topic import (
    EARLIEST_LOCAL,
    EARLIEST_PENDING_UPLOAD,
    RECORDS_PER_BATCH,
    TIERED,
    TIMEOUT_S,
    Producer,
    Topic,
    write_transactions,
)

OUT_OF_ORDER_SEQUENCE_NUMBER, OFFSET_MOVED_TO_TIERED_STORAGE = 45, 109
DUMP_TOOL = "org.apache.kafka.tools.DumpLogSegments"


def base_offsets(node, topic):
    """Returns the base offsets of a replica's local segments."""
    files = glob.glob(os.path.join(node.data, f"{topic.name}-0", "*.log"))
    return sorted(int(os.path.basename(path)[:20]) for path in files)


def reassign(topic, nodes):
    """Returns the seconds until `nodes` are the replicas, in sync and led by the first, or `None`."""
    ids = [node.node_id for node in nodes]
    partitions = [{"PartitionIndex": 0, "Replicas": ids}]
    topic.retry(
        "AlterPartitionReassignments",
        0,
        lambda response: response["Responses"][0]["Partitions"][0],
        Topics=[{"Name": topic.name, "Partitions": partitions}],
    )

    def is_done():
        leader, replicas, isr = cluster.partitions(nodes[0].address, topic.name)[0]
        return (leader, replicas, sorted(isr)) == (ids[0], ids, sorted(ids))

    return cluster.wait(is_done, TIMEOUT_S)


def check_producer(checks, name, producer, offset, batch):
    """Checks that the leader has the state of a producer whose last batch is only in the remote tier."""
    topic, sequence = producer.topic, producer.sequence + RECORDS_PER_BATCH
    found = topic.produce(batch)
    checks.expect(f"{name}: deduplicates the producer's last batch", found == (wire.NONE, offset), found)
    gap = wire.batch([b"gap"], producer_id=producer.id, producer_epoch=producer.epoch, base_sequence=sequence)
    error, _ = topic.produce(gap)
    checks.expect(f"{name}: rejects a gap in its sequence", error == OUT_OF_ORDER_SEQUENCE_NUMBER, error)


def check_snapshot(checks, name, bucket, producer, offset):
    """Checks that Apache Kafka finds the producer in the uploaded snapshot at `offset`."""
    with tempfile.TemporaryDirectory() as directory:
        path = os.path.join(directory, f"{offset:020}.snapshot")
        with open(path, "wb") as file:
            file.write(bucket.producer_snapshot(producer.topic.name, offset))
        dump = javatools.run_in_own_jvm(DUMP_TOOL, "--files", path, timeout=TIMEOUT_S)
    found = re.search(rf"producerId: {producer.id} .* lastSequence: {producer.sequence - 1} ", dump["stdout"])
    checks.expect(f"{name}: the uploaded snapshot has the producer's last batch", found, dump)


def move(checks, bucket, topic, producer, leader, follower, skips_tiered_records):
    name = f"{follower.kind} after {leader.kind}"
    assert topic.alter({"local.retention.bytes": "1"})[0] == wire.NONE
    last_offset, last_batch = producer.send()
    write_transactions(topic)

    def has_only_active_segment():
        return [topic.offset(EARLIEST_LOCAL)] == base_offsets(leader, topic)

    assert cluster.wait(has_only_active_segment, TIMEOUT_S) is not None
    # The next segments stay on both tiers, so that the two possible starts of a follower differ.
    assert topic.alter({"local.retention.bytes": None})[0] == wire.NONE
    topic.fill()
    active = base_offsets(leader, topic)[-1]
    assert cluster.wait(lambda: topic.offset(EARLIEST_PENDING_UPLOAD) == active, TIMEOUT_S) is not None
    local_start = topic.offset(EARLIEST_LOCAL)
    assert last_offset < local_start < active

    assert checks.expect(f"{name}: joins the ISR", reassign(topic, [leader, follower]))
    start, found = active if skips_tiered_records else local_start, base_offsets(follower, topic)
    checks.expect(f"{name}: its log starts at offset {start}", found[0] == start, found)
    error = topic.fetch(0, replica=follower.node_id)["ErrorCode"]
    checks.expect(f"{name}: gets error 109 for offset 0", error == OFFSET_MOVED_TO_TIERED_STORAGE, error)

    assert checks.expect(f"{name}: becomes the only replica", reassign(topic, [follower]))
    topic.address = follower.address
    topic.check(checks, name)
    if follower.kind == "kafka":
        check_snapshot(checks, name, bucket, producer, start)
    else:
        check_producer(checks, name, producer, last_offset, last_batch)
    producer.send()


@pytest.mark.full
@pytest.mark.parametrize("skips_tiered_records", [False, True], ids=["earliest-local", "kip-1023"])
def test_new_follower_starts_from_remote_tier(skips_tiered_records, checks, options, work_dir):
    bucket, members = Bucket(work_dir), [(options.kind, cluster.BOTH_ROLES), ("kafka", "broker")]
    with cluster.Cluster(work_dir, members, first_port=options.port) as nodes:
        for node in nodes.brokers:
            node.configs = bucket.configs(node.kind) | {
                "follower.fetch.last.tiered.offset.enable": str(skips_tiered_records).lower(),
                "rlmm.config.remote.log.metadata.topic.replication.factor": "2",
                "transaction.state.log.replication.factor": "1",
                "transaction.state.log.min.isr": "1",
            }
        assert nodes.start() is not None
        tested, kafka = nodes.brokers
        topic = Topic(kafka.address, "moved")
        assert topic.create(TIERED, kafka.node_id)[0] == wire.NONE
        producer = Producer(topic)
        for leader, follower in ((kafka, tested), (tested, kafka), (kafka, tested)):
            move(checks, bucket, topic, producer, leader, follower, skips_tiered_records)
