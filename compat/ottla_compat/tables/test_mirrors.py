"""The table of a mirror's topic waits for a schema that the mirror has not copied."""

import json
import pathlib
import struct
import tempfile

import pytest
from confluent_kafka.schema_registry import Schema, SchemaRegistryClient

from ottla_compat.tables.node import COMMIT_INTERVAL_MS, Node, Record

pytestmark = [pytest.mark.compat, pytest.mark.ottla_only]

SCHEMA = Schema(json.dumps({"type": "record", "name": "R", "fields": [{"name": "a", "type": "int"}]}), "AVRO")
# The first id of a hosted registry.
UNKNOWN_ID = 100_001


def test_table_waits_for_an_unknown_schema_until_the_operator_passes_it(new_lake, work_dir):
    definitions = pathlib.Path(tempfile.mkdtemp(dir=work_dir))
    configs = {"ottla.mirror.config.dir": str(definitions)}

    with (
        Node(tempfile.mkdtemp(dir=work_dir), new_lake("directory")) as source,
        Node(tempfile.mkdtemp(dir=work_dir), new_lake("directory"), configs) as node,
    ):
        source.create_topic("orders")
        known_id = source.registry().register_schema("orders-value", SCHEMA)
        for schema_id in (UNKNOWN_ID, known_id):
            source.append("orders", [Record(struct.pack(">bib", 0, schema_id, 2))])

        lines = [f"bootstrap.servers={source.address}", f"mirror.schema.registry.url={source.registry_url}"]
        (definitions / "prod.properties").write_text("\n".join(lines))
        node.run("mirror", "start", "prod", "--topic=orders")
        node.until(lambda: "orders" in node.run("topic", "list"), "the mirror has created the topic")
        node.until(lambda: schema_is_copied(node), "the mirror has copied the schema")

        interval = f"--set=ottla.iceberg.commit.interval.ms={COMMIT_INTERVAL_MS}"
        node.run("topic", "alter", "orders", "--set=ottla.iceberg.mode=schema", interval)
        status = node.wait_for_state("orders", "failing")
        assert "ottla.iceberg.await.schemas=false" in status["failure"]["error"]
        assert node.lake.row_count("orders") == 0

        node.run("topic", "alter", "orders", "--set=ottla.iceberg.await.schemas=false")
        node.wait_for_rows("orders", 2)
        unknown, known = node.lake.rows("orders")
        assert str(UNKNOWN_ID) in unknown["kafka_error"]
        assert known["a"] == 1


def schema_is_copied(node):
    # A client caches its answers, and `Node.registry` changes a setting, which a mirror's registry refuses.
    return "orders-value" in SchemaRegistryClient({"url": node.registry_url}).get_subjects()
