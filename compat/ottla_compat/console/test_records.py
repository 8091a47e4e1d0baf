"""The record browser: producing, views, filters, paging, canceling and the live tail."""

import pytest
from playwright.sync_api import expect

from ottla_compat.console.browser import HOSTILE

pytestmark = [pytest.mark.full, pytest.mark.ottla_only]


def numbered(numbers):
    return [(f"key-{number}", f"value-{number}", [("parity", str(number % 2))]) for number in numbers]


def expect_keys(page, numbers):
    expect(page.locator(".record .key")).to_have_text([f"key-{number}" for number in numbers])


def test_script_tag_in_a_record_is_shown_as_text(tab, node):
    node.create_topic("t")
    page = tab.open(node, "/topics/t")
    tab.button("Produce record").click()
    tab.submit(key=HOSTILE, value=HOSTILE, headers=f"<script>alert(3)</script>={HOSTILE}")
    expect(page.locator(".record :is(.key, .value)")).to_have_text([HOSTILE, HOSTILE])
    page.locator(".record summary").click()
    expect(page.locator(".inspector pre")).to_have_text([HOSTILE, HOSTILE])
    expect(page.locator(".headers > *")).to_have_text(["<script>alert(3)</script>", HOSTILE])
    expect(page.locator("main :is(script, img)")).to_have_count(0)

    # The filter's text comes back in the URL, and from there into an attribute.
    page.get_by_role("searchbox").fill(HOSTILE)
    tab.button("Search").click()
    page.reload()
    expect(page.get_by_role("searchbox")).to_have_value(HOSTILE)
    page.locator(".record summary").click()
    with page.expect_download() as download:
        page.get_by_role("link", name="Download the value").click()
    assert download.value.path().read_text() == HOSTILE
    page.get_by_role("link", name="Link to this record").click()
    expect(page.locator(".card > .inspector pre")).to_have_text([HOSTILE, HOSTILE])
    expect(page.locator("main :is(script, img)")).to_have_count(0)


def test_views_distinguish_json_null_empty_binary_and_large_values(tab, node):
    node.create_topic("t")
    document = '{"z":12345678901234567890,"a":["<script>alert(1)</script>",1.10]}'
    node.produce("t", [("json", document), ("empty", ""), ("text", "null"), ("large", "x" * 300_000)])
    page = tab.open(node, "/topics/t")
    for fields in ({"value_encoding": "null"}, {"value_encoding": "hex", "value": "00 ff"}):
        tab.button("Produce record").click()
        tab.submit(**fields)
        expect(page.locator("dialog[open]")).to_have_count(0)
    expect(page.locator(".record .value .absent")).to_have_text(["binary", "null", "empty"])

    def inspect(text):
        record = page.locator(".record").filter(has_text=text)
        record.locator("summary").click()
        return record

    expect(inspect("binary")).to_contain_text("not UTF-8")
    expect(inspect("large")).to_contain_text("first 256 KiB shown")
    record = inspect("12345")
    indented = '{\n  "z": 12345678901234567890,\n  "a": [\n    "<script>alert(1)</script>",\n    1.10\n  ]\n}'
    expect(record.locator("pre")).to_have_count(2)
    assert record.locator("pre").last.text_content() == indented
    record.get_by_role("link", name="Text").click()
    expect(record.locator("pre").last).to_have_text(document)


def test_records_are_paged_filtered_and_found_by_offset_and_time(tab, node):
    node.create_topic("t", 2, {"retention.ms": "-1"})
    # 2020-01-01 09:00:00 in the browser's time zone.
    start = 1_577_836_800_000
    for batch in range(6):
        node.produce("t", numbered(range(batch * 10, batch * 10 + 10)), batch % 2, start + batch * 60_000)
    page = tab.open(node, "/topics/t")
    expect_keys(page, range(59, 9, -1))
    expect(page.locator(".record time").first).to_have_text("2020-01-01 09:05:00.000")
    tab.button("Load more").click()
    expect_keys(page, range(59, -1, -1))
    expect(tab.button("Load more")).to_be_hidden()

    page.get_by_label("Start").select_option("time")
    page.get_by_label("Time", exact=True).fill("2020-01-01T09:04")
    tab.button("Search").click()
    expect_keys(page, range(40, 60))
    page.reload()
    expect_keys(page, range(40, 60))

    page.get_by_label("Start").select_option("offset")
    page.get_by_label("Offset", exact=True).fill("28")
    page.get_by_role("combobox", name="Partition").select_option("1")
    expect_keys(page, [58, 59])

    page = tab.open(node, "/topics/t?from=oldest")
    page.get_by_label("Key contains").fill("KEY-5")
    page.get_by_label("Header", exact=True).fill("parity=1")
    tab.button("Search").click()
    expect_keys(page, [5, 51, 53, 55, 57, 59])
    tab.expect_text("Scanned 60 records")


def test_scan_is_canceled_and_continued(tab, node):
    node.create_topic("t")
    node.produce("t", numbered(range(2)))
    page = tab.open(node, "/topics/t")
    expect_keys(page, [1, 0])
    # A request that is held back stands for a long scan. The Rust tests show that the server stops it.
    page.route("**/rows?*", lambda route: None, times=1)
    with page.expect_request("**/rows?*"):
        page.get_by_label("Start").select_option("oldest")
    with page.expect_event("requestfailed"):
        tab.button("Cancel").click()
    tab.expect_text("The scan was canceled")
    tab.button("Continue the scan").click()
    expect_keys(page, [0, 1])


def test_tail_follows_pauses_and_reports_what_it_skips(tab, node):
    node.create_topic("t", 2)
    node.produce("t", numbered([0]))
    page = tab.open(node, "/topics/t")
    tab.button("Live tail").click()
    tab.expect_text("Waiting for records")
    node.produce("t", numbered([1]))
    expect_keys(page, [1])
    node.produce("t", numbered([2]), partition=1)
    expect_keys(page, [2, 1])

    tab.button("Pause").click()
    node.produce("t", numbered(range(3, 253)))
    tab.expect_text("Paused")
    tab.button("Resume").click()
    expect_keys(page, [*range(252, 152, -1), 2, 1])
    tab.expect_text("Skipped 150 offsets")

    for first in range(1000, 5001, 1000):
        node.produce("t", numbered(range(first, first + 100)))
        expect(page.locator(".record .key").first).to_have_text(f"key-{first + 99}")
    expect(page.locator("#rows > *")).to_have_count(500)
    tab.check_layout("topic-tail")
    tab.button("Stop the tail").click()
    expect_keys(page, range(5099, 5049, -1))
