"""Random JSON Schemas with their evolutions and values, and their mapping to columns."""

import copy
import datetime
import json

from confluent_kafka.schema_registry import Schema, SchemaReference
from confluent_kafka.schema_registry.json_schema import JSONDeserializer, JSONSerializer

from ottla_compat.tables.columns import NESTING_MAX, Field, Type, json_text, member
from ottla_compat.tables.dice import DEEP_LEVEL_COUNT, FIELD_NAMES, VALUE_DEPTH_MAX

NAMES = [*FIELD_NAMES, "user name", "user-name", "user.name", "2nd", "größe", "😀", "additional_properties"]
NULL = {"type": "null"}
TYPED_LEAVES = [
    *({"type": name} for name in ("boolean", "integer", "number", "string")),
    *({"type": "string", "format": name} for name in ("date-time", "date", "email")),
    {"enum": ["red", "green"]},
    {"enum": [1, -7]},
    {"const": True},
]
# The schemas that no column type fits.
OPEN_LEAVES = [
    {},
    {"type": "object"},
    {"type": "array"},
    {"type": ["string", "integer"]},
    {"enum": ["one", 2]},
    {"oneOf": [{"type": "boolean"}, {"type": "string"}]},
    {"type": "array", "items": [{"type": "integer"}, {"type": "string"}]},
]
COLUMN_KINDS = {"boolean": "boolean", "integer": "long", "number": "double", "string": "string"}
TYPE_NAMES = {bool: "boolean", int: "integer", str: "string"}
JSON_TEXT = json_text(
    lambda parsed, value: json.dumps(parsed, sort_keys=True) == json.dumps(value, sort_keys=True)
)


class Version:
    """One version of a schema. `references` has the schemas of other subjects by their names."""

    def __init__(self, root, references=None):
        self.root = root
        self.references = references or {}

    def text(self):
        return json.dumps({"$schema": "http://json-schema.org/draft-07/schema#"} | self.root)

    def serializer(self, registry, configs):
        references = []
        for name, schema in self.references.items():
            registry.register_schema(name, Schema(json.dumps(schema), "JSON"))
            references.append(SchemaReference(name, name, 1))
        return JSONSerializer(Schema(self.text(), "JSON", references), registry, conf=configs)

    def deserializer(self, registry):
        return JSONDeserializer(None, schema_registry_client=registry)

    def draw(self, dice):
        return self._draw(self.root, dice, depth=0)

    def column_type(self):
        return self._column_type(self.root, enclosing=[])

    def _follow(self, schema):
        """Returns the schema that a reference names, or the merged objects of an `allOf`."""
        match schema:
            case {"$ref": "#"}:
                return self.root
            case {"$ref": name} if name in self.references:
                return self.references[name]
            case {"$ref": pointer}:
                return self.root["definitions"][pointer.removeprefix("#/definitions/")]
            case {"allOf": [first, second]}:
                return {"type": "object", "properties": first["properties"] | second["properties"]}
        return schema

    def _draw(self, schema, dice, depth):
        match schema := self._follow(schema):
            case {"anyOf": choices} | {"oneOf": choices}:
                is_ending = NULL in choices and depth >= VALUE_DEPTH_MAX
                return None if is_ending else self._draw(dice.choice(choices), dice, depth)
            case {"enum": values}:
                return dice.choice(values)
            case {"const": value}:
                return value
            case {"type": list(names)}:
                return self._draw(schema | {"type": dice.choice(names)}, dice, depth)
            case {"type": "object"}:
                return self._draw_object(schema, dice, depth + 1)
            case {"type": "array", "items": list(parts)}:
                return [self._draw(part, dice, depth + 1) for part in parts]
            case {"type": "array"}:
                return [self._draw(schema.get("items", {}), dice, depth + 1) for _ in range(dice.size(depth))]
            case {"type": _}:
                return _draw_leaf(schema, dice)
        return dice.choice([dice.text(), dice.signed(64), 1.5, {"a": [None, {}]}, [], False])

    def _draw_object(self, schema, dice, depth):
        members = {}
        for name, part in schema.get("properties", {}).items():
            if name in schema.get("required", []) or dice.chance(0.8):
                members[name] = self._draw(part, dice, depth)

        if "patternProperties" in schema and dice.chance(0.5):
            members["x-trace"] = dice.text()

        others = schema.get("additionalProperties", {})
        if others is not False and dice.chance(0.6):
            for _ in range(dice.size(depth)):
                members[f"other {dice.text()}"] = self._draw(others, dice, depth)

        return dict(dice.sample(list(members.items()), len(members)))

    def _column_type(self, schema, enclosing):
        """`enclosing` has the schema of each struct, list and map around the type."""
        schema = self._follow(schema)
        is_recursive = any(schema is outer for outer in enclosing)

        # At the root, the column `value` is within the row.
        inner = [*(enclosing or [None]), schema]

        match schema:
            case {"anyOf": [first, second]} | {"oneOf": [first, second]} if NULL in (first, second):
                return self._column_type(second if first == NULL else first, enclosing)
            case {"type": [name, "null"]}:
                return self._column_type(schema | {"type": name}, enclosing)
            case {"type": "string", "format": "date-time"}:
                return Type("timestamptz", _moment)
            case {"type": "string", "format": "date"}:
                return Type("date", datetime.date.fromisoformat)
            case {"type": "number"}:
                return Type("double", float)
            case {"type": str(name)} if name in COLUMN_KINDS:
                return Type(COLUMN_KINDS[name])
            case {"const": value}:
                return Type(COLUMN_KINDS[TYPE_NAMES[type(value)]])
            case {"enum": values} if len(set(map(type, values))) == 1:
                return Type(COLUMN_KINDS[TYPE_NAMES[type(values[0])]])
            case _ if is_recursive or len(enclosing) >= NESTING_MAX:
                return JSON_TEXT
            case {"type": "array", "items": dict(items)} if items:
                return Type("list", element=self._column_type(items, inner))
            case {"type": "object", "properties": _}:
                return self._struct_type(schema, [*enclosing, schema])
            case {"type": "object", "additionalProperties": dict(values)}:
                return Type("map", key=Type("string"), element=self._column_type(values, inner))
        return JSON_TEXT

    def _struct_type(self, schema, enclosing):
        properties = schema["properties"]
        fields = [member(name, self._column_type(properties[name], enclosing)) for name in sorted(properties)]

        def undeclared(value):
            return {name: part for name, part in value.items() if name not in properties} or None

        if schema.get("additionalProperties") is not False or "patternProperties" in schema:
            fields.append(Field("additional_properties", JSON_TEXT, undeclared))
        return Type("struct", fields=fields)


class Generator:
    """The versions of one schema. The name of its reference starts with `namespace`."""

    def __init__(self, dice, namespace):
        self._dice = dice
        self._definitions = {}
        # The `properties` of all objects that may change.
        self._property_sets = []

        self._references = {}
        if dice.chance(0.3):
            properties = {"code": dice.choice(TYPED_LEAVES), "free": dice.choice(OPEN_LEAVES)}
            self._references[f"{namespace}.json"] = {"type": "object", "properties": properties}

        self._has_object_root = dice.chance(0.9)
        if self._has_object_root:
            self._root = self._object(depth=0)
            for name in self._references:
                self._root["properties"]["shared"] = {"$ref": name}
        else:
            self._root = {"type": "array", "items": self._object(depth=1)}

    def version(self):
        return Version(copy.deepcopy(self._root | {"definitions": self._definitions}), self._references)

    def evolve(self):
        """Changes a few properties of the objects."""
        dice = self._dice
        for _ in range(dice.randint(1, 4)):
            properties = dice.choice(self._property_sets[:1] + self._property_sets)
            old_name = dice.choice(list(properties))
            new_name = dice.unused_name(properties, NAMES)

            match dice.choice(["add", "add", "remove", "rename", "replace", "replace"]):
                case "add":
                    properties[new_name] = self._schema(depth=2)
                case "remove" if len(properties) > 1:
                    del properties[old_name]
                case "rename":
                    properties[new_name] = properties.pop(old_name)
                case "replace":
                    properties[old_name] = self._schema(depth=2)

    def _object(self, depth):
        properties = {}
        self._property_sets.append(properties)
        for _ in range(self._dice.randint(4, 8) if depth == 0 else self._dice.randint(1, 3)):
            properties[self._dice.unused_name(properties, NAMES)] = self._schema(depth + 1)

        closed = {"additionalProperties": False}
        patterns = {"patternProperties": {"^x-": {"type": "string"}}}
        others = [{}, closed, closed, closed | patterns, {"additionalProperties": {"type": "integer"}}]
        return {"type": "object", "properties": properties} | self._dice.choice(others)

    def _schema(self, depth):
        dice = self._dice
        kinds = {"typed": 62, "nullable": 12, "two types": 5, "open": 10, "known": 6, "all of": 4, "deep": 1}
        match dice.choices(list(kinds), kinds.values())[0]:
            case "nullable":
                return {dice.choice(["anyOf", "oneOf"]): dice.sample([NULL, self._typed(depth)], 2)}
            case "two types":
                return {"type": [dice.choice(list(COLUMN_KINDS)), "null"]}
            case "open":
                return dice.choice(OPEN_LEAVES)
            case "known" if self._has_object_root:
                # The object may be one that contains this property, so its values must be able to end.
                pointers = ["#", *(f"#/definitions/{name}" for name in self._definitions)]
                nullable = {"anyOf": [NULL, {"$ref": dice.choice(pointers)}]}
                return dice.choice([nullable, {"type": "array", "items": nullable}])
            case "all of":
                parts = [{name: dice.choice(TYPED_LEAVES)} for name in dice.sample(NAMES, 2)]
                return {"allOf": [{"type": "object", "properties": properties} for properties in parts]}
            case "deep":
                return self._deep()
        return self._typed(depth)

    def _typed(self, depth):
        """Returns a schema that does not accept null."""
        kinds = ["leaf"] * 7
        if depth < 4:
            kinds += ["object", "definition", "array", "map"]

        match self._dice.choice(kinds):
            case "object":
                return self._object(depth)
            case "definition":
                # The name exists before the object's properties are drawn, so that they can use it.
                name = f"part{len(self._definitions)}"
                self._definitions[name] = {}
                self._definitions[name] = self._object(depth)
                return {"$ref": f"#/definitions/{name}"}
            case "array":
                return {"type": "array", "items": self._schema(depth + 1)}
            case "map":
                return {"type": "object", "additionalProperties": self._typed(depth + 1)}
        return self._dice.choice(TYPED_LEAVES)

    def _deep(self):
        schema = {"type": "integer"}
        for _ in range(DEEP_LEVEL_COUNT):
            if self._dice.chance(0.2):
                schema = {"type": "array", "items": schema}
            else:
                schema = {"type": "object", "properties": {"inner": schema}, "required": ["inner"]}
        return schema


def _draw_leaf(schema, dice):
    match schema["type"], schema.get("format"):
        case "boolean", _:
            return dice.chance(0.5)
        case "integer", _:
            return dice.signed(64)
        case "number", _:
            return dice.choice([dice.finite("d"), dice.signed(32)])
        case "string", "date":
            return dice.moment().date().isoformat()
        case "string", "date-time":
            moment = dice.moment()
            text = dice.choice(
                [moment.isoformat(timespec="seconds"), moment.isoformat("T", "microseconds") + "999"]
            )
            return text + dice.choice(["Z", "+05:30", "-08:00", "+00:00"])
        case "string", _:
            return dice.text()
    return None


def _moment(text):
    moment = datetime.datetime.fromisoformat(text)
    return moment if moment.tzinfo else moment.replace(tzinfo=datetime.UTC)
