"""A table tells a new replica of a compacted log, which lacks an epoch, from a log that has lost records."""

import json
import subprocess

import confluent_kafka
import pytest

from ottla_compat.lib import cluster, paths
from ottla_compat.tables.node import TIMEOUT_S, TOPIC_CONFIGS, committed_records, until

pytestmark = [pytest.mark.full, pytest.mark.ottla_only]

TOPIC = "orders"
CONFIGS = {"log.cleaner.backoff.ms": "200", "offsets.topic.num.partitions": "1"}


class Site:
    """Three nodes, and the one partition of `TOPIC`."""

    def __init__(self, nodes, lake):
        self.nodes = nodes
        self.lake = lake
        self._producer = confluent_kafka.Producer({"bootstrap.servers": nodes.addresses, "log_level": 0})

    def run(self, *arguments, check=True):
        command = [paths.ottla_binary(), *arguments, "--bootstrap-server", self.nodes.addresses]
        return subprocess.run(command, capture_output=True, text=True, timeout=TIMEOUT_S, check=check).stdout

    def create_table(self, replicas, configs):
        settings = [f"--set={key}={value}" for key, value in (TOPIC_CONFIGS | configs).items()]
        self.run("topic", "create", TOPIC, "--partitions=1", f"--replication-factor={len(replicas)}")
        self.move(replicas)
        self.run("topic", "alter", TOPIC, *settings, "--set=ottla.iceberg.mode=bytes")

    def move(self, replicas):
        self.run("cluster", "move", f"{TOPIC}:0", "--to", ",".join(map(str, replicas)))
        self.until(lambda: sorted(self.partition()[2]) == sorted(replicas), "the replicas are in sync")

    def partition(self):
        """Returns the leader, the replicas and the ISR, as node 1 knows them."""
        return cluster.partitions(self.nodes.nodes[1].address, TOPIC)[0]

    def produce(self, *keys):
        for key in keys:
            self._producer.produce(TOPIC, b"value", key)
            assert self._producer.flush(TIMEOUT_S) == 0

    def wait_for_rows(self, count):
        self.until(lambda: self.lake.row_count(TOPIC) >= count, f"the table has {count} rows")

    def keys(self):
        return sorted(row["kafka_key"].decode() for row in self.lake.rows(TOPIC))

    def stop_cause(self):
        tables = json.loads(self.run("table", "status", TOPIC, "--json", check=False) or "{}").get("tables")
        return tables and (tables[0].get("stop") or {}).get("cause")

    def until(self, condition, what):
        until(condition, what, self.nodes.brokers)


@pytest.fixture
def site(new_lake, work_dir):
    lake = new_lake("directory")
    with cluster.Cluster(work_dir, [("ottla", cluster.BOTH_ROLES)] * 3, CONFIGS | lake.configs()) as nodes:
        assert nodes.start() is not None
        yield Site(nodes, lake)


def test_table_continues_on_a_replica_that_has_never_seen_its_last_epoch(site):
    site.create_table([2], {"cleanup.policy": "compact", "segment.ms": "1", "min.cleanable.dirty.ratio": "0"})
    site.produce("first")

    # Each move begins an epoch. The table ends in one whose only record is replaced later.
    site.move([1])
    site.produce("replaced")
    site.wait_for_rows(2)
    site.run("table", "stop", TOPIC)

    site.move([2])
    site.produce("replaced", "second", "third")

    def is_compacted():
        return all(record.offset != 1 for record in committed_records(site.nodes.addresses, TOPIC))

    site.until(is_compacted, "compaction has removed the table's last record")
    site.move([3])
    site.run("topic", "alter", TOPIC, "--set=ottla.iceberg.mode=bytes")

    site.wait_for_rows(5)
    assert site.keys() == ["first", "replaced", "replaced", "second", "third"]


def test_unclean_election_stops_the_table_until_it_is_reread(site):
    site.create_table([2, 3], {"unclean.leader.election.enable": "true", "min.insync.replicas": "1"})
    ahead, behind = site.nodes.nodes[2], site.nodes.nodes[3]
    site.produce("kept")

    behind.stop()
    site.produce("lost", "lost")
    site.wait_for_rows(3)

    ahead.kill()
    behind.start()
    site.until(lambda: site.partition()[0] == 3, "the replica that is behind leads")
    site.produce("new", "new", "new")
    site.until(lambda: site.stop_cause() == "truncated", "the table has stopped")

    site.run("table", "resume", TOPIC, "--reread")
    site.wait_for_rows(7)
    assert site.keys() == ["kept", "kept", "lost", "lost", "new", "new", "new"]
