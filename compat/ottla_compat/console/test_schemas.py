"""The pages of the schema registry, and records with a schema."""

import json

import pytest
from playwright.sync_api import expect

from ottla_compat.console.browser import HOSTILE

pytestmark = [pytest.mark.full, pytest.mark.ottla_only]


def order(*fields):
    return json.dumps({"type": "record", "name": "Order", "fields": [{"name": "id", "type": "int"}, *fields]})


def test_schema_is_registered_evolved_compared_and_deleted(tab, node):
    node.create_topic("orders")
    page = tab.open(node, "/schemas")
    tab.expect_text("No schemas")
    tab.button("Register schema").click()
    tab.submit(subject="orders-value", schema=order())
    expect(tab.row("orders-value")).to_contain_text("Avro")
    tab.check_layout("schemas")
    tab.open(node, "/topics/orders")
    page.get_by_role("link", name="orders-value").click()
    expect(page.get_by_role("link", name="orders", exact=True)).to_have_attribute("href", "/topics/orders")

    tab.expected_statuses.add(409)
    tab.button("New version").click()
    tab.submit(schema=order({"name": "note", "type": "string"}))
    expect(page.locator("dialog[open]")).to_contain_text("field /note: the writer lacks it")
    tab.submit(schema=order({"name": "note", "type": "string", "default": "", "doc": HOSTILE}))
    expect(page.locator("#changes ins").filter(has_text='"note"')).to_have_count(1)
    expect(page.locator("#schema")).to_contain_text("script")
    tab.check_layout("schema")
    page.get_by_role("navigation", name="Version").get_by_role("link", name="1").click()
    expect(page.locator("#schema")).not_to_contain_text("note")

    tab.button("Set compatibility").click()
    tab.submit(compatibility="FULL")
    expect(page.locator(".tile", has_text="Compatibility").locator(".value")).to_have_text("FULL")
    tab.button("Delete subject").click()
    tab.submit()
    tab.expect_text("No schemas")


def test_records_are_encoded_and_shown_as_json(tab, node):
    node.create_topic("orders")
    node.produce("orders", [((7).to_bytes(8, "big"), b"\x08\x96\x01\x12\x02hi")])
    page = tab.open(node, "/schemas")
    tab.button("Register schema").click()
    tab.submit(subject="orders-value", schema=order())
    expect(tab.row("orders-value")).to_have_count(1)
    tab.open(node, "/topics/orders")
    expect(page.locator(".record .key")).to_have_text(["7"])
    expect(page.locator(".record .value")).to_have_text(['{"1":150,"2":"hi"}'])
    tab.button("Produce record").click()
    tab.submit(value_encoding="schema", value='{"id": 42}')
    expect(page.locator("dialog[open]")).to_have_count(0)
    tab.open(node, "/topics/orders/records/0/1")
    tab.expect_text("Avro, schema 1")
    tab.expect_text('"id": 42')
    tab.check_layout("record-decoded")
    tab.open(node, "/topics/orders/records/0/1?view=hex")
    tab.expect_text("00 00 00 00 01 54")
