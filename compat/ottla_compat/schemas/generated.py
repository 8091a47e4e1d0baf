"""The parts that the tests with generated schemas share: their sizes, requests and report."""

import collections
import contextlib
import json
import struct
import urllib.parse

import pytest

from ottla_compat.schemas.oracles import Refused
from ottla_compat.tiers import compat_tier, full_tier

# Number of schemas of each format.
SHORT_COUNT = 100
COUNTS = [compat_tier(SHORT_COUNT), full_tier(2000)]
RECORDS_PER_BATCH = 500
INVALID_SCHEMA = 42201


def seeds(options, count):
    return range(options.seed * count, (options.seed + 1) * count)


def variants(choices, seed, count):
    """Returns the ways in which to register a schema: one in turn in the short form, and otherwise all."""
    return [choices[seed % len(choices)]] if count == SHORT_COUNT else choices


class Failures:
    """The failures of a test, by the rule that they break, so that a common one does not hide the others."""

    def __init__(self):
        self.by_rule = collections.defaultdict(list)

    @contextlib.contextmanager
    def rule(self, rule, case):
        """Notes a failed assertion or an oracle's refusal in the block, and continues after the block."""
        try:
            yield
        except (AssertionError, Refused) as error:
            self.by_rule[rule].append(f"{case}: {error}")

    def report(self):
        """Fails the test with the shortest failure of each rule, if there is any."""
        parts = [
            f"== {rule}: {len(found)} failed\n{min(found, key=len)}" for rule, found in self.by_rule.items()
        ]
        if parts:
            pytest.fail("\n\n".join(parts), pytrace=False)


class Subject:
    """A subject with one version. An unexpected response fails an assertion."""

    def __init__(self, registry, name, schema_type, references=(), normalize=False):
        self.registry = registry
        self.name = name
        self.id = None
        self._path = "/subjects/" + urllib.parse.quote(name, safe="")
        self._query = f"?normalize={normalize}"
        self._body = {"schemaType": schema_type, "references": list(references)}

    def register(self, schema):
        self.id = self._post(f"{self._path}/versions", self._body | {"schema": schema})

    def allow_any_schema(self):
        """Turns off the rules for new schemas."""
        path = "/config/" + urllib.parse.quote(self.name, safe="")
        status, result = self.registry.call("PUT", path, {"validateNewSchemas": False})
        assert status == 200, result

    def is_invalid(self, schema):
        """Tries to register a schema. Returns `True` if the registry refuses it as invalid."""
        _, result = self.registry.call("POST", f"{self._path}/versions", self._body | {"schema": schema})
        return result.get("error_code") == INVALID_SCHEMA

    def look_up(self, schema, **members):
        """Returns the id of a schema. `members` replace those of the request."""
        return self._post(self._path, self._body | {"schema": schema} | members)

    def look_up_declared(self, schema):
        """Returns the id of a schema, without normalization."""
        plain = Subject(self.registry, self.name, self._body["schemaType"], self._body["references"])
        return plain.look_up(schema)

    def fetch(self, query=""):
        """Returns the schema as a deserializer gets it."""
        status, result = self.registry.call("GET", f"/schemas/ids/{self.id}{query}")
        assert status == 200, result
        return result["schema"]

    def reference(self, name):
        return {"name": name, "subject": self.name, "version": 1}

    def frame(self, payload):
        """Returns the value of a record with this schema."""
        return struct.pack(">bi", 0, self.id) + payload

    def _post(self, path, body):
        status, result = self.registry.call("POST", path + self._query, body)
        assert status == 200, f"{result['message']}\n{body['schema']}"
        return result["id"]


def consume(node, topic, values):
    """Produces values to a new topic. Returns the records as `ottla consume --json` prints them."""
    node.create_topic(topic)

    # One command for each batch, so that its time does not depend on the size of the test.
    lines = []
    for start in range(0, len(values), RECORDS_PER_BATCH):
        node.produce(topic, [(None, value) for value in values[start : start + RECORDS_PER_BATCH]])
        output = node.run("consume", topic, "--json", f"--from={start}")
        lines += output.removesuffix("\n").split("\n")
    return [json.loads(line) for line in lines]
