"""Malformed and hostile requests.

For each, the broker must respond as Apache Kafka does (`expected.json`), keep serving, and stay within a
memory limit.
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
    """Measures the peak growth of the broker's resident memory."""

    def __init__(self, process, measured):
        self.pid, self.measured = process and process.pid, process is not None and measured

    def start(self):
        if self.measured:
            with open(f"/proc/{self.pid}/clear_refs", "w") as file:
                file.write("5")
            self.before = broker.status_kib(self.pid, "VmRSS")

    def growth_mib(self):
        return (broker.status_kib(self.pid, "VmHWM") - self.before) / KIB_PER_MIB if self.measured else 0.0


# Apache Kafka returns UNKNOWN_SERVER_ERROR for an unexpected exception. These specific errors are accepted in
# its place.
SPECIFIC_ERRORS = ("error 2", "error 37", "error 40", "error 42", "error 44", "error 87")


def alternatives(outcome):
    return [
        re.sub(r"error -1\b", specific, outcome)
        for specific in SPECIFIC_ERRORS
        if re.search(r"error -1\b", outcome)
    ]


def find_problem(case, outcome, expected, grown_mib, served):
    """Returns a description of the failure, or `None`."""
    recorded = expected.get(case.name, "nothing recorded")
    accepted = case.rule or (recorded, *case.also)
    if outcome not in accepted and outcome not in alternatives(recorded):
        return f"{outcome}\n      expected: {' or: '.join(accepted)}"
    if not served:
        return f"{outcome}, but the broker no longer serves new clients"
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
    problem = find_problem(case, outcome, expected, memory.growth_mib(), served)
    assert problem is None, problem
    if session.broker:
        assert broker.is_alive(session.broker.pid, session.broker.process), "the broker died"
