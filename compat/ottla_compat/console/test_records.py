"""The record browser: producing, views, filters, paging, the live tail, exports and changes."""

import csv
import json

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
    page.get_by_label("End", exact=True).select_option("time")
    page.get_by_label("End time").fill("2020-01-01T09:05")
    tab.button("Search").click()
    expect_keys(page, range(40, 50))
    page.reload()
    expect_keys(page, range(40, 50))
    tab.check_layout("records-range")
    page.get_by_label("End", exact=True).select_option("")

    page.get_by_label("Start").select_option("offset")
    page.get_by_label("Offset", exact=True).fill("28")
    page.get_by_role("combobox", name="Partition").select_option("1")
    expect_keys(page, [58, 59])

    page = tab.open(node, "/topics/t?from=oldest")
    page.get_by_role("textbox", name="Key").fill("KEY-5")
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


def orders(count):
    def order(number):
        customer = {"name": HOSTILE if number == 3 else f"Customer {number}"}
        return json.dumps({"id": number, "total": number * 7 % 20 + 0.5, "customer": customer})

    return [(f"key-{number}", order(number), [("source", "web")]) for number in range(count)]


def export(tab, file_format):
    tab.button("Export").click()
    with tab.page.expect_download() as download:
        tab.submit(format=file_format)
    return download.value


def test_fields_are_filtered_shown_as_columns_sorted_and_exported(tab, node):
    node.create_topic("t")
    node.produce("t", orders(6))
    page = tab.open(node, "/topics/t")
    expect_keys(page, range(5, -1, -1))
    tab.expected_statuses = {400}
    page.get_by_label("Field filter").fill("total > 1")
    tab.button("Search").click()
    expect(page.get_by_role("alert")).to_contain_text("value.total")

    page.get_by_label("Field filter").fill("value.total > 1 and value.id != 4 and headers.source = web")
    page.get_by_role("textbox", name="Columns").fill("value.total, value.customer.name")
    tab.button("Search").click()
    page.reload()
    expect_keys(page, [5, 3, 2, 1])
    expect(page.locator(".record").nth(1).locator(".value bdi")).to_have_text(["1.5", HOSTILE])
    for expected in ([3, 1, 2, 5], [5, 2, 1, 3]):
        page.get_by_title("Sort the shown records by value.total").click()
        expect_keys(page, expected)
    tab.expect_text("Only the 4 records shown are sorted")
    tab.check_layout("records-columns")
    page.get_by_title("Sort the shown records by value.total").click()
    expect_keys(page, [5, 3, 2, 1])

    with open(export(tab, "csv").path(), encoding="utf-8-sig", newline="") as file:
        assert [row["value.total"] for row in csv.DictReader(file)] == ["7.5", "14.5", "1.5", "15.5"]


def test_export_joins_its_parts_and_labels_an_incomplete_file(tab, node):
    node.create_topic("t", 1, {"max.message.bytes": str(8 << 20)})
    node.produce("t", numbered(range(6000)))
    page = tab.open(node, "/topics/t")
    download = export(tab, "jsonl")
    assert download.suggested_filename == "t.jsonl"
    assert [json.loads(line)["offset"] for line in download.path().read_text().splitlines()] == [*range(6000)]

    node.produce("t", [("large", "x" * (5 << 20))])
    tab.expected_statuses = {400}
    assert export(tab, "jsonl").suggested_filename == "t-partial.jsonl"
    expect(page.get_by_role("alert")).to_contain_text("incomplete: it has only 5,000 records")
    tab.check_layout("records-export")


def test_key_is_searched_in_all_partitions(tab, node):
    node.create_topic("t", 2)
    for partition in (0, 1):
        node.produce("t", numbered([1, 11]), partition)
    page = tab.open(node, "/topics/t")
    page.get_by_role("textbox", name="Key").fill("key-1")
    page.get_by_label("Comparison of the key").select_option("exact")
    expect_keys(page, [1, 1])
    tab.check_layout("records-key")


def test_record_is_copied_and_sent_again(tab, node):
    for topic in ("t", "retry"):
        node.create_topic(topic)
    value = '{"id":\r\n7}'
    node.produce("t", [(b"\xff\x01", value, [("h", b"\xfe")]), ("other", "v")])
    page = tab.open(node, "/topics/t?from=offset&offset=0&partition=0")
    page.context.grant_permissions(["clipboard-read", "clipboard-write"])
    page.locator(".record summary").first.click()

    def copy(name, toast_count):
        tab.button(name).click()
        expect(page.get_by_text("Copied.")).to_have_count(toast_count)
        return page.evaluate("navigator.clipboard.readText()")

    expect(page.locator(".inspector")).to_be_visible()
    tab.check_layout("records-inspector")
    assert copy("Copy the value", 1) == value
    page.locator("#toasts").evaluate("toasts => toasts.replaceChildren()")
    assert json.loads(copy("Copy as JSON", 1))["headers"] == [["h", {"base64": "/g=="}]]
    page.get_by_role("link", name="Records with this key").click()
    tab.expect_text("1 record shown")

    tab.open(node, "/topics/t/records/0/0")
    tab.button("Send again").click()
    tab.check_layout("records-resend")
    tab.submit(to_topic="retry")
    expect(page.get_by_text("Produced the record at offset 0")).to_be_visible()
    original, sent = (node.api(f"/topics/{topic}/records/0/0") for topic in ("t", "retry"))
    assert all(original[field] == sent[field] for field in ("key", "value", "headers"))


def test_records_are_deleted_after_a_confirmation_with_their_number(tab, node):
    node.create_topic("t", 1, {"retention.ms": "-1"})
    # 2020-01-01 09:00:00 in the browser's time zone, and a minute later.
    node.produce("t", numbered(range(3)), 0, 1_577_836_800_000)
    node.produce("t", numbered(range(3, 5)), 0, 1_577_836_860_000)
    page = tab.open(node, "/topics/t")
    tab.button("Delete records").click()
    tab.check_layout("records-delete")
    tab.submit(until_time="2020-01-01T09:01")
    confirmation = page.locator("#confirmation")
    expect(confirmation).to_contain_text("This deletes 3 records from 1 partition")
    tab.check_layout("records-delete-confirmation")
    confirmation.locator("input").fill("t")
    confirmation.locator("[type=submit]").click()
    expect_keys(page, [4, 3])
    expect(page.locator("dialog[open]")).to_have_count(0)
