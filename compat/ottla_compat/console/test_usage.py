"""A topic's rates, its users with their errors, its neighbors, and the prompt for its deletion."""

import pytest
from playwright.sync_api import expect

from ottla_compat.console.browser import HOSTILE
from ottla_compat.console.node import TIMEOUT_S, until
from ottla_compat.lib import wire

pytestmark = [pytest.mark.full, pytest.mark.ottla_only]

MESSAGE_TOO_LARGE = 10


def write(node, client_id, topic, size=500, error=wire.NONE):
    with wire.Connection(node.address, TIMEOUT_S, client_id=client_id) as connection:
        until(lambda: wire.produce(connection, topic, 0, wire.batch([bytes(size)]))[0] == error, "the write")


def test_usage_tab_and_deletion_name_the_users(tab, node):
    for topic in ("carts", "orders", "invoices", "receipts"):
        node.create_topic(topic, configs={"max.message.bytes": "1000"})
    page = tab.open(node, "/topics/orders/usage")
    tab.expect_text("Usage unknown")

    node.start_consumer("carts", "checkout", "checkout-1-consumer")
    node.start_consumer("orders", "billing", "billing-1")
    write(node, "checkout-1-producer", "orders")
    write(node, "checkout-2-producer", "orders", size=2000, error=MESSAGE_TOO_LARGE)
    write(node, HOSTILE, "orders")
    write(node, "billing-2", "invoices")
    write(node, "billing-2", "receipts")

    expect(tab.row("checkout-*-producer")).to_contain_text("1 × MESSAGE_TOO_LARGE")
    expect(tab.row("billing-*").get_by_role("link")).to_have_text(["billing"])
    expect(page.get_by_role("list", name="Upstream").get_by_role("link")).to_have_text(["carts"])
    expect(page.get_by_role("list", name="Downstream").get_by_role("link")).to_have_text(
        ["invoices", "receipts"]
    )
    assert any(sample["records_in_rate"] > 0 for sample in node.api("/topics/orders/rates")["items"])
    tab.check_layout("topic-usage")

    tab.button("Delete topic").click()
    expect(page.locator("dialog[open]")).to_contain_text("reader User:ANONYMOUS, client billing-*")
    tab.check_layout("topic-deletion")
