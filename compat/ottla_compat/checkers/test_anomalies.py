"""Tests of the history checker: planted violations that it must find, and valid histories."""

import collections

import pytest

from ottla_compat.lib import anomalies

# Two plain clients, two transactional clients, and the two final readers.
CLIENTS = {
    "p": "plain read_uncommitted",
    "q": "plain read_uncommitted",
    "t": "transactional read_committed",
    "u": "transactional read_committed",
    "all": "- read_uncommitted",
    "committed": "- read_committed",
}


def sent(client, *records):
    """Returns a step that sends acknowledged records, each given as "partition offset value"."""
    return f"{client}: " + ", ".join(
        f"send {record[0]} {record.split()[2]}, acked {record}" for record in records
    )


def polled(client, *records):
    return f"{client}: " + ", ".join(f"polled {record}" for record in records)


def final(*records, aborted=()):
    return f"{polled('all', *sorted([*records, *aborted]))}; {polled('committed', *records)}"


def committed_offset(client, offset):
    return f"{client}: offer 0 {offset}, accepted"


A, B, C, ELSEWHERE = "0 0 a", "0 1 b", "0 2 c", "1 0 e"
ABC = sent("p", A, B, C)


pytestmark = pytest.mark.compat


def check(kinds, *steps):
    """Asserts that the checker finds exactly the anomalies `kinds`.

    The steps have the form "client: event, event; client: ..." and happen in order. `wait` is a long delay.
    """
    histories, time = collections.defaultdict(list), 0
    for step in [
        *(f"{name}: client {what}" for name, what in CLIENTS.items()),
        *"; ".join(steps).split("; "),
    ]:
        name, events = step.split(": ")
        for event in filter(None, events.split(", ")):
            time += anomalies.RESENT_AFTER_NS if event == "wait" else 1
            if event != "wait":
                histories[name].append(f"{time} {event}")
    assert set(anomalies.find(anomalies.History(histories))) == set(kinds)


def test_lost_write_is_found():
    check(["lost write", "poll skip"], ABC, final(A, C))


def test_polled_unacknowledged_write_is_lost():
    check(["lost write", "inconsistent offsets"], "p: send 0 z", polled("q", "0 0 z"), sent("p", A), final(A))


def test_committed_transaction_read_as_aborted_is_lost():
    check(
        ["lost write", "poll skip"],
        "t: begin",
        sent("t", A),
        "t: commit, committed",
        sent("p", B),
        final(B, aborted=[A]),
    )


def test_unseen_record_is_found():
    check(["unseen record"], ABC, final(A, B))


def test_aborted_read_is_found():
    check(["aborted read"], "t: begin", sent("t", A), "t: begin", polled("u", A), final(aborted=[A]))


def test_read_before_commit_is_found():
    check(["uncommitted read"], "t: begin", sent("t", A), polled("u", A), "t: commit, committed", final(A))


def test_read_of_own_uncommitted_record_is_found():
    check(
        ["read of one's own uncommitted record"],
        "t: begin",
        sent("t", A),
        polled("t", A),
        "t: commit, committed",
        final(A),
    )


def test_offset_with_two_values_is_found():
    check(["inconsistent offsets", "lost write"], sent("q", "0 0 z"), sent("p", A), final(A))


def test_duplicate_is_found():
    check(["duplicate"], "p: send 0 a", final(A, "0 1 a"))


def test_record_at_other_than_acked_offset_is_found():
    check(["read offset is not the acked offset", "duplicate"], sent("p", B), final("0 0 b"))


def test_changed_payload_is_found():
    check(["changed payload"], "p: send 0 a", final("0 0 A"))


def test_poll_skip_is_found():
    check(["poll skip"], ABC, polled("p", A, B), polled("q", A, C), final(A, B, C))


def test_poll_skip_between_members_is_found():
    check(["poll skip"], ABC, polled("p", A), "q: assigned", polled("q", C), final(A, B, C))


def test_non_monotonic_poll_is_found():
    check(["non-monotonic poll"], ABC, polled("q", A, B, B), final(A, B, C))


def test_non_monotonic_send_is_found():
    check(["non-monotonic send"], sent("p", B, A), final(A, B))


def test_torn_transaction_without_commit_response_is_found():
    check(
        ["torn transaction", "unseen record"],
        "t: begin",
        sent("t", A, ELSEWHERE),
        "t: commit",
        final(A, aborted=[ELSEWHERE]),
    )


def test_records_committed_without_offsets_are_found():
    check(
        ["group offset going back"],
        "t: begin",
        sent("t", A),
        committed_offset("t", 5),
        "t: commit",
        polled("u", A),
        "u: fetch, fetched 0 -1",
        final(A),
    )


def test_offsets_of_aborted_transaction_are_found():
    check(["uncommitted group offset"], "t: begin", committed_offset("t", 5), "u: fetch, fetched 0 5")


def test_group_offset_regression_is_found():
    check(
        ["group offset going back"],
        committed_offset("p", 1),
        committed_offset("q", 2),
        "p: fetch, fetched 0 1",
    )


def test_regression_from_fetched_group_offset_is_found():
    check(
        ["group offset going back"],
        committed_offset("p", 1),
        "q: offer 0 2",
        "p: fetch, fetched 0 2, fetch, fetched 0 1",
    )


def test_commit_by_member_that_lost_partition_is_found():
    check(
        ["group offset going back"],
        "p: assigned; q: assigned",
        committed_offset("q", 2),
        committed_offset("p", 1),
    )


def test_write_cycle_is_found():
    check(
        ["G0"],
        "t: begin; u: begin",
        sent("t", A),
        sent("u", B),
        sent("t", C),
        "t: commit, committed; u: commit, committed",
        final(A, B, C),
    )


def test_read_cycle_is_found():
    check(
        ["G1c", "G1c through the order of writes", "uncommitted read"],
        "t: begin; u: begin",
        sent("t", A),
        sent("u", ELSEWHERE),
        polled("t", ELSEWHERE),
        polled("u", A),
        "t: commit, committed; u: commit, committed",
        final(A, ELSEWHERE),
    )


def test_write_read_cycle_is_found():
    check(
        ["G1c through the order of writes"],
        "t: begin; u: begin",
        sent("t", A),
        sent("u", B, ELSEWHERE),
        "u: commit, committed",
        polled("t", ELSEWHERE),
        "t: commit, committed",
        final(A, B, ELSEWHERE),
    )


def test_clean_history_is_valid():
    marked = "0 3 c"
    check(
        [],
        sent("p", A),
        "t: begin",
        sent("t", B),
        polled("q", A, B),
        "t: begin",
        sent("t", marked),
        "t: commit, committed",
        "u: fetch, fetched 0 -1, begin",
        polled("u", A, marked),
        committed_offset("u", 4),
        "u: commit, committed, fetch, fetched 0 4",
        final(A, marked, aborted=[B]),
    )


def test_send_without_response_may_have_either_result():
    check([], "p: send 0 a, send 0 z", final(A))


def test_commit_without_response_may_have_either_result():
    check([], "t: begin", sent("t", A), "t: commit, begin", sent("t", B), "t: commit", final(B, aborted=[A]))


def test_repeated_polls_after_rebalance_are_valid():
    check(
        [],
        ABC,
        polled("q", A, B),
        "q: assigned",
        polled("q", A),
        polled("p", B),
        "q: assigned",
        polled("q", C),
        final(A, B, C),
    )


def test_offset_replaced_during_fetch_is_valid():
    check([], committed_offset("p", 1), "p: fetch", committed_offset("q", 2), "p: fetched 0 1")


def test_delayed_offset_commit_is_valid():
    for first in ("p: offer 0 1", "p: offer 0 1, wait, accepted"):
        check(
            [],
            first,
            committed_offset("q", 3),
            "p: fetch, fetched 0 1, assigned",
            polled("p", A),
            committed_offset("p", 2),
            "q: fetch, fetched 0 2, send 0 a",
            final(A),
        )
