"""A model of docs/guide/tables.md#columns, without the parts that depend on a schema's format.

It was written from that page, and shares no code with Ottla. A format's module translates a schema to a
`Type`. A `Table` gives its fields their columns, and turns a deserializer's values into the expected rows.
"""

import dataclasses
import datetime
import itertools
import json
import re
from collections.abc import Callable

from pyiceberg import types

NESTING_MAX = 16
NAME_LENGTH_MAX = 128
RESERVED_NAMES = ["_file", "_pos", "_spec_id", "_partition", "_deleted", "kafka_timestamp_day"]
WIDER = {"int": "long", "float": "double"}
EPOCH = datetime.datetime(1970, 1, 1, tzinfo=datetime.UTC)
YEAR_10000_MS = 253_402_300_800_000


@dataclasses.dataclass
class Type:
    """An Iceberg type, with the way in which a deserializer's value becomes a cell of that type."""

    # `struct`, `list`, `map`, `decimal`, or the name of another primitive.
    kind: str
    # For a primitive: the function from a value that is not `None` to its cell.
    convert: Callable = lambda value: value
    # The function that removes a deserializer's wrapper from a value that is not `None`.
    unwrap: Callable = lambda value: value
    precision: int = 0
    scale: int = 0
    fields: list = ()
    key: "Type" = None
    # The type of a list's elements, or of a map's values.
    element: "Type" = None


@dataclasses.dataclass
class Field:
    name: str
    type: Type
    # The function from the struct's value to this field's.
    get: Callable
    aliases: list = ()
    # A Protobuf field's message and number, or the full name of an Avro branch.
    tag: object = None


@dataclasses.dataclass
class JsonText:
    """An expected cell with compact JSON, for whose parsed value `accepts` returns `True`."""

    source: object
    accepts: Callable = dataclasses.field(repr=False)

    def matches(self, cell):
        if not isinstance(cell, str):
            return False
        without_strings = re.sub(r'"(\\.|[^"\\])*"', "", cell)
        return not re.search(r"\s", without_strings) and self.accepts(json.loads(cell))


def json_text(is_form_of):
    """Returns the type of JSON text. `is_form_of(parsed, value)` judges the text of a value."""
    return Type("string", lambda value: JsonText(value, lambda parsed: is_form_of(parsed, value)))


def member(name, member_type, **more):
    """Returns a field of a struct whose values are dictionaries."""
    return Field(name, member_type, lambda value: value.get(name), **more)


class Column:
    """A column, or the element or the key of one."""

    def __init__(self, field_type, name=None, creator_name=None):
        self.name = name
        # The name of the field for which this column was created.
        self.creator_name = creator_name
        # The names and the tags of the fields that have gone to this column.
        self.field_names = set()
        self.tags = set()
        self.kind = field_type.kind
        self.precision = field_type.precision
        self.scale = field_type.scale
        self.children = []
        self.reserved_names = []
        self.key = field_type.key and Column(field_type.key)
        self.element = field_type.element and Column(field_type.element)

    def can_hold(self, field_type):
        if self.kind != field_type.kind:
            return WIDER.get(self.kind) == field_type.kind or WIDER.get(field_type.kind) == self.kind
        if self.key and self.key.kind != field_type.key.kind:
            return False
        if self.element:
            return self.element.can_hold(field_type.element)
        return self.scale == field_type.scale

    def bind(self, field_type):
        """Evolves this column for a type that it can hold. Returns the function from a value to its cell."""
        if self.kind == "struct":
            convert = self._bind_struct(field_type.fields)
        elif self.kind == "list":
            convert = self._bind_list(field_type)
        elif self.kind == "map":
            convert = self._bind_map(field_type)
        else:
            if WIDER.get(self.kind) == field_type.kind:
                self.kind = field_type.kind
            self.precision = max(self.precision, field_type.precision)
            convert = field_type.convert

        return lambda value: None if value is None else convert(field_type.unwrap(value))

    def _bind_list(self, field_type):
        element = self.element.bind(field_type.element)
        return lambda values: [element(value) for value in values]

    def _bind_map(self, field_type):
        key = self.key.bind(field_type.key)
        element = self.element.bind(field_type.element)
        return lambda entries: [(key(name), element(value)) for name, value in entries.items()]

    def _bind_struct(self, fields):
        rules = [
            lambda field, column: field.tag in column.tags,
            lambda field, column: field.name == column.name == column.creator_name,
            lambda field, column: field.name in column.field_names,
            lambda field, column: column.field_names.intersection(field.aliases),
        ]
        candidates = [child for child in self.children if child.name not in self.reserved_names]

        chosen = {}
        for rule, (index, field), column in itertools.product(rules, enumerate(fields), candidates):
            is_free = index not in chosen and column not in chosen.values()
            if is_free and rule(field, column) and column.can_hold(field.type):
                chosen[index] = column

        parts = []
        for index, field in enumerate(fields):
            column = chosen.get(index) or self._add_child(field)
            column.field_names.add(field.name)
            if field.tag:
                column.tags.add(field.tag)
            parts.append((column.name, field.get, column.bind(field.type)))

        return lambda value: {name: convert(get(value)) for name, get, convert in parts}

    def _add_child(self, field):
        base = re.sub(r"\W", "_", field.name)[:NAME_LENGTH_MAX]
        taken = [child.name.lower() for child in self.children] + self.reserved_names
        candidates = itertools.chain([base], (f"{base}_{suffix}" for suffix in itertools.count(2)))
        name = next(candidate for candidate in candidates if candidate.lower() not in taken)

        self.children.append(Column(field.type, name, field.name))
        return self.children[-1]

    def describe(self):
        """Returns the type, in the form of `describe`."""
        match self.kind:
            case "struct":
                return [(child.name, child.describe()) for child in self.children]
            case "list":
                return {"list": self.element.describe()}
            case "map":
                return {"key": self.key.describe(), "value": self.element.describe()}
            case "decimal":
                return f"decimal({self.precision}, {self.scale})"
        return self.kind

    def normalize(self, cell, reads_null_as_empty):
        """Returns a cell in which each struct has all its columns, and each map is sorted by key.

        A null becomes an empty struct, list or map where `reads_null_as_empty(column)` is true.
        """
        if cell is None and not reads_null_as_empty(self):
            return None

        def inner(column, part):
            return column.normalize(part, reads_null_as_empty)

        match self.kind:
            case "struct":
                return {child.name: inner(child, (cell or {}).get(child.name)) for child in self.children}
            case "list":
                return [inner(self.element, element) for element in cell or []]
            case "map":
                entries = sorted(cell or [], key=lambda entry: entry[0])
                return [[key, inner(self.element, value)] for key, value in entries]
        return cell


class Table:
    """The expected columns and rows of a table. Add its records in the order in which they are read."""

    def __init__(self, mode):
        self.rows = []
        self.root = Column(Type("struct"))

        columns = {
            "kafka_partition": Type("int"),
            "kafka_offset": Type("long"),
            "kafka_timestamp": Type("timestamptz"),
            "kafka_key": Type("binary"),
            "kafka_value": Type("binary"),
            "kafka_headers": _headers("binary"),
            "kafka_schema_id": Type("string"),
            "kafka_error": Type("string"),
        }
        if mode == "json":
            columns |= {"key": Type("string"), "value": Type("string"), "headers": _headers("string")}
        self.root.bind(Type("struct", fields=[member(name, kind) for name, kind in columns.items()]))

        # No field of a schema goes to one of these.
        self.root.reserved_names = [*RESERVED_NAMES, *columns]

    def add(self, record, **cells):
        """Adds the row of a record that is not decoded. `cells` replace its cells."""
        timestamp = None
        if 0 <= record.timestamp < YEAR_10000_MS:
            timestamp = EPOCH + datetime.timedelta(milliseconds=record.timestamp)

        row = {
            "kafka_partition": record.partition,
            "kafka_offset": record.offset,
            "kafka_timestamp": timestamp,
            "kafka_key": record.key,
            "kafka_value": record.value,
            "kafka_headers": [
                {"key": name.decode(errors="replace"), "value": value} for name, value in record.headers
            ],
        }
        self.rows.append(row | cells)

    def add_decoded(self, record, schema_id, schema_type, value):
        """Adds the row of a record for which a deserializer returns `value`."""
        if schema_type.kind != "struct":
            schema_type = Type("struct", fields=[Field("value", schema_type, lambda whole: whole)])

        cells = self.root.bind(schema_type)(value) or {}
        self.add(record, kafka_value=None, kafka_schema_id=str(schema_id), **cells)

    def check_rows(self, rows, reads_null_as_empty):
        """Asserts that `rows`, by partition and offset, are exactly the expected ones."""
        expected = sorted(self.rows, key=_position)
        assert list(map(_position, rows)) == list(map(_position, expected))

        for wanted, found in zip(expected, rows):
            wanted_cells = self.root.normalize(wanted, reads_null_as_empty)
            found_cells = self.root.normalize(found, reads_null_as_empty)
            _check_cell(wanted_cells, found_cells, f"row{_position(wanted)}")

    def check(self, lake, topic):
        """Asserts that pyiceberg reads exactly the expected columns and rows."""
        found = describe(lake.load(topic).schema().as_struct())
        for wanted_column, found_column in itertools.zip_longest(self.root.describe(), found):
            assert found_column == wanted_column, f"expected the column {wanted_column}, found {found_column}"

        self.check_rows(lake.rows(topic), _has_struct_elements)

        # pyiceberg 0.12 reads a null list or map of structs as an empty one. The files show the difference.
        parts = [lake.read_parquet(file.file_path).to_pylist() for file in lake.data_files(topic)]
        self.check_rows(sorted(itertools.chain(*parts), key=_position), lambda column: False)


class AnyReason:
    """An expected `kafka_error`."""

    def matches(self, cell):
        return isinstance(cell, str) and cell != ""


def describe(iceberg_type):
    """Returns one of pyiceberg's types as plain values, and asserts that all its parts are optional."""
    match iceberg_type:
        case types.StructType():
            assert not any(field.required for field in iceberg_type.fields), iceberg_type
            return [(field.name, describe(field.field_type)) for field in iceberg_type.fields]
        case types.ListType():
            assert not iceberg_type.element_required, iceberg_type
            return {"list": describe(iceberg_type.element_type)}
        case types.MapType():
            assert not iceberg_type.value_required, iceberg_type
            return {"key": describe(iceberg_type.key_type), "value": describe(iceberg_type.value_type)}
    return str(iceberg_type)


def _check_cell(wanted, found, path):
    problem = f"{path}: expected {wanted!r:.2000}, found {found!r:.2000}"
    if isinstance(wanted, JsonText | AnyReason):
        assert wanted.matches(found), problem
        return

    assert type(found) is type(wanted), problem
    if isinstance(wanted, dict):
        # An error explains all other differences of its row.
        for name in sorted(wanted, key=lambda name: name != "kafka_error"):
            _check_cell(wanted[name], found[name], f"{path}.{name}")
    elif isinstance(wanted, list):
        assert len(found) == len(wanted), problem
        for index, (wanted_element, found_element) in enumerate(zip(wanted, found)):
            _check_cell(wanted_element, found_element, f"{path}[{index}]")
    elif isinstance(wanted, float):
        # Unlike `==`, this finds NaN equal to itself, and tells the two zeros apart.
        assert repr(found) == repr(wanted), problem
    else:
        assert found == wanted, problem


def _headers(value_kind):
    fields = [member("key", Type("string")), member("value", Type(value_kind))]
    return Type("list", element=Type("struct", fields=fields))


def _has_struct_elements(column):
    return column.element is not None and column.element.kind == "struct"


def _position(row):
    return (row["kafka_partition"], row["kafka_offset"])
