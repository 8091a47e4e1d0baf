"""A cluster without config files balances, rebuilds and repairs itself under load, without a command.

Kafka's Java producer writes throughout with its default config. No send may fail or be lost.
"""

import functools
import glob
import os
import random
import subprocess
import time

import pytest

from ottla_compat.cluster.test_expansion import PARTITIONS, TOPIC, Run, three_nodes
from ottla_compat.lib import cluster, history, paths

pytestmark = pytest.mark.full

RECORDS_PER_SECOND = 1500
# The largest distance of a broker from its share.
TOLERANCE = 0.15


def is_even(run, count):
    """Returns the sizes and the leaders, if `count` running brokers have their shares and nothing moves."""
    status = run.status()
    brokers = [it for it in status["brokers"] if it["state"] == "up"]
    loads = [[it[key] or 0 for it in brokers] for key in ("size_bytes", "leaders")]
    is_within = all(abs(it * count - sum(load)) <= TOLERANCE * sum(load) for load in loads for it in load)
    is_quiet = status["moving"] == 0 and status["under_replicated"] == status["not_led_by_preferred"] == []
    return len(brokers) == count and is_within and is_quiet and loads


def fill(run, topic, partitions, megabytes):
    history.create_topic(run.seed, topic, partitions, -1)
    line = [paths.ottla_binary(), "produce", topic, "-b", run.seed]
    subprocess.run(line, input=(b"x" * 9_999 + b"\n") * 100 * megabytes, check=True, capture_output=True)


def has_segments(node, intact):
    return all(segments(node)[name].startswith(contents) for name, contents in intact.items())


def flip_bits(node):
    """Flips a bit in the middle of each segment on the disk, and drops the segment from the page cache."""
    for path in glob.glob(os.path.join(node.data, f"{TOPIC}-*", "*.log")):
        with open(path, "r+b", buffering=0) as file:
            size = os.path.getsize(path)
            position = random.randrange(size // 4, size // 2)
            byte = os.pread(file.fileno(), 1, position)[0]
            os.pwrite(file.fileno(), bytes([byte ^ (1 << random.randrange(8))]), position)
            os.fsync(file.fileno())
            os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)


def segments(node):
    """Returns the first half of each segment of the topic on a node."""
    found = {}
    for path in glob.glob(os.path.join(node.data, f"{TOPIC}-*", "*.log")):
        with open(path, "rb") as file:
            found[os.path.relpath(path, node.data)] = file.read(os.path.getsize(path) // 2)
    return found


def repair(run):
    """Corrupts the logs of each node in turn, while it is down after a crash, and waits for their repair."""
    for node in run.members:
        node.kill()
        intact = segments(node)
        flip_bits(node)
        node.start()
        is_repaired = cluster.wait(functools.partial(has_segments, node, intact), 60)
        run.check(f"node {node.node_id} has repaired {len(intact)} segments", is_repaired)
        run.check("the cluster is in sync", cluster.wait(lambda: run.status()["under_replicated"] == [], 60))


def test_cluster_looks_after_itself(checks, work_dir):
    run, producer = Run(work_dir, checks, {"ottla.balancer.interval.ms": 1000}), None
    try:
        three_nodes(run)
        fill(run, "bulk", 12, 24)
        producer = history.JavaProducer(
            ",".join(it.address for it in run.members), TOPIC, PARTITIONS, RECORDS_PER_SECOND, work_dir
        )
        producer.wait_for_first()
        time.sleep(3)
        repair(run)
        run.add("fourth")
        run.check(
            "a fourth node gets its share",
            cluster.wait(lambda: is_even(run, 4), 90) and is_even(run, 4),
            run.status(),
        )
        changed = run.command("broker", "alter", "--all", "--set", "ottla.balancer.replace.after.ms=3000")
        run.check("the delay is lowered", changed.returncode == 0, changed)
        dead = run.members.pop(1)
        dead.kill()
        is_rebuilt = cluster.wait(lambda: dead.node_id not in run.spread() and is_even(run, 3), 90)
        run.check("all partitions regain three replicas", is_rebuilt, run.status())
        run.check_records(producer)
    finally:
        if producer and producer.process.poll() is None:
            producer.process.kill()
        run.close()
