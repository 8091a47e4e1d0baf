"""Disks that fill up, become read-only, fail or disappear under a running broker.

The tests mount tmpfs file systems, which requires root, and inject sync failures with strace. They fail if
either is unavailable. Apache Kafka is not expected to pass all of them.
"""

import glob
import json
import os
import shutil
import subprocess
import time

import pytest

from ottla_compat.lib import broker, paths, wire

MIB = 1 << 20
STORAGE_ERROR = 56
TOPIC = "faults"

pytestmark = pytest.mark.compat


class Disk:
    """A tmpfs file system of `size` bytes, or a plain directory if `size` is `None`."""

    def __init__(self, path, size):
        self.path, self.size = path, size
        os.makedirs(path, exist_ok=True)
        if size is None:
            return
        command = ["mount", "-t", "tmpfs", "-o", f"size={size}", "compat-faults", path]
        if os.geteuid() or subprocess.run(command, capture_output=True).returncode:
            raise AssertionError("cannot mount a tmpfs; this test requires root")

    def remount(self, mode):
        subprocess.run(["mount", "-o", f"remount,{mode}", self.path], check=True)

    def fill(self, leave):
        """Fills the disk until `leave` bytes are free."""
        stat = os.statvfs(self.path)
        free = stat.f_bavail * stat.f_frsize
        with open(os.path.join(self.path, "filler"), "wb") as file:
            rest = max(0, free - leave)
            while rest > 0:
                try:
                    rest -= file.write(bytes(min(rest, MIB)))
                    file.flush()
                except OSError:
                    return

    def empty(self):
        os.remove(os.path.join(self.path, "filler"))

    def close(self):
        if self.size is not None:
            subprocess.run(["umount", "-l", self.path], capture_output=True)


class Harness:
    """A broker with its own disks. Both are removed on exit."""

    def __init__(self, options, name, sizes, configs=None):
        self.directory = os.path.join(paths.CACHE, "run", f"faults-{options.kind}-{os.getpid()}-{name}")
        shutil.rmtree(self.directory, ignore_errors=True)
        self.disks = []
        try:
            for index, size in enumerate(sizes):
                self.disks.append(Disk(os.path.join(self.directory, f"disk{index}"), size))
        except AssertionError:
            self.close()
            raise
        self.dirs = [os.path.join(disk.path, "data") for disk in self.disks]
        configs = dict(
            {"log.dirs": ",".join(self.dirs), "log.segment.bytes": str(8 * MIB)}, **(configs or {})
        )
        self.node = broker.Broker(options.kind, self.directory, options.port or broker.free_port(), configs)
        self.node.data = self.dirs[0]

    def __enter__(self):
        try:
            self.node.start()
        except BaseException:
            self.close()
            raise
        return self

    def __exit__(self, *_):
        self.close()

    def close(self):
        node = getattr(self, "node", None)
        if node is not None and node.pid is not None:
            node.kill()
        for disk in self.disks:
            disk.close()
        shutil.rmtree(self.directory, ignore_errors=True)

    def topic(self, partitions=1):
        with wire.Connection(self.node.address) as connection:
            error, message = wire.create_topic(connection, TOPIC, partitions)
        assert error == 0, f"no topic: error {error} {message}"
        wire.wait_for_leaders(self.node.address, TOPIC)

    def produce(self, value, partition=0, acks=-1):
        with wire.Connection(self.node.address, timeout=40) as connection:
            return wire.produce(connection, TOPIC, partition, wire.batch([value]), acks)

    def values(self, partition=0):
        """Returns all record values of a partition."""
        found, offset = [], 0
        with wire.Connection(self.node.address) as connection:
            while True:
                error, end, data = wire.fetch(connection, TOPIC, partition, offset, wait_ms=10)
                assert error == 0, f"error {error} where offset {offset} is read"
                for header, records in wire.batches(data or b""):
                    found += [value for _, _, value in wire.records(header, records)]
                    offset = header["base_offset"] + header["last_offset_delta"] + 1
                if offset >= end:
                    return found

    def is_alive(self):
        return self.node.process.poll() is None

    def partition_in(self, directory):
        """Returns a partition in `directory`. Waits, because Metadata can name a leader before its log
        exists.
        """

        def partitions():
            names = (name.removeprefix(f"{TOPIC}-") for name in os.listdir(directory))
            return [int(name) for name in names if name.isdigit()]

        eventually(f"{directory} has a partition", partitions)
        return partitions()[0]


def eventually(what, condition, seconds=30):
    deadline = time.monotonic() + seconds
    while time.monotonic() < deadline:
        if condition():
            return
        time.sleep(0.1)
    raise AssertionError(f"{what}: not within {seconds} s")


def assert_rejects_writes_while_full(env, leave):
    """Checks that a full disk rejects writes but serves reads, and accepts writes once space is freed."""
    env.topic()
    kept = [b"%d" % index for index in range(20)]
    for value in kept:
        assert env.produce(value)[0] == 0, "write failed on a disk with free space"
    env.disks[0].fill(leave)

    def is_rejected():
        value = b"%d" % len(kept) + b"x" * 100_000
        error, _ = env.produce(value)
        if error == 0:
            kept.append(value)
        assert error in (0, STORAGE_ERROR), f"unexpected error on a full disk: {error}"
        return error == STORAGE_ERROR

    # The broker caches the free space for a second, and a log can still fill its last block.
    eventually("writes are rejected", is_rejected, 5)
    for _ in range(3):
        assert is_rejected(), "a full disk accepted a write"
        assert env.values() == kept, "acknowledged records are not readable on a full disk"
    with wire.Connection(env.node.address) as connection:
        wire.create_topic(connection, "another", 1)
    # Longer than the checkpoint interval.
    time.sleep(7)
    assert env.is_alive(), "the broker exited"
    assert env.values() == kept, "reads failed on a full disk"
    env.disks[0].empty()
    eventually("writes are accepted again", lambda: env.produce(b"space")[0] == 0)
    found = env.values()
    assert found[: len(kept)] == kept and found[-1] == b"space", "records were lost"
    env.node.kill()
    env.node.start()
    assert env.values() == found, "records were lost after a kill"


def test_nearly_full_disk_rejects_writes_to_keep_reserve(options):
    with Harness(options, "reserve", [128 * MIB]) as env:
        assert_rejects_writes_while_full(env, 3 * MIB)


def test_completely_full_disk_rejects_only_writes(options):
    with Harness(options, "full", [128 * MIB]) as env:
        assert_rejects_writes_while_full(env, 0)


def test_diagnosis_forecasts_full_disk_and_clears(options):
    configs = {"ottla.monitor.interval.ms": "100", "ottla.registry.listener": "127.0.0.1:0"}
    with Harness(options, "forecast", [128 * MIB], configs) as env:
        env.topic()

        def kinds():
            command = [paths.ottla_binary(), "diagnose", "--json", "--bootstrap-server", env.node.address]
            output = subprocess.run(command, capture_output=True, check=False).stdout
            return {finding["kind"] for finding in json.loads(output)["findings"]} - {"single_node"}

        def is_forecast():
            assert env.produce(b"x" * 300_000)[0] == 0, "the disk was full before the forecast"
            return kinds() == {"disk_filling"}

        eventually("a steady writer causes a forecast", is_forecast, 60)
        eventually("the forecast ends with the writes", lambda: not kinds())
        env.disks[0].fill(MIB)
        eventually("the disk is full", lambda: kinds() == {"disk_full"})
        env.disks[0].empty()
        eventually("the finding clears", lambda: not kinds())


def test_read_only_disk_takes_only_its_partitions_offline(options):
    with Harness(options, "readonly", [128 * MIB, 128 * MIB]) as env:
        env.topic(4)
        good, bad = (env.partition_in(directory) for directory in env.dirs)
        for partition in (good, bad):
            assert env.produce(b"before", partition)[0] == 0, "write failed on a healthy disk"
        # A file system cannot be remounted read-only while files are open for writing.
        env.node.kill()
        env.disks[1].remount("ro")
        env.node.start()
        assert env.produce(b"after", bad)[0] != 0, "a read-only disk accepted a write"
        assert env.produce(b"after", good)[0] == 0, "write failed on the healthy disk"
        env.node.kill()
        env.disks[1].remount("rw")
        env.node.start()
        assert env.values(bad)[:1] == [b"before"], "an acknowledged record was lost"
        assert env.produce(b"again", bad)[0] == 0, "write failed after the disk became writable"


def test_removed_directory_takes_only_its_partitions_offline(options):
    with Harness(options, "removed", [None, None]) as env:
        env.topic(4)
        good, bad = (env.partition_in(directory) for directory in env.dirs)
        assert env.produce(b"before", good)[0] == 0, "write failed on a healthy disk"
        shutil.rmtree(env.dirs[1])
        # Writes to an unlinked segment succeed. The next segment roll or checkpoint fails.
        eventually("writes are rejected", lambda: env.produce(b"x" * 500_000, bad)[0] != 0, 60)
        assert env.produce(b"after", good)[0] == 0, "write failed in the healthy directory"
        assert env.values(good) == [b"before", b"after"], "read failed in the healthy directory"
        assert env.is_alive(), "the broker exited"


def test_second_process_cannot_lock_directory(options):
    with Harness(options, "second", [None]) as env:
        env.topic()
        second = broker.Broker(
            options.kind, os.path.join(env.directory, "second"), broker.free_port(), env.node.configs
        )
        second.data = env.node.data
        with pytest.raises(broker.StartFailed, match="(?i)lock"):
            second.start(20).kill()
        assert env.produce(b"still")[0] == 0, "the first broker stopped serving"


# A small record is synced through the journal, and a large one in its segment.
@pytest.mark.parametrize(("pattern", "size"), [(".ottla_journal.*", 5), ("{partition}/0*.log", 600_000)])
def test_nothing_is_acknowledged_after_failed_sync(options, pattern, size):
    if shutil.which("strace") is None:
        raise AssertionError("strace is missing (Debian: apt-get install strace)")
    with Harness(options, "sync", [128 * MIB, 128 * MIB]) as env:
        env.topic(4)
        good, bad = (env.partition_in(directory) for directory in env.dirs)
        assert env.produce(b"before", bad)[0] == 0, "write failed on a healthy disk"
        [path] = glob.glob(os.path.join(env.dirs[1], pattern.format(partition=f"{TOPIC}-{bad}")))
        command = ["strace", "-f", "-p", str(env.node.pid), "-P", os.path.realpath(path), "-o", os.devnull]
        tracer = subprocess.Popen(
            [*command, "-e", "trace=fdatasync,fsync", "-e", "inject=fdatasync,fsync:error=EIO"],
            stderr=subprocess.PIPE,
            text=True,
        )
        try:
            first = tracer.stderr.readline()
            if "attached" not in first:
                raise AssertionError(f"strace cannot attach: {first.strip()}")
            error, _ = env.produce(b"x" * size, bad)
            assert error != 0, "a record whose sync failed was acknowledged"
            assert env.produce(b"after", bad)[0] != 0, "the directory did not stay offline"
        finally:
            tracer.terminate()
            tracer.wait()
        assert env.produce(b"after", good)[0] == 0, "write failed on the healthy disk"
        assert env.is_alive(), "the broker exited"
