"""Share groups (KIP-932) with the Java client and Kafka's tools, compared with Apache Kafka."""

import json
import os

import pytest

from ottla_compat.lib import broker, recording
from ottla_compat.share import cases, harness

HERE = os.path.dirname(os.path.abspath(__file__))
EXPECTED = os.path.join(HERE, "expected.json")


@pytest.fixture(scope="module")
def env(options, tools):
    with (
        broker.Session(options, "share", harness.BROKER_CONFIGS) as session,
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
    env.begin(case.__name__.replace("_", "-"))
    observed = json.loads(json.dumps(case(env)))
    if options.record:
        expected[case.__name__] = observed
    assert observed == expected[case.__name__]
