"""Handover of log directories between Apache Kafka (4.4.0, 4.3.1, 4.0.2, 3.9.1) and Ottla, in place.

Each case starts a sequence of brokers on one directory, with clean shutdowns and kills. Each broker must
serve the state that its predecessor left: topic IDs and configs, records of every codec, committed and
aborted transactions, the latest values of a compacted topic, log start offsets, committed offsets, and the
last batch of an idempotent producer. It then writes more of each.

After Apache Kafka is killed, the reference is Apache Kafka restarted on a copy of the directory. Ottla must
reject a directory in an unsupported format without modifying it.
"""

import hashlib
import os
import shutil
import subprocess
import tempfile
import time

import pytest

from ottla_compat.lib import broker, javatools, wire
from ottla_compat.tiers import compat_tier, full_tier

BROKER_CONFIGS = {
    "log.cleaner.backoff.ms": "500",
    # A log start offset survives a kill only after it has been checkpointed.
    "log.flush.start.offset.checkpoint.interval.ms": "500",
    "log.initial.task.delay.ms": "500",
    "log.cleaner.dedupe.buffer.size": "10485760",
    "offsets.topic.num.partitions": "3",
    "transaction.state.log.num.partitions": "3",
    # Apache Kafka ignores these keys.
    "ottla.audit.enable": "true",
    "ottla.trash.retention.ms": "86400000",
}


class Incarnation:
    """One run of a broker on the directory: its kind, its version, and how it ends (`stop` or `kill`)."""

    def __init__(self, kind, end="stop", version=None):
        self.kind, self.end, self.version = kind, end, version

    def __str__(self):
        return f"{self.kind} {self.version or ''}".strip()


def there_and_back(version):
    def kafka(end):
        return Incarnation("kafka", end, version)

    return [
        kafka("stop"),
        Incarnation("ottla"),
        kafka("kill"),
        Incarnation("ottla", "kill"),
        kafka("stop"),
        Incarnation("ottla"),
    ]


CASES = {version: there_and_back(version) for version in ("4.4.0", "4.3.1", "4.0.2", "3.9.1")}
QUICK = [Incarnation("kafka", "kill"), Incarnation("ottla", "kill"), Incarnation("kafka", "kill")]


def client(*arguments):
    """Runs `DirectoryClient`. Returns its sorted output lines."""
    line = [*javatools.jvm(), "DirectoryClient", *map(str, arguments)]
    done = subprocess.run(line, capture_output=True, text=True, encoding="utf-8", timeout=300)
    if done.returncode:
        raise AssertionError(f"DirectoryClient {arguments[0]}: {done.stderr[-1500:]}")
    return sorted(done.stdout.splitlines())


class IdempotentProducer:
    """An idempotent producer that outlives its brokers."""

    def __init__(self):
        self.id, self.next, self.last = None, 0, None

    def resume(self, address):
        """Checks that the broker deduplicates the last batch sent to its predecessor, and sends the next
        ones.
        """
        with wire.Connection(address, timeout=60) as connection:
            if self.id is None:
                error, self.id, _ = wire.init_producer_id(connection)
                if error:
                    raise AssertionError(f"no producer id: error {error}")
            if self.last is not None:
                sequence, offset = self.last
                found = self.send(connection, sequence)
                if found != (0, offset):
                    raise AssertionError(
                        f"the last batch was at offset {offset}, but its retry returned (error, "
                        f"offset) {found}"
                    )
            for _ in range(5):
                error, offset = self.send(connection, self.next)
                if error:
                    raise AssertionError(f"sequence {self.next} of a known producer: error {error}")
                self.last, self.next = (self.next, offset), self.next + 1

    def send(self, connection, sequence):
        data = wire.batch(
            [f"sequence {sequence}".encode()], producer_id=self.id, producer_epoch=0, base_sequence=sequence
        )
        return wire.produce(connection, "codec-none", 1, data)[:2]


def run_incarnation(incarnation, directory, port, number, count, expected, sequence):
    """Runs one broker, checks `expected`, and writes `count` more records. Returns the new state."""
    node = broker.Broker(incarnation.kind, directory, port, BROKER_CONFIGS, version=incarnation.version)
    node.start()
    try:
        if expected is not None:
            found = client("read", node.address)
            if found != expected:
                gone = [f"  - {line}" for line in expected if line not in found]
                new = [f"  + {line}" for line in found if line not in expected]
                raise AssertionError(
                    f"{incarnation} serves a different state than its predecessor:\n"
                    + "\n".join((gone + new)[:20])
                )
        if count:
            client("write", node.address, number, count)
        sequence.resume(node.address)
        state = client("read", node.address) if count else expected
        if incarnation.end == "kill" and count:
            time.sleep(2.5)
    finally:
        getattr(node, incarnation.end)()
    print(
        f"    {str(incarnation):12} {incarnation.end}  ready after {node.ready_seconds * 1000:6.0f} "
        f"ms, {len(state)} items",
        flush=True,
    )
    return state


def recovered_by_kafka(incarnation, directory, port):
    """Returns the state that Apache Kafka recovers after its kill, using a copy of the directory."""
    with tempfile.TemporaryDirectory(prefix="ottla-directories-copy-") as copy:
        shutil.copytree(os.path.join(directory, "data"), os.path.join(copy, "data"))
        node = broker.Broker("kafka", copy, port, BROKER_CONFIGS, version=incarnation.version).start()
        try:
            return client("read", node.address)
        finally:
            node.kill()


@pytest.fixture(scope="module")
def port(options):
    return options.port or broker.free_port()


@pytest.mark.parametrize(
    ("incarnations", "count", "recover_with_kafka"),
    [
        compat_tier(QUICK, 1000, False, id="quick"),
        *(full_tier(incarnations, 4000, True, id=name) for name, incarnations in CASES.items()),
    ],
)
def test_next_broker_finds_same_data(incarnations, count, recover_with_kafka, port, work_dir):
    """Each broker except the last writes `count` records per topic."""
    state, sequence = None, IdempotentProducer()
    for number, incarnation in enumerate(incarnations):
        is_last = number + 1 == len(incarnations)
        state = run_incarnation(incarnation, work_dir, port, number, 0 if is_last else count, state, sequence)
        if recover_with_kafka and (incarnation.kind, incarnation.end) == ("kafka", "kill") and not is_last:
            state = recovered_by_kafka(incarnation, work_dir, port)


def digest(directory):
    """Returns a hash of the name, modification time and content of every file except `.lock`."""
    found = hashlib.sha256()
    for root, directories, files in os.walk(directory):
        directories.sort()
        for name in sorted(files):
            path = os.path.join(root, name)
            if name != ".lock":
                found.update(f"{path} {os.stat(path).st_mtime_ns}\n".encode())
                with open(path, "rb") as file:
                    found.update(file.read())
    return found.hexdigest()


def assert_rejected(directory, port, reason):
    """Asserts that Ottla does not start on the directory, reports `reason`, and modifies no file."""
    before = digest(os.path.join(directory, "data"))
    with pytest.raises(broker.StartFailed) as failure:
        broker.Broker("ottla", directory, port, BROKER_CONFIGS).start().kill()
    assert reason in str(failure.value)
    assert digest(os.path.join(directory, "data")) == before, "the directory was modified"


@pytest.mark.full
def test_newer_metadata_version_is_rejected(port, work_dir):
    configs = {"unstable.feature.versions.enable": "true"}
    broker.Broker("kafka", work_dir, port, configs, version="4.4.0", release="4.5-IV0").start().stop()
    assert_rejected(work_dir, port, "metadata.version")


@pytest.mark.compat
@pytest.mark.full
def test_zookeeper_directory_is_rejected(port, work_dir):
    data = os.path.join(work_dir, "data")
    os.makedirs(os.path.join(data, "orders-0"))
    with open(os.path.join(data, "meta.properties"), "w") as file:
        file.write("version=0\nbroker.id=1\ncluster.id=abcdefghijklmnopqrstuv\n")
    with open(os.path.join(data, "orders-0", "00000000000000000000.log"), "wb") as file:
        file.write(wire.batch([b"old"]))
    assert_rejected(work_dir, port, "ZooKeeper")
