"""Creating, altering and deleting topics, with the mouse and with the keyboard alone."""

import pytest
from playwright.sync_api import expect

pytestmark = [pytest.mark.full, pytest.mark.ottla_only]


def test_topic_is_created_altered_and_deleted(tab, node):
    tab.expected_statuses = {400}
    page = tab.open(node, "/topics")
    tab.expect_text("No topics yet")
    tab.button("Create topic").click()
    tab.submit(name="orders", partitions="2", configs="segment.ms=soon")
    expect(page.get_by_role("alert")).to_contain_text("segment.ms")
    tab.check_layout("topic-create")
    tab.submit(configs="retention.ms=3600000")
    expect(page.locator("h1")).to_have_text("orders")
    tab.expect_text("No records yet")
    tab.check_layout("topic-empty")

    tab.button("Add partitions").click()
    tab.submit(count="3")
    expect(page.locator("#partitions tbody tr")).to_have_count(3)

    page.get_by_role("link", name="Configs").click()
    first = page.locator("#configs tbody tr").first
    expect(first).to_contain_text("3600000")
    tab.button("Set cleanup.policy").click()
    tab.submit(value="compact")
    expect(first).to_contain_text("cleanup.policy")
    page.locator("#configs tbody tr").nth(1).get_by_role("button", name="Reset").click()
    tab.submit()
    expect(page.locator("#configs").get_by_role("button", name="Reset")).to_have_count(1)
    configs = node.api("/topics/orders/configs")["items"]
    assert {it["name"]: it["value"] for it in configs if it["is_override"]} == {"cleanup.policy": "compact"}

    tab.button("Delete topic").click()
    page.get_by_label("to confirm").fill("order")
    expect(tab.button("Delete topic")).to_be_disabled()
    tab.submit(confirm="orders")
    tab.expect_text("No topics yet")


def test_retention_and_compaction_are_set_with_units_and_listed(tab, node):
    tab.expected_statuses = {400}
    node.create_topic("brief", configs={"retention.ms": "43200000"})
    page = tab.open(node, "/topics#create")
    tab.submit(name="events", configs="retention.ms=1d", **{"configs[retention.ms]": "30d"})
    expect(page.get_by_role("alert")).to_contain_text("set twice")
    tab.submit(configs="", **{"configs[retention.bytes]": "10G"})
    expect(page.get_by_role("alert")).to_contain_text("10GiB")
    tab.submit(**{"configs[retention.bytes]": "10GiB"})
    expect(page.locator("h1")).to_have_text("events")
    retention = node.api("/topics?filter=events")["items"][0]["retention"]
    assert retention == {"compacts": False, "deletes": True, "ms": 30 * 86_400_000, "bytes": 10 << 30}

    tab.open(node, "/topics#create")
    page.get_by_label("Cleanup").select_option("compact")
    expect(page.get_by_label("Retention time")).to_be_hidden()
    tab.submit(name="accounts")
    expect(page.locator("h1")).to_have_text("accounts")
    tab.open(node, "/topics?sort=retention")
    expect(page.locator("tbody td:nth-child(8)")).to_have_text(["12 h", "30 dor 10 GiB", "Unlimited"])
    expect(page.locator("tbody td:nth-child(9)")).to_have_text(["Delete", "Delete", "Compact"])


def test_list_is_filtered_and_paged(tab, node):
    for name in ("orders", "orders-eu", "payments"):
        node.create_topic(name)
    node.commit(["billing"], "orders", 0)
    page = tab.open(node, "/topics?limit=2")
    names = page.locator("tbody td:first-child a")
    page.get_by_role("link", name="Next").click()
    expect(names).to_have_text(["payments"])
    page.get_by_role("searchbox").fill("ORD")
    expect(names).to_have_text(["orders", "orders-eu"])
    page.get_by_role("searchbox").fill("__")
    tab.expect_text("No topic matches")
    page.get_by_label("Internal topics").check()
    expect(names).to_have_text(["__consumer_offsets"])


def test_main_flow_needs_only_the_keyboard(tab, node):
    page = tab.open(node, "/")
    keyboard = page.keyboard

    def press(target):
        """Moves the focus to `target` with the Tab key, and activates it."""
        expect(target).to_be_visible()
        for _ in range(60):
            if target.evaluate("element => element === document.activeElement"):
                assert target.evaluate("element => getComputedStyle(element).outlineStyle") != "none"
                return keyboard.press("Enter")
            keyboard.press("Tab")
        pytest.fail(f"the Tab key does not reach {target}")

    press(page.get_by_role("navigation", name="Sections").get_by_role("link", name="Topics"))
    page.wait_for_url("**/topics")
    press(tab.button("Create topic"))
    keyboard.press("Escape")
    expect(tab.button("Create topic")).to_be_focused()
    keyboard.press("Enter")
    keyboard.type("typed\n")
    tab.expect_text("No records yet")

    press(tab.button("Produce record"))
    keyboard.type("my-key\t\tmy-value")
    press(tab.button("Produce"))
    press(page.locator(".record summary"))
    press(page.get_by_role("link", name="Hex"))
    expect(page.locator(".inspector")).to_contain_text("6d 79 2d 76 61 6c 75 65")
    expect(page.get_by_role("link", name="Hex")).to_be_focused()
    keyboard.type("/absent\n")
    tab.expect_text("No record matches")

    press(tab.button("Delete topic"))
    keyboard.type("typed\n")
    tab.expect_text("No topics yet")
