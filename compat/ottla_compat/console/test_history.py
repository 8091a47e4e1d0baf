"""The audit log: the page of the cluster, the History tabs, and undo."""

import json

import pytest
from playwright.sync_api import expect

from ottla_compat.audit import log
from ottla_compat.console.node import SecureNode

pytestmark = [pytest.mark.full, pytest.mark.ottla_only]

HOSTILE = "<script>alert(1)</script>"


@pytest.fixture
def node(work_dir):
    with SecureNode(work_dir) as started:
        started.run("broker", "alter", "--all", "--set", "ottla.audit.enable=true")
        log.wait_for_topic(started)
        started.run("topic", "create", "orders", "--config", "retention.ms=86400000")
        yield started


def test_change_is_previewed_and_undone_in_the_name_of_the_user(tab, node):
    node.run("topic", "alter", "orders", "--set", "retention.ms=60000", "--client-id", HOSTILE)
    page = tab.open(node, "/topics/orders/history")
    tab.log_in("admin", node.admin_password)

    expect(tab.row("topic.create")).to_contain_text("No undo")
    expect(tab.row("retention.ms: 86400000 -> 60000")).to_contain_text(HOSTILE)
    expect(page.locator("main script")).to_have_count(0)
    tab.check_layout("topic-history")

    tab.button("Undo").click()
    expect(page.locator("dialog[open]")).to_contain_text("retention.ms: 60000 -> 86400000")
    tab.check_layout("undo")
    tab.submit()
    expect(tab.row("retention.ms: 60000 -> 86400000")).to_contain_text("User:admin")

    tab.expected_statuses = {409}
    tab.row("retention.ms: 86400000 -> 60000").get_by_role("button", name="Undo").click()
    expect(page.locator("dialog[open]")).to_contain_text("already has its previous values")


def test_group_tab_and_cluster_page_list_their_events(tab, node):
    node.run("group", "reset", "billing", "--topic", "orders", "--to-earliest")
    page = tab.open(node, "/groups/view?id=billing&tab=history")
    tab.log_in("admin", node.admin_password)
    expect(tab.row("offsets.reset")).to_contain_text("orders-0: (none) -> 0")
    expect(tab.row("topic.create")).to_have_count(0)

    tab.section("History").click()
    expect(tab.row("topic orders")).to_contain_text("topic.create")
    tab.check_layout("history")
    page.get_by_placeholder("Filter events").fill("billing")
    expect(tab.row("topic.create")).to_have_count(0)
    expect(tab.row("offsets.reset")).to_have_count(1)


def test_user_without_the_rights_sees_no_event_and_causes_no_denial(tab, node):
    password = json.loads(node.run("user", "create", "alice", "--generate-password", "--json"))["password"]
    node.run("acl", "add", "alice", "--topic=*", "--cluster", "--operation=describe")
    node.run("topic", "create", "salaries")
    node.run("topic", "alter", "orders", "--set", "ottla.delay.target=salaries", "--delete", "retention.ms")
    node.run("topic", "delete", "salaries")
    change = log.wait_for_event(node, "topic.alter")

    tab.expected_statuses = {403}
    page = tab.open(node, "/topics/orders/history")
    tab.log_in("alice", password)
    tab.expect_text("Reading the audit log needs READ")
    for path in ("/api/v1/history", f"/api/v1/history/{change['id']}/undo"):
        assert tab.status(path) == 403, path
    tab.open(node, "/diagnosis")
    tab.expect_text("orders")
    assert "User:admin" not in page.content()

    # The queue of a node keeps its order, so a denial would precede this event.
    node.run("group", "reset", "marker", "--topic", "orders", "--to-earliest")
    log.wait_for_event(node, "offsets.reset")
    assert log.events(node, "--action=authorize", f"--topic={log.TOPIC}") == []
