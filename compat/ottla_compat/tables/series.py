"""A topic whose records are written and read by Confluent's serializers, with the table that it must have."""

import struct
import uuid

from confluent_kafka.schema_registry import header_schema_id_serializer, topic_subject_name_strategy
from confluent_kafka.serialization import MessageField, SerializationContext

from ottla_compat.tables import columns
from ottla_compat.tables.node import Record

SUBJECT_CONFIGS = {"subject.name.strategy": topic_subject_name_strategy}


class Series:
    """The records of `topic`, which must exist. `expected` is their `columns.Table`."""

    def __init__(self, node, registry, topic):
        self.topic = topic
        self.expected = columns.Table("schema")
        self._node = node
        self._registry = registry

    def write(self, version, values, has_id_in_header=False):
        """Appends `values` with a version of a schema, and expects what the deserializer returns for them."""
        configs = dict(SUBJECT_CONFIGS)
        if has_id_in_header:
            configs["schema.id.serializer"] = header_schema_id_serializer
        serialize = version.serializer(self._registry, configs)

        records = []
        for value in values:
            context = SerializationContext(self.topic, MessageField.VALUE, [])
            payload = serialize(value, context)
            records.append(Record(payload, headers=[(name.encode(), data) for name, data in context.headers]))

        deserialize = version.deserializer(self._registry)
        column_type = version.column_type()
        for record in self._node.append(self.topic, records):
            if record.value is None:
                self.expected.add(record)
                continue

            headers = [(name.decode(), data) for name, data in record.headers]
            value = deserialize(record.value, SerializationContext(self.topic, MessageField.VALUE, headers))
            self.expected.add_decoded(record, _schema_id(record), column_type, value)

    def write_undecodable(self, value):
        """Appends a value that must become an error row."""
        (record,) = self._node.append(self.topic, [Record(value)])
        self.expected.add(record, kafka_error=columns.AnyReason())

    def wait(self):
        """Waits until the table has as many rows as the topic has records."""
        self._node.wait_for_rows(self.topic, len(self.expected.rows))

    def check(self):
        """Asserts that the table gets exactly the expected columns and rows."""
        self.wait()
        self.expected.check(self._node.lake, self.topic)


def _schema_id(record):
    if record.headers:
        return uuid.UUID(bytes=record.headers[0][1][1:17])
    return struct.unpack_from(">i", record.value, 1)[0]
