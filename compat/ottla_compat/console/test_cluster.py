"""The console of one node of three, before and after another node dies."""

import pytest
from playwright.sync_api import expect

from ottla_compat.console.node import CONFIGS, Node, now_ms, until
from ottla_compat.lib import cluster

pytestmark = [pytest.mark.full, pytest.mark.ottla_only]


@pytest.fixture
def members(work_dir):
    with cluster.Cluster(work_dir, [("ottla", cluster.BOTH_ROLES)] * 3, CONFIGS) as started:
        assert started.start() is not None
        yield started.nodes
        # Killing saves the time of a controlled shutdown without a quorum.
        for member in started.running:
            member.kill()


@pytest.fixture
def node(members):
    return Node.attach(members[1])


def test_one_node_shows_the_cluster_and_what_is_missing_from_it(tab, node, members):
    node.create_topic("replicated", 3, replicas=3)
    node.create_topic("single", 3)
    until(lambda: len(cluster.partitions(node.address, "single")) == 3, "the node knows the topic")
    leaders = {leader: index for index, (leader, _, _) in cluster.partitions(node.address, "single").items()}
    now = now_ms()
    for node_id, index in leaders.items():
        Node.attach(members[node_id]).produce("single", [(f"from-{node_id}", "v")], index, now + node_id)
    until(lambda: node.api("/topics/single")["record_count"] == 3, "all nodes have reported their records")
    page = tab.open(node, "/topics/single")
    keys = page.locator(".record .key")
    expect(keys).to_have_text(["from-3", "from-2", "from-1"])

    members[3].kill()
    until(lambda: node.api("/topics/single")["offline_count"] == 1, "the partition is offline")
    page.reload()
    expect(keys).to_have_text(["from-2", "from-1"])
    tab.expect_text(f"Failed to read partition {leaders[3]}")
    tab.check_layout("topic-offline")

    members[3].start()
    until(lambda: node.api("/topics/single/records")["problems"] == [], "the partition is back")
    tab.button("Retry").click()
    expect(keys).to_have_text(["from-2", "from-1", "from-3"])

    members[2].kill()
    until(lambda: node.api("/topics/single")["offline_count"] == 1, "a partition is offline")
    for name, path, text in (
        ("topics", "/topics", "3 under-replicated"),
        ("topic-partitions", "/topics/replicated/partitions", "without 2"),
        ("diagnosis", "/diagnosis", "Critical"),
        ("brokers", "/brokers", "Fenced"),
        ("overview", "/", "Fenced"),
    ):
        tab.open(node, path)
        tab.expect_text(text)
        tab.check_layout(f"{name}-degraded")
    expect(page.locator(".finding header")).to_contain_text("Critical")
    expect(page.locator("tbody td:first-child").first).to_have_text("Broker 2")
    expect(tab.section("Topics").locator(".badge.critical")).to_be_visible()
