"""What is wrong in the histories of clients that send, poll and commit offsets: the checks of Jepsen's Kafka workload, and more.

It reads nothing but the lines that it is given. Each client has a history of its own, with one event a line, and before it the time in
nanoseconds of a clock that all share. Every value is sent once. What a client intends is noted before, what it learns afterwards.

  client GROUP ISOLATION           the client starts, or starts again; group `-` reads the whole topic when all is over
  begin                            a transaction begins; unless `commit` follows, it is aborted
  commit, committed                a commit is asked for, and answered; without the answer it may have happened or not
  send PARTITION VALUE             without `acked` it may be in the log or not
  acked PARTITION OFFSET VALUE
  assigned                         the consumer has its partitions anew, and may go on elsewhere
  polled PARTITION OFFSET VALUE
  offer PARTITION OFFSET           an offset of the group is to be committed, with the transaction if there is one
  accepted                         those offered since the last poll were; without this they may be or not
  ask, told PARTITION OFFSET       the group's offsets are asked for, and what they are; -1 for none

Apache Kafka lets the records of open transactions interleave, so it has write cycles (G0), and cycles of G1c that need the order of
writes to close (Jepsen's analyses of Redpanda 21.10.1 and Bufstream 0.1.0). These are counted and are no failure. A cycle of reads alone is.
"""

import bisect
import collections
import dataclasses
import itertools
import math

PERMITTED = ("G0", "G1c through the order of writes")
# No client gives up a request sooner. One that took longer may have been sent twice, and its first copy may arrive at any later time.
RESENT_AFTER_NS = 1_000_000_000


@dataclasses.dataclass(eq=False, slots=True)
class Transaction:
    name: str
    values: list = dataclasses.field(default_factory=list)
    commit_asked: float = math.inf
    # When somebody first knew that it is committed.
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
        """From when on it is sure to have taken effect."""
        return max(self.accepted, self.transaction.commit_known if self.transaction else 0)

    @property
    def may_come_late(self):
        return self.accepted - self.began > RESENT_AFTER_NS


Client = collections.namedtuple("Client", "name group is_read_committed")
Poll = collections.namedtuple("Poll", "time client assigned transaction partition offset value")
Told = collections.namedtuple("Told", "asked time offset")


class History:
    """The histories of all clients: {name: lines}."""

    def __init__(self, histories):
        # {value: Send} and [Poll], in each client's order; offers and answers by (group, partition).
        self.sends, self.polls, self.transactions = {}, [], []
        self.offers, self.told = collections.defaultdict(list), collections.defaultdict(list)
        for name, lines in histories.items():
            self._read(name, lines)
        for poll in self.polls:
            writer = self.writer(poll.value)
            if writer and poll.client.is_read_committed and poll.time > writer.commit_asked:
                writer.commit_known = min(writer.commit_known, poll.time)

    def _read(self, name, lines):
        client, transaction, assigned, asked, offers = None, None, 0, 0, []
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
                    transaction.commit_asked = time
                case ["committed"]:
                    transaction.commit_known = time
                case ["offer", partition, offset]:
                    offers.append(Offer(int(offset), transaction, assigned, time))
                    self.offers[client.group, int(partition)].append(offers[-1])
                case ["accepted"]:
                    for offer in offers:
                        offer.accepted = time
                case ["ask"]:
                    asked = time
                case ["told", partition, offset]:
                    self.told[client.group, int(partition)].append(Told(asked, time, int(offset)))
                case ["assigned"]:
                    assigned = time
                case ["client", group, isolation]:
                    client = Client(name, group, isolation == "read_committed")
                case _:
                    raise ValueError(f"{name}: no event: {event}")

    def writer(self, value):
        """The transaction that sent it, if any did."""
        return self.sends[value].transaction if value in self.sends else None

    def is_committed(self, value):
        """Whether it is known to be for read_committed to see, if it is in the log."""
        writer = self.writer(value)
        return writer is None or writer.commit_known < math.inf

    def records(self):
        """{(partition, offset, value)} of all that somebody knew to be in the log."""
        acked = {
            (send.partition, send.offset, value)
            for value, send in self.sends.items()
            if send.offset is not None
        }
        return acked | {(poll.partition, poll.offset, poll.value) for poll in self.polls}


def find(history):
    """{kind of anomaly: [what was seen]}, with those of `PERMITTED`."""
    checks = (_places, _sends, _reads, _polls, _losses, _offsets_told, _offsets_accepted, _cycles)
    return _grouped(anomaly for check in checks for anomaly in check(history))


def _grouped(pairs):
    groups = collections.defaultdict(list)
    for key, item in pairs:
        groups[key].append(item)
    return groups


def _places(history):
    """An offset has one value, and a value one offset, whoever looks and whenever."""
    records = sorted(history.records())
    for (partition, offset), values in _grouped((record[:2], record[2]) for record in records).items():
        if len(values) > 1:
            yield "inconsistent offsets", f"offset {offset} of partition {partition} holds {values}"
    for value, places in _grouped((record[2], record[:2]) for record in records).items():
        if len(places) > 1:
            yield "duplicate", f"{value} is at {places}"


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
    """Each record that was polled, by itself."""
    for poll in history.polls:
        send = history.sends.get(poll.value)
        if send is None:
            yield "changed payload", f"{_seen(poll)}, which nobody sent"
            continue
        if send.partition != poll.partition or send.offset not in (None, poll.offset):
            yield (
                "read offset is not the acked offset",
                f"{_seen(poll)}, acked at {send.offset} of partition {send.partition}",
            )
        if poll.client.is_read_committed and send.transaction and poll.time < send.transaction.commit_asked:
            if send.transaction is poll.transaction:
                yield "read of one's own uncommitted record", _seen(poll)
            elif send.transaction.commit_asked == math.inf:
                yield "aborted read", _seen(poll)
            else:
                yield "uncommitted read", _seen(poll)


def _seen(poll):
    return f"{poll.client.name} polled {poll.value} at offset {poll.offset} of partition {poll.partition}"


def _polls(history):
    """A consumer goes forward until it is assigned anew; neither it nor its group leaves out what it is to see.

    Offsets that nobody knows a record of are no gap: transaction markers take offsets, too."""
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
    """Who reads the topic in the end finds all that was ever acknowledged or polled, and of a transaction all or nothing."""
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


def _offsets_told(history):
    """A group is told an offset that it committed, and none that it is known to have replaced."""
    for (group, partition), answers in history.told.items():
        offers = [Offer(-1, None, 0, 0, 0), *history.offers[group, partition]]
        possible = _grouped(
            (offer.offset, offer) for offer in offers if offer.may_come_late or offer.in_force < math.inf
        )
        # Pairs of times: by the first, an offer was in force that began no sooner than the second.
        known = [(offer.in_force, offer.began) for offer in offers]
        known += [
            (told.time, min(offer.began for offer in possible[told.offset]))
            for told in answers
            if told.offset in possible
        ]
        known.sort()
        newest = list(itertools.accumulate((began for _, began in known), max))
        for told in answers:
            what = f"group {group} was told offset {told.offset} of partition {partition} at {told.time}"
            replaced_before = newest[bisect.bisect_right(known, (told.asked, math.inf)) - 1]
            sources = [offer for offer in possible.get(told.offset, ()) if offer.began < told.time]
            if not sources:
                yield "uncommitted group offset", what
            elif not any(offer.may_come_late or offer.in_force >= replaced_before for offer in sources):
                yield "group offset going back", what


def _offsets_accepted(history):
    """A member that has lost a partition cannot take back what its successor committed."""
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
                    f"group {group} could commit {second.offset} of partition {partition} after {first.offset}",
                )


def _cycles(history):
    """Among committed transactions: one comes before another that writes behind it in a partition, or that reads its record."""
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
    """{node: one node that stands for its strongly connected component}. Kosaraju's algorithm, without recursion."""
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
