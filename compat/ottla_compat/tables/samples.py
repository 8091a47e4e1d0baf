"""Schemas that are written by hand: a small one, and three that together have every type of column."""

from ottla_compat.tables import avro_schemas, protobuf_schemas
from ottla_compat.tables.avro_schemas import decimal_of, logical
from ottla_compat.tables.dice import Dice
from ottla_compat.tables.protobuf_schemas import Declaration
from ottla_compat.tables.series import Series

VALUES_PER_VERSION = 30

EVENT_FIELDS = [{"name": "number", "type": "long"}, {"name": "name", "type": ["null", "string"]}]
EVENT = avro_schemas.Version("shop.Event", {"shop.Event": {"type": "record", "fields": EVENT_FIELDS}})

FIELDS = {
    "flag": "boolean",
    "count": "int",
    "total": "long",
    "ratio": "float",
    "weight": "double",
    "note": ["null", "string"],
    "data": "bytes",
    "state": "shop.State",
    "day": logical("int", "date"),
    "time_of_day": logical("long", "time-micros"),
    "instant": logical("long", "timestamp-micros"),
    "local_time": logical("long", "local-timestamp-millis"),
    "price": decimal_of(9, 2),
    "sum": decimal_of(18, 4),
    "balance": decimal_of(38, 10),
    "numbers": ["null", {"type": "array", "items": ["null", "int"]}],
    "labels": {"type": "map", "values": "string"},
    "address": ["null", "shop.Address"],
    "stops": {"type": "array", "items": "shop.Address"},
    "places": {"type": "map", "values": "shop.Address"},
    "either": ["null", "long", "string"],
    "parent": ["null", "shop.Order"],
    "dropped": "string",
    "retyped": "string",
}
ADDRESS_FIELDS = {"city": "string", "floor": "int"}

# The second version widens numbers, adds and drops fields, and changes a type. It does so in structs too.
LATER_FIELDS = {name: schema for name, schema in FIELDS.items() if name != "dropped"} | {
    "count": "long",
    "ratio": "double",
    "price": decimal_of(12, 2),
    "numbers": {"type": "array", "items": "long"},
    "retyped": "long",
    "added": "string",
}
LATER_ADDRESS_FIELDS = {"zip": "string", "city": "string", "floor": "long"}


def write_all_types(node, topic):
    """Creates a table with a commit for each of the three schemas. Returns its `Series`."""
    node.create_table(topic, "schema")
    series = Series(node, node.registry(), topic)
    dice = Dice(1)

    first = _avro(FIELDS, ADDRESS_FIELDS)
    for version in [first, _avro(LATER_FIELDS, LATER_ADDRESS_FIELDS), _protobuf()]:
        values = [version.draw(dice) for _ in range(VALUES_PER_VERSION)]
        series.write(version, values, has_id_in_header=version is first)
        series.wait()

    series.write(first, [None])
    series.write_undecodable(b"no schema")
    series.wait()
    return series


def _avro(order_fields, address_fields):
    def record(fields):
        return {
            "type": "record",
            "fields": [{"name": name, "type": schema} for name, schema in fields.items()],
        }

    definitions = {
        "shop.Order": record(order_fields),
        "shop.Address": record(address_fields),
        "shop.State": {"type": "enum", "symbols": ["OPEN", "PAID"]},
    }
    return avro_schemas.Version("shop.Order", definitions)


def _protobuf():
    declarations = [
        Declaration("note", 1, "string"),
        Declaration("unsigned", 2, "uint64"),
        Declaration("by_number", 3, "double", form="map", key="sint32"),
    ]
    return protobuf_schemas.Version("shop", "proto3", {"Order": declarations}, "Order")
