"""Tests of the reader of numbered records: planted violations that it must find."""

from unittest import mock

import pytest

from ottla_compat.lib import numbered, wire

pytestmark = pytest.mark.compat


class FakeConnection:
    def __init__(self, *_, **__):
        pass

    def __enter__(self):
        return self

    def __exit__(self, *_):
        pass


def read(batches, reader=None, again=False):
    """Reads a log made of (base offset, [values]) batches."""
    log = [wire.batch(values, base_offset=base) for base, values in batches]
    ends = [base + len(values) for base, values in batches]

    def fetch(_connection, _topic, _partition, offset, *_, **__):
        data = b"".join(d for d, end in zip(log, ends) if end > offset)
        return 0, max(ends), data

    with mock.patch.multiple(wire, Connection=FakeConnection, fetch=fetch):
        reader = reader or numbered.Reader("", "t", 1)
        reader.read(0, again)
    return reader


def record_values(*numbers, name="p"):
    return [numbered.value(name, number) for number in numbers]


def test_valid_log_has_no_problem():
    reader = read([(0, record_values(0, 1)), (2, record_values(0, name="q")), (3, record_values(2, 3))])
    assert reader.acknowledged("p", [b"0 0 0 2", b"0 3 2 2"]) == 4
    assert reader.problems == []


def test_lost_record_is_found():
    reader = read([(0, record_values(0, 1))])
    reader.acknowledged("p", [b"0 0 0 2", b"0 2 2 1"])
    assert len(reader.problems) == 1


def test_overwritten_record_is_found():
    reader = read([(0, record_values(0, 1)), (2, record_values(0, name="q"))])
    reader.acknowledged("p", [b"0 2 2 1"])
    assert len(reader.problems) == 1


def test_duplicate_record_is_found():
    assert len(read([(0, record_values(0)), (1, record_values(0))]).problems) == 1


def test_reordered_records_are_found():
    assert len(read([(0, record_values(0)), (1, record_values(2)), (2, record_values(1))]).problems) >= 2


def test_offset_gap_is_found():
    assert len(read([(0, record_values(0)), (5, record_values(1))]).problems) >= 1


def test_changed_value_is_found():
    reader = read([(0, [numbered.value("p", 0), numbered.value("p", 3)[:-1]])])
    assert "record 3 of p is not what was written" in reader.problems[0]


def test_truncated_log_is_found_on_reread():
    reader = read([(0, record_values(0, 1, 2))])
    assert len(read([(0, record_values(0))], reader, again=True).problems) >= 1


def test_replaced_record_is_found_on_reread():
    reader = read([(0, record_values(0)), (1, record_values(0, name="q"))])
    again = read([(0, record_values(0, name="q")), (1, record_values(0))], reader, again=True)
    assert len(again.problems) == 2
