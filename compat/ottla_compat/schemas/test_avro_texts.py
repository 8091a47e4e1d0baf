"""Generated Avro schemas, against the parser and the printer of Apache Avro for Java.

`avro_generator.Schema(seed)` makes the schema that a failure names.
"""

import base64
import json

import pytest

from ottla_compat.schemas.avro_generator import Schema
from ottla_compat.schemas.generated import COUNTS, Failures, Subject, consume, seeds, variants
from ottla_compat.schemas.oracles import Refused
from ottla_compat.schemas.registry import Registry

pytestmark = pytest.mark.ottla_only


@pytest.mark.parametrize("count", COUNTS)
def test_returned_texts_are_the_registered_schemas_for_java(count, node, java, options):
    registry = Registry(node.registry)
    failures = Failures()

    for seed in seeds(options, count):
        schema = Schema(seed)
        expected = java.call("avro", schema.text, references=list(schema.references.values()))

        for normalize in variants([False, True], seed, count):
            name = f"avro-{seed}-{'normalized' if normalize else 'declared'}"
            with failures.rule("the schema is registered", name):
                subject, imports = new_subject(registry, name, schema, normalize)
                subject.register(schema.text)
                text = subject.fetch()

                with failures.rule("Java reads the same schema", name):
                    returned = java.call("avro", text, references=imports)
                    assert meaning(returned["resolved"]) == meaning(expected["resolved"]), schema.text

                if not normalize:
                    with failures.rule("the text is the one that Java prints", name):
                        assert text == expected["text"]

                # A Java serializer sends its own print. That of a generated class has no references.
                with failures.rule("each text of the schema finds its version", name):
                    assert subject.look_up(text) == subject.id
                    assert subject.look_up(expected["repeating"]) == subject.id
                    assert subject.look_up(expected["resolved"], references=[]) == subject.id

    failures.report()


@pytest.mark.parametrize("count", COUNTS)
def test_records_that_java_writes_are_decoded(count, node, java, options):
    registry = Registry(node.registry)
    failures = Failures()

    written = []
    for seed in seeds(options, count):
        schema = Schema(seed)
        payload = java.call("avro-record", schema.text, references=list(schema.references.values()))
        with failures.rule("the schema is registered", seed):
            subject, _ = new_subject(registry, f"avro-{seed}-record", schema)
            subject.register(schema.text)
            written.append((seed, schema, subject.frame(base64.b64decode(payload))))

    records = consume(node, f"generated-avro-{count}", [value for _, _, value in written])
    for (seed, schema, _), record in zip(written, records, strict=True):
        with failures.rule("the record is decoded", seed):
            assert "value_decoded" in record, schema.text

            # Avro has no delimiters, so the last field is only right if all others had the right size.
            if schema.field_names:
                assert list(record["value_decoded"]) == schema.field_names
                assert record["value_decoded"]["last"] == "text"

    failures.report()


@pytest.mark.parametrize("count", COUNTS)
def test_mutated_schemas_that_java_accepts_are_registered(count, node, java, options):
    registry = Registry(node.registry)
    failures = Failures()

    valid_count = 0
    for seed in seeds(options, count):
        schema = Schema(seed)
        mutation = schema.mutation()
        is_valid = java_accepts(java, mutation, list(schema.references.values()))
        valid_count += is_valid

        with failures.rule("what Java accepts is registered", seed):
            subject, imports = new_subject(registry, f"avro-{seed}-mutated", schema)
            if not is_valid and subject.is_invalid(mutation):
                continue

            subject.register(mutation)
            with failures.rule("Java parses the returned text", seed):
                java.call("avro", subject.fetch(), references=imports)

    failures.report()
    assert 0.2 < valid_count / count < 0.8


@pytest.mark.compat
def test_recursive_name_stays_qualified_if_a_type_without_a_namespace_has_that_name(node, java):
    bare = {"type": "enum", "name": "Node", "symbols": ["A"]}
    recursive = {"type": "record", "name": "a.Node", "fields": [{"name": "next", "type": ["null", "a.Node"]}]}
    schema = json.dumps([bare, recursive])

    subject = Subject(Registry(node.registry), "avro-recursive", "AVRO")
    subject.register(schema)

    # Java prints both meanings of the name alike, so only its verdict tells them apart.
    assert java.call("avro-verdict", subject.fetch(), writer=schema)


def new_subject(registry, name, schema, normalize=False):
    """Registers the references of a schema. Returns its empty subject, and their returned texts."""
    references = []
    texts = []
    for full_name, text in schema.references.items():
        subject = Subject(registry, f"{name}-{full_name}", "AVRO", references)
        subject.register(text)
        references.append(subject.reference(full_name))
        texts.append(subject.fetch())

    return Subject(registry, name, "AVRO", references, normalize), texts


def java_accepts(java, text, references):
    try:
        java.call("avro", text, references=references)
    except Refused:
        return False
    return True


def meaning(printed):
    """Returns the JSON that Java has printed, without the order of aliases and without empty docs."""

    def normalize(members):
        if "aliases" in members:
            members["aliases"].sort()
        if members.get("doc") == "":
            del members["doc"]
        return members

    return json.loads(printed, object_hook=normalize)
