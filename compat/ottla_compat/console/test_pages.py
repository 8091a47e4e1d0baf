"""Every page, of an empty node and of a busy one: no errors in the browser, and no overflow on a phone."""

import json

import pytest
from playwright.sync_api import expect

from ottla_compat.console.node import now_ms, until

pytestmark = [pytest.mark.full, pytest.mark.ottla_only]

LONG_NAME = "warehouse.inventory." + "x" * 200
DETAIL_PAGES = {
    "broker": "/brokers/1",
    "topic-long-name": f"/topics/{LONG_NAME}",
    "topic-partitions": "/topics/orders/partitions",
    "topic-groups": "/topics/orders/groups",
    "topic-configs": "/topics/orders/configs",
    "record": "/topics/orders/records/0/0?view=hex",
    "group": "/groups/view?id=billing",
    "group-members": "/groups/view?id=shipping&tab=members",
    "group-rebalances": "/groups/view?id=shipping&tab=rebalances",
    "group-long-name": f"/groups/view?id={LONG_NAME}",
    "transactions-hanging": "/transactions/hanging",
    "group-reset": "/groups/reset?id=billing&to=latest",
}


def check_sections(tab, node, suffix):
    """Opens each page that the navigation links to."""
    links = tab.open(node, "/").get_by_role("navigation", name="Sections").get_by_role("link")
    sections = {link.locator("span").first.inner_text(): link.get_attribute("href") for link in links.all()}
    assert len(sections) == 16
    for label, path in sections.items():
        page = tab.open(node, path)
        expect(page.locator("h1")).to_have_text(label)
        tab.check_layout(label.lower() + suffix)


def order(number):
    items = [{"sku": f"SKU-{number * 37 % 900 + 100}", "quantity": number % 3 + 1}]
    value = {"order_id": 48000 + number, "status": ("created", "paid", "shipped")[number % 3], "items": items}
    value |= {"total": round(number * 7.31 % 200 + 5, 2), "currency": "EUR", "gift": number % 5 == 0}
    headers = [("content-type", "application/json"), ("trace-id", f"{number * 2654435761 % 2**64:016x}")]
    return f"customer-{number * 13 % 97}", None if number % 17 == 11 else json.dumps(value), headers


def fill(node):
    for name, partitions in (("orders", 6), ("payments", 3), ("page-views", 12), (LONG_NAME, 1)):
        node.create_topic(name, partitions, {"retention.ms": "259200000"})
    start = now_ms() - 150 * 1731
    for number in range(150):
        node.produce("orders", [order(number)], number * number % 11 % 6, start + number * 1731)
    node.produce("payments", [order(number) for number in range(50)])
    node.produce(LONG_NAME, [(LONG_NAME, LONG_NAME * 5, [(LONG_NAME, LONG_NAME)]), (None, b"\x00\xff" * 99)])
    node.commit(["billing", LONG_NAME], "orders", 3)
    node.commit(["audit"], "payments", 5)
    node.delete_records("payments", before=20)
    node.start_consumer("orders", group="shipping", client_id="shipping-worker-1")
    node.start_consumer(LONG_NAME, group="archive", client_id=LONG_NAME)
    node.begin_transaction("checkout-1", "orders")
    node.run("quota", "set", "--client", "shipping-worker-1", "--fetch", "10MB")
    until(lambda: sum(it["member_count"] for it in node.api("/groups")["items"]) == 2, "the consumers join")


def test_pages_of_an_empty_node(tab, node):
    check_sections(tab, node, "-empty")
    tab.expected_statuses = {404}
    tab.open(node, "/topics/missing")
    tab.expect_text("does not exist")
    tab.check_layout("not-found")


@pytest.mark.compat
def test_pages_of_a_busy_node(tab, node):
    fill(node)
    check_sections(tab, node, "")
    for name, path in DETAIL_PAGES.items():
        page = tab.open(node, path)
        expect(page.locator("[aria-busy]")).to_have_count(0)
        tab.check_layout(name)
    for name, path, link in (
        ("client", "/clients", "shipping-worker-1"),
        ("transaction", "/transactions", "checkout-1"),
    ):
        page = tab.open(node, path)
        page.get_by_role("link", name=link).first.click()
        expect(page.locator("h1")).to_have_text(link)
        tab.check_layout(name)
    page = tab.open(node, "/topics/orders")
    page.locator(".record summary").nth(1).click()
    expect(page.locator(".inspector")).to_be_visible()
    tab.check_layout("topic-records")
    tab.button("Produce record").click()
    tab.check_layout("topic-produce")
