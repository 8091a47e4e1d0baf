"""On three nodes, each committed record gets one row, and no aborted record any, under these faults:

* The writer's node is killed, or is paused until another node has written the table.
* The same happens while its commit is in flight. The commit arrives at once, or after the next writer's.
* A commit takes effect, but its response is lost or is a server error.
* A commit gets a server error, and takes effect never, or only just before its repetition.

A proxy causes the faults of commits. It is in front of the catalog, or without one of the S3 server.
"""

import os
import queue
import random
import threading
import time

import pytest

from ottla_compat.lib import cluster, wire
from ottla_compat.tables.node import TIMEOUT_S, TOPIC_CONFIGS, until
from ottla_compat.tables.proxy import Proxy, error_response
from ottla_compat.tables.transactions import PARTITION_COUNT, Transactions
from ottla_compat.tiers import compat_tier, full_tier

pytestmark = pytest.mark.ottla_only

TOPIC = "orders"
# Each round has every fault once. The variable gives the long form another number.
LONG_ROUND_COUNT = int(os.environ.get("OTTLA_TABLE_ROUNDS", 8))
CONFIGS = {
    "transaction.state.log.num.partitions": "1",
    "offsets.topic.num.partitions": "1",
    "min.insync.replicas": "2",
}


@pytest.mark.parametrize(
    ("lake_kind", "round_count"),
    [
        compat_tier("catalog-directory", 1, id="short"),
        full_tier("catalog-s3", LONG_ROUND_COUNT, id="catalog-s3"),
        full_tier("s3", LONG_ROUND_COUNT, id="s3"),
        full_tier("directory", LONG_ROUND_COUNT, id="directory"),
    ],
)
def test_each_committed_record_has_one_row(lake_kind, round_count, new_lake, work_dir, options):
    lake = new_lake(lake_kind)
    dice = random.Random(options.seed)
    members = [("ottla", cluster.BOTH_ROLES)] * 3

    with (
        Proxy(lake.catalog_url or lake.s3_url or "") as proxy,
        cluster.Cluster(work_dir, members, CONFIGS | lake.configs(proxy.url)) as nodes,
    ):
        assert nodes.start() is not None
        faults = Faults(nodes, lake, proxy, dice)

        configs = TOPIC_CONFIGS | {"ottla.iceberg.mode": "bytes", "ottla.iceberg.snapshot.count": "20"}
        with wire.Connection(nodes.brokers[0].address, TIMEOUT_S) as connection:
            error, message = wire.create_topic(connection, TOPIC, PARTITION_COUNT, configs, replication=3)
            assert error == wire.NONE, message

        with Transactions(nodes.addresses, TOPIC, options.seed) as transactions:
            faults.wait_for_progress()
            for _ in range(round_count):
                for fault in dice.sample(faults.all(), len(faults.all())):
                    began = time.monotonic()
                    fault()
                    faults.wait_for_progress()
                    print(f"{fault.__name__}: {time.monotonic() - began:.1f} s", flush=True)

            transactions.finish(lake, nodes.brokers)

    # No writer may have deleted a file that the table still uses.
    table = lake.load(TOPIC)
    files = lake.file_sizes(TOPIC)
    for snapshot in table.snapshots():
        assert all(manifest.manifest_path in files for manifest in snapshot.manifests(table.io))


class Faults:
    def __init__(self, nodes, lake, proxy, dice):
        self._nodes = nodes
        self._lake = lake
        self._proxy = proxy
        self._dice = dice
        # The functions that handle the next commits, in the place of the proxy's `forward`.
        self._handlers = queue.SimpleQueue()
        proxy.handle = self._handle

    def all(self):
        faults = [self.kill, self.pause]

        # A commit to a directory passes through no proxy.
        if self._lake.catalog or self._lake.s3_url:
            faults += [self.kill_during_commit, self.pause_before_commit, self.pause_after_commit]
            faults += [self.lose_response, self.fail_after_commit, self.fail_without_commit, self.commit_late]
        return faults

    def wait_for_progress(self):
        """Waits for two more commits. The first could be one that was in flight."""
        for _ in range(2):
            before = self._lake.row_count(TOPIC)
            self._until(lambda: self._lake.row_count(TOPIC) > before, "the table grows")

    def kill(self):
        writer = self._writer()
        time.sleep(self._dice.uniform(0, 0.3))
        writer.kill()
        self.wait_for_progress()
        writer.start()

    def pause(self):
        writer = self._writer()
        time.sleep(self._dice.uniform(0, 0.3))
        writer.pause()
        self.wait_for_progress()
        writer.resume()

    def kill_during_commit(self):
        writer = self._writer()

        def handle(request):
            writer.kill()
            self._proxy.forward(request)

        self._on_next_commit(handle)
        self.wait_for_progress()
        writer.start()

    def pause_before_commit(self):
        """The former writer's commit arrives after those of the next one."""
        writer = self._writer()

        def handle(request):
            writer.pause()
            self.wait_for_progress()
            writer.resume()
            return self._proxy.forward(request)

        self._on_next_commit(handle)

    def pause_after_commit(self):
        """The former writer learns of its success after the next writer has built on it."""
        writer = self._writer()

        def handle(request):
            writer.pause()
            response = self._proxy.forward(request)
            self.wait_for_progress()
            writer.resume()
            return response

        self._on_next_commit(handle)

    def lose_response(self):
        def handle(request):
            self._proxy.forward(request)

        self._on_next_commit(handle)

    def fail_after_commit(self):
        def handle(request):
            self._proxy.forward(request)
            return error_response(self._dice.choice([500, 502, 503, 504]), "CommitStateUnknownException")

        self._on_next_commit(handle)

    def fail_without_commit(self):
        self._on_next_commit(lambda request: error_response(503, "ServiceUnavailableException"))

    def commit_late(self):
        """The writer finds that its commit has had no effect, and then it takes effect after all."""
        delayed = []

        def delay(request):
            delayed.append(request)
            return error_response(504, "CommitStateUnknownException")

        def overtake(request):
            self._proxy.forward(delayed[0])
            return self._proxy.forward(request)

        self._on_next_commit(delay, overtake)

    def _on_next_commit(self, *handlers):
        """Gives each of the next commits to one of `handlers`, and waits until all have returned."""
        ended = threading.Semaphore(0)
        for handler in handlers:
            self._handlers.put((handler, ended))
        for _ in handlers:
            assert ended.acquire(timeout=3 * TIMEOUT_S), "timed out waiting for a commit"

    def _handle(self, request):
        is_catalog_commit = request.method == "POST" and request.target.endswith(f"/tables/{TOPIC}")
        is_file_commit = request.method == "PUT" and request.target.endswith(".metadata.json")
        if not (is_catalog_commit or is_file_commit):
            return self._proxy.forward(request)

        try:
            handler, ended = self._handlers.get_nowait()
        except queue.Empty:
            return self._proxy.forward(request)

        try:
            return handler(request)
        finally:
            ended.release()

    def _writer(self):
        """Returns the leader of partition 0, once the cluster can lose a node again."""

        def is_replicated():
            for node in self._nodes.brokers:
                for topic in (TOPIC, "__transaction_state"):
                    if any(len(isr) < 3 for _, _, isr in cluster.partitions(node.address, topic).values()):
                        return False
            return True

        self._until(is_replicated, "all replicas are in sync")
        leader, _, _ = cluster.partitions(self._nodes.brokers[0].address, TOPIC)[0]
        return self._nodes.nodes[leader]

    def _until(self, condition, what):
        until(condition, what, self._nodes.brokers)
