"""Reads `known_failures.toml`, and judges a result by it."""

import dataclasses
import functools
import re
import tomllib

from ottla_compat.kafka_tests.install import HERE, KafkaTest
from ottla_compat.kafka_tests.workers import Result

KINDS = ("internals", "differences")


@dataclasses.dataclass(frozen=True)
class Entry:
    """A group of tests that fail for one reason. The TOML file describes the fields."""

    kind: str
    reason: str
    tests: list[str]
    failure: str | None = None

    @property
    def is_run(self) -> bool:
        return self.failure is not None


@functools.cache
def entries() -> list[Entry]:
    tables = tomllib.loads((HERE / "known_failures.toml").read_text())
    assert set(tables) <= set(KINDS), f"unknown kinds: {set(tables) - set(KINDS)}"
    return [Entry(kind, **table) for kind, of_kind in tables.items() for table in of_kind]


@functools.cache
def entry_of(test: KafkaTest) -> Entry | None:
    """Returns the first entry that lists the test, or `None` if the test must pass."""
    for entry in entries():
        if any(test.matches(pattern) for pattern in entry.tests):
            return entry
    return None


def is_run(test: KafkaTest) -> bool:
    entry = entry_of(test)
    return entry is None or entry.is_run


def problem_of(result: Result) -> str | None:
    """Returns why a result fails the suite, or `None` if it is the expected one."""
    entry = entry_of(result.test)
    if result.crashes:
        return ", ".join(result.crashes)
    if entry is None or entry.failure is None:
        return result.failure
    if result.failure is None:
        return f"passes, but is listed in known_failures.toml: {entry.reason}"
    if not re.search(entry.failure, result.failure):
        return f"is listed with the failure `{entry.failure}`, but fails with {result.failure}"
    return None
