"""A node serves what the import makes of unusual znodes."""

import contextlib
import glob

import pytest

from ottla_compat.lib import cluster, wire
from ottla_compat.zookeeper import sample
from ottla_compat.zookeeper.client import TIMEOUT_S, Client

pytestmark = [pytest.mark.full, pytest.mark.ottla_only]

TOPIC = f"/brokers/topics/{sample.TOPIC}"
# The sample's broker, and one that never starts.
PRESENT, ABSENT = sample.NODE_ID, 2


def test_only_in_sync_replica_leads_while_other_broker_is_absent(sample_cluster):
    taken = sample_cluster(configs={"replica.lag.time.max.ms": 1000})
    both = [ABSENT, PRESENT]
    taken.chroot.write(TOPIC, taken.chroot.read_json(TOPIC) | {"partitions": dict.fromkeys("012", both)})
    for index, isr in enumerate([both, [ABSENT], []]):
        path = f"{TOPIC}/partitions/{index}/state"
        taken.chroot.write(path, taken.chroot.read_json(path) | {"leader": ABSENT, "isr": isr})
    taken.start_as("ottla")

    with contextlib.closing(Client(taken)) as client:

        def states():
            partitions = [client.partitions()[sample.TOPIC, index] for index in range(3)]
            return [(it["LeaderId"], it["IsrNodes"], it["OfflineReplicas"]) for it in partitions]

        assert client.produce(sample.TOPIC, 0, wire.batch([b"new"])) == len(sample.VALUES)
        expected = [(PRESENT, [PRESENT], [ABSENT]), (-1, [ABSENT], [ABSENT]), (-1, [], [ABSENT])]
        assert cluster.wait(lambda: states() == expected, TIMEOUT_S) is not None, states()
    assert sample.read_values(taken.node.address, 0) == [*sample.VALUES, b"new"]


def test_topic_with_tiny_segments_rolls_them_and_can_be_altered(sample_cluster):
    taken = sample_cluster()
    configs = sample.TOPIC_CONFIGS | {"segment.bytes": "1000", "message.format.version": "2.8"}
    taken.chroot.write(f"/config/topics/{sample.TOPIC}", {"version": 1, "config": configs})
    taken.start_as("ottla")

    with contextlib.closing(Client(taken)) as client:
        change = {"Name": "flush.ms", "Value": "5"}
        resource = {"ResourceType": 2, "ResourceName": sample.TOPIC, "Configs": [change]}
        client.call(client.any_node, "IncrementalAlterConfigs", Resources=[resource])
        for _ in range(3):
            client.produce(sample.TOPIC, 0, wire.batch([b"x" * 900]))
    assert len(glob.glob(f"{taken.node.data}/{sample.TOPIC}-0/*.log")) == 4
