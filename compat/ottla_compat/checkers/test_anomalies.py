"""Planted violations that the checker of histories must find, and what it must let pass: python3 compat/lib/test_anomalies.py"""

import collections

import pytest

from ottla_compat.lib import anomalies

# Plain clients, transactional ones, and the two that read in the end.
CLIENTS = {
    "p": "plain read_uncommitted",
    "q": "plain read_uncommitted",
    "t": "transactional read_committed",
    "u": "transactional read_committed",
    "all": "- read_uncommitted",
    "committed": "- read_committed",
}


def sent(client, *records):
    """Records are "partition offset value"."""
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
    """Steps are "client: event, event; client: ...", one after another; `wait` takes long. Exactly these kinds are found."""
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


def test_a_lost_write():
    check(["lost write", "poll skip"], ABC, final(A, C))


def test_a_lost_write_that_was_only_polled():
    check(["lost write", "inconsistent offsets"], "p: send 0 z", polled("q", "0 0 z"), sent("p", A), final(A))


def test_a_committed_transaction_that_was_aborted():
    check(
        ["lost write", "poll skip"],
        "t: begin",
        sent("t", A),
        "t: commit, committed",
        sent("p", B),
        final(B, aborted=[A]),
    )


def test_an_unseen_record():
    check(["unseen record"], ABC, final(A, B))


def test_an_aborted_read():
    check(["aborted read"], "t: begin", sent("t", A), "t: begin", polled("u", A), final(aborted=[A]))


def test_a_read_before_the_commit():
    check(["uncommitted read"], "t: begin", sent("t", A), polled("u", A), "t: commit, committed", final(A))


def test_a_read_of_ones_own_uncommitted_record():
    check(
        ["read of one's own uncommitted record"],
        "t: begin",
        sent("t", A),
        polled("t", A),
        "t: commit, committed",
        final(A),
    )


def test_an_offset_with_two_values():
    check(["inconsistent offsets", "lost write"], sent("q", "0 0 z"), sent("p", A), final(A))


def test_a_duplicate():
    check(["duplicate"], "p: send 0 a", final(A, "0 1 a"))


def test_a_record_that_is_not_where_it_was_acked():
    check(["read offset is not the acked offset", "duplicate"], sent("p", B), final("0 0 b"))


def test_a_changed_payload():
    check(["changed payload"], "p: send 0 a", final("0 0 A"))


def test_a_poll_skip():
    check(["poll skip"], ABC, polled("p", A, B), polled("q", A, C), final(A, B, C))


def test_a_poll_skip_from_one_member_to_the_next():
    check(["poll skip"], ABC, polled("p", A), "q: assigned", polled("q", C), final(A, B, C))


def test_a_non_monotonic_poll():
    check(["non-monotonic poll"], ABC, polled("q", A, B, B), final(A, B, C))


def test_a_non_monotonic_send():
    check(["non-monotonic send"], sent("p", B, A), final(A, B))


def test_a_torn_transaction_whose_commit_was_not_answered():
    check(
        ["torn transaction", "unseen record"],
        "t: begin",
        sent("t", A, ELSEWHERE),
        "t: commit",
        final(A, aborted=[ELSEWHERE]),
    )


def test_records_of_a_transaction_without_its_offsets():
    check(
        ["group offset going back"],
        "t: begin",
        sent("t", A),
        committed_offset("t", 5),
        "t: commit",
        polled("u", A),
        "u: ask, told 0 -1",
        final(A),
    )


def test_offsets_of_an_aborted_transaction():
    check(["uncommitted group offset"], "t: begin", committed_offset("t", 5), "u: ask, told 0 5")


def test_a_group_offset_going_back():
    check(["group offset going back"], committed_offset("p", 1), committed_offset("q", 2), "p: ask, told 0 1")


def test_a_group_offset_going_back_from_one_that_was_only_told():
    check(
        ["group offset going back"],
        committed_offset("p", 1),
        "q: offer 0 2",
        "p: ask, told 0 2, ask, told 0 1",
    )


def test_a_commit_of_a_member_that_lost_the_partition():
    check(
        ["group offset going back"],
        "p: assigned; q: assigned",
        committed_offset("q", 2),
        committed_offset("p", 1),
    )


def test_a_write_cycle():
    check(
        ["G0"],
        "t: begin; u: begin",
        sent("t", A),
        sent("u", B),
        sent("t", C),
        "t: commit, committed; u: commit, committed",
        final(A, B, C),
    )


def test_a_cycle_of_reads():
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


def test_a_cycle_of_a_write_and_a_read():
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


def test_a_clean_history():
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
        "u: ask, told 0 -1, begin",
        polled("u", A, marked),
        committed_offset("u", 4),
        "u: commit, committed, ask, told 0 4",
        final(A, marked, aborted=[B]),
    )


def test_a_send_without_an_answer_either_way():
    check([], "p: send 0 a, send 0 z", final(A))


def test_a_commit_without_an_answer_either_way():
    check([], "t: begin", sent("t", A), "t: commit, begin", sent("t", B), "t: commit", final(B, aborted=[A]))


def test_polls_that_begin_again_after_a_rebalance():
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


def test_an_offset_that_is_replaced_while_it_is_asked_for():
    check([], committed_offset("p", 1), "p: ask", committed_offset("q", 2), "p: told 0 1")


def test_an_offset_that_comes_late():
    for first in ("p: offer 0 1", "p: offer 0 1, wait, accepted"):
        check(
            [],
            first,
            committed_offset("q", 3),
            "p: ask, told 0 1, assigned",
            polled("p", A),
            committed_offset("p", 2),
            "q: ask, told 0 2, send 0 a",
            final(A),
        )
