"""The registry's verdicts on generated pairs of Avro schemas, against Java's `SchemaCompatibility`.

A reader is made from the same sequence of choices as its writer, with a few of them changed.
"""

import json
import random

import pytest

from ottla_compat.schemas.generated import Failures, Subject, seeds
from ottla_compat.schemas.registry import Registry
from ottla_compat.tiers import compat_tier, full_tier

pytestmark = pytest.mark.ottla_only

READERS_OF_EACH = 25
PRIMITIVES = ["null", "boolean", "int", "long", "float", "double", "bytes", "string"]
DEFAULTS = dict(zip(PRIMITIVES, [None, True, 1, 1, 1.5, 1.5, "", ""], strict=True)) | {"array": [], "map": {}}
LOGICAL = [
    {"type": "int", "logicalType": "date"},
    {"type": "long", "logicalType": "timestamp-millis"},
    {"type": "string", "logicalType": "uuid"},
    {"type": "bytes", "logicalType": "decimal", "precision": 9, "scale": 2},
    {"type": "bytes", "logicalType": "decimal", "precision": 9, "scale": 3},
]


class Generator:
    """Each choice depends on the seed and its place in the schema, unless `changes` replaces it."""

    def __init__(self, seed, changes=None):
        self.seed, self.changes, self.names = seed, changes, []

    def pick(self, place, choices):
        is_changed = self.changes and self.changes.random() < 0.05
        return (self.changes if is_changed else random.Random(f"{self.seed} {place}")).choice(choices)

    def schema(self, place="T", depth=0, is_branch=False):
        kinds = ["primitive"] * 3 + ["logical", "enum", "fixed", "reference"]
        kinds += ["record", "record", "array", "map"] + ["union"] * 3 * (not is_branch) if depth < 3 else []
        kind = "record" if depth == 0 and self.seed % 5 else self.pick(place, kinds)
        if kind == "logical":
            return self.pick(place + "l", LOGICAL)
        if kind == "reference" and self.names:
            return self.pick(place + "r", self.names)
        if kind in ("primitive", "reference"):
            return self.pick(place + "p", PRIMITIVES)
        if kind in ("array", "map"):
            return {
                "type": kind,
                "items" if kind == "array" else "values": self.schema(place + "i", depth + 1),
            }
        if kind == "union":
            return self.union(place, depth)
        return self.named(kind, place, depth)

    def union(self, place, depth):
        branches = {}
        for index in self.pick(place + "u", ["0", "01", "10", "012", "12"]):
            known = list(self.names)
            branch = self.schema(f"{place}b{index}", depth + 1, is_branch=True)
            label = branch if isinstance(branch, str) else branch.get("name", branch["type"])
            if branches.setdefault(label, branch) is not branch:
                self.names = known
        return list(branches.values())

    def named(self, kind, place, depth):
        name = self.pick(place + "s", ["a.", "b."]) + place + self.pick(place + "n", ["", "", "X"])
        schema = {"type": kind, "name": name}
        self.names.append(name)
        aliases = self.pick(place + "a", [[], [], [place], [f"a.{place}X", f"b.{place}"]])
        schema |= {"aliases": aliases} if aliases else {}
        if kind == "fixed":
            return schema | {"size": self.pick(place + "z", [1, 2])}
        if kind == "enum":
            symbols = list(self.pick(place + "y", ["A", "AB", "BA", "ABC", "BC"]))
            return schema | {"symbols": symbols} | self.pick(place + "d", [{}, {"default": symbols[0]}])
        fields = []
        for letter in self.pick(place + "f", ["x", "xy", "yx", "xyz", "yz"]):
            field = {"name": letter + self.pick(f"{place}{letter}m", ["", "", "2"])}
            field["type"] = self.schema(f"{place}_{letter}", depth + 1)
            first = field["type"][0] if isinstance(field["type"], list) else field["type"]
            label = first if isinstance(first, str) else first["type"]
            if label in DEFAULTS and self.pick(f"{place}{letter}v", [True, False]):
                field["default"] = DEFAULTS[label]
            aliases = self.pick(f"{place}{letter}o", [[], [], [], [letter + "2"], ["x"]])
            fields.append(field | ({"aliases": aliases} if aliases and field["name"] not in aliases else {}))
        return schema | {"fields": fields}


@pytest.mark.parametrize("writers", [compat_tier(80), full_tier(400)])
def test_verdicts_equal_those_of_java(writers, node, java, options):
    registry = Registry(node.registry)
    changes = random.Random(options.seed)
    failures = Failures()

    compatible_count = 0
    for seed in seeds(options, writers):
        writer = json.dumps(Generator(seed).schema())
        Subject(registry, f"w{seed}", "AVRO").register(writer)
        path = f"/compatibility/subjects/w{seed}/versions/1?verbose=true"

        for _ in range(READERS_OF_EACH):
            reader = json.dumps(Generator(seed, changes).schema())
            is_compatible = java.call("avro-verdict", reader, writer=writer)
            compatible_count += is_compatible

            _, result = registry.call("POST", path, {"schema": reader})
            with failures.rule("the verdict is Java's", f"reader {reader}, writer {writer}"):
                assert result.get("is_compatible") == is_compatible, result

    failures.report()
    assert 0.2 < compatible_count / (writers * READERS_OF_EACH) < 0.8
