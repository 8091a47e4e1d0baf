"""The order of tables: over all pages, by value, and through refreshes, filters and paging."""

import re

import pytest
from playwright.sync_api import expect

from ottla_compat.console.node import until
from ottla_compat.console.test_pages import DETAIL_PAGES, fill

pytestmark = [pytest.mark.full, pytest.mark.ottla_only]


@pytest.mark.compat
def test_order_covers_all_pages_and_survives_a_refresh_a_filter_and_paging(tab, node):
    # As text, "9 KiB" would be the largest size.
    for name, size in (("a-1", 9_000), ("a-2", 500), ("b-1", 10), ("b-2", 20_000), ("c-2", 12_000)):
        node.create_topic(name)
        node.produce(name, [(None, "x" * size)])
    until(lambda: all(it["size_bytes"] for it in node.api("/topics")["items"]), "the sizes are known")
    page = tab.open(node, "/topics?limit=2")
    names, size = page.locator("tbody td:first-child a"), tab.heading("Size")
    expect(tab.heading("Topic")).to_have_attribute("aria-sort", "ascending")
    size.get_by_role("link").press("Enter")
    expect(names).to_have_text(["b-2", "c-2"])
    expect(page.locator("th[aria-sort]")).to_have_text(["Size"])
    expect(size).to_have_attribute("aria-sort", "descending")
    expect(size.get_by_role("link")).to_be_focused()
    page.keyboard.press("Enter")
    expect(names).to_have_text(["b-1", "a-2"])
    expect(size).to_have_attribute("aria-sort", "ascending")

    node.produce("b-1", [(None, "x" * 1_000)])
    expect(names).to_have_text(["a-2", "b-1"])
    page.get_by_role("searchbox").fill("-2")
    expect(names).to_have_text(["a-2", "c-2"])
    page.get_by_role("link", name="Next").click()
    expect(names).to_have_text(["b-2"])
    size.get_by_role("link").click()
    expect(names).to_have_text(["b-2", "c-2"])


def test_every_heading_of_every_table_sorts(tab, node, tmp_path):
    fill(node)
    node.run("consume", "orders", "--share-group=workers", "--from=beginning", "--count=1")
    (schema := tmp_path / "id.avsc").write_text('"long"')
    node.run("schema", "register", "orders-key", str(schema))
    node.run("user", "create", "alice", "--generate-password")
    until(lambda: node.api("/clients?filter=shipping")["total"], "the client is listed")
    lists = ["/", "/brokers", "/topics", "/groups", "/transactions", "/clients", "/quotas", "/users"]
    lists += ["/queues", "/schemas"]
    details = ["/clients/view?id=shipping-worker-1", "/transactions/view?id=checkout-1"]
    names = ("broker", "topic-partitions", "topic-groups", "topic-configs", "group-reset")
    names += ("group", "group-members", "group-rebalances")
    for path in lists + details + [DETAIL_PAGES[name] for name in names]:
        page = tab.open(node, path)
        assert set(page.locator("th:not(:has(a))").all_text_contents()) <= {"Actions", "Related"}, path
        links = page.locator("th a").evaluate_all("all => all.map(it => [it.text, it.getAttribute('href')])")
        assert links, path
        for label, url in links:
            html = node.get(url).decode()
            assert re.search(f'aria-sort="[a-z]+"><a [^>]*>{label}<', html), url
            assert "must be one of" not in html, url
