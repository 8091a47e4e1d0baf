"""Data directories of Apache Kafka, carried on in place by Ottla, and taken back by Apache Kafka.

  compat/directories/run                     every case: Kafka 4.3.1, 4.0.2 and 3.9.1, clean stops and kill -9
  compat/directories/run --quick             there and back with Kafka 4.3.1, after kill -9 of each
  compat/directories/run --case 3.9.1        one case
  compat/directories/run --port 26192        clients' port (the controller takes the next one)

Each case starts one broker after the other on one directory. Each must show what the one before it showed at its end: topics
with their ids and configs, every record of every codec, transactions that were committed and aborted, the newest value of
every key of a compacted topic, where topics begin whose records were deleted, committed offsets; and it must know the last
batch of an idempotent producer. Then it writes more of all of it. After kill -9 of Apache Kafka the judge is Apache Kafka itself,
started on a copy of what it left. What Ottla does not know it must refuse, and touch nothing.
Ends with `N passed, N failed`.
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

SETTINGS = {
    "log.cleaner.backoff.ms": "500",
    # Where topics begin after deletions is known after a kill if it has been written down.
    "log.flush.start.offset.checkpoint.interval.ms": "500",
    "log.initial.task.delay.ms": "500",
    "log.cleaner.dedupe.buffer.size": "10485760",
    "offsets.topic.num.partitions": "3",
    "transaction.state.log.num.partitions": "3",
}
NEWEST = "4.3.1"


class Life:
    """One broker on the directory: `kafka` in some version, or `ottla`; and how it ends."""

    def __init__(self, kind, end="stop", version=None):
        self.kind, self.end, self.version = kind, end, version

    def __str__(self):
        return f"{self.kind} {self.version or ''}".strip()


def there_and_back(version):
    def kafka(end):
        return Life("kafka", end, version)

    return [kafka("stop"), Life("ottla"), kafka("kill"), Life("ottla", "kill"), kafka("stop"), Life("ottla")]


CASES = {version: there_and_back(version) for version in (NEWEST, "4.0.2", "3.9.1")}
QUICK = [Life("kafka", "kill"), Life("ottla", "kill"), Life("kafka", "kill")]


def client(*arguments):
    """Runs DirectoryClient; its lines."""
    line = [*javatools.jvm(), "DirectoryClient", *map(str, arguments)]
    done = subprocess.run(line, capture_output=True, text=True, encoding="utf-8", timeout=300)
    if done.returncode:
        raise AssertionError(f"DirectoryClient {arguments[0]}: {done.stderr[-1500:]}")
    return sorted(done.stdout.splitlines())


class Sequence:
    """An idempotent producer that lives longer than its brokers."""

    def __init__(self):
        self.id, self.next, self.last = None, 0, None

    def go_on(self, address):
        """The last batch of the last life is known still, and the next follows it."""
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
                        f"the last batch was at offset {offset}, its repetition gets (error, offset) {found}"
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


def live(life, folder, port, number, count, expected, sequence):
    """One life: shows what is expected, writes more (unless `count` is 0), ends. What the next one must show."""
    it = broker.Broker(life.kind, folder, port, SETTINGS, version=life.version)
    it.start()
    try:
        if expected is not None:
            found = client("read", it.address)
            if found != expected:
                gone = [f"  - {line}" for line in expected if line not in found]
                new = [f"  + {line}" for line in found if line not in expected]
                raise AssertionError(
                    f"{life} shows something else than the broker before it:\n" + "\n".join((gone + new)[:20])
                )
        if count:
            client("write", it.address, number, count)
        sequence.go_on(it.address)
        facts = client("read", it.address) if count else expected
        if life.end == "kill" and count:
            time.sleep(2.5)
    finally:
        getattr(it, life.end)()
    print(
        f"    {str(life):12} {life.end}  ready after {it.ready_seconds * 1000:6.0f} ms, {len(facts)} facts",
        flush=True,
    )
    return facts


def judge(life, folder, port):
    """What Apache Kafka shows when it is started again after its kill: on a copy, which goes."""
    with tempfile.TemporaryDirectory(prefix="ottla-directories-copy-") as copy:
        shutil.copytree(os.path.join(folder, "data"), os.path.join(copy, "data"))
        it = broker.Broker("kafka", copy, port, SETTINGS, version=life.version).start()
        try:
            return client("read", it.address)
        finally:
            it.kill()


@pytest.fixture(scope="module")
def port(options):
    return options.port or broker.free_port()


@pytest.mark.parametrize(
    ("lives", "count", "judges"),
    [
        compat_tier(QUICK, 1000, False, id="quick"),
        *(full_tier(lives, 4000, True, id=name) for name, lives in CASES.items()),
    ],
)
def test_next_broker_finds_same_data(lives, count, judges, port, work_dir):
    """Each broker except the last writes `count` records per topic."""
    facts, sequence = None, Sequence()
    for number, life in enumerate(lives):
        is_last = number + 1 == len(lives)
        facts = live(life, work_dir, port, number, 0 if is_last else count, facts, sequence)
        if judges and (life.kind, life.end) == ("kafka", "kill") and not is_last:
            facts = judge(life, work_dir, port)


def digest(folder):
    """Every file's name, size, time and content, but the lock's."""
    found = hashlib.sha256()
    for root, folders, files in os.walk(folder):
        folders.sort()
        for name in sorted(files):
            path = os.path.join(root, name)
            if name != ".lock":
                found.update(f"{path} {os.stat(path).st_mtime_ns}\n".encode())
                with open(path, "rb") as file:
                    found.update(file.read())
    return found.hexdigest()


def assert_rejected(folder, port, reason):
    """Asserts that Ottla does not start on the directory, reports `reason`, and modifies no file."""
    before = digest(os.path.join(folder, "data"))
    with pytest.raises(broker.StartFailed) as failure:
        broker.Broker("ottla", folder, port, SETTINGS).start().kill()
    assert reason in str(failure.value)
    assert digest(os.path.join(folder, "data")) == before, "the directory was modified"


@pytest.mark.full
def test_newer_metadata_version_is_rejected(port, work_dir):
    settings = {"unstable.feature.versions.enable": "true"}
    broker.Broker("kafka", work_dir, port, settings, release="4.4-IV0").start().stop()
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
