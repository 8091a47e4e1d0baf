"""Schemas, payloads and records that make a parser, a validator or a reader recurse, allocate or loop."""

import base64
import gzip
import json
import random

from ottla_compat.bad_input import bombs
from ottla_compat.lib import wire

GZIP, ZSTD = 1, 4


def avro(schema):
    return {"schemaType": "AVRO", "schema": json.dumps(schema)}


def json_schema(schema):
    return {"schemaType": "JSON", "schema": json.dumps(schema)}


def protobuf(text):
    return {"schemaType": "PROTOBUF", "schema": text}


def _message(*fields):
    """Encodes a Protobuf message from `(field number, value)`. A value is an integer, or bytes."""
    encoded = b""
    for number, value in fields:
        if isinstance(value, int):
            encoded += wire.uvarint(number << 3) + wire.uvarint(value)
        else:
            encoded += wire.uvarint(number << 3 | 2) + wire.uvarint(len(value)) + value
    return encoded


# A list of 30,000 messages. Decoding each of them copies the default of its field, if that has one.
ITEMS = _message((1, _message((1, b"")))) * 30_000
LARGE_DEFAULT = "x" * 100_000


def option_with_large_defaults():
    """Returns a serialized descriptor whose file option is `ITEMS`. The numbers are descriptor.proto's."""
    optional, repeated = (4, 1), (4, 3)
    of_string, of_message = (5, 9), (5, 11)
    text = _message((1, b"text"), (3, 1), optional, of_string, (7, LARGE_DEFAULT.encode()))
    items = _message((1, b"items"), (3, 1), repeated, of_message, (6, b".Item"))
    option = _message(
        (1, b"list"), (2, b".google.protobuf.FileOptions"), (3, 50_000), optional, of_message, (6, b".List")
    )
    file = _message(
        (3, b"google/protobuf/descriptor.proto"),
        (4, _message((1, b"Item"), (2, text))),
        (4, _message((1, b"List"), (2, items))),
        (7, option),
        (8, _message((50_000, ITEMS))),
    )
    return protobuf(base64.b64encode(file).decode())


def nested_option():
    value = "[a/google.protobuf.DescriptorProto]{" + "nested_type{" * 20_000 + "}" * 20_001
    return protobuf(f'syntax = "proto3"; option (confluent.file_meta) = {{{value}}}; message M {{}}')


def doubling_references():
    """Returns a JSON Schema that expands to 2^40 subschemas."""
    levels = {f"l{level}": {"allOf": [{"$ref": f"#/definitions/l{level + 1}"}] * 2} for level in range(40)}
    return json_schema({"definitions": {**levels, "l40": {"type": "integer"}}, "$ref": "#/definitions/l0"})


def doubling_records():
    """Returns an Avro schema whose empty payload has 2^40 fields."""
    fields = [{"name": "f0", "type": {"type": "record", "name": "R0", "fields": []}}]
    for level in range(1, 41):
        halves = [{"name": name, "type": f"R{level - 1}"} for name in "ab"]
        fields.append(
            {"name": f"f{level}", "type": {"type": "record", "name": f"R{level}", "fields": halves}}
        )
    return avro({"type": "record", "name": "Top", "fields": fields})


def schemas():
    """Returns the schemas that are expensive to parse, compare or print, by name."""
    return {
        "option-defaults": option_with_large_defaults(),
        "nested-option": nested_option(),
        "nested-messages": protobuf('syntax = "proto3";' + "message M {" * 50_000 + "}" * 50_000),
        "nested-unions": {"schemaType": "AVRO", "schema": "[" * 100_000 + "]" * 100_000},
        "large-patterns": json_schema({"allOf": [{"pattern": f"\\p{{L}}{{99}}{n}"} for n in range(5_000)]}),
    }


def payloads():
    """Returns `(schema, payloads without framing)` that are expensive to validate or decode, by name."""
    # Each pattern fills a cache of several MB while it matches.
    patterns = {f"p{index}": {"allOf": [{"pattern": "^[ab]*a[ab]{16}$"}] * 40} for index in range(30)}
    letters = "".join(random.choices("ab", k=20_000)) + "a" * 17
    defaults = (
        'syntax = "proto2"; message List { repeated Item items = 1; } '
        f'message Item {{ optional string text = 1 [default = "{LARGE_DEFAULT}"]; }}'
    )
    linked_list = {"type": "record", "name": "Link", "fields": [{"name": "next", "type": ["null", "Link"]}]}

    return {
        "pattern-caches": (
            json_schema({"properties": patterns}),
            [json.dumps({name: letters}).encode() for name in patterns],
        ),
        "field-defaults": (protobuf(defaults), [b"\0" + ITEMS]),
        "linked-list": (avro(linked_list), [b"\2" * 500_000 + b"\0"]),
        "empty-items": (avro({"type": "array", "items": "null"}), [wire.varint(1 << 60) + b"\0"]),
        "doubling-records": (doubling_records(), [b""]),
        "doubling-references": (doubling_references(), [b"1"]),
        "cyclic-reference": (json_schema({"anyOf": [{"$ref": "#"}, {"$ref": "#"}]}), [b"1"]),
        "backtracking": (json_schema({"pattern": "^(?=(a+)+\\1$)"}), [b'"' + b"a" * 10_000 + b'b"']),
        "large-tree": (json_schema({"uniqueItems": True}), [b"[" + b'{"":0},' * 2_000_000 + b"0]"]),
    }


def compressed(values):
    """Returns a gzip batch with a record for each value."""
    records = b"".join(wire.record(index, value) for index, value in enumerate(values))
    return wire.batch_of(gzip.compress(records, 6), len(values), attributes=GZIP)


def _empty_headers(count):
    """Returns a batch of one record with a key and `count` headers, each of which is two zeros."""
    fields = bytes(3) + wire.varint(1) + b"k" + wire.varint(0) + wire.varint(count)
    head = wire.varint(len(fields) + 2 * count) + fields
    return wire.batch_of(bombs.zstd_zeros(head, 2 * count), 1, attributes=ZSTD)


def batches():
    """Returns the batches that are expensive to read, by name."""
    size = 30 << 20
    return {
        "empty-headers": _empty_headers(12_000_000),
        "large-value": wire.batch_of(bombs.zstd_zeros(bombs.big_record(size), size + 1), 1, attributes=ZSTD),
        "empty-records": compressed([b""] * 100_000),
    }
