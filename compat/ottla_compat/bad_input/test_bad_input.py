"""Bad input: each is sent to a broker, which must answer as the real Kafka does, go on serving and not grow.

  compat/bad-input/suite                      against Ottla
  compat/bad-input/suite --kind kafka         against the real Apache Kafka
  compat/bad-input/suite --kind kafka --record   writes what the real Kafka did into expected.json
  compat/bad-input/suite --only fetch         only cases whose name has this text

Ends with `N passed, N failed`.
"""

import importlib
import os
import re
import resource

import pytest

from ottla_compat.bad_input import probe
from ottla_compat.lib import broker, recording

HERE = os.path.dirname(os.path.abspath(__file__))

# Importing a module registers its cases. They share one broker and run in this order.
for module in ("frames", "batches", "bombs", "topics", "coordinators", "controller"):
    importlib.import_module(f"{__package__}.{module}")

EXPECTED = os.path.join(HERE, "expected.json")
KIB_PER_MIB = 1024


class Memory:
    """How far the broker's memory in RAM rose above where it stood."""

    def __init__(self, process, measured):
        self.pid, self.measured = process and process.pid, process is not None and measured

    def start(self):
        if self.measured:
            with open(f"/proc/{self.pid}/clear_refs", "w") as file:
                file.write("5")
            self.before = broker.status_kib(self.pid, "VmRSS")

    def growth_mib(self):
        return (broker.status_kib(self.pid, "VmHWM") - self.before) / KIB_PER_MIB if self.measured else 0.0


# Where the real Kafka answers UNKNOWN_SERVER_ERROR, it met something unforeseen; a broker that refuses by name does better.
KNOWS_BETTER = ("error 2", "error 37", "error 40", "error 42", "error 44", "error 87")


def alternatives(outcome):
    return [
        re.sub(r"error -1\b", better, outcome) for better in KNOWS_BETTER if re.search(r"error -1\b", outcome)
    ]


def judge(case, outcome, expected, grown_mib, served):
    """What is wrong, or `None`."""
    kafkas = expected.get(case.name, "nothing recorded")
    right = case.rule or (kafkas, *case.also)
    if outcome not in right and outcome not in alternatives(kafkas):
        return f"{outcome}\n      expected: {' or: '.join(right)}"
    if not served:
        return f"{outcome}, and then no new client is served"
    if grown_mib > case.memory_mib:
        return f"{outcome}, but memory rose by {grown_mib:.0f} MiB, more than {case.memory_mib}"
    return None


def parameters(case):
    marks = [pytest.mark.full]
    marks += [] if case.heavy else [pytest.mark.compat]
    marks += [pytest.mark.ottla_only] if case.rule else []
    return pytest.param(case, marks=marks, id=case.name)


@pytest.fixture(scope="module")
def session(options):
    _, hard_limit = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (hard_limit, hard_limit))
    with broker.Session(options, "bad-input") as session:
        yield session


@pytest.fixture(scope="module")
def target(session):
    return probe.Target(session.address)


@pytest.fixture(scope="module")
def expected(options):
    with recording.expected_results(EXPECTED, options.record) as expected:
        yield expected
        for name in expected.keys() - {case.name for case in probe.CASES}:
            del expected[name]


@pytest.mark.parametrize("case", [parameters(case) for case in probe.CASES])
def test_bad_input(case, options, session, target, expected):
    # A JVM allocates its heap up front and never returns it, so only Ottla's memory is measured.
    memory = Memory(session.broker, options.kind == "ottla")
    memory.start()
    outcome = case.run(target)
    served = target.serves()
    if options.record:
        expected[case.name] = outcome
    problem = judge(case, outcome, expected, memory.growth_mib(), served)
    assert problem is None, problem
    if session.broker:
        assert broker.is_alive(session.broker.pid, session.broker.process), "the broker died"
