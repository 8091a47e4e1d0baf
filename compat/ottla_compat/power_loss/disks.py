"""Real file systems on disks that can lose power. Requires root and loop devices.

    log directory
    ext4, XFS or btrfs    its page cache is the host's memory
    loop device           the disk: a flush becomes an `fsync` of the image file
    outer ext4            its page cache is the disk's volatile write cache
    loop device, tmpfs    the persistent medium

A power loss shuts the outer file system down without a flush. Both caches are then unable to write anything,
so the next mount finds only the data that had reached the medium, and recovers as after a reboot.
"""

import contextlib
import ctypes
import fcntl
import functools
import glob
import mmap
import os
import shutil
import struct
import subprocess

from ottla_compat.lib import cluster, netns, paths

# The Debian package with the `mkfs` of each file system.
FILE_SYSTEMS = {"ext4": "e2fsprogs", "xfs": "xfsprogs", "btrfs": "btrfs-progs"}
DISK_COUNT = 2
# The images are sparse. XFS needs at least 300 MiB.
DISK_SIZE = 512 << 20

# Source: Linux, `sched.h`, `ext4.h` and `fs.h`.
CLONE_NEWNS = 0x20000
EXT4_IOC_SHUTDOWN = 0x8004587D
EXT4_GOING_FLAGS_NOLOGFLUSH = 2
SYNC_FILE_RANGE_WRITE_AND_WAIT = 7

_libc = ctypes.CDLL(None, use_errno=True)
_libc.sync_file_range.argtypes = [ctypes.c_int, ctypes.c_int64, ctypes.c_int64, ctypes.c_uint]


class Disks:
    """Disks with a common power supply, mounted at `mount_points` for the duration of a `with` block."""

    def __init__(self, file_system, directory):
        self.file_system = file_system
        self._root = os.path.join(directory, "disks")
        self._medium = os.path.join(self._root, "outer.img")
        self._outer = os.path.join(self._root, "outer")
        self.mount_points = [os.path.join(self._root, f"disk{index}") for index in range(DISK_COUNT)]
        self.images = [os.path.join(self._outer, f"disk{index}.img") for index in range(DISK_COUNT)]

    def __enter__(self):
        for name in ("ext4", self.file_system):
            if shutil.which(f"mkfs.{name}") is None:
                raise paths.MissingDependency(
                    f"mkfs.{name} is missing (Debian: apt-get install {FILE_SYSTEMS[name]})"
                )
        _enter_mount_namespace()
        os.mkdir(self._root)
        netns.run("mount", "-t", "tmpfs", "compat-power-loss", self._root)
        with contextlib.ExitStack() as on_error:
            on_error.push(self)
            for path in (self._outer, *self.mount_points):
                os.mkdir(path)
            _format(self._medium, "ext4", (DISK_COUNT + 1) * DISK_SIZE)
            _mount(self._medium, "ext4", self._outer)
            for image in self.images:
                _format(image, self.file_system, DISK_SIZE)
            netns.run("sync", "--file-system", self._outer)
            self._mount_disks()
            on_error.pop_all()
        return self

    def __exit__(self, *_):
        # This also detaches the mounts below. `mount -o loop` releases a loop device with its file system.
        netns.run("umount", "--lazy", self._root)

    def write_back_some(self, rng):
        """Writes random dirty pages of both caches, as the kernel and a disk may do at any time.

        The next power loss then leaves holes and torn writes, instead of losing all unsynced data.
        """
        for mount_point in self.mount_points:
            files = glob.glob(f"{mount_point}/**", recursive=True, include_hidden=True)
            _write_back_some(sorted(filter(os.path.isfile, files)), mount_point, rng)
        _write_back_some(self.images, self._outer, rng)

    def lose_power(self):
        """Discards all unsynced data, and mounts the disks again. No file on them may be open."""
        with _opened(self._outer) as descriptor:
            fcntl.ioctl(descriptor, EXT4_IOC_SHUTDOWN, struct.pack("I", EXT4_GOING_FLAGS_NOLOGFLUSH))
        netns.run("umount", *self.mount_points)

        def unmount_outer():
            return subprocess.run(["umount", self._outer], capture_output=True).returncode == 0

        # A loop device closes its image asynchronously.
        if cluster.wait(unmount_outer) is None:
            raise TimeoutError(f"cannot unmount {self._outer}")
        _mount(self._medium, "ext4", self._outer)
        self._mount_disks()

    def _mount_disks(self):
        for image, mount_point in zip(self.images, self.mount_points):
            _mount(image, self.file_system, mount_point)


def write_back(path, position, size):
    """Writes the dirty pages of a byte range to the disk, without flushing the disk's write cache."""
    with _opened(path) as descriptor:
        if _libc.sync_file_range(descriptor, position, size, SYNC_FILE_RANGE_WRITE_AND_WAIT) != 0:
            raise OSError(ctypes.get_errno(), f"cannot write back {path}")


@functools.cache
def _enter_mount_namespace():
    """Moves the calling thread and its future children into a new mount namespace.

    The kernel removes its mounts and their loop devices with its last process, even if pytest is killed.
    """
    if _libc.unshare(CLONE_NEWNS) != 0:
        raise OSError(ctypes.get_errno(), "cannot create a mount namespace; this suite needs root")
    netns.run("mount", "--make-rslave", "/")


def _format(image, file_system, size):
    with open(image, "wb") as file:
        file.truncate(size)
    # By default, a small ext4 gets blocks of 1 KiB, unlike that of a real disk.
    netns.run(f"mkfs.{file_system}", "-q", *(["-b", "4096"] if file_system == "ext4" else []), image)


def _mount(image, file_system, mount_point):
    try:
        netns.run("mount", "-t", file_system, "-o", "loop", image, mount_point)
    except RuntimeError as error:
        error.add_note(f"this suite needs a kernel with loop devices and {file_system}")
        raise


@contextlib.contextmanager
def _opened(path, flags=os.O_RDONLY):
    descriptor = os.open(path, flags)
    try:
        yield descriptor
    finally:
        os.close(descriptor)


def _write_back_some(files, mount_point, rng):
    """Writes a random range of some `files`, and sometimes the metadata of their file system."""
    for path in files:
        if rng.random() < 0.5:
            page_count = os.path.getsize(path) // mmap.PAGESIZE + 1
            # The dirty pages of a log are at its end.
            first = rng.choice([rng.randrange(page_count), max(0, page_count - rng.randint(1, 3))])
            size = rng.randint(1, page_count - first) * mmap.PAGESIZE
            write_back(path, first * mmap.PAGESIZE, size)
    if rng.random() < 0.5:
        # Syncing an unrelated file commits the file system's journal, with other files' names and sizes.
        with _opened(os.path.join(mount_point, "unrelated"), os.O_WRONLY | os.O_CREAT | os.O_TRUNC) as file:
            os.write(file, b"x")
            os.fsync(file)
