"""Records and schemas that are costly to convert harm neither the node nor another table."""

import json
import os
import struct

import pytest
from confluent_kafka.schema_registry import Schema

from ottla_compat.tables.node import Node, Record

pytestmark = [pytest.mark.compat, pytest.mark.ottla_only]


def framed(schema_id, payload):
    return struct.pack(">bi", 0, schema_id) + payload


def test_value_without_a_short_upper_bound_stays_out_of_the_footer(node_of):
    node = node_of("directory")
    node.create_table("unbounded", "bytes")
    value = b"\xff" * 500_000

    node.append("unbounded", [Record(value)])
    node.wait_for_rows("unbounded", 1)

    assert [row["kafka_value"] for row in node.lake.rows("unbounded")] == [value]
    assert sum(file.file_size_in_bytes for file in node.lake.data_files("unbounded")) < 20_000


def test_schema_with_exponentially_many_unions_costs_no_worker(node_of):
    node = node_of("directory")
    node.create_table("unions", "schema")

    depth = 28
    definitions = {f"d{depth}": {"type": "string"}}
    for level in range(depth):
        definitions[f"d{level}"] = {"anyOf": [{"$ref": f"#/definitions/d{level + 1}"}] * 2}
    text = json.dumps({"definitions": definitions, "properties": {"a": {"$ref": "#/definitions/d0"}}})
    schema_id = node.registry().register_schema("unions-value", Schema(text, "JSON"))

    node.append("unions", [Record(framed(schema_id, b'{"a": "%d"}' % number)) for number in range(200)])
    node.wait_for_rows("unions", 200)

    assert all("too many combinations" in row["kafka_error"] for row in node.lake.rows("unions"))


def test_idle_table_reads_every_partition_although_one_batch_fills_a_fetch(new_lake, work_dir):
    partition_count = 12
    with Node(work_dir, new_lake("directory"), {"ottla.iceberg.memory.max.bytes": str(8 << 20)}) as node:
        node.create_table("wide", "bytes", partition_count)
        for partition in range(partition_count):
            node.append("wide", [Record(os.urandom(600_000))], partition)
        node.wait_for_rows("wide", partition_count)

        # A new writer first compares the last batch of each partition with its position.
        node.stop()
        node.start()
        node.append("wide", [Record(b"late")], partition_count - 2)
        node.wait_for_rows("wide", partition_count + 1)


def test_alternating_schemas_do_not_stall_the_table(new_lake, work_dir):
    record_count = 8_000
    with Node(work_dir, new_lake("directory"), {"ottla.iceberg.memory.max.bytes": str(8 << 20)}) as node:
        values = []
        for field_count in (60, 61):
            fields = [{"name": f"f{index}", "type": "long"} for index in range(field_count)]
            text = json.dumps({"type": "record", "name": "Wide", "fields": fields})
            schema_id = node.registry().register_schema("mixed-value", Schema(text, "AVRO"))
            values.append(framed(schema_id, b"\x02" * field_count))

        # The rows of either schema in this batch exceed what one call of the decoder may return.
        node.create_table("mixed", "schema")
        node.append("mixed", [Record(values[index % 2]) for index in range(record_count)])

        node.wait_for_rows("mixed", record_count)
        assert [row["f60"] for row in node.lake.rows("mixed")] == [None, 1] * (record_count // 2)


def test_tables_with_batches_beyond_their_memory_all_get_their_rows(new_lake, work_dir):
    topics = ["first", "second", "third"]
    value = b"a" * 3_000_000
    with Node(work_dir, new_lake("directory"), {"ottla.iceberg.memory.max.bytes": str(12 << 20)}) as node:
        # The broker compresses the batches of one topic, which are then large only when they are read.
        for topic, compression in zip(topics, ["producer", "producer", "zstd"], strict=True):
            configs = {"max.message.bytes": "4000000", "compression.type": compression}
            node.create_table(topic, "bytes", configs=configs)

        for topic in topics * 3:
            node.append(topic, [Record(value)])

        for topic in topics:
            node.wait_for_rows(topic, 3)
            assert [row["kafka_value"] for row in node.lake.rows(topic)] == [value] * 3
