"""A group's lag, the reset of its offsets, its findings, and names that a client chooses."""

import urllib.parse

import pytest
from playwright.sync_api import expect

from ottla_compat.console.browser import HOSTILE
from ottla_compat.console.node import until

pytestmark = [pytest.mark.full, pytest.mark.ottla_only]


def committed_offset(node, group):
    return node.api(f"/groups/reset?id={group}&to=latest")["offsets"][0]["old_offset"]


def test_lag_is_shown_and_offsets_are_reset_after_a_preview(tab, node):
    node.create_topic("orders")
    node.produce("orders", [(None, "v")] * 100)
    node.commit(["billing"], "orders", 23)
    until(lambda: [it["lag"] for it in node.api("/groups")["items"]] == [77], "the lag is known")
    page = tab.open(node, "/topics/orders/groups")
    expect(tab.row("billing")).to_contain_text("77")
    page.get_by_role("link", name="billing").click()
    lag = page.locator(".tile", has_text="Lag in records").locator(".value")
    expect(lag).to_have_text("77")

    page.get_by_role("link", name="Reset offsets").click()
    page.get_by_label("Reset to").select_option("offset")
    page.locator("[name=offset]").fill("90")
    tab.button("Preview").click()
    expect(page.locator("#preview td")).to_have_text(["orders", "0", "23", "90", "+67", "10"])
    tab.button("Reset offsets").click()
    expect(page.locator("dialog[open]")).to_contain_text("skips 67 records")
    assert committed_offset(node, "billing") == 23
    tab.submit()
    expect(lag).to_have_text("10")
    assert committed_offset(node, "billing") == 90


def test_diagnosis_shows_a_finding_with_evidence_and_remedy(tab, node):
    node.create_topic("orders")
    node.produce("orders", [(None, "v")] * 100)
    node.commit(["billing"], "orders", 10)
    node.delete_records("orders", before=40)
    until(lambda: "billing" in str(node.api("/diagnosis")), "the lost records are noticed")
    page = tab.open(node, "/diagnosis")
    finding = page.locator(".finding", has_text="billing").first
    expect(finding.locator("dd").first).to_contain_text("orders-0")
    expect(finding.locator("dt")).to_have_text(["Evidence", "Remedy"])
    finding.get_by_role("link", name="View group").click()
    expect(page.locator("h1")).to_have_text("billing")
    tab.expect_text("Before the log start")


def test_stalled_group_has_a_badge_that_leads_to_its_record(tab, node):
    node.create_topic("orders")
    node.produce("orders", [(None, "fine"), (None, "poison")])
    node.commit(["billing"], "orders", 1)
    node.commit(["audit"], "orders", 0)
    node.join_idle_member("billing", "orders")
    page = tab.open(node, "/groups?sort=-state")
    row = tab.row("billing")
    expect(row.get_by_role("link", name="Stalled")).to_be_visible()
    expect(row.locator(".badge.neutral")).to_have_text("Stable")
    expect(page.locator("tbody td:first-child")).to_have_text(["billing", "audit"])
    expect(tab.section("Groups")).to_contain_text("1 problem")
    tab.check_layout("groups-stalled")
    row.get_by_role("link", name="Stalled").click()
    expect(page.locator(".finding h2")).to_contain_text(["is stalled"])
    expect(page.locator(".finding")).to_have_count(1)
    expect(tab.button("Copy the command").first).to_be_visible()
    tab.check_layout("diagnosis-stalled")
    page.get_by_role("link", name="View record").click()
    tab.expect_text("poison")


def test_script_tags_in_ids_are_shown_as_text(tab, node):
    name = f"../{HOSTILE}&x=#"
    node.create_topic("t")
    node.start_consumer("t", group=name, client_id=name)
    node.begin_transaction(name, "t")
    until(lambda: [it["member_count"] for it in node.api("/topics/t/groups")["items"]] == [1], "the join")
    group = f"id={urllib.parse.quote(name, safe='')}"
    for path in (
        "/topics",
        "/topics/t/groups",
        f"/groups/view?{group}&tab=members",
        f"/groups/view?{group}&tab=rebalances",
        f"/groups/reset?{group}",
        "/transactions",
        "/clients",
        "/events",
        "/groups",
    ):
        page = tab.open(node, path)
        tab.expect_text("<script>alert(1)</script>")
        expect(page.locator("main :is(script, img)")).to_have_count(0)
        if path in ("/transactions", "/clients", "/groups"):
            page.get_by_role("link", name=name).first.click()
            expect(page.locator("h1")).to_have_text(name)
            expect(page.locator("main :is(script, img)")).to_have_count(0)
