"""Requests to coordinators by who is not a member, or no longer: of groups of both protocols, and of transactions."""

import time

from ottla_compat.bad_input.probe import case, i16, i32, i64, worded
from ottla_compat.lib import wire

OFFSET_COMMIT, FIND_COORDINATOR, JOIN_GROUP, HEARTBEAT, SYNC_GROUP = 8, 10, 11, 12, 14
INIT_PRODUCER_ID, ADD_PARTITIONS, ADD_OFFSETS, END_TXN, TXN_OFFSET_COMMIT = 22, 24, 25, 26, 28
CONSUMER_HEARTBEAT = 68
# The coordinator is not there yet, or still at work on the request before.
NOT_YET = ("error 14", "error 15", "error 16", "error 51")
TAGS = b"\0"


def ask(target, key, version, body, words, flexible=False):
    """The answer in words, when there is a coordinator: it comes to be when somebody looks for it."""
    kind = 0 if key in (OFFSET_COMMIT, JOIN_GROUP, CONSUMER_HEARTBEAT, TXN_OFFSET_COMMIT) else 1
    target.ask(FIND_COORDINATOR, 1, wire.string("any") + bytes([kind]))
    for _ in range(50):
        outcome = worded(target.ask(key, version, body, flexible, wait=20), words)
        if not str(outcome).startswith(NOT_YET):
            return outcome
        time.sleep(0.1)
    return outcome


def error(reader):
    reader.i32()
    return f"error {reader.i16()}"


def first_partition(reader):
    """The error of the only partition of an answer."""
    reader.i32(), reader.i32(), reader.string(), reader.i32(), reader.i32()
    return f"error {reader.i16()}"


class Member:
    """The only member of a classic group, in its first generation."""

    def __init__(self, target):
        target.topics += 1
        self.target, self.group = target, f"{target.prefix}-{target.topics}"
        protocols = wire.array([wire.string("range") + i32(0)])
        body = (
            wire.string(self.group)
            + i32(10_000)
            + i32(10_000)
            + wire.string("")
            + wire.string("consumer")
            + protocols
        )
        self.generation, self.id = ask(target, JOIN_GROUP, 3, body, self._joined)
        assignments = wire.array([wire.string(self.id) + i32(0)])
        ask(target, SYNC_GROUP, 1, self.body(0) + assignments, error)

    @staticmethod
    def _joined(reader):
        reader.i32()
        code, generation = reader.i16(), reader.i32()
        reader.string(), reader.string()
        return (generation, reader.string()) if code == 0 else f"error {code}"

    def body(self, later, id=None):
        return wire.string(self.group) + i32(self.generation + later) + wire.string(id or self.id)


def committed(target, before, metadata=""):
    """An OffsetCommit of version 5; `before` is group, generation and member."""
    topic = target.topic()
    partition = i32(0) + i64(1) + wire.string(metadata)
    return ask(
        target,
        OFFSET_COMMIT,
        5,
        before + wire.array([wire.string(topic) + wire.array([partition])]),
        first_partition,
    )


def alone(target):
    return wire.string(f"{target.prefix}-alone") + i32(-1) + wire.string("")


case("commit without a group")(lambda t: committed(t, alone(t)))
case("commit with metadata of 4,096 bytes")(lambda t: committed(t, alone(t), "x" * 4096))
case("commit with metadata of 4,097 bytes")(lambda t: committed(t, alone(t), "x" * 4097))
case("commit of a generation of no group")(
    lambda t: committed(t, wire.string(f"{t.prefix}-none") + i32(3) + wire.string("nobody"))
)
case("commit of a member")(lambda t: committed(t, Member(t).body(0)))
case("commit of an unknown member")(lambda t: committed(t, Member(t).body(0, "nobody")))
case("commit of a generation that is over")(lambda t: committed(t, Member(t).body(-1)))
case("commit of a generation to come")(lambda t: committed(t, Member(t).body(1)))
case("commit without a member to a group with members")(
    lambda t: committed(t, wire.string(Member(t).group) + i32(-1) + wire.string(""))
)
case("heartbeat of a member")(lambda t: ask(t, HEARTBEAT, 1, Member(t).body(0), error))
case("heartbeat of a generation that is over")(lambda t: ask(t, HEARTBEAT, 1, Member(t).body(-1), error))
case("sync of a generation that is over")(lambda t: ask(t, SYNC_GROUP, 1, Member(t).body(-1) + i32(0), error))


def compact(items):
    return wire.uvarint(len(items) + 1) + b"".join(items)


def beat(target, group, member, epoch, topics=None, assignor=None, timeout=30_000, owned=None):
    """A ConsumerGroupHeartbeat of version 1: what is said, and the member's epoch."""

    def text(value):
        return b"\0" if value is None else wire.compact_string(value)

    names = b"\0" if topics is None else compact([wire.compact_string(topic) for topic in topics])
    body = (
        wire.compact_string(group)
        + wire.compact_string(member)
        + i32(epoch)
        + b"\0\0"
        + i32(timeout)
        + names
        + b"\0"
        + text(assignor)
        + (b"\0" if owned is None else compact(owned))
        + TAGS
    )

    def words(reader):
        reader.i32()
        code = reader.i16()
        for _ in range(2):
            reader.take(max(reader.uvarint() - 1, 0))
        return f"error {code}, epoch {reader.i32()}"

    return ask(target, CONSUMER_HEARTBEAT, 1, body, words, flexible=True)


def consumer(target):
    """Group and id of a new member of the consumer protocol, whose epoch is 1 or more."""
    target.topics += 1
    group, member = f"{target.prefix}-{target.topics}", "AAAAAAAAAAAAAAAAAAAAAQ"
    joined = beat(target, group, member, 0, [target.topic()], owned=[])
    if not joined.startswith("error 0"):
        raise RuntimeError(f"no member: {joined}")
    return group, member


case("consumer heartbeat without a group")(lambda t: beat(t, "", "a", 0, ["t"], owned=[]))
case("consumer heartbeat without a member")(lambda t: beat(t, f"{t.prefix}-c", "", 0, ["t"], owned=[]))
case("consumer heartbeat that joins without topics")(lambda t: beat(t, f"{t.prefix}-c", "a", 0, owned=[]))
case("consumer heartbeat that joins without a timeout")(
    lambda t: beat(t, f"{t.prefix}-c", "a", 0, ["t"], timeout=-1, owned=[])
)
case("consumer heartbeat that joins with partitions")(
    lambda t: beat(t, f"{t.prefix}-c", "a", 0, ["t"], owned=[bytes(15) + b"\1" + compact([i32(0)]) + TAGS])
)
case("consumer heartbeat with an unknown assignor")(
    lambda t: beat(t, f"{t.prefix}-c", "a", 0, ["t"], "best", owned=[])
)
case("consumer heartbeat of an unknown member")(lambda t: beat(t, f"{t.prefix}-c", "nobody", 5))
case("consumer heartbeat of a stranger in a group")(lambda t: beat(t, consumer(t)[0], "nobody", 1))
case("consumer heartbeat of an epoch to come")(lambda t: beat(t, *consumer(t), 99))
case("consumer heartbeat of epoch -7")(lambda t: beat(t, *consumer(t), -7))


def consumer_commit(target, epoch, member=None):
    """An OffsetCommit of version 9 by a member of the consumer protocol."""
    group, own = consumer(target)
    partition = i32(0) + i64(1) + i32(-1) + wire.compact_string("") + TAGS
    topic = wire.compact_string(target.topic()) + compact([partition]) + TAGS
    body = (
        wire.compact_string(group)
        + i32(epoch)
        + wire.compact_string(member or own)
        + b"\0"
        + compact([topic])
        + TAGS
    )

    def words(reader):
        reader.i32(), reader.uvarint()
        reader.take(reader.uvarint() - 1)
        reader.uvarint(), reader.i32()
        return f"error {reader.i16()}"

    return ask(target, OFFSET_COMMIT, 9, body, words, flexible=True)


case("commit of a consumer's epoch to come")(lambda t: consumer_commit(t, 99))
case("commit of a consumer's epoch that is over")(lambda t: consumer_commit(t, 0))
case("commit of an unknown consumer")(lambda t: consumer_commit(t, 1, "nobody"))


class Transactions:
    """A transactional producer: its id, producer id and epoch."""

    def __init__(self, target):
        target.topics += 1
        self.target, self.name = target, f"{target.prefix}-{target.topics}"
        self.id, self.epoch = begin(target, self.name, 30_000)

    def head(self, later=0, id=None):
        return wire.string(self.name) + i64(self.id if id is None else id) + i16(self.epoch + later)

    def add(self, topic, **other):
        body = self.head(**other) + wire.array([wire.string(topic) + wire.array([i32(0)])])
        return ask(self.target, ADD_PARTITIONS, 1, body, first_partition)

    def end(self, **other):
        return ask(self.target, END_TXN, 1, self.head(**other) + b"\1", error)

    def add_offsets(self, **other):
        return ask(self.target, ADD_OFFSETS, 1, self.head(**other) + wire.string(self.name), error)

    def commit_offsets(self, later=0):
        topic = wire.string(self.target.topic()) + wire.array([i32(0) + i64(1) + wire.string("")])
        body = (
            wire.string(self.name)
            + wire.string(self.name)
            + i64(self.id)
            + i16(self.epoch + later)
            + wire.array([topic])
        )
        return ask(self.target, TXN_OFFSET_COMMIT, 1, body, first_partition)

    def produced(self, topic, later=0):
        """A batch of the transaction, in Produce of version 7."""
        data = wire.batch(
            [b"x"], producer_id=self.id, producer_epoch=self.epoch + later, base_sequence=0, attributes=0x10
        )
        body = wire.string(self.name) + wire.produce_body(topic, 0, data)[2:]
        return ask(
            self.target, wire.PRODUCE, 7, body, lambda reader: f"error {wire.read_produced(reader)[0]}"
        )


def begin(target, name, timeout_ms):
    def words(reader):
        reader.i32()
        code = reader.i16()
        return (reader.i64(), reader.i16()) if code == 0 else f"error {code}"

    return ask(target, INIT_PRODUCER_ID, 1, wire.string(name) + i32(timeout_ms), words)


def fenced(target):
    """A producer after which another of the same id came."""
    first = Transactions(target)
    begin(target, first.name, 30_000)
    return first


case("transactions with a timeout too long")(lambda t: begin(t, f"{t.prefix}-long", 2**31 - 1))
case("transactions with a timeout of 0")(lambda t: begin(t, f"{t.prefix}-none", 0))
case("transactions of an empty id")(lambda t: begin(t, "", 30_000))
case("partitions of a transaction of a fenced producer")(lambda t: fenced(t).add(t.topic()))
case("partitions of a transaction in an epoch to come")(lambda t: Transactions(t).add(t.topic(), later=1))
case("partitions of a transaction of another producer id")(
    lambda t: Transactions(t).add(t.topic(), id=987_654_321)
)
case("partitions of a transaction: an unknown topic")(lambda t: Transactions(t).add("nowhere"))
case("end of a transaction that never began")(lambda t: Transactions(t).end())
case("end of a transaction of a fenced producer")(lambda t: fenced(t).end())
case("end of a transaction of another producer id")(lambda t: Transactions(t).end(id=987_654_321))
case("offsets of a transaction of a fenced producer")(lambda t: fenced(t).add_offsets())


@case("offsets of a transaction by a producer that was fenced meanwhile")
def _(t):
    it = Transactions(t)
    outcomes = [it.add_offsets(), it.commit_offsets()]
    begin(t, it.name, 30_000)
    time.sleep(0.5)
    return ", ".join([*outcomes, it.commit_offsets()])


@case("produce: a transaction's batch of a partition that is no part of it")
def _(t):
    return Transactions(t).produced(t.topic())


@case("produce: a transaction's batch of a fenced producer")
def _(t):
    it, topic = Transactions(t), t.topic()
    outcomes = [it.add(topic), it.produced(topic)]
    begin(t, it.name, 30_000)
    time.sleep(0.5)
    return ", ".join([*outcomes, it.produced(topic)])
