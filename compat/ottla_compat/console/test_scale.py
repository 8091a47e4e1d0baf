"""The lists of a node with 10,000 groups and 50,000 partitions."""

import statistics
import time

import pytest

from ottla_compat.console.node import Node
from ottla_compat.lib import cluster

pytestmark = [pytest.mark.full, pytest.mark.ottla_only]

GROUP_COUNT = 10_000
# One topic has 10,000 partitions, and 2,000 topics have 20 each.
WIDE_PARTITION_COUNT, TOPIC_COUNT, PARTITION_COUNT = 10_000, 2_000, 20
SECONDS_MAX = 0.3
PAGE_SIZE_MAX = 300_000
PATHS = (
    "/",
    "/topics",
    "/topics?page=40",
    "/topics?filter=topic-19",
    "/topics?sort=-size_bytes",
    "/topics?sort=-health",
    "/topics?sort=retention&page=40",
    "/topics/wide",
    "/topics/wide/rows",
    "/topics/wide/rows?partition=9000-9999",
    "/topics/wide/partitions?page=200",
    "/topics/wide/partitions?sort=-size_bytes",
    "/topics/wide/groups",
    "/topics/wide/groups?sort=lag",
    "/groups",
    "/groups?page=200",
    "/groups?filter=group-99",
    "/groups?sort=-state",
    "/groups?sort=-group&page=200",
    "/groups/view?id=group-9999",
    "/diagnosis",
    "/events",
    "/brokers",
    "/brokers/1",
)


def test_lists_stay_fast_and_small(work_dir, checks):
    with Node(work_dir, {"ottla.monitor.interval.ms": "5000"}) as node:
        # One operation of the controller cannot create that many.
        node.create_topic("wide", WIDE_PARTITION_COUNT // 2)
        node.run("topic", "alter", "wide", f"--partitions={WIDE_PARTITION_COUNT}")
        for index in range(TOPIC_COUNT):
            node.create_topic(f"topic-{index}", PARTITION_COUNT)
        node.produce("wide", [("key", "value")] * 10)
        node.commit([f"group-{index}" for index in range(GROUP_COUNT)], "wide", 4)

        def is_sampled():
            last = node.api(f"/topics/topic-{TOPIC_COUNT - 1}/partitions")["items"]
            groups = node.api("/groups?page=200")
            has_lags = groups["total"] == GROUP_COUNT and all(it["lag"] == 6 for it in groups["items"])
            return has_lags and all(it["log"] for it in last)

        assert cluster.wait(is_sampled, 600) is not None, "the monitor did not report everything"
        assert node.api("/topics")["total"] == TOPIC_COUNT + 1
        assert node.api("/topics?sort=-size_bytes")["items"][0]["topic"] == "wide"
        assert node.api("/groups?sort=-group")["items"][0]["group"] == "group-9999"
        for path in PATHS:
            seconds = []
            for _ in range(5):
                began = time.monotonic()
                size = len(node.get(path))
                seconds.append(time.monotonic() - began)
            median = statistics.median(seconds)
            checks.expect(
                f"{path}: {median:.3f} s, {size} bytes", median < SECONDS_MAX and size < PAGE_SIZE_MAX
            )
