"""The node derives its threads and its memory budgets from the limits of real cgroups."""

import os
import re

import pytest

pytestmark = [pytest.mark.full, pytest.mark.ottla_only]

MIB = 1 << 20
IS_V2 = os.path.exists("/sys/fs/cgroup/cgroup.controllers")
# The files for the limits in bytes and in microseconds per period of 100 ms.
FILES = {"memory": "memory.max", "cpu": "cpu.max"}
FILES_V1 = {"memory": "memory.limit_in_bytes", "cpu": "cpu.cfs_quota_us"}


@pytest.fixture
def limited(host):
    """A function that starts a node in an unlimited cgroup whose parent has a limit, and returns its log."""
    created = []

    def start(controller, limit):
        parent = os.path.join(base_cgroup(controller), f"ottla-test-{os.getpid()}")
        for path in (parent, os.path.join(parent, "node")):
            os.mkdir(path)
            created.append(path)
        with open(os.path.join(parent, (FILES if IS_V2 else FILES_V1)[controller]), "w") as file:
            file.write(str(limit))
        container = host.create("ottla", environment={"KAFKA_OTTLA_SHARD_COUNT": None})
        return container.start(cgroups=created[-1:]).wait_until_healthy().logs()

    yield start
    for container in host.containers:
        container.kill()
    for path in reversed(created):
        os.rmdir(path)


def base_cgroup(controller):
    # In version 2, only the root may have both processes and children with limits.
    if IS_V2:
        return "/sys/fs/cgroup"
    with open("/proc/self/cgroup") as file:
        own = next(
            path for _, names, path in (it.split(":", 2) for it in file) if controller in names.split(",")
        )
    return f"/sys/fs/cgroup/{controller}{own.strip()}"


def test_memory_limit_of_an_ancestor_applies(limited):
    assert re.search(f'memory_bytes={400 * MIB} memory_source="?cgroup', limited("memory", 400 * MIB))


def test_cpu_quota_of_an_ancestor_applies(limited):
    log = limited("cpu", 150_000)
    assert re.findall(r"(?:shard|cpu)_count=\d+", log) == ["shard_count=1", "cpu_count=1"]
