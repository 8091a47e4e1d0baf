"""Consumer groups of both protocols, and Kafka's tools on such groups, compared with Apache Kafka."""

import json
import os
import re

import pytest

from ottla_compat.groups import cases, harness, tool_cases  # noqa: F401 (`tool_cases` registers its cases)
from ottla_compat.lib import broker, recording

EXPECTED = os.path.join(harness.HERE, "expected.json")


def comparable(facts):
    """Without what depends on the cases that ran before: the count in a group's name, and how Java was called."""
    if isinstance(facts, dict):
        return {name: comparable(value) for name, value in facts.items()}
    if isinstance(facts, list):
        return [comparable(value) for value in facts if not str(value).startswith("at ")]
    return re.sub(r"\bgroup-\d+\b", "group-1", facts) if isinstance(facts, str) else facts


@pytest.fixture(scope="module")
def world(options, tools):
    with (
        broker.Session(options, "groups", harness.SETTINGS) as session,
        harness.consumers(session.address, options.kind) as driver,
    ):
        yield harness.World(session.address, driver, tools)


@pytest.fixture(scope="module")
def expected(options):
    with recording.expected_results(EXPECTED, options.record) as expected:
        yield expected


@pytest.mark.compat
@pytest.mark.parametrize("case", cases.CASES)
def test_matches_kafka(case, world, expected, options):
    world.begin(case.__name__)
    facts = json.loads(json.dumps(case(world)))
    if options.record:
        expected[case.__name__] = facts
    assert comparable(facts) == comparable(expected[case.__name__])
