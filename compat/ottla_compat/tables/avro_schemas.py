"""Random Avro schemas with their evolutions and values, and their mapping to columns.

A named type is defined in a table by its full name, and is used only by that name. `Version.text` moves each
definition to its first use. So an evolution can remove any field.
"""

import copy
import datetime
import decimal
import io
import json
import math
import struct
import uuid

import fastavro
from confluent_kafka.schema_registry import Schema, SchemaReference
from confluent_kafka.schema_registry.avro import AvroDeserializer, AvroSerializer

from ottla_compat.tables.columns import EPOCH, NESTING_MAX, Field, Type, json_text, member
from ottla_compat.tables.dice import DEEP_LEVEL_COUNT, VALUE_DEPTH_MAX


def logical(underlying, name, **properties):
    return {"type": underlying, "logicalType": name, **properties}


def decimal_of(precision, scale):
    return logical("bytes", "decimal", precision=precision, scale=scale)


UNITS = ["millis", "micros", "nanos"]
PRIMITIVES = ["boolean", "int", "long", "float", "double", "string", "bytes"]
LOGICAL_TYPES = [
    logical("string", "uuid"),
    logical("int", "date"),
    logical("int", "time-millis"),
    logical("long", "time-micros"),
    *(logical("long", f"timestamp-{unit}") for unit in UNITS),
    *(logical("long", f"local-timestamp-{unit}") for unit in UNITS),
    # Parquet stores decimals of up to 9, 18 and 38 digits in different ways.
    *(decimal_of(precision, 2) for precision in (2, 9, 10, 18, 19, 38, 39)),
    decimal_of(38, 38),
    decimal_of(60, 0),
    logical("bytes", "big-decimal"),
    logical("string", "unknown-to-all"),
]
NAMED_LEAVES = [
    {"type": "enum", "symbols": ["ON", "off", "_2"]},
    {"type": "fixed", "size": 3},
    logical("fixed", "duration", size=12),
    logical("fixed", "uuid", size=16),
    logical("fixed", "decimal", size=8, precision=17, scale=2),
]
# The class of the deserializer's values, by logical type or else by type.
CLASSES = {
    "boolean": bool,
    **dict.fromkeys(["int", "long"], int),
    **dict.fromkeys(["float", "double"], float),
    **dict.fromkeys(["string", "enum"], str),
    **dict.fromkeys(["bytes", "fixed"], bytes),
    "array": list,
    "map": dict,
    "record": tuple,
    "decimal": decimal.Decimal,
    "uuid": uuid.UUID,
    "duration": datetime.timedelta,
    "date": datetime.date,
    **dict.fromkeys(["time-millis", "time-micros"], datetime.time),
    **dict.fromkeys(["timestamp-millis", "timestamp-micros"], datetime.datetime),
    **dict.fromkeys(["local-timestamp-millis", "local-timestamp-micros"], datetime.datetime),
}


class Version:
    """One version of a schema. The types in `referenced` are registered in subjects of their own."""

    def __init__(self, root, definitions, referenced=()):
        self.root = root
        self.definitions = definitions
        self.referenced = list(referenced)

    def text(self):
        return json.dumps(self._inline(self.root, set(self.referenced)))

    def serializer(self, registry, configs):
        references = []
        for name in self.referenced:
            text = json.dumps(self._inline(name, set()))
            registry.register_schema(name, Schema(text, "AVRO"))
            references.append(SchemaReference(name, name, 1))
        return AvroSerializer(registry, Schema(self.text(), "AVRO", references), conf=configs)

    def deserializer(self, registry):
        return AvroDeserializer(registry, return_record_name=True)

    def draw(self, dice):
        return self._draw(self.root, dice, depth=0)

    def column_type(self):
        return self._column_type(self.root, enclosing=[])

    def _inline(self, schema, defined):
        if isinstance(schema, list):
            return [self._inline(branch, defined) for branch in schema]

        if isinstance(schema, str):
            if schema not in self.definitions or schema in defined:
                return schema
            defined.add(schema)
            return {"name": schema} | self._inline(self.definitions[schema], defined)

        match schema["type"]:
            case "array":
                return schema | {"items": self._inline(schema["items"], defined)}
            case "map":
                return schema | {"values": self._inline(schema["values"], defined)}
            case "record":
                fields = [
                    field | {"type": self._inline(field["type"], defined)} for field in schema["fields"]
                ]
                return schema | {"fields": fields}
        return schema

    def resolve(self, schema):
        """Returns a type that is not a union as a dictionary. That of a named type has its `name`."""
        if not isinstance(schema, str):
            return schema
        if schema in self.definitions:
            return {"name": schema} | self.definitions[schema]
        return {"type": schema}

    def label(self, branch):
        """Returns the name of a union's branch, with its namespace."""
        return branch if isinstance(branch, str) else branch["type"]

    def value_class(self, branch):
        schema = self.resolve(branch)
        return CLASSES.get(schema.get("logicalType")) or CLASSES[schema["type"]]

    def _branch_of(self, union, value):
        """Returns the branch of a deserializer's value, and the value without the name of its type."""
        if isinstance(value, tuple):
            return value

        (branch,) = [
            branch for branch in union if branch != "null" and self.value_class(branch) is type(value)
        ]
        return branch, value

    def _draw(self, schema, dice, depth):
        if isinstance(schema, list):
            is_ending = "null" in schema and depth >= VALUE_DEPTH_MAX
            branch = "null" if is_ending else dice.choice(schema)
            return None if branch == "null" else (self.label(branch), self._draw(branch, dice, depth + 1))

        schema = self.resolve(schema)
        match schema["type"]:
            case "record":
                return {
                    field["name"]: self._draw(field["type"], dice, depth + 1) for field in schema["fields"]
                }
            case "array":
                return [self._draw(schema["items"], dice, depth + 1) for _ in range(dice.size(depth))]
            case "map":
                return {
                    dice.text(): self._draw(schema["values"], dice, depth + 1)
                    for _ in range(dice.size(depth))
                }
        return _draw_leaf(schema, dice)

    def _column_type(self, schema, enclosing):
        """`enclosing` has a record's name or `None` for each struct, list and map around the type."""
        if isinstance(schema, list):
            return self._union_type(schema, enclosing)

        resolved = self.resolve(schema)
        if resolved["type"] not in ("record", "array", "map"):
            return _leaf_type(resolved)

        is_recursive = resolved["type"] == "record" and schema in enclosing
        if is_recursive or resolved.get("fields") == [] or len(enclosing) >= NESTING_MAX:
            return self._json_text(schema)

        if resolved["type"] == "record":
            fields = []
            for field in resolved["fields"]:
                field_type = self._column_type(field["type"], [*enclosing, schema])
                fields.append(member(field["name"], field_type, aliases=field.get("aliases", [])))
            return Type("struct", fields=fields)

        # At the root, the column `value` is within the row.
        inner = [*(enclosing or [None]), None]
        if resolved["type"] == "array":
            return Type("list", element=self._column_type(resolved["items"], inner))
        return Type("map", key=Type("string"), element=self._column_type(resolved["values"], inner))

    def _union_type(self, union, enclosing):
        branches = [branch for branch in union if branch != "null"]
        if len(branches) == 1:
            only = self._column_type(branches[0], enclosing)
            only.unwrap = lambda value: self._branch_of(union, value)[1]
            return only

        if len(enclosing) >= NESTING_MAX:
            return self._json_text(union)

        def field(branch):
            def get(value):
                chosen, content = self._branch_of(union, value)
                return content if chosen == branch else None

            name = self.label(branch).rpartition(".")[2]
            full_name = self.resolve(branch).get("name")
            return Field(name, self._column_type(branch, [*enclosing, None]), get, tag=full_name)

        return Type("struct", fields=[field(branch) for branch in branches])

    def _json_text(self, schema):
        return json_text(lambda parsed, value: self._is_json_of(schema, parsed, value))

    def _is_json_of(self, schema, parsed, value):
        """Returns `True` if `parsed` is `value` as in "Values as JSON" of docs/guide/schemas.md."""
        if value is None:
            return parsed is None

        if isinstance(schema, list):
            branch, content = self._branch_of(schema, value)
            if len([other for other in schema if other != "null"]) == 1:
                return self._is_json_of(branch, parsed, content)
            label = self.label(branch)
            return list(parsed) == [label] and self._is_json_of(branch, parsed[label], content)

        schema = self.resolve(schema)
        match schema["type"]:
            case "record":
                parts = {field["name"]: field["type"] for field in schema["fields"]}
            case "map":
                parts = dict.fromkeys(value, schema["values"])
            case "array":
                pairs = zip(parsed, value)
                return len(parsed) == len(value) and all(
                    self._is_json_of(schema["items"], *pair) for pair in pairs
                )
            case _:
                return _is_json_of_leaf(schema, parsed, value)

        if parsed.keys() != parts.keys():
            return False
        return all(self._is_json_of(part, parsed[name], value[name]) for name, part in parts.items())


class Generator:
    """The versions of one schema. Its types have namespaces that start with `namespace`."""

    def __init__(self, dice, namespace):
        self._dice = dice
        self._namespace = namespace
        self._version = Version(None, {})

        # A reference is registered alone, so it is defined before the types that it must not use.
        if dice.chance(0.3):
            fields = [{"name": "code", "type": dice.choice(LOGICAL_TYPES)}]
            fields.append({"name": "state", "type": self._define(dice.choice(NAMED_LEAVES))})
            shared = self._define({"type": "record", "fields": fields})
            self._version.referenced = [shared]

        self._fixed_names = set(self._version.definitions)
        self._version.root = self._root()

    def version(self):
        return copy.deepcopy(self._version)

    def evolve(self):
        """Changes a few fields of the records, or the root if there are none."""
        for _ in range(self._dice.randint(1, 4)):
            records = self._own_records()
            if records:
                self._change(self._version.definitions[self._dice.choice(records[:1] + records)]["fields"])
            else:
                self._version.root = self._root()

    def _own_records(self):
        definitions = self._version.definitions
        return [
            name for name in definitions if "fields" in definitions[name] and name not in self._fixed_names
        ]

    def _root(self):
        # The deserializer refuses a value without bytes. So a root record has a field that always takes one.
        def event():
            name = self._record(depth=0)
            fields = self._version.definitions[name]["fields"]
            fields.append({"name": "serial", "type": "long"})
            fields += [{"name": "shared", "type": shared} for shared in self._version.referenced]
            return name

        match self._dice.choices(["record", "union", "array", "leaf"], [16, 2, 1, 1])[0]:
            case "record":
                return event()
            case "union":
                return [event(), self._dice.choice([event, lambda: "null", lambda: "string"])()]
            case "array":
                return {"type": "array", "items": self._type(depth=1)}
        return self._dice.choice(
            [{"type": "string"}, {"type": "double"}, logical("long", "timestamp-micros")]
        )

    def _change(self, fields):
        dice = self._dice
        names = [field["name"] for field in fields]
        changeable = [field for field in fields if field["name"] != "serial"]
        if not changeable or dice.chance(0.25):
            fields.insert(
                dice.randint(0, len(fields)), {"name": dice.unused_name(names), "type": self._type(2)}
            )
            return

        field = dice.choice(changeable)
        match dice.choice(["remove", "rename", "alias", "resize", "resize", "resize", "replace", "shuffle"]):
            case "remove":
                fields.remove(field)
            case "rename":
                field["name"] = dice.unused_name(names)
            case "alias":
                field["aliases"] = [field["name"]]
                field["name"] = dice.unused_name(names)
            case "resize":
                for other in changeable:
                    other["type"] = self._resized(other["type"])
            case "replace":
                field["type"] = self._type(depth=2)
            case "shuffle":
                dice.shuffle(fields)

    def _resized(self, schema):
        """Returns a type with wider or narrower numbers. A union of several types does not change."""
        match schema:
            case "int" | "long":
                return self._dice.choice(["int", "long"])
            case "float" | "double":
                return self._dice.choice(["float", "double"])
            case {"logicalType": "decimal"}:
                return decimal_of(self._dice.choice([5, 12, 30]), self._dice.choice([2, 2, 3]))
            case {"items": items}:
                return schema | {"items": self._resized(items)}
            case {"values": values}:
                return schema | {"values": self._resized(values)}
            case ["null", other]:
                return ["null", self._resized(other)]
        return schema

    def _define(self, definition):
        # Types of different namespaces share their short names, which name the fields of a union.
        name = f"{self._namespace}.n{len(self._version.definitions)}.{self._dice.choice(['Item', 'Address'])}"
        self._version.definitions[name] = copy.deepcopy(definition)
        return name

    def _record(self, depth):
        name = self._define({"type": "record", "fields": []})
        fields = self._version.definitions[name]["fields"]
        for _ in range(self._dice.randint(3, 7) if depth == 0 else self._dice.randint(0, 3)):
            field_name = self._dice.unused_name([field["name"] for field in fields])
            fields.append({"name": field_name, "type": self._type(depth + 1)})
        return name

    def _type(self, depth):
        kinds = {"single": 60, "nullable": 18, "union": 12, "known": 7, "null": 2, "deep": 1}
        match self._dice.choices(list(kinds), kinds.values())[0]:
            case "nullable":
                branch = self._single(depth)
                return self._dice.choice([["null", branch], ["null", branch], [branch, "null"], [branch]])
            case "union":
                return self._union(depth)
            case "known" if self._own_records():
                # The record may be one that contains this field, so its values must be able to end.
                name = self._dice.choice(self._own_records())
                forms = [["null", name], ["null", "int", name], {"type": "array", "items": ["null", name]}]
                return self._dice.choice(forms)
            case "null":
                return "null"
            case "deep":
                return self._deep()
        return self._single(depth)

    def _single(self, depth):
        """Returns a type that is neither a union nor null."""
        kinds = ["primitive"] * 4 + ["logical"] * 3 + ["named"]
        if depth < 4:
            kinds += ["record", "record", "array", "map"]

        match self._dice.choice(kinds):
            case "primitive":
                return self._dice.choice(PRIMITIVES)
            case "logical":
                return self._dice.choice(LOGICAL_TYPES)
            case "named":
                return self._define(self._dice.choice(NAMED_LEAVES))
            case "record":
                return self._record(depth)
            case "array":
                return {"type": "array", "items": self._type(depth + 1)}
        return {"type": "map", "values": self._type(depth + 1)}

    def _union(self, depth):
        # The deserializer names only the branch of a record. Any other must be known by its value's class.
        version = self._version
        branches = []
        count = self._dice.randint(2, 4)
        while len(branches) < count:
            branch = self._single(depth + 1)
            value_class = version.value_class(branch)
            is_ambiguous = value_class is not tuple and value_class in map(version.value_class, branches)
            if not is_ambiguous and version.label(branch) not in map(version.label, branches):
                branches.append(branch)

        if self._dice.chance(0.5):
            branches.insert(self._dice.randint(0, count), "null")
        return branches

    def _deep(self):
        schema = "int"
        for _ in range(DEEP_LEVEL_COUNT):
            if self._dice.chance(0.2):
                schema = {"type": "array", "items": schema}
            else:
                schema = self._define({"type": "record", "fields": [{"name": "inner", "type": schema}]})
                self._fixed_names.add(schema)
        return schema


def _draw_leaf(schema, dice):
    unit_us = 1000 if schema.get("logicalType", "").endswith("millis") else 1
    match schema.get("logicalType"), schema["type"]:
        case "uuid", _:
            return uuid.UUID(int=dice.unsigned(128))
        case "duration", _:
            # The deserializer adds up the months, days and milliseconds. These values can be split again.
            return struct.pack("<III", 0, dice.unsigned(20), dice.unsigned(26))
        case "date", _:
            return dice.moment().date()
        case "time-millis" | "time-micros", _:
            return dice.moment(unit_us).time()
        case "timestamp-millis" | "timestamp-micros", _:
            return dice.moment(unit_us).replace(tzinfo=datetime.UTC)
        case "local-timestamp-millis" | "local-timestamp-micros", _:
            return (dice.moment(unit_us) - EPOCH.replace(tzinfo=None)) // datetime.timedelta(
                microseconds=unit_us
            )
        case "decimal", _:
            return dice.decimal(schema["precision"], schema["scale"])
        case "big-decimal", _:
            encoded = io.BytesIO()
            fastavro.schemaless_writer(encoded, "bytes", dice.signed(160).to_bytes(20, signed=True))
            fastavro.schemaless_writer(encoded, "int", dice.randint(0, 60))
            return encoded.getvalue()
        case _, "boolean":
            return dice.chance(0.5)
        case _, "int":
            return dice.signed(32)
        case _, "long":
            return dice.signed(64)
        case _, "float" | "double":
            return dice.floating(schema["type"][0])
        case _, "string":
            return dice.text()
        case _, "bytes":
            return dice.blob()
        case _, "fixed":
            return dice.randbytes(schema["size"])
        case _, "enum":
            return dice.choice(schema["symbols"])
    return None


def _leaf_type(schema):
    match schema.get("logicalType"), schema["type"]:
        case "uuid", _:
            return Type("string", str)
        case "duration", _:
            return Type("binary", lambda duration: struct.pack("<III", *_duration_parts(duration).values()))
        case "date", _:
            return Type("date")
        case "time-millis" | "time-micros", _:
            return Type("string", lambda time: time.isoformat("microseconds"))
        case "timestamp-millis" | "timestamp-micros", _:
            return Type("timestamptz")
        case "local-timestamp-millis" | "local-timestamp-micros", _:
            return Type("timestamp")
        case "timestamp-nanos", _:
            return Type("timestamptz", _from_nanos)
        case "local-timestamp-nanos", _:
            return Type("timestamp", lambda nanos: _from_nanos(nanos).replace(tzinfo=None))
        case "decimal", _ if schema["precision"] <= 38:
            return Type("decimal", precision=schema["precision"], scale=schema["scale"])
        case "decimal" | "big-decimal", _:
            return Type("string", _decimal_text)
        case _, "bytes" | "fixed":
            return Type("binary")
        case _, "enum" | "null":
            return Type("string")
    return Type(schema["type"])


def _is_json_of_leaf(schema, parsed, value):
    name = schema.get("logicalType", "")
    zone = "" if name.startswith("local") else "Z"
    digits = "milliseconds" if name.endswith("millis") else "microseconds"

    match name, value:
        case "uuid", _:
            return parsed == str(value)
        case "decimal" | "big-decimal", _:
            return parsed == _decimal_text(value)
        case "duration", _:
            return parsed == _duration_parts(value)
        case "timestamp-nanos" | "local-timestamp-nanos", _:
            return parsed == f"{_from_nanos(value):%Y-%m-%dT%H:%M:%S}.{value % 10**9:09}{zone}"
        case _, datetime.datetime():
            return parsed == value.replace(tzinfo=None).isoformat(timespec=digits) + zone
        case _, datetime.date():
            return parsed == value.isoformat()
        case _, datetime.time():
            return parsed == value.isoformat(digits)
        case _, bytes():
            return parsed == value.decode("latin-1")
        case _, float() if not math.isfinite(value):
            return parsed == json.dumps(value)
        case _, float():
            code = schema["type"][0]
            return struct.pack(code, parsed) == struct.pack(code, value)
    return type(parsed) is type(value) and parsed == value


def _duration_parts(duration):
    milliseconds = duration.seconds * 1000 + duration.microseconds // 1000
    return {"months": 0, "days": duration.days, "milliseconds": milliseconds}


def _decimal_text(value):
    # The deserializer does not know `big-decimal`, and returns its bytes.
    if isinstance(value, bytes):
        encoded = io.BytesIO(value)
        unscaled = int.from_bytes(fastavro.schemaless_reader(encoded, "bytes"), signed=True)
        value = decimal.Decimal(f"{unscaled}e{-fastavro.schemaless_reader(encoded, 'int')}")
    return f"{value:f}"


def _from_nanos(nanos):
    return EPOCH + datetime.timedelta(microseconds=nanos // 1000)
