"""Each of Kafka's tests passes, or fails in the way that `known_failures.toml` states."""

import collections
import dataclasses
import pathlib
import re
import shutil
import tempfile

import pytest

from ottla_compat.kafka_tests import install, known_failures, workers
from ottla_compat.kafka_tests.install import HERE

pytestmark = pytest.mark.ottla_only

PARTS = ("core", "security", "server", "tools", "connect")
SECURITY_CLASSES = re.compile("Auth|Sasl|Ssl|Scram|Gssapi|Jaas|DelegationToken")
FAILURE_LINE_COUNT = 30
# More tests than this do not fail by chance.
RETRY_COUNT_MAX = 20


def part_of(test):
    """Returns the suite of `cargo xtask full` that has a test."""
    if test.module == "core" and SECURITY_CLASSES.search(test.class_name):
        return "security"
    return "server" if test.module == "storage" else test.module


def selection_patterns():
    lines = (HERE / "selection.txt").read_text().splitlines()
    return [line for line in lines if line and not line.startswith("#")]


def verify(tests, checks):
    """Runs `tests`, and counts each as a check.

    Some of Kafka's tests race with the cluster, or allow it only a few seconds, and Kafka's own build retries
    them. So a test with an unexpected result is reported, and runs once more, alone. A crash is not retried.
    """
    directory = pathlib.Path(tempfile.mkdtemp(prefix="ottla-kafka-tests-"))
    unexpected = []

    def judge(result):
        problem = known_failures.problem_of(result)
        checks.expect_no_problem(result.test.name, problem and describe(result, problem))

    def judge_or_defer(result):
        problem = known_failures.problem_of(result)
        if problem and not result.crashes and len(unexpected) < RETRY_COUNT_MAX:
            unexpected.append(result.test)
            print(f"RETRY {result.test.name}: {describe(result, problem)}", flush=True)
        else:
            judge(result)

    workers.run([test for test in tests if known_failures.is_run(test)], directory, judge_or_defer)
    workers.run(unexpected, directory, judge, worker_count=1)

    if not unexpected and not checks.failures:
        shutil.rmtree(directory)


def describe(result, problem):
    return "\n".join([*problem.splitlines()[:FAILURE_LINE_COUNT], f"logs: {result.logs}"])


@pytest.mark.compat
def test_selection(checks):
    verify(install.select(selection_patterns()), checks)


@pytest.mark.full
@pytest.mark.parametrize("part", PARTS)
def test_part(part, checks):
    verify([test for test in install.catalog() if part_of(test) == part], checks)


@pytest.mark.compat
@pytest.mark.full
def test_list_has_no_unused_pattern():
    unused = [pattern for pattern in selection_patterns() if not install.select([pattern])]
    for entry in known_failures.entries():
        for pattern in entry.tests:
            if not any(known_failures.entry_of(test) is entry for test in install.select([pattern])):
                unused.append(pattern)
    assert unused == []


@pytest.mark.compat
@pytest.mark.full
def test_list_yields_the_published_counts():
    """`test_part` shows that each test which is not listed passes."""
    counts = collections.Counter()
    for test in install.catalog():
        entry = known_failures.entry_of(test)
        counts[test.module, entry.kind if entry else "passed"] += 1

    columns = ("passed", *known_failures.KINDS)
    rows = [("module", *columns)]
    rows += [(module, *(str(counts[module, column]) for column in columns)) for module in install.MODULES]
    expected = "".join("\t".join(row) + "\n" for row in rows)
    assert (HERE / "counts.tsv").read_text() == expected, (
        f"write counts.tsv, and run `cargo xtask docs`:\n{expected}"
    )


@pytest.mark.compat
def test_only_the_listed_outcome_is_accepted():
    listed = next(
        test for test in install.catalog() if (entry := known_failures.entry_of(test)) and entry.is_run
    )
    unlisted = next(test for test in install.catalog() if not known_failures.entry_of(test))
    passed = workers.Result(unlisted, failure=None, crashes=[], logs=None, duration_s=0)

    def is_accepted(**changes):
        return known_failures.problem_of(dataclasses.replace(passed, **changes)) is None

    assert is_accepted()
    assert not is_accepted(failure="AssertionError")
    assert not is_accepted(crashes=["node 1 has exited by itself"])
    assert not is_accepted(test=listed)
    assert not is_accepted(test=listed, failure="a failure that is not the listed one")
