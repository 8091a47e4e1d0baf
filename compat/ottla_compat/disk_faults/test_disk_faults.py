"""Disks that fill up, turn read-only, fail or vanish under a running broker: real file systems, real processes.

  compat/faults                       against Ottla
  compat/faults --kind kafka          the same cases against the real Apache Kafka (what it does, not what it must do)
  compat/faults --only full           only cases whose name has this text

File systems in memory are mounted for it, which needs root; failing syncs need strace. Without them the cases fail.
Ends with `N passed, N failed`.
"""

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
    """A file system of its own in memory; a plain folder if it has no size."""

    def __init__(self, path, size):
        self.path, self.size = path, size
        os.makedirs(path, exist_ok=True)
        if size is None:
            return
        command = ["mount", "-t", "tmpfs", "-o", f"size={size}", "compat-faults", path]
        if os.geteuid() or subprocess.run(command, capture_output=True).returncode:
            raise AssertionError("file systems can be mounted by root only")

    def remount(self, mode):
        subprocess.run(["mount", "-o", f"remount,{mode}", self.path], check=True)

    def fill(self, leave):
        """Takes all room but `leave` bytes."""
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


class World:
    """A broker on disks of its own. Everything is taken down at the end."""

    def __init__(self, options, name, sizes, settings=None):
        self.folder = os.path.join(paths.CACHE, "run", f"faults-{options.kind}-{os.getpid()}-{name}")
        shutil.rmtree(self.folder, ignore_errors=True)
        self.disks = []
        try:
            for index, size in enumerate(sizes):
                self.disks.append(Disk(os.path.join(self.folder, f"disk{index}"), size))
        except AssertionError:
            self.close()
            raise
        self.dirs = [os.path.join(disk.path, "data") for disk in self.disks]
        settings = dict(
            {"log.dirs": ",".join(self.dirs), "log.segment.bytes": str(8 * MIB)}, **(settings or {})
        )
        self.node = broker.Broker(options.kind, self.folder, options.port or broker.free_port(), settings)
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
        shutil.rmtree(self.folder, ignore_errors=True)

    def topic(self, partitions=1):
        with wire.Connection(self.node.address) as connection:
            error, message = wire.create_topic(connection, TOPIC, partitions)
        assert error == 0, f"no topic: error {error} {message}"
        wire.wait_for_leaders(self.node.address, TOPIC)

    def produce(self, value, partition=0, acks=-1):
        with wire.Connection(self.node.address, timeout=40) as connection:
            return wire.produce(connection, TOPIC, partition, wire.batch([value]), acks)

    def values(self, partition=0):
        """Everything in a partition."""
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
        """A partition that lies in a directory. One shard may tell of leaders before another has made its folders."""

        def partitions():
            names = (name.removeprefix(f"{TOPIC}-") for name in os.listdir(directory))
            return [int(name) for name in names if name.isdigit()]

        soon(f"{directory} has a partition", partitions)
        return partitions()[0]


def soon(what, condition, seconds=30):
    deadline = time.monotonic() + seconds
    while time.monotonic() < deadline:
        if condition():
            return
        time.sleep(0.1)
    raise AssertionError(f"{what}: not within {seconds} s")


def refused_while_full(world, leave):
    """Fills the disk, sees that writes are refused and reads are not, makes room, and sees that writes are taken."""
    world.topic()
    kept = [b"%d" % index for index in range(20)]
    for value in kept:
        assert world.produce(value)[0] == 0, "a disk with room takes records"
    world.disks[0].fill(leave)

    def is_refused():
        value = b"%d" % len(kept) + b"x" * 100_000
        error, _ = world.produce(value)
        if error == 0:
            kept.append(value)
        assert error in (0, STORAGE_ERROR), f"a full disk answers {error}"
        return error == STORAGE_ERROR

    # How much room there is, is known for a second; and a log has room of its own, which it took before.
    soon("writes are refused", is_refused, 5)
    for _ in range(3):
        assert is_refused(), "a full disk takes records again"
        assert world.values() == kept, "reads go on, and have all that was acknowledged"
    with wire.Connection(world.node.address) as connection:
        wire.create_topic(connection, "another", 1)
    # Longer than checkpoints take to be due.
    time.sleep(7)
    assert world.is_alive(), "the broker lives"
    assert world.values() == kept, "reads go on"
    world.disks[0].empty()
    soon("records are taken again", lambda: world.produce(b"room")[0] == 0)
    found = world.values()
    assert found[: len(kept)] == kept and found[-1] == b"room", "nothing is lost"
    world.node.kill()
    world.node.start()
    assert world.values() == found, "nothing is lost after a kill either"


def test_a_disk_that_is_nearly_full_keeps_a_reserve(options):
    with World(options, "reserve", [128 * MIB]) as world:
        refused_while_full(world, 3 * MIB)


def test_a_disk_that_is_full_to_the_last_byte_stops_nobody_but_producers(options):
    with World(options, "full", [128 * MIB]) as world:
        refused_while_full(world, 0)


def test_a_disk_that_is_read_only_takes_its_partitions_along_and_no_others(options):
    with World(options, "readonly", [128 * MIB, 128 * MIB]) as world:
        world.topic(4)
        good, bad = (world.partition_in(directory) for directory in world.dirs)
        for partition in (good, bad):
            assert world.produce(b"before", partition)[0] == 0, "both disks take records"
        # A file system with files that are open for writing cannot be made read-only from outside.
        world.node.kill()
        world.disks[1].remount("ro")
        world.node.start()
        assert world.produce(b"after", bad)[0] != 0, "writes are refused"
        assert world.produce(b"after", good)[0] == 0, "the other disk takes records"
        world.node.kill()
        world.disks[1].remount("rw")
        world.node.start()
        assert world.values(bad)[:1] == [b"before"], "what was acknowledged is there"
        assert world.produce(b"again", bad)[0] == 0, "the disk takes records again"


def test_a_directory_that_is_removed_takes_its_partitions_along_and_no_others(options):
    with World(options, "removed", [None, None]) as world:
        world.topic(4)
        good, bad = (world.partition_in(directory) for directory in world.dirs)
        assert world.produce(b"before", good)[0] == 0, "a disk takes records"
        shutil.rmtree(world.dirs[1])
        # The open file of a removed log takes writes; the next one that must be made, or a checkpoint, does not.
        soon("writes are refused", lambda: world.produce(b"x" * 500_000, bad)[0] != 0, 60)
        assert world.produce(b"after", good)[0] == 0, "the other directory takes records"
        assert world.values(good) == [b"before", b"after"], "and gives them"
        assert world.is_alive(), "the broker lives"


def test_a_second_process_is_kept_out_of_the_directory(options):
    with World(options, "second", [None]) as world:
        world.topic()
        second = broker.Broker(
            options.kind, os.path.join(world.folder, "second"), broker.free_port(), world.node.settings
        )
        second.data = world.node.data
        with pytest.raises(broker.StartFailed, match="(?i)lock"):
            second.start(20).kill()
        assert world.produce(b"still")[0] == 0, "the first one serves"


def test_nothing_is_acknowledged_after_a_sync_has_failed(options):
    if shutil.which("strace") is None:
        raise AssertionError("strace is missing (Debian: apt-get install strace)")
    with World(options, "sync", [128 * MIB, 128 * MIB]) as world:
        world.topic(4)
        good, bad = (world.partition_in(directory) for directory in world.dirs)
        assert world.produce(b"before", bad)[0] == 0, "a disk takes records"
        log = os.path.realpath(os.path.join(world.dirs[1], f"{TOPIC}-{bad}", "0" * 20 + ".log"))
        command = ["strace", "-f", "-p", str(world.node.pid), "-P", log, "-o", os.devnull]
        tracer = subprocess.Popen(
            [*command, "-e", "trace=fdatasync,fsync", "-e", "inject=fdatasync,fsync:error=EIO"],
            stderr=subprocess.PIPE,
            text=True,
        )
        try:
            first = tracer.stderr.readline()
            if "attached" not in first:
                raise AssertionError(f"strace cannot attach: {first.strip()}")
            error, _ = world.produce(b"lost?", bad)
            assert error != 0, "a record whose sync failed was acknowledged"
            assert world.produce(b"after", bad)[0] != 0, "the directory stays offline"
        finally:
            tracer.terminate()
            tracer.wait()
        assert world.produce(b"after", good)[0] == 0, "the other disk takes records"
        assert world.is_alive(), "the broker lives"
