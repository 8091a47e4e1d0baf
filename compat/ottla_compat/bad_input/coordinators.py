"""Requests to the group and transaction coordinators from unknown or fenced members and producers."""

import time

from ottla_compat.bad_input.probe import case, describe_response, i16, i32, i64
from ottla_compat.lib import wire

OFFSET_COMMIT, FIND_COORDINATOR, JOIN_GROUP, HEARTBEAT, SYNC_GROUP = 8, 10, 11, 12, 14
INIT_PRODUCER_ID, ADD_PARTITIONS, ADD_OFFSETS, END_TXN, TXN_OFFSET_COMMIT = 22, 24, 25, 26, 28
CONSUMER_HEARTBEAT = 68
# Retriable errors: the coordinator is unavailable, loading, or still completing the previous request.
RETRIABLE = ("error 14", "error 15", "error 16", "error 51")
TAGS = b"\0"


def request(target, key, version, body, summarize, flexible=False):
    """Sends a request, and retries until the coordinator is available. Returns the outcome."""
    kind = 0 if key in (OFFSET_COMMIT, JOIN_GROUP, CONSUMER_HEARTBEAT, TXN_OFFSET_COMMIT) else 1
    target.request(FIND_COORDINATOR, 1, wire.string("any") + bytes([kind]))
    for _ in range(50):
        outcome = describe_response(target.request(key, version, body, flexible, wait=20), summarize)
        if not str(outcome).startswith(RETRIABLE):
            return outcome
        time.sleep(0.1)
    return outcome


def error(reader):
    reader.i32()
    return f"error {reader.i16()}"


def first_partition(reader):
    """Returns the error of the only partition in a response."""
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
        self.generation, self.id = request(target, JOIN_GROUP, 3, body, self._joined)
        assignments = wire.array([wire.string(self.id) + i32(0)])
        request(target, SYNC_GROUP, 1, self.body(0) + assignments, error)

    @staticmethod
    def _joined(reader):
        reader.i32()
        code, generation = reader.i16(), reader.i32()
        reader.string(), reader.string()
        return (generation, reader.string()) if code == 0 else f"error {code}"

    def body(self, later, id=None):
        return wire.string(self.group) + i32(self.generation + later) + wire.string(id or self.id)


def committed(target, before, metadata=""):
    """Sends OffsetCommit v5. `before` is the encoded group ID, generation and member ID."""
    topic = target.topic()
    partition = i32(0) + i64(1) + wire.string(metadata)
    return request(
        target,
        OFFSET_COMMIT,
        5,
        before + wire.array([wire.string(topic) + wire.array([partition])]),
        first_partition,
    )


def standalone_consumer(target):
    return wire.string(f"{target.prefix}-alone") + i32(-1) + wire.string("")


case("commit without a group")(lambda t: committed(t, standalone_consumer(t)))
case("commit with metadata of 4,096 bytes")(lambda t: committed(t, standalone_consumer(t), "x" * 4096))
case("commit with metadata of 4,097 bytes")(lambda t: committed(t, standalone_consumer(t), "x" * 4097))
case("commit of a generation of no group")(
    lambda t: committed(t, wire.string(f"{t.prefix}-none") + i32(3) + wire.string("absent"))
)
case("commit of a member")(lambda t: committed(t, Member(t).body(0)))
case("commit of an unknown member")(lambda t: committed(t, Member(t).body(0, "absent")))
case("commit of a stale generation")(lambda t: committed(t, Member(t).body(-1)))
case("commit of a future generation")(lambda t: committed(t, Member(t).body(1)))
case("commit without a member to a group with members")(
    lambda t: committed(t, wire.string(Member(t).group) + i32(-1) + wire.string(""))
)
case("heartbeat of a member")(lambda t: request(t, HEARTBEAT, 1, Member(t).body(0), error))
case("heartbeat of a stale generation")(lambda t: request(t, HEARTBEAT, 1, Member(t).body(-1), error))
case("sync of a stale generation")(lambda t: request(t, SYNC_GROUP, 1, Member(t).body(-1) + i32(0), error))


def compact(items):
    return wire.uvarint(len(items) + 1) + b"".join(items)


def heartbeat(target, group, member, epoch, topics=None, assignor=None, timeout=30_000, owned=None):
    """Sends ConsumerGroupHeartbeat v1. Returns the error and the member epoch."""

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

    def summarize(reader):
        reader.i32()
        code = reader.i16()
        for _ in range(2):
            reader.take(max(reader.uvarint() - 1, 0))
        return f"error {code}, epoch {reader.i32()}"

    return request(target, CONSUMER_HEARTBEAT, 1, body, summarize, flexible=True)


def consumer(target):
    """Joins a new consumer group. Returns the IDs of the group and the member, whose epoch is 1 or more."""
    target.topics += 1
    group, member = f"{target.prefix}-{target.topics}", "AAAAAAAAAAAAAAAAAAAAAQ"
    joined = heartbeat(target, group, member, 0, [target.topic()], owned=[])
    if not joined.startswith("error 0"):
        raise RuntimeError(f"no member: {joined}")
    return group, member


case("consumer heartbeat without a group")(lambda t: heartbeat(t, "", "a", 0, ["t"], owned=[]))
case("consumer heartbeat without a member")(lambda t: heartbeat(t, f"{t.prefix}-c", "", 0, ["t"], owned=[]))
case("consumer heartbeat that joins without topics")(
    lambda t: heartbeat(t, f"{t.prefix}-c", "a", 0, owned=[])
)
case("consumer heartbeat that joins without a timeout")(
    lambda t: heartbeat(t, f"{t.prefix}-c", "a", 0, ["t"], timeout=-1, owned=[])
)
case("consumer heartbeat that joins with partitions")(
    lambda t: heartbeat(
        t, f"{t.prefix}-c", "a", 0, ["t"], owned=[bytes(15) + b"\1" + compact([i32(0)]) + TAGS]
    )
)
case("consumer heartbeat with an unknown assignor")(
    lambda t: heartbeat(t, f"{t.prefix}-c", "a", 0, ["t"], "best", owned=[])
)
case("consumer heartbeat of an unknown member")(lambda t: heartbeat(t, f"{t.prefix}-c", "absent", 5))
case("consumer heartbeat of an unknown member of an existing group")(
    lambda t: heartbeat(t, consumer(t)[0], "absent", 1)
)
case("consumer heartbeat of a future epoch")(lambda t: heartbeat(t, *consumer(t), 99))
case("consumer heartbeat of epoch -7")(lambda t: heartbeat(t, *consumer(t), -7))


def consumer_commit(target, epoch, member=None):
    """Sends OffsetCommit v9 as a member of a consumer group."""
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

    def summarize(reader):
        reader.i32(), reader.uvarint()
        reader.take(reader.uvarint() - 1)
        reader.uvarint(), reader.i32()
        return f"error {reader.i16()}"

    return request(target, OFFSET_COMMIT, 9, body, summarize, flexible=True)


case("commit of a future member epoch")(lambda t: consumer_commit(t, 99))
case("commit of a stale member epoch")(lambda t: consumer_commit(t, 0))
case("commit of an unknown consumer")(lambda t: consumer_commit(t, 1, "absent"))


class Transactions:
    """A transactional producer with its transactional ID, producer ID and epoch."""

    def __init__(self, target):
        target.topics += 1
        self.target, self.name = target, f"{target.prefix}-{target.topics}"
        self.id, self.epoch = begin(target, self.name, 30_000)

    def head(self, later=0, id=None):
        return wire.string(self.name) + i64(self.id if id is None else id) + i16(self.epoch + later)

    def add(self, topic, **other):
        body = self.head(**other) + wire.array([wire.string(topic) + wire.array([i32(0)])])
        return request(self.target, ADD_PARTITIONS, 1, body, first_partition)

    def end(self, **other):
        return request(self.target, END_TXN, 1, self.head(**other) + b"\1", error)

    def add_offsets(self, **other):
        return request(self.target, ADD_OFFSETS, 1, self.head(**other) + wire.string(self.name), error)

    def commit_offsets(self, later=0):
        topic = wire.string(self.target.topic()) + wire.array([i32(0) + i64(1) + wire.string("")])
        body = (
            wire.string(self.name)
            + wire.string(self.name)
            + i64(self.id)
            + i16(self.epoch + later)
            + wire.array([topic])
        )
        return request(self.target, TXN_OFFSET_COMMIT, 1, body, first_partition)

    def produced(self, topic, later=0):
        """Sends a transactional batch with Produce v7."""
        data = wire.batch(
            [b"x"], producer_id=self.id, producer_epoch=self.epoch + later, base_sequence=0, attributes=0x10
        )
        body = wire.string(self.name) + wire.produce_body(topic, 0, data)[2:]
        return request(
            self.target, wire.PRODUCE, 7, body, lambda reader: f"error {wire.read_produced(reader)[0]}"
        )


def begin(target, name, timeout_ms):
    def summarize(reader):
        reader.i32()
        code = reader.i16()
        return (reader.i64(), reader.i16()) if code == 0 else f"error {code}"

    return request(target, INIT_PRODUCER_ID, 1, wire.string(name) + i32(timeout_ms), summarize)


def fenced(target):
    """Returns a producer that was fenced by another with the same transactional ID."""
    first = Transactions(target)
    begin(target, first.name, 30_000)
    return first


case("transactions with a timeout too long")(lambda t: begin(t, f"{t.prefix}-long", 2**31 - 1))
case("transactions with a timeout of 0")(lambda t: begin(t, f"{t.prefix}-none", 0))
case("transactions of an empty id")(lambda t: begin(t, "", 30_000))
case("partitions of a transaction of a fenced producer")(lambda t: fenced(t).add(t.topic()))
case("partitions of a transaction in a future epoch")(lambda t: Transactions(t).add(t.topic(), later=1))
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
    producer = Transactions(t)
    outcomes = [producer.add_offsets(), producer.commit_offsets()]
    begin(t, producer.name, 30_000)
    time.sleep(0.5)
    return ", ".join([*outcomes, producer.commit_offsets()])


@case("produce: a transaction's batch of a partition that is no part of it")
def _(t):
    return Transactions(t).produced(t.topic())


@case("produce: a transaction's batch of a fenced producer")
def _(t):
    producer, topic = Transactions(t), t.topic()
    outcomes = [producer.add(topic), producer.produced(topic)]
    begin(t, producer.name, 30_000)
    time.sleep(0.5)
    return ", ".join([*outcomes, producer.produced(topic)])
