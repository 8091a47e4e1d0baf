"""pyiceberg reads a row for each record: with and without a catalog, from a directory and from S3."""

import datetime
import json
import struct

import confluent_kafka
import pytest
from pyiceberg.expressions import And, EqualTo, GreaterThanOrEqual, IsNull, LessThan, StartsWith

from ottla_compat.lib import clients
from ottla_compat.tables import avro_schemas, columns, json_schemas, samples
from ottla_compat.tables.columns import EPOCH, YEAR_10000_MS, AnyReason
from ottla_compat.tables.manifests import check_statistics
from ottla_compat.tables.node import NO_TIMESTAMP, TIMEOUT_S, TOPIC_CONFIGS, Record, committed_records
from ottla_compat.tables.samples import EVENT
from ottla_compat.tables.series import Series

pytestmark = [pytest.mark.compat, pytest.mark.ottla_only]

DAY_MS = 86_400_000
OPEN_DAY_COUNT_MAX = 32


def check_bytes(node, topic, records):
    """Asserts that the table gets exactly the undecoded rows of `records`, with the right statistics."""
    expected = columns.Table("bytes")
    for record in records:
        expected.add(record)

    node.wait_for_rows(topic, len(records))
    expected.check(node.lake, topic)
    check_statistics(node.lake, topic)


def test_mode_bytes_keeps_keys_values_and_headers(node):
    node.create_topic("bytes", partitions=2)
    records = [
        Record(b"value", b"key", [(b"a", b"1"), (b"a", b"\xff"), (b"empty", b""), (b"null", None)]),
        Record(b"", b""),
        Record(None, b"tombstone"),
        Record(b"\xff" * 100_000, headers=[("é".encode(), b"")]),
        Record(struct.pack(">bi", 0, 1) + b"framed like a schema's value"),
    ]
    written = node.append("bytes", records) + node.append("bytes", records, partition=1)

    node.run("table", "start", "bytes", "--mode=bytes", "--commit-interval=200ms")
    check_bytes(node, "bytes", written)

    contents = node.wait_for_state("bytes", "running")["contents"]
    assert contents["location"] == node.lake.location("bytes") == node.lake.load("bytes").location()


def test_mode_json_gives_text_and_keeps_other_bytes(node):
    node.create_table("json", "json")
    records = [
        Record('{"city": "Zürich"}'.encode(), b"key", [(b"a", b"1"), (b"null", None)]),
        Record(b"[1,2]", b"\xff", [(b"a", b"1"), (b"b", b"\xff")]),
        Record(None, b"tombstone"),
        Record(b'{"unfinished":', b"key"),
        Record(b'"\xff"'),
    ]
    plain, binary, tombstone, unfinished, not_utf8 = node.append("json", records)

    expected = columns.Table("json")
    as_text = {"kafka_key": None, "kafka_headers": None, "headers": []}
    headers = [{"key": "a", "value": "1"}, {"key": "null", "value": None}]
    expected.add(
        plain, **as_text | {"headers": headers}, key="key", value=plain.value.decode(), kafka_value=None
    )
    expected.add(binary, value="[1,2]", kafka_value=None)
    expected.add(tombstone, **as_text, key="tombstone")
    expected.add(unfinished, **as_text, key="key", kafka_error=AnyReason())
    expected.add(not_utf8, **as_text, kafka_error=AnyReason())

    node.wait_for_rows("json", len(records))
    expected.check(node.lake, "json")
    check_statistics(node.lake, "json")


def test_mode_schema_gives_all_types_and_evolves(node):
    samples.write_all_types(node, "types").check()
    check_statistics(node.lake, "types")


def test_columns_of_a_row_do_not_depend_on_the_records_after_it(node_of):
    note = {"name": "note", "type": "string"}
    renamed = {"name": "amount", "type": "string", "aliases": ["note"]}

    # The table is enabled last, so that all records are read together. The second version's field goes to the
    # column `note`, although the third adds a column `amount`.
    node = node_of("directory")
    node.create_topic("aliases", 1, TOPIC_CONFIGS)
    series = Series(node, node.registry(), "aliases")
    for fields in ([note], [renamed], [renamed, note]):
        version = avro_schemas.Version("Event", {"Event": {"type": "record", "fields": fields}})
        series.write(version, [{field["name"]: "a value" for field in fields}])
    node.run("topic", "alter", "aliases", "--set=ottla.iceberg.mode=schema")

    series.check()


def test_value_that_does_not_decode_keeps_its_bytes_and_the_reason(node_of):
    node = node_of("catalog-directory")
    node.create_table("errors", "schema")
    series = Series(node, node.registry(), "errors")
    series.write(EVENT, [{"number": 1, "name": "before"}])

    (valid,) = committed_records(node.address, "errors")
    unknown_id = struct.pack(">bi", 0, 999_999) + valid.value[5:]
    invalid = [valid.value[:-1], valid.value[:-1] + b"\xff", valid.value[:3], unknown_id, b"text", b""]
    for value in invalid:
        series.write_undecodable(value)
    series.write(EVENT, [None, {"number": 2, "name": "after"}])

    series.check()
    node.until(
        lambda: (node.status("errors")["contents"] or {}).get("error_row_count") == len(invalid),
        "errors are counted",
    )


def test_mode_schema_without_any_schema_has_bytes_and_no_errors(node_of):
    node = node_of("directory")
    node.create_table("no-schema", "schema")
    check_bytes(node, "no-schema", node.append("no-schema", [Record(b"text"), Record(b"\0\0\1\2\3\4")]))


def test_wild_timestamps_give_a_bounded_number_of_files(node):
    day_count = 400
    timestamps = [NO_TIMESTAMP, 0, DAY_MS - 1, DAY_MS, YEAR_10000_MS - 1, YEAR_10000_MS, 2**62]
    timestamps += [day * 97 * DAY_MS + 1 for day in range(1, day_count)] * 2

    # The table starts after the last record, so that its first commit has all rows.
    node.create_topic("wild", configs=TOPIC_CONFIGS)
    written = node.append("wild", [Record(b"first", timestamp=NO_TIMESTAMP)])
    written += node.append("wild", [Record(b"value", timestamp=timestamp) for timestamp in timestamps])
    node.run("table", "start", "wild", "--mode=bytes")
    check_bytes(node, "wild", written)

    specs = node.lake.load("wild").specs()
    files = node.lake.data_files("wild")
    by_day = [file for file in files if specs[file.spec_id].fields]
    assert 1 < len(by_day) <= OPEN_DAY_COUNT_MAX
    assert len(files) == len(by_day) + 1

    # A filter on the time must find rows in both kinds of files.
    rows = node.lake.rows("wild")
    middle = EPOCH + datetime.timedelta(days=97 * 10)
    later = [row for row in rows if row["kafka_timestamp"] and row["kafka_timestamp"] >= middle]
    assert (
        node.lake.rows("wild", row_filter=GreaterThanOrEqual("kafka_timestamp", middle.isoformat())) == later
    )
    without_time = [row for row in rows if row["kafka_timestamp"] is None]
    assert node.lake.rows("wild", row_filter=IsNull("kafka_timestamp")) == without_time


def test_compressed_batches_and_added_partitions_are_read(node_of):
    node = node_of("s3")
    node.create_table("codecs", "bytes")
    written = node.append("codecs", [Record(b"before")])
    node.wait_for_rows("codecs", len(written))

    node.run("topic", "alter", "codecs", f"--partitions={len(clients.CODECS)}")
    for partition, codec in enumerate(clients.CODECS):
        producer = confluent_kafka.Producer({"bootstrap.servers": node.address, "compression.type": codec})
        for index in range(200):
            value = json.dumps({"codec": codec, "index": index, "padding": "x" * 100})
            producer.produce("codecs", value, str(index), partition, headers={"codec": codec})
        assert producer.flush(TIMEOUT_S) == 0

    records = committed_records(node.address, "codecs")
    assert len(records) == 1 + 200 * len(clients.CODECS)
    check_bytes(node, "codecs", records)


def test_filters_prune_files_and_lose_no_row(node_of):
    node = node_of("directory")
    node.create_table("filters", "schema")
    series = Series(node, node.registry(), "filters")

    # Each commit gives one file. The names are longer than a bound, and only the last file has null ones.
    for prefix, first in [("a", 0), ("b", 10), ("😀", 20), (None, 30)]:
        values = [{"number": number, "name": prefix and prefix * 100} for number in range(first, first + 10)]
        series.write(EVENT, values)
        series.wait()
    series.check()

    tomorrow = datetime.datetime.now(datetime.UTC) + datetime.timedelta(days=1)
    cases = [
        (EqualTo("number", 19), lambda row: row["number"] == 19, 1),
        (
            And(GreaterThanOrEqual("number", 9), LessThan("number", 11)),
            lambda row: 9 <= row["number"] < 11,
            2,
        ),
        (GreaterThanOrEqual("kafka_offset", 30), lambda row: row["kafka_offset"] >= 30, 1),
        (EqualTo("kafka_partition", 1), lambda row: False, 0),
        (GreaterThanOrEqual("kafka_timestamp", tomorrow.isoformat()), lambda row: False, 0),
        (IsNull("name"), lambda row: row["name"] is None, 1),
        (EqualTo("name", "b" * 100), lambda row: row["name"] == "b" * 100, 1),
        (EqualTo("name", "😀" * 100), lambda row: row["name"] == "😀" * 100, 1),
        (StartsWith("name", "a"), lambda row: (row["name"] or "").startswith("a"), 1),
    ]

    table = node.lake.load("filters")
    rows = node.lake.rows("filters")
    for expression, accepts, file_count in cases:
        assert node.lake.rows("filters", row_filter=expression) == list(filter(accepts, rows)), expression
        assert len(table.scan(row_filter=expression).plan_files()) == file_count, expression


def test_field_never_takes_the_column_of_another_field(node_of):
    """The first field gets the column `user_name`, which has the name of the second. Found by the seed 43."""
    node = node_of("directory")
    node.create_table("similar-names", "schema")
    series = Series(node, node.registry(), "similar-names")

    for names in [["user name", "user_name"], ["user name", "user_name", "added"]]:
        version = json_schemas.Version(
            {"type": "object", "properties": dict.fromkeys(names, {"type": "string"})}
        )
        series.write(version, [{name: name for name in names}])
    series.check()
