"""Random Protobuf schemas with their evolutions and values, and their mapping to columns."""

import dataclasses
import datetime
import decimal
import itertools

from confluent_kafka.schema_registry.confluent.type import decimal_pb2
from confluent_kafka.schema_registry.protobuf import ProtobufDeserializer, ProtobufSerializer
from google.protobuf import (
    any_pb2,
    descriptor_pb2,
    descriptor_pool,
    duration_pb2,
    empty_pb2,
    json_format,
    message_factory,
    struct_pb2,
    timestamp_pb2,
    wrappers_pb2,
)

from ottla_compat.tables.columns import EPOCH, NESTING_MAX, Field, Type, json_text
from ottla_compat.tables.dice import DEEP_LEVEL_COUNT, VALUE_DEPTH_MAX

FieldProto = descriptor_pb2.FieldDescriptorProto

KNOWN_MODULES = [any_pb2, duration_pb2, empty_pb2, struct_pb2, timestamp_pb2, wrappers_pb2, decimal_pb2]
TIMESTAMP = "google.protobuf.Timestamp"
DECIMAL = "confluent.type.Decimal"
WRAPPERS = [message.full_name for message in wrappers_pb2.DESCRIPTOR.message_types_by_name.values()]
OPEN_TYPES = [f"google.protobuf.{name}" for name in ("Struct", "Value", "ListValue", "Any")]
KNOWN_TYPES = [*[TIMESTAMP, DECIMAL] * 3, *WRAPPERS, *OPEN_TYPES]
KNOWN_TYPES += ["google.protobuf.Duration", "google.protobuf.Empty"]

COLUMN_KINDS = {
    "bool": "boolean",
    "float": "float",
    "double": "double",
    "string": "string",
    "bytes": "binary",
    **dict.fromkeys(["int32", "sint32", "sfixed32"], "int"),
    **dict.fromkeys(["int64", "sint64", "sfixed64", "uint32", "fixed32"], "long"),
    **dict.fromkeys(["uint64", "fixed64"], "decimal"),
}
SCALARS = list(COLUMN_KINDS)
KEY_TYPES = [name for name in SCALARS if name not in ("float", "double", "bytes")]
RESIZED = {"int32": "int64", "int64": "int32", "sint32": "uint32", "float": "double", "double": "float"}


@dataclasses.dataclass
class Declaration:
    """A field of a generated message."""

    name: str
    number: int
    # A scalar, `enum`, `group`, or the full name of a message.
    type: str
    # `plain`, `optional`, `repeated`, `oneof` or `map`.
    form: str = "plain"
    key: str = "string"


class Version:
    """One version of a schema, whose records have the message `root`.

    `messages` has the `Declaration`s of each message by its name. The file also has the enum `State`, and
    imports the message `PACKAGE.shared.Money` from a file that becomes a reference.
    """

    def __init__(self, package, syntax, messages, root):
        self._package = package
        self._pool = descriptor_pool.DescriptorPool()
        for module in KNOWN_MODULES:
            self._pool.AddSerializedFile(module.DESCRIPTOR.serialized_pb)

        shared = descriptor_pb2.FileDescriptorProto(
            name=f"{package}_shared.proto", package=f"{package}.shared", syntax="proto3"
        )
        self._add_message(
            shared, "Money", [Declaration("units", 1, "sint64"), Declaration("code", 2, "string")]
        )
        self._pool.Add(shared)

        self._file = descriptor_pb2.FileDescriptorProto(
            name=f"{package}.proto", package=package, syntax=syntax
        )
        self._file.dependency.extend([shared.name, *(module.DESCRIPTOR.name for module in KNOWN_MODULES)])
        states = [{"name": "UNSET", "number": 0}, {"name": "ON", "number": 5}, {"name": "low", "number": -1}]
        self._file.enum_type.add(name="State", value=states)
        for name, declarations in messages.items():
            self._add_message(self._file, name, declarations)
        self._pool.Add(self._file)

        self._class = message_factory.GetMessageClass(self._pool.FindMessageTypeByName(f"{package}.{root}"))

    def text(self):
        return " ".join(str(self._file).split())

    def serializer(self, registry, configs):
        return ProtobufSerializer(self._class, registry, configs)

    def deserializer(self, registry):
        return ProtobufDeserializer(self._class)

    def draw(self, dice):
        message = self._class()
        _fill(message, dice, depth=0)
        return message

    def column_type(self):
        return self._message_type(self._class.DESCRIPTOR, enclosing=[])

    def _add_message(self, file, name, declarations):
        message = file.message_type.add(name=name)
        if any(declaration.form == "oneof" for declaration in declarations):
            message.oneof_decl.add(name="choice")

        # The fields of a `oneof` must be adjacent.
        for declaration in sorted(declarations, key=lambda declaration: declaration.form == "oneof"):
            scope = f".{file.package}.{name}"
            field = self._add_field(message, declaration.name, declaration.number, declaration.type)

            if declaration.type == "group":
                group = message.nested_type.add(name=f"Part{declaration.number}")
                self._add_field(group, "weight", 1, "float")
                field.name = group.name.lower()
                field.type_name = f"{scope}.{group.name}"

            if declaration.form == "repeated":
                field.label = FieldProto.LABEL_REPEATED
            elif declaration.form == "oneof":
                field.oneof_index = 0
            elif declaration.form == "optional" and file.syntax == "proto3":
                field.proto3_optional = True
                field.oneof_index = len(message.oneof_decl)
                message.oneof_decl.add(name=f"X_{declaration.name}")
            elif declaration.form == "map":
                words = [word[:1].upper() + word[1:] for word in declaration.name.split("_")]
                entry = message.nested_type.add(name="".join(words) + "Entry", options={"map_entry": True})
                self._add_field(entry, "key", 1, declaration.key)
                self._add_field(entry, "value", 2, declaration.type)
                field.label = FieldProto.LABEL_REPEATED
                field.type = FieldProto.TYPE_MESSAGE
                field.type_name = f"{scope}.{entry.name}"

    def _add_field(self, message, name, number, type_name):
        field = message.field.add(name=name, number=number, label=FieldProto.LABEL_OPTIONAL)
        if "." in type_name:
            field.type = FieldProto.TYPE_MESSAGE
            field.type_name = f".{type_name}"
        else:
            field.type = FieldProto.Type.Value(f"TYPE_{type_name.upper()}")

        if type_name == "enum":
            field.type_name = f".{self._package}.State"
        return field

    def _message_type(self, message, enclosing):
        """`enclosing` has a message's name or `None` for each struct, list and map around the type."""
        name = message.full_name
        if name == TIMESTAMP:
            return Type("timestamptz", _moment)
        if name == DECIMAL:
            return Type("string", _decimal_text)
        if name in WRAPPERS:
            wrapped = self._element_type(message.fields_by_name["value"], enclosing)
            return dataclasses.replace(wrapped, unwrap=lambda wrapper: wrapper.value)

        if name in OPEN_TYPES or name in enclosing or not message.fields or len(enclosing) >= NESTING_MAX:
            return json_text(self._is_json_of)

        by_number = sorted(message.fields, key=lambda field: field.number)
        return Type("struct", fields=[self._field(field, [*enclosing, name]) for field in by_number])

    def _field(self, field, enclosing):
        def get(message):
            if field.has_presence and not message.HasField(field.name):
                return None
            return getattr(message, field.name)

        tag = (field.containing_type.full_name, field.number)
        if not field.is_repeated:
            return Field(field.name, self._element_type(field, enclosing), get, tag=tag)

        if len(enclosing) >= NESTING_MAX:
            # A list has no JSON form of its own, so the text is judged as a part of its message.
            def is_json_of(parsed, message):
                return self._is_json_of({field.name: parsed}, type(message)(**{field.name: get(message)}))

            return Field(field.name, json_text(is_json_of), lambda message: message, tag=tag)

        inner = [*enclosing, None]
        if _is_map(field):
            key, value = field.message_type.fields
            collection = Type(
                "map", key=self._element_type(key, inner), element=self._element_type(value, inner)
            )
        else:
            collection = Type("list", element=self._element_type(field, inner))
        return Field(field.name, collection, get, tag=tag)

    def _element_type(self, field, enclosing):
        if field.message_type:
            return self._message_type(field.message_type, enclosing)

        if field.enum_type:
            names = {value.number: value.name for value in field.enum_type.values}
            return Type("string", lambda number: names.get(number, str(number)))

        kind = COLUMN_KINDS[_scalar_name(field)]
        return Type(kind, decimal.Decimal, precision=20) if kind == "decimal" else Type(kind)

    def _is_json_of(self, parsed, message):
        copy = json_format.ParseDict(parsed, type(message)(), descriptor_pool=self._pool)
        return copy.SerializeToString(deterministic=True) == message.SerializeToString(deterministic=True)


class Generator:
    """The versions of one schema, in the package `namespace`."""

    def __init__(self, dice, namespace):
        self._dice = dice
        self._package = namespace
        self._syntax = dice.choice(["proto2", "proto3", "proto3"])
        self._numbers = itertools.count(1)
        self._messages = {}
        # The messages of the deep types, which neither change nor are used twice.
        self._levels = {}
        self._root = self._message(depth=0)

    def version(self):
        # The order of the messages decides the indexes in a record's framing.
        messages = list((self._messages | self._levels).items())
        self._dice.shuffle(messages)
        return Version(self._package, self._syntax, dict(messages), self._root)

    def evolve(self):
        """Changes a few fields of the messages."""
        for _ in range(self._dice.randint(1, 4)):
            self._change(self._messages[self._dice.choice([self._root, *self._messages])])

    def _change(self, declarations):
        dice = self._dice
        if len(declarations) < 2 or dice.chance(0.25):
            self._add(declarations, depth=2)
            return

        declaration = dice.choice(declarations)
        match dice.choice(["remove", "rename", "renumber", "swap", "resize", "resize", "replace"]):
            case "remove":
                declarations.remove(declaration)
            case "rename":
                declaration.name = dice.unused_name([other.name for other in declarations])
            case "renumber":
                declaration.number = next(self._numbers)
            case "swap":
                other = dice.choice(declarations)
                declaration.name, other.name = other.name, declaration.name
            case "resize":
                for other in declarations:
                    other.type = RESIZED.get(other.type, other.type)
            case "replace":
                declaration.type = dice.choice(SCALARS)
                declaration.key = dice.choice(KEY_TYPES)

    def _message(self, depth):
        name = f"Message{len(self._messages)}"
        self._messages[name] = []
        for _ in range(self._dice.randint(4, 8) if depth == 0 else self._dice.randint(0, 3)):
            self._add(self._messages[name], depth + 1)
        return name

    def _add(self, declarations, depth):
        dice = self._dice
        form = dice.choice(["plain", "plain", "plain", "optional", "repeated", "oneof", "oneof", "map"])
        type_name = self._type(depth)
        if self._syntax == "proto2" and form != "map" and dice.chance(0.1):
            type_name = "group"

        name = dice.unused_name([declaration.name for declaration in declarations])
        declarations.append(Declaration(name, next(self._numbers), type_name, form, dice.choice(KEY_TYPES)))

    def _type(self, depth):
        kinds = {"scalar": 50, "enum": 7, "known": 18, "new": 15, "old": 5, "shared": 4, "deep": 1}
        match self._dice.choices(list(kinds), kinds.values())[0]:
            case "enum":
                return "enum"
            case "known":
                return self._dice.choice(KNOWN_TYPES)
            case "new" if depth < 4:
                return f"{self._package}.{self._message(depth)}"
            case "old":
                return f"{self._package}.{self._dice.choice(list(self._messages))}"
            case "shared":
                return f"{self._package}.shared.Money"
            case "deep":
                return self._deep()
        return self._dice.choice(SCALARS)

    def _deep(self):
        type_name = "int32"
        for _ in range(DEEP_LEVEL_COUNT):
            name = f"Level{len(self._levels)}"
            form = "repeated" if self._dice.chance(0.2) else "plain"
            self._levels[name] = [Declaration("inner", 1, type_name, form)]
            type_name = f"{self._package}.{name}"
        return type_name


def _fill(message, dice, depth):
    """Sets random fields of an empty message."""
    message.SetInParent()
    match message.DESCRIPTOR.full_name:
        case "google.protobuf.Timestamp":
            message.FromDatetime(dice.moment())
            message.nanos += dice.choice([0, 999])
        case "google.protobuf.Duration":
            message.FromNanoseconds(dice.signed(64))
        case "google.protobuf.Struct":
            message.update({dice.text(): [None, dice.random(), dice.text(), False, {}]})
        case "google.protobuf.ListValue":
            message.extend([dice.text(), dice.random()][: dice.randint(0, 2)])
        case "google.protobuf.Value":
            json_format.ParseDict(dice.choice([dice.text(), 1.5, True, {"a": None}]), message)
        case "google.protobuf.Any":
            message.Pack(timestamp_pb2.Timestamp(seconds=dice.unsigned(32)))
        case "confluent.type.Decimal":
            message.value = dice.signed(160).to_bytes(20, signed=True)
            message.scale = dice.randint(0, 60)
        case _:
            for field in message.DESCRIPTOR.fields:
                # The levels of a deep type cannot be recursive, and are always set to reach the last one.
                is_level = message.DESCRIPTOR.name.startswith("Level")
                is_ending = field.message_type and depth >= VALUE_DEPTH_MAX
                if is_level or (dice.chance(0.8) and not is_ending):
                    _fill_field(message, field, dice, depth + 1)


def _fill_field(message, field, dice, depth):
    target = getattr(message, field.name)
    if _is_map(field):
        key, value = field.message_type.fields
        for name in dict.fromkeys(_draw_scalar(key, dice) for _ in range(dice.size(depth))):
            if value.message_type:
                _fill(target[name], dice, depth)
            else:
                target[name] = _draw_scalar(value, dice)
    elif field.is_repeated:
        for _ in range(dice.size(depth)):
            if field.message_type:
                _fill(target.add(), dice, depth)
            else:
                target.append(_draw_scalar(field, dice))
    elif field.message_type:
        _fill(target, dice, depth)
    else:
        setattr(message, field.name, _draw_scalar(field, dice))


def _draw_scalar(field, dice):
    match name := _scalar_name(field):
        case "enum":
            declared = [value.number for value in field.enum_type.values]
            return dice.choice(declared if field.enum_type.is_closed else [*declared, 77])
        case "bool":
            return dice.chance(0.5)
        case "float" | "double":
            return dice.floating(name[0])
        case "string":
            return dice.text()
        case "bytes":
            return dice.blob()

    bits = int(name[-2:])
    return dice.unsigned(bits) if name.startswith(("uint", "fixed")) else dice.signed(bits)


def _scalar_name(field):
    return FieldProto.Type.Name(field.type).removeprefix("TYPE_").lower()


def _is_map(field):
    return field.message_type is not None and field.message_type.GetOptions().map_entry


def _moment(timestamp):
    return EPOCH + datetime.timedelta(seconds=timestamp.seconds, microseconds=timestamp.nanos // 1000)


def _decimal_text(message):
    unscaled = int.from_bytes(message.value, signed=True)
    return format(decimal.Decimal(f"{unscaled}e{-message.scale}"), "f")
