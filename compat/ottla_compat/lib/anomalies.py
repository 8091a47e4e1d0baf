"""History checker for clients that send, poll and commit offsets. Extends Jepsen's Kafka workload.

Each client has its own history with one event per line, preceded by the time in nanoseconds on a shared
clock. Every value is sent once. A client logs an operation before it starts, and the result afterwards.

  client GROUP ISOLATION           the client starts or restarts; group `-` is a final full read
  begin                            a transaction begins; it is aborted unless `commit` follows
  commit, committed                commit request and response; indeterminate without the response
  send PARTITION VALUE             indeterminate without `acked`
  acked PARTITION OFFSET VALUE
  assigned                         the consumer has a new assignment, so its positions may change
  polled PARTITION OFFSET VALUE
  offer PARTITION OFFSET           an offset commit request, part of the transaction if there is one
  accepted                         the offers since the last poll succeeded; indeterminate without it
  fetch, fetched PARTITION OFFSET  OffsetFetch request and response; -1 means no offset

Apache Kafka interleaves the records of open transactions, so it permits write cycles (G0) and those G1c
cycles that include a write-write edge. These are counted but are not failures. A cycle of only write-read
edges is a failure.

Source: Jepsen's analyses of Redpanda 21.10.1 and Bufstream 0.1.0.
"""

import bisect
import collections
import dataclasses
import itertools
import math

PERMITTED = ("G0", "G1c through the order of writes")
# Lower bound of the clients' request timeouts. A slower request may have been retried, and its first copy may
# arrive at any later time.
RESENT_AFTER_NS = 1_000_000_000


@dataclasses.dataclass(eq=False, slots=True)
class Transaction:
    name: str
    values: list = dataclasses.field(default_factory=list)
    commit_requested: float = math.inf
    # The earliest time at which any client knew that the transaction was committed.
    commit_known: float = math.inf


@dataclasses.dataclass(slots=True)
class Send:
    client: str
    partition: int
    transaction: Transaction | None
    offset: int | None = None


@dataclasses.dataclass(slots=True)
class Offer:
    offset: int
    transaction: Transaction | None
    assigned: int
    began: int
    accepted: float = math.inf

    @property
    def in_force(self):
        """The time from which the offset commit is known to be in effect."""
        return max(self.accepted, self.transaction.commit_known if self.transaction else 0)

    @property
    def may_come_late(self):
        return self.accepted - self.began > RESENT_AFTER_NS


Client = collections.namedtuple("Client", "name group is_read_committed")
Poll = collections.namedtuple("Poll", "time client assigned transaction partition offset value")
FetchedOffset = collections.namedtuple("FetchedOffset", "requested time offset")


class History:
    """The parsed histories of all clients, built from `{client name: lines}`."""

    def __init__(self, histories):
        # `{value: Send}` and `[Poll]` are in each client's order. Offers and fetched offsets are keyed by
        # `(group, partition)`.
        self.sends, self.polls, self.transactions = {}, [], []
        self.offers, self.fetched = collections.defaultdict(list), collections.defaultdict(list)
        for name, lines in histories.items():
            self._read(name, lines)
        for poll in self.polls:
            writer = self.writer(poll.value)
            if writer and poll.client.is_read_committed and poll.time > writer.commit_requested:
                writer.commit_known = min(writer.commit_known, poll.time)

    def _read(self, name, lines):
        client, transaction, assigned, requested, offers = None, None, 0, 0, []
        for time, *event in map(str.split, lines):
            time = int(time)
            match event:
                case ["polled", partition, offset, value]:
                    self.polls.append(
                        Poll(time, client, assigned, transaction, int(partition), int(offset), value)
                    )
                    offers = []
                case ["send", partition, value]:
                    self.sends[value] = Send(name, int(partition), transaction)
                    if transaction:
                        transaction.values.append(value)
                case ["acked", _, offset, value]:
                    self.sends[value].offset = int(offset)
                case ["begin"]:
                    transaction = Transaction(f"the transaction of {name} at {time}")
                    self.transactions.append(transaction)
                case ["commit"]:
                    transaction.commit_requested = time
                case ["committed"]:
                    transaction.commit_known = time
                case ["offer", partition, offset]:
                    offers.append(Offer(int(offset), transaction, assigned, time))
                    self.offers[client.group, int(partition)].append(offers[-1])
                case ["accepted"]:
                    for offer in offers:
                        offer.accepted = time
                case ["fetch"]:
                    requested = time
                case ["fetched", partition, offset]:
                    self.fetched[client.group, int(partition)].append(
                        FetchedOffset(requested, time, int(offset))
                    )
                case ["assigned"]:
                    assigned = time
                case ["client", group, isolation]:
                    client = Client(name, group, isolation == "read_committed")
                case _:
                    raise ValueError(f"{name}: no event: {event}")

    def writer(self, value):
        """Returns the transaction that sent `value`, or `None`."""
        return self.sends[value].transaction if value in self.sends else None

    def is_committed(self, value):
        """Returns `True` if `value` must be visible under read_committed, provided that it is in the log."""
        writer = self.writer(value)
        return writer is None or writer.commit_known < math.inf

    def records(self):
        """Returns `(partition, offset, value)` of every record that was acknowledged or polled."""
        acked = {
            (send.partition, send.offset, value)
            for value, send in self.sends.items()
            if send.offset is not None
        }
        return acked | {(poll.partition, poll.offset, poll.value) for poll in self.polls}


def find(history):
    """Returns `{anomaly kind: [description]}`, including the kinds in `PERMITTED`."""
    checks = (_offsets, _sends, _reads, _polls, _losses, _fetched_offsets, _offsets_accepted, _cycles)
    return _grouped(anomaly for check in checks for anomaly in check(history))


def _grouped(pairs):
    groups = collections.defaultdict(list)
    for key, item in pairs:
        groups[key].append(item)
    return groups


def _offsets(history):
    """Checks that each offset has one value and each value one offset, across all clients and times."""
    records = sorted(history.records())
    for (partition, offset), values in _grouped((record[:2], record[2]) for record in records).items():
        if len(values) > 1:
            yield "inconsistent offsets", f"offset {offset} of partition {partition} holds {values}"
    for value, locations in _grouped((record[2], record[:2]) for record in records).items():
        if len(locations) > 1:
            yield "duplicate", f"{value} is at {locations}"


def _sends(history):
    last = {}
    for value, send in history.sends.items():
        if send.offset is not None:
            before = last.get((send.client, send.partition), -1)
            if send.offset <= before:
                yield (
                    "non-monotonic send",
                    f"{value} got offset {send.offset} of partition {send.partition} after {before}",
                )
            last[send.client, send.partition] = send.offset


def _reads(history):
    """Checks each polled record against its send."""
    for poll in history.polls:
        send = history.sends.get(poll.value)
        if send is None:
            yield "changed payload", f"{_seen(poll)}, which was never sent"
            continue
        if send.partition != poll.partition or send.offset not in (None, poll.offset):
            yield (
                "read offset is not the acked offset",
                f"{_seen(poll)}, acked at {send.offset} of partition {send.partition}",
            )
        if (
            poll.client.is_read_committed
            and send.transaction
            and poll.time < send.transaction.commit_requested
        ):
            if send.transaction is poll.transaction:
                yield "read of one's own uncommitted record", _seen(poll)
            elif send.transaction.commit_requested == math.inf:
                yield "aborted read", _seen(poll)
            else:
                yield "uncommitted read", _seen(poll)


def _seen(poll):
    return f"{poll.client.name} polled {poll.value} at offset {poll.offset} of partition {poll.partition}"


def _polls(history):
    """Checks that positions advance within an assignment, and that no consumer or group skips a record.

    An offset without a known record is not a gap, because transaction markers also occupy offsets.
    """
    records = sorted(history.records())
    to_see = {
        False: _grouped((partition, offset) for partition, offset, _ in records),
        True: _grouped(
            (partition, offset) for partition, offset, value in records if history.is_committed(value)
        ),
    }
    last = {}
    for poll in history.polls:
        run = poll.client, poll.assigned, poll.partition
        before, last[run] = last.get(run), poll.offset
        if before is None:
            continue
        offsets = to_see[poll.client.is_read_committed][poll.partition]
        if poll.offset <= before:
            yield "non-monotonic poll", f"{_seen(poll)}, after {before}"
        elif bisect.bisect_right(offsets, before) < bisect.bisect_left(offsets, poll.offset):
            yield "poll skip", f"{_seen(poll)}, after {before}"
    by_group = _grouped(
        ((poll.client.group, poll.client.is_read_committed, poll.partition), poll.offset)
        for poll in history.polls
    )
    for (group, is_read_committed, partition), polled in by_group.items():
        offsets = to_see[is_read_committed][partition]
        if skipped := set(offsets[: bisect.bisect_left(offsets, max(polled))]) - set(polled):
            yield (
                "poll skip",
                f"group {group} never polled offsets {sorted(skipped)[:5]} of partition {partition}",
            )


def _losses(history):
    """Checks that the final reads contain every acknowledged or polled record, and no partial transaction."""
    records = sorted(history.records())
    final = _grouped(
        (poll.client.is_read_committed, poll) for poll in history.polls if poll.client.group == "-"
    )
    for is_read_committed, isolation in ((False, "read_uncommitted"), (True, "read_committed")):
        values = {poll.value for poll in final[is_read_committed]}
        reached = {poll.partition: poll.offset for poll in final[is_read_committed]}
        for partition, offset, value in records:
            if value not in values and (history.is_committed(value) or not is_read_committed):
                kind = "lost write" if offset <= reached.get(partition, -1) else "unseen record"
                yield (
                    kind,
                    f"{value} at offset {offset} of partition {partition} is not there for {isolation}",
                )
    committed = {poll.value for poll in final[True]}
    for transaction in history.transactions:
        missing = [value for value in transaction.values if value not in committed]
        if 0 < len(missing) < len(transaction.values):
            yield "torn transaction", f"{transaction.name} lacks {missing}"


def _fetched_offsets(history):
    """Checks that OffsetFetch returns an offset that was committed and is not known to be replaced."""
    for (group, partition), responses in history.fetched.items():
        offers = [Offer(-1, None, 0, 0, 0), *history.offers[group, partition]]
        possible = _grouped(
            (offer.offset, offer) for offer in offers if offer.may_come_late or offer.in_force < math.inf
        )
        # Pairs `(a, b)`: by time `a`, an offer that began at or after time `b` was in effect.
        known = [(offer.in_force, offer.began) for offer in offers]
        known += [
            (fetched.time, min(offer.began for offer in possible[fetched.offset]))
            for fetched in responses
            if fetched.offset in possible
        ]
        known.sort()
        newest = list(itertools.accumulate((began for _, began in known), max))
        for fetched in responses:
            what = f"group {group} fetched offset {fetched.offset} of partition {partition} at {fetched.time}"
            replaced_before = newest[bisect.bisect_right(known, (fetched.requested, math.inf)) - 1]
            sources = [offer for offer in possible.get(fetched.offset, ()) if offer.began < fetched.time]
            if not sources:
                yield "uncommitted group offset", what
            elif not any(offer.may_come_late or offer.in_force >= replaced_before for offer in sources):
                yield "group offset going back", what


def _offsets_accepted(history):
    """Checks that a member that lost a partition cannot roll back its successor's committed offset."""
    for (group, partition), offers in history.offers.items():
        in_force = sorted(
            (offer for offer in offers if offer.in_force < math.inf), key=lambda offer: offer.began
        )
        for first, second in itertools.pairwise(in_force):
            if (
                second.assigned < first.began
                and first.accepted < second.began
                and second.offset < first.offset
            ):
                yield (
                    "group offset going back",
                    f"group {group} could commit {second.offset} of partition {partition} after "
                    f"{first.offset}",
                )


def _cycles(history):
    """Finds cycles of write-write and write-read dependencies between committed transactions."""
    committed = {transaction for transaction in history.transactions if transaction.commit_known < math.inf}
    log = [(partition, history.writer(value)) for partition, _, value in sorted(history.records())]
    writers = _grouped((partition, writer) for partition, writer in log if writer in committed)
    writes = {pair for in_order in writers.values() for pair in itertools.pairwise(in_order)}
    reads = {
        (history.writer(poll.value), poll.transaction)
        for poll in history.polls
        if poll.client.is_read_committed
    }
    reads = {pair for pair in reads if committed.issuperset(pair)}
    for kind, edges, needed in (
        ("G0", writes, writes),
        ("G1c", reads, reads),
        (PERMITTED[1], writes | reads, reads),
    ):
        component = _components(edges)
        for member in {
            component[one] for one, other in needed if one is not other and component[one] is component[other]
        }:
            yield kind, f"a cycle with {member.name}"


def _components(edges):
    """Maps each node to a representative of its strongly connected component (Kosaraju, iterative)."""
    after, before = _grouped(edges), _grouped((other, one) for one, other in edges)
    finished, visited, stack = [], set(), [(node, False) for node in after]
    while stack:
        node, is_finished = stack.pop()
        if is_finished:
            finished.append(node)
        elif node not in visited:
            visited.add(node)
            stack += [(node, True), *((other, False) for other in after[node])]
    component = {}
    for root in reversed(finished):
        stack = [root]
        while stack:
            node = stack.pop()
            if node not in component:
                component[node] = root
                stack += before[node]
    return component
