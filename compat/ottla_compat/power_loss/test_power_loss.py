"""Repeated power losses of one node with two disks. Every acknowledged write must survive.

`disks` describes the power loss, and `workloads` the writes. Some power losses follow a process crash, and
some interrupt a shutdown or the recovery from the previous loss. Each cycle of load, power loss and check
counts as one case. `--seed` selects the faults, but their effect also depends on timing.

Two controls show that the suite can fail: unsynced files are lost, and so are the records of a broker that
acknowledges them without a sync.
"""

import concurrent.futures
import contextlib
import os
import pathlib
import random
import shutil
import time

import pytest

from ottla_compat.lib import broker, cluster, messages, netns, paths, wire
from ottla_compat.power_loss import workloads
from ottla_compat.power_loss.disks import FILE_SYSTEMS, Disks, write_back
from ottla_compat.tiers import compat_tier, full_tier

CONTROL_CYCLE_COUNT_MAX = 10

# Small files and short intervals, so that power losses interrupt snapshots, checkpoints and deletions.
CONFIGS = {
    "metadata.log.max.record.bytes.between.snapshots": "10000",
    "log.initial.task.delay.ms": "0",
    "log.retention.check.interval.ms": "300",
    "log.segment.delete.delay.ms": "200",
    "log.cleaner.backoff.ms": "50",
    "log.cleaner.min.cleanable.ratio": "0.01",
    "log.cleaner.dedupe.buffer.size": "4000000",
    "log.flush.start.offset.checkpoint.interval.ms": "700",
    "replica.high.watermark.checkpoint.interval.ms": "300",
    "offsets.topic.num.partitions": "3",
    "transaction.state.log.num.partitions": "3",
}
# The small journal is trimmed several times per cycle. With the large one, most records need a replay.
JOURNAL_FILE_SIZES = (64 << 10, 1 << 20)
# With the long interval, recovery finds a checkpoint that is older than many rolls, compactions and moves.
CHECKPOINT_INTERVALS_MS = (400, 60_000)

pytestmark = pytest.mark.ottla_only
on_every_file_system = pytest.mark.parametrize("file_system", [full_tier(name) for name in FILE_SYSTEMS])


class Node(broker.Broker):
    """A broker with one log directory on each of `disks`."""

    def __init__(self, directory, port, disks, rng):
        self.disks, self.rng, self.power_loss_count = disks, rng, 0
        self.log_dirs = [os.path.join(mount_point, "data") for mount_point in disks.mount_points]
        super().__init__("ottla", directory, port, {**CONFIGS, "log.dirs": ",".join(self.log_dirs)})
        self.data = self.log_dirs[0]

    def _ottla_command(self):
        self.configs["ottla.journal.file.bytes"] = str(self.rng.choice(JOURNAL_FILE_SIZES))
        checkpoint_interval_ms = self.rng.choice(CHECKPOINT_INTERVALS_MS)
        self.configs["log.flush.offset.checkpoint.interval.ms"] = str(checkpoint_interval_ms)
        command, environment = super()._ottla_command()
        # A broker that outlived a killed pytest would keep the disks mounted.
        return [paths.need("setpriv"), "--pdeathsig=KILL", *command], environment

    def connect(self):
        return messages.Connection(self.address, timeout=workloads.TIMEOUT_S)

    def print_log_tail(self):
        print(f"end of the broker's log:\n{self._log_tail()}")

    def lose_power(self):
        assert self.process is None or self.process.poll() in (None, 0), "the broker failed"
        self.kill()
        if self.rng.random() < 0.7:
            self.disks.write_back_some(self.rng)
        self.disks.lose_power()
        self.power_loss_count += 1


@pytest.fixture
def disks(file_system, work_dir):
    with Disks(file_system, work_dir) as mounted:
        yield mounted


@pytest.fixture
def node(disks, work_dir, options):
    rng = random.Random(f"{options.seed} {disks.file_system}")
    node = Node(work_dir, options.port or broker.free_port(), disks, rng)
    try:
        yield node.start()
    finally:
        node.kill()
        node.print_log_tail()
        if options.keep:
            for index, log_dir in enumerate(node.log_dirs):
                shutil.copytree(log_dir, os.path.join(work_dir, f"data{index}"))


@on_every_file_system
def test_power_loss_discards_only_unsynced_data(disks):
    synced = b"s" * 10_000
    in_page_cache, in_disk_cache = files = [pathlib.Path(path, "file") for path in disks.mount_points]
    for path in files:
        path.write_bytes(synced)
        netns.run("sync", str(path), str(path.parent))
    for path in files:
        with path.open("r+b") as file:
            file.write(b"unsynced")
    write_back(in_disk_cache, 0, len(synced))
    disks.lose_power()
    assert in_page_cache.read_bytes() == synced
    assert in_disk_cache.read_bytes() == synced


@on_every_file_system
def test_records_acknowledged_without_sync_are_lost(node):
    records = workloads.Records(random.Random(0), node.address, {"ack.durability": "replicated"})
    with node.connect() as connection:
        records.set_up(connection)
    for _ in range(CONTROL_CYCLE_COUNT_MAX):
        with load(node, [records]):
            node.lose_power()
        node.start()
        with node.connect() as connection:
            if problems := records.check(connection):
                break
    lost = [text for text in problems if text.startswith("lost:")]
    assert lost, f"{node.power_loss_count} power losses lost no unsynced record: {problems}"
    print(f"{len(lost)} batches lost after {node.power_loss_count} power losses")


@pytest.mark.parametrize(
    ("file_system", "cycle_count"),
    [compat_tier("ext4", 20), *(full_tier(name, 50) for name in FILE_SYSTEMS)],
)
def test_acknowledged_writes_survive_power_losses(node, checks, cycle_count):
    # Each client runs in a thread, so it needs its own generator.
    def new_rng():
        return random.Random(node.rng.random())

    clients = [
        workloads.Records(new_rng(), node.address),
        workloads.Transactions(new_rng()),
        workloads.CommittedOffsets(new_rng()),
        workloads.LogStartOffsets(new_rng()),
        workloads.Topics(new_rng()),
        workloads.CompactedKeys(new_rng()),
        workloads.Moves(new_rng(), node.log_dirs),
    ]
    with node.connect() as connection:
        for client in clients:
            client.set_up(connection)
    for cycle in range(1, cycle_count + 1):
        faults = run_cycle(node, clients)
        with node.connect() as connection:
            problems = [text for client in clients for text in client.check(connection)]
        if not checks.expect_no_problem(f"cycle {cycle} ({', '.join(faults)})", "; ".join(problems[:5])):
            return
    with node.connect() as connection:
        problems = [text for client in clients for text in client.check_all(connection)]
    checks.expect_no_problem("the writes of all cycles are intact", "; ".join(problems[:5]))
    counts = ", ".join(f"{type(client).__name__} {client.acknowledged_count}" for client in clients)
    print(f"{node.disks.file_system}: {node.power_loss_count} power losses; acknowledged: {counts}")


def run_cycle(node, clients):
    """Causes a power loss under load, and starts the node again. Returns the names of the faults."""
    rng, faults = node.rng, []
    if rng.random() < 0.2:
        # The next process recovers data that is only in the page cache, and must not assume it is synced.
        faults.append("process crash")
        with load(node, clients):
            node.kill()
        node.start()
    with load(node, clients):
        if rng.random() < 0.3:
            node.process.terminate()
            if rng.random() < 0.5:
                # A clean stop removes the journal, so it must have synced every segment.
                node.process.wait(workloads.TIMEOUT_S)
            else:
                time.sleep(rng.uniform(0, 0.05))
            faults.append("interrupted shutdown" if node.process.poll() is None else "shutdown")
        faults.append("power loss")
        node.lose_power()
    while rng.random() < 0.25:
        faults.append("power loss during startup")
        node.launch()
        time.sleep(rng.uniform(0, node.ready_seconds * 1.5))
        node.lose_power()
    node.start()
    return faults


@contextlib.contextmanager
def load(node, clients):
    """Runs the clients, and enters the block a random time after each has had a write acknowledged.

    The block must end the broker's process, which ends the clients.
    """

    def run(client):
        with node.connect() as connection:
            client.run(connection)

    for client in clients:
        client.progress.clear()
    with concurrent.futures.ThreadPoolExecutor(len(clients)) as pool:
        try:
            runs = [pool.submit(run, client) for client in clients]
            seconds = cluster.wait(
                lambda: all(client.progress.is_set() or it.done() for client, it in zip(clients, runs)),
                workloads.TIMEOUT_S,
            )
            assert seconds is not None, "a client made no progress"
            time.sleep(node.rng.uniform(0.05, 1.0))
            # A client ends only with an exception, and none is expected before the fault.
            for future in runs:
                if future.done():
                    raise future.exception()
            yield
        finally:
            node.kill()
    for future in runs:
        with contextlib.suppress(OSError, wire.Closed, workloads.ErrorResponse):
            future.result()
