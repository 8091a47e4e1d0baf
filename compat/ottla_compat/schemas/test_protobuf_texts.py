"""Generated Protobuf schemas, against Square's Wire, protoc and protobuf-java.

A record names its message by *indexes*: its position among the messages of each enclosing scope. Confluent's
Java client registers and reads a text, and counts its `message` blocks with Wire. The Python client registers
and reads a descriptor, in which the entries of maps and the groups count too.

`protobuf_generator.Schema(seed)` makes the schema that a failure names.
"""

import dataclasses
import itertools

import pytest

from ottla_compat.lib import wire
from ottla_compat.schemas import oracles
from ottla_compat.schemas.generated import COUNTS, Failures, Subject, consume, seeds, variants
from ottla_compat.schemas.protobuf_generator import GROUP_PREFIX, MONEY, RULES, Schema
from ottla_compat.schemas.registry import Registry

pytestmark = pytest.mark.ottla_only

# The form in which a schema is registered, and whether it is normalized.
REGISTRATIONS = list(itertools.product(["text", "descriptor"], [False, True]))


@pytest.mark.parametrize("count", COUNTS)
def test_returned_schemas_have_the_registered_messages(count, node, java, options, tmp_path):
    comparison = Comparison(Registry(node.registry), java, oracles.Protoc(java, tmp_path))
    for seed in seeds(options, count):
        comparison.check_schema(seed, variants(REGISTRATIONS, seed, count))

    comparison.check_records(node, f"generated-protobuf-{count}")
    comparison.failures.report()


@dataclasses.dataclass
class Record:
    """A record's value, and each decoded value that is right for it. `None` means that it is not decoded."""

    rule: str
    case: str
    value: bytes
    allowed: list


class Comparison:
    """The checks of one run. Its records are decoded together at the end."""

    def __init__(self, registry, java, protoc):
        self.registry = registry
        self.java = java
        self.protoc = protoc
        self.failures = Failures()
        self.records = []

        self.references = {}
        self.imports = []
        for name in (RULES, MONEY):
            text = (oracles.HERE / "files" / name).read_text()
            subject = Subject(registry, name, "PROTOBUF")
            subject.register(text)
            self.references[name] = subject.reference(name)
            self.imports.append(protoc.compile(text, name))

    def link(self, descriptor):
        return self.java.call("descriptor", descriptor, references=self.imports)

    def check_schema(self, seed, registrations):
        schema = Schema(seed)
        references = [self.references[name] for name in schema.references]
        descriptor = self.protoc.compile(schema.text)
        linked = self.link(descriptor)
        compiled = indexes(schema, linked["messages"])
        parsed = self.java.call("wire", schema.text)

        for form, normalize in registrations:
            name = f"protobuf-{seed}-{form}-{'normalized' if normalize else 'declared'}"
            subject = Subject(self.registry, name, "PROTOBUF", references, normalize)

            if form == "descriptor" and has_group_before_message(linked["messages"]):
                with self.failures.rule("a descriptor without a text for both parsers is refused", name):
                    assert subject.is_invalid(descriptor)
                continue

            facts = linked["facts"]
            if form == "descriptor":
                written = compiled
            elif normalize:
                # A Java producer expects that normalization turns each entry into a `map<>` field.
                written = indexes(schema, without_map_entries(parsed["messages"]))
            else:
                written = indexes(schema, parsed["messages"])

            with self.failures.rule("the schema is registered", name):
                # By default, a text is refused if Java would take one of its messages for another.
                if compiled != written:
                    subject.allow_any_schema()

                subject.register(schema.text if form == "text" else descriptor)
                self.check_text(subject, schema, written, facts, parsed["strings"])
                self.check_serialized(subject, schema, compiled, facts)
                self.add_records(subject, schema, written)

                # A Python producer with `use.latest.version` counts in its class, whatever was registered.
                if compiled != written and not normalize:
                    self.add_records(subject, schema, compiled)

    def check_text(self, subject, schema, written, facts, strings):
        text = subject.fetch()

        with self.failures.rule("Wire parses the text", subject.name):
            parsed = self.java.call("wire", text)
            with self.failures.rule("the text has the producer's indexes", subject.name):
                assert_same(indexes(schema, parsed["messages"]), written)
            with self.failures.rule("Wire reads the same strings", subject.name):
                assert set(parsed["strings"]) == set(strings)

        with self.failures.rule("protoc compiles the text", subject.name):
            linked = self.link(self.protoc.compile(text))
            with self.failures.rule("the text has the same facts", subject.name):
                assert_same(linked["facts"], facts)

        with self.failures.rule("the text finds its version", subject.name):
            assert subject.look_up_declared(text) == subject.id

            # A Java producer that normalizes skips an entry that is written out, so it needs another id.
            if "map_entry" not in text:
                assert subject.look_up(text) == subject.id

    def check_serialized(self, subject, schema, compiled, facts):
        with self.failures.rule("protobuf-java links the descriptor", subject.name):
            linked = self.link(subject.fetch("?format=serialized"))
            with self.failures.rule("the descriptor has the indexes of the class", subject.name):
                assert_same(indexes(schema, linked["messages"]), compiled)
            with self.failures.rule("the descriptor has the same facts", subject.name):
                assert_same(without_custom_options(linked["facts"]), without_custom_options(facts))

    def add_records(self, subject, schema, written):
        """Adds two records of each message: one that fits no other message, and one that fits all."""
        for message in schema.messages:
            path = written[message.path]
            head = b"\0" if path == [0] else b"".join(map(wire.varint, [len(path), *path]))
            case = f"{subject.name}, {message.path} at {path}"

            value = subject.frame(head + int32_field(1, 7))
            fields = {f"common_{message.tag}": 7}
            self.records.append(
                Record("no record is decoded as another message", case, value, [fields, None])
            )

            value += int32_field(message.tag, 8)
            fields = fields | {f"own_{message.tag}": 8}
            self.records.append(
                Record("a record that fits only its message is decoded", case, value, [fields])
            )

    def check_records(self, node, topic):
        consumed = consume(node, topic, [record.value for record in self.records])
        for record, output in zip(self.records, consumed, strict=True):
            with self.failures.rule(record.rule, record.case):
                assert identifying_fields(output.get("value_decoded")) in record.allowed


def indexes(schema, declarations):
    """Returns the indexes that an oracle's tree of declarations gives to the schema's messages, by path."""

    def walk(siblings, prefix, above):
        for index, declaration in enumerate(siblings):
            path = prefix + declaration["name"]
            yield path, [*above, index]
            yield from walk(declaration["nested"], path + ".", [*above, index])

    found = dict(walk(declarations, "", []))
    return {message.path: found.get(message.path) for message in schema.messages}


def has_group_before_message(declarations):
    """Such a group has a position, but Wire counts no `group`, and protoc reads no other form of one."""
    has_group = False
    for declaration in declarations:
        if declaration["name"].startswith(GROUP_PREFIX):
            has_group = True
        elif has_group and not declaration["mapEntry"]:
            return True
    return any(has_group_before_message(declaration["nested"]) for declaration in declarations)


def without_map_entries(declarations):
    kept = [declaration for declaration in declarations if not declaration["mapEntry"]]
    return [declaration | {"nested": without_map_entries(declaration["nested"])} for declaration in kept]


def without_custom_options(facts):
    """The registry keeps custom options only in the text (docs/guide/schemas.md)."""
    return {key: value for key, value in facts.items() if ": custom option " not in key}


def int32_field(number, value):
    return wire.uvarint(number << 3) + wire.uvarint(value)


def identifying_fields(decoded):
    """Returns the fields that `protobuf_generator.Message` describes, without those that have the default."""
    if decoded is None:
        return None
    return {name: value for name, value in decoded.items() if name.startswith(("common_", "own_")) and value}


def assert_same(actual, expected):
    keys = [key for key in expected | actual if actual.get(key) != expected.get(key)]
    if keys:
        raise AssertionError(
            "\n".join(f"{key} is {actual.get(key)}, not {expected.get(key)}" for key in keys)
        )
