"""Consumer groups of both protocols, and Kafka's tools on such groups, compared with Apache Kafka."""

import json
import os
import re

import pytest

from ottla_compat.groups import cases, harness, tool_cases  # noqa: F401 (`tool_cases` registers its cases)
from ottla_compat.lib import broker, recording

EXPECTED = os.path.join(harness.HERE, "expected.json")


def comparable(observed):
    """Removes stack traces and the number in group names, which depends on the earlier cases."""
    if isinstance(observed, dict):
        return {name: comparable(value) for name, value in observed.items()}
    if isinstance(observed, list):
        return [comparable(value) for value in observed if not str(value).startswith("at ")]
    return re.sub(r"\bgroup-\d+\b", "group-1", observed) if isinstance(observed, str) else observed


@pytest.fixture(scope="module")
def env(options, tools):
    with (
        broker.Session(options, "groups", harness.BROKER_CONFIGS) as session,
        harness.consumers(session.address, options.kind) as driver,
    ):
        yield harness.Harness(session.address, driver, tools)


@pytest.fixture(scope="module")
def expected(options):
    with recording.expected_results(EXPECTED, options.record) as expected:
        yield expected


@pytest.mark.compat
@pytest.mark.parametrize("case", cases.CASES)
def test_matches_kafka(case, env, expected, options):
    env.begin(case.__name__)
    observed = json.loads(json.dumps(case(env)))
    if options.record:
        expected[case.__name__] = observed
    assert comparable(observed) == comparable(expected[case.__name__])
