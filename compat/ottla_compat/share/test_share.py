"""Share groups (KIP-932) by the Java client and Kafka's tools. What happens is compared with what happens on the real Kafka.

  compat/share/run                           against Ottla; differences as unified diffs
  compat/share/run --kind kafka              against the real Apache Kafka (should find no difference)
  compat/share/run --kind kafka --record     writes expected.json anew
  compat/share/run --case NAME,NAME          only cases whose name has one of these in it
  compat/share/run --broker HOST:PORT        against a broker that runs already

Ends with `N passed, N failed`.
"""

import json
import os

import pytest

from ottla_compat.lib import broker, recording
from ottla_compat.share import cases, harness

HERE = os.path.dirname(os.path.abspath(__file__))
EXPECTED = os.path.join(HERE, "expected.json")


@pytest.fixture(scope="module")
def world(options, tools):
    with (
        broker.Session(options, "share", harness.SETTINGS) as session,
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
    world.begin(case.__name__.replace("_", "-"))
    facts = json.loads(json.dumps(case(world)))
    if options.record:
        expected[case.__name__] = facts
    assert facts == expected[case.__name__]
