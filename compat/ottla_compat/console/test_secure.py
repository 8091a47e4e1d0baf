"""A node that runs with `--secure`: logging in and out, users, ACLs and quotas."""

import json

import pytest
from playwright.sync_api import expect

from ottla_compat.console.node import SecureNode

pytestmark = [pytest.mark.full, pytest.mark.ottla_only]


@pytest.fixture
def node(work_dir):
    with SecureNode(work_dir) as started:
        yield started


def test_login_is_required_and_logout_ends_the_session(tab, node):
    tab.expected_statuses = {401}
    page = tab.open(node, "/topics?filter=x")
    assert page.url.startswith("https://")
    expect(page.locator("h1")).to_have_text("Log in")
    tab.check_layout("login")
    tab.log_in("admin", "wrong")
    expect(page.locator(".notice.critical")).to_be_visible()
    tab.log_in("admin", node.admin_password)
    expect(page).to_have_url(f"{node.url}/topics?filter=x")
    assert page.evaluate("document.cookie") == ""

    cookies = page.context.cookies()
    tab.button("Log out").click()
    expect(page.locator("h1")).to_have_text("Log in")
    page.context.add_cookies(cookies)
    assert tab.status("/api/v1/topics") == 401


def test_user_has_the_rights_that_an_admin_grants(tab, node):
    for topic in ("orders", "salaries"):
        node.run("topic", "create", topic)
    page = tab.open(node, "/users")
    tab.log_in("admin", node.admin_password)
    tab.button("Create user").click()
    tab.submit(name="alice", password="first password")
    tab.row("alice").get_by_role("button", name="password").click()
    tab.submit(password="second password")
    expect(page.get_by_text("Changed the password of alice")).to_be_visible()
    tab.check_layout("users-secure")

    tab.open(node, "/acls")
    tab.button("Add ACLs").click()
    tab.check_layout("acl-add")
    tab.submit(principal="User:alice", preset="consumer", topic="orders")
    expect(tab.row("User:alice")).to_have_count(2)
    tab.check_layout("acls-secure")
    tab.open(node, "/topics/orders")
    tab.button("Produce record").click()
    tab.submit(value="apples")
    expect(page.locator(".record")).to_have_count(1)
    tab.button("Log out").click()

    tab.expected_statuses = {403}
    tab.log_in("alice", "second password")
    expect(page.locator("h1")).to_have_text("Overview")
    tab.check_layout("overview-restricted")
    for path in ("/", "/events", "/diagnosis", "/groups", "/clients", "/transactions", "/acls", "/topics"):
        assert "salaries" not in tab.open(node, path).content(), path
    expect(page.locator("tbody td:first-child")).to_have_text(["orders"])
    page.get_by_role("link", name="orders").click()
    expect(page.locator(".record .value")).to_have_text(["apples"])
    tab.button("Produce record").click()
    tab.submit(value="forged")
    expect(page.get_by_role("alert")).to_contain_text("TOPIC_AUTHORIZATION_FAILED")
    for path in ("/topics/salaries", "/topics/missing", "/api/v1/topics/salaries/records", "/api/v1/users"):
        assert tab.status(path) == 403, path

    node.run("acl", "remove", "alice", "--topic", "orders", "--operation", "read")
    tab.open(node, "/topics/orders")
    expect(page.get_by_role("alert")).to_contain_text("TOPIC_AUTHORIZATION_FAILED")
    expect(page.locator(".record")).to_have_count(0)


def test_badges_and_retention_need_the_viewers_own_rights(tab, node):
    node.run("topic", "create", "orders", "--config", "retention.ms=259200000")
    password = json.loads(node.run("user", "create", "alice", "--generate-password", "--json"))["password"]
    node.run("acl", "add", "alice", "--topic", "orders", "--operation", "describe")
    node.run("topic", "create", "salaries")
    node.run("topic", "create", "raises", "--config", "ottla.delay.target=salaries")
    node.run("topic", "delete", "salaries", "--yes")
    page = tab.open(node, "/topics")
    tab.log_in("admin", node.admin_password)
    expect(tab.row("raises")).to_contain_text("Delay blocked")
    expect(tab.section("Topics")).to_contain_text("1 problem")
    expect(tab.row("orders")).to_contain_text("3 d")
    tab.button("Log out").click()
    tab.log_in("alice", password)
    expect(page.locator("h1")).to_have_text("Overview")
    tab.open(node, "/topics")
    # Without the right to read the topic's configs, its diagnosis is incomplete, and so it is not "Healthy".
    expect(tab.row("orders")).to_contain_text("In sync")
    expect(tab.row("orders")).not_to_contain_text("3 d")
    expect(page.locator("#sections .badge")).to_have_count(0)


def test_quota_acl_and_user_are_removed_after_a_confirmation(tab, node):
    def listed(kind):
        return node.run(kind, "list")

    node.run("acl", "add", "bob", "--topic", "orders", "--operation", "read")
    page = tab.open(node, "/users")
    tab.log_in("admin", node.admin_password)
    tab.button("Create user").click()
    tab.submit(name="bob", password="a password")
    expect(tab.row("bob")).to_be_visible()
    tab.open(node, "/quotas")
    tab.button("Set quota").click()
    tab.submit(user="bob", key="producer_byte_rate", value="1048576")
    expect(tab.row("bob")).to_contain_text("1 MiB/s")

    for kind, button, fields in (
        ("quota", "Delete", {}),
        ("acl", "Remove", {}),
        ("user", "Delete", {"confirm": "bob"}),
    ):
        tab.open(node, f"/{kind}s")
        tab.row("bob").get_by_role("button", name=button).click()
        expect(page.locator("#confirmation")).to_be_visible()
        assert "bob" in listed(kind)
        tab.submit(**fields)
        expect(tab.row("bob")).to_have_count(0)
        assert "bob" not in listed(kind)
