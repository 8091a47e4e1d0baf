"""Invalid inter-node requests to the controller listener.

They come from unknown nodes or other clusters, carry stale epochs, or impersonate a live broker. Each must be
rejected without changing the quorum or the registered brokers.
"""

import struct

from ottla_compat.bad_input.probe import Target, case, describe_response, i16, i32, i64
from ottla_compat.lib import wire
from ottla_compat.lib.cluster import METADATA_TOPIC, describe_quorum

VOTE, BEGIN, END, ALTER_PARTITION, ENVELOPE, FETCH_SNAPSHOT = 52, 53, 54, 56, 58, 59
REGISTER, HEARTBEAT, UNREGISTER, PRODUCER_IDS, DIRECTORIES = 62, 63, 64, 67, 73
ADD_VOTER, REMOVE_VOTER, UPDATE_VOTER = 80, 81, 82

TAGS = b"\0"
OTHER_CLUSTER = "b3RoZXItY2x1c3Rlci0wMQ"
# IDs of the running node and of a node that never existed.
LIVE_NODE, UNKNOWN_NODE = 1, 77
ARBITRARY_UUID = struct.pack(">QQ", 1, 4711)
METADATA_TOPIC_ID = struct.pack(">QQ", 0, 1)
LATEST_VERSIONS = {"metadata.version": (7, 30), "kraft.version": (0, 1)}


def text(value):
    return b"\0" if value is None else wire.compact_string(value)


def array(items):
    return wire.uvarint(len(items) + 1) + b"".join(items)


def metadata_log(partition, topic=METADATA_TOPIC):
    return array([text(topic) + array([partition + TAGS]) + TAGS])


class Cluster:
    """The controller listener of a target, and the cluster state that must not change."""

    def __init__(self, target):
        host, port = target.address.rsplit(":", 1)
        self.broker, self.port = target, Target(f"{host}:{int(port) + 1}")
        self.leader, self.epoch, _ = describe_quorum(self.port.address)

    def state(self):
        with self.broker.connect(10) as connection:
            brokers = wire.metadata(connection)[0]
        return describe_quorum(self.port.address)[:2], brokers

    def id(self):
        with self.broker.connect() as connection:
            reader = connection.call(wire.METADATA, 2, wire.array([]))
        reader.array(lambda r: (r.i32(), r.string(), r.i32(), r.string()))
        return reader.string()


def rejected(name, key, version, body, summarize=lambda r: (r.i32(), f"error {r.i16()}")[1], **options):
    """Registers a case that sends a request to the controller listener.

    `body` builds the request from a `Cluster`, and `summarize` decodes the response. A body with its own
    tagged fields gets one trailing byte, which the controller ignores.
    """

    @case(f"to the controller: {name}", **options)
    def _(target):
        cluster = Cluster(target)
        before = cluster.state()
        outcome = describe_response(
            cluster.port.request(key, version, body(cluster) + TAGS, flexible=True), summarize
        )
        return (
            outcome
            if cluster.state() == before
            else f"{outcome}, and the cluster state changed: {before} {cluster.state()}"
        )


def of_quorum(reader):
    """Returns the error codes of a Vote, BeginQuorumEpoch or EndQuorumEpoch response."""
    error = reader.i16()
    if reader.uvarint() <= 1:
        return f"error {error}"
    reader.take(reader.uvarint() - 1), reader.uvarint(), reader.i32()
    return f"error {error}, partition error {reader.i16()}"


def of_vote(reader):
    output = of_quorum(reader)
    if "partition" in output:
        reader.i32(), reader.i32()
        output += ", a vote" if reader.i8() else ", no vote"
    return output


def of_fetch(reader):
    reader.i32()
    error = reader.i16()
    reader.i32()
    if reader.uvarint() <= 1:
        return f"error {error}"
    reader.take(16), reader.uvarint(), reader.i32()
    return f"error {error}, partition error {reader.i16()}"


def of_snapshot(reader):
    reader.i32()
    return of_quorum(reader)


def vote(cluster=None, voter=LIVE_NODE, candidate=UNKNOWN_NODE, epoch=0, topic=METADATA_TOPIC, pre_vote=0):
    """Builds a Vote v2 request. `epoch` is relative to the current epoch."""

    def body(now):
        partition = (
            i32(0)
            + i32(now.epoch + epoch)
            + i32(candidate)
            + ARBITRARY_UUID
            + bytes(16)
            + i32(0)
            + i64(10**9)
        )
        return text(cluster) + i32(voter) + metadata_log(partition + bytes([pre_vote]), topic)

    return body


def begin(cluster=None, leader=UNKNOWN_NODE, epoch=0):
    def body(now):
        partition = i32(0) + bytes(16) + i32(leader) + i32(now.epoch + epoch)
        endpoint = text("CONTROLLER") + text("127.0.0.1") + struct.pack(">H", 9) + TAGS
        return text(cluster) + i32(LIVE_NODE) + metadata_log(partition) + array([endpoint])

    return body


def end(cluster=None, leader=UNKNOWN_NODE, epoch=0):
    return lambda now: (
        text(cluster) + metadata_log(i32(0) + i32(leader) + i32(now.epoch + epoch) + array([])) + array([])
    )


rejected("a vote for another cluster", VOTE, 2, vote(OTHER_CLUSTER), of_vote)
rejected("a vote in a stale epoch", VOTE, 2, vote(epoch=-1, pre_vote=1), of_vote)
rejected("a vote for an unknown node in the leader's epoch", VOTE, 2, vote(), of_vote)
rejected("a vote for candidate -1", VOTE, 2, vote(candidate=-1), of_vote)
rejected("a vote of another voter", VOTE, 2, vote(voter=UNKNOWN_NODE), of_vote)
rejected("a vote about another topic", VOTE, 2, vote(topic="orders"), of_vote)
rejected("a pre-vote for an unknown node", VOTE, 2, vote(pre_vote=1), of_vote)
rejected("a leader of another cluster", BEGIN, 1, begin(OTHER_CLUSTER), of_quorum)
rejected("a leader of a stale epoch", BEGIN, 1, begin(epoch=-1), of_quorum)
rejected("a leader with ID -1", BEGIN, 1, begin(leader=-1), of_quorum)
# Apache Kafka's process exits on this request.
rejected("a second leader in the epoch", BEGIN, 1, begin(), of_quorum, rule=("error 0, partition error 42",))
# Apache Kafka adopts any epoch that an unknown node sends.
for what, key, version, body in (
    ("a vote for", VOTE, 2, vote),
    ("the lead of", BEGIN, 1, begin),
    ("the resignation of", END, 1, end),
):
    rejected(
        f"{what} an unknown node in the next epoch",
        key,
        version,
        body(epoch=1),
        of_quorum,
        rule=("error 0, partition error 94",),
    )
rejected(
    "a vote in one of the last epochs",
    VOTE,
    2,
    vote(candidate=LIVE_NODE, epoch=2**30),
    of_quorum,
    rule=("error 0, partition error 42",),
)
rejected("the end of an epoch in another cluster", END, 1, end(OTHER_CLUSTER), of_quorum)
rejected("the end of a stale epoch", END, 1, end(epoch=-1), of_quorum)
rejected("the end of an epoch of leader -1", END, 1, end(leader=-1), of_quorum)


def fetch(cluster=None, epoch=0, replica=UNKNOWN_NODE, offset=0, last_epoch=0, topic=METADATA_TOPIC_ID):
    """Builds a Fetch v17 request."""

    def body(now):
        partition = (
            i32(0) + i32(now.epoch + epoch) + i64(offset) + i32(last_epoch) + i64(-1) + i32(1 << 20) + TAGS
        )
        state = i32(replica) + i64(-1) + TAGS
        limits = i32(0) + i32(0) + i32(1 << 20) + b"\0" + i32(0) + i32(-1)
        tagged = ([b"\0" + wire.uvarint(len(text(cluster))) + text(cluster)] if cluster else []) + [
            b"\1" + wire.uvarint(len(state)) + state
        ]
        return (
            limits
            + array([topic + array([partition]) + TAGS])
            + array([])
            + text("")
            + wire.uvarint(len(tagged))
            + b"".join(tagged)
        )

    return body


def fetch_snapshot(cluster=None, epoch=0, end_offset=0, snapshot_epoch=0, position=0, topic=METADATA_TOPIC):
    """Builds a FetchSnapshot v1 request."""

    def body(now):
        partition = (
            i32(0) + i32(now.epoch + epoch) + i64(end_offset) + i32(snapshot_epoch) + TAGS + i64(position)
        )
        tagged = b"\1\0" + wire.uvarint(len(text(cluster))) + text(cluster) if cluster else TAGS
        return i32(UNKNOWN_NODE) + i32(1 << 20) + metadata_log(partition, topic) + tagged

    return body


rejected("a fetch of another cluster", wire.FETCH, 17, fetch(OTHER_CLUSTER), of_fetch)
rejected("a fetch in a stale epoch", wire.FETCH, 17, fetch(epoch=-1), of_fetch)
rejected("a fetch in a future epoch", wire.FETCH, 17, fetch(epoch=5), of_fetch)
rejected("a fetch from before the log", wire.FETCH, 17, fetch(offset=-1), of_fetch)
rejected("a fetch with a future last fetched epoch", wire.FETCH, 17, fetch(last_epoch=9), of_fetch)
rejected("a fetch in the leader's own name", wire.FETCH, 17, fetch(replica=LIVE_NODE), of_fetch)
rejected("a fetch of another topic", wire.FETCH, 17, fetch(topic=ARBITRARY_UUID), of_fetch)
rejected("a snapshot for another cluster", FETCH_SNAPSHOT, 1, fetch_snapshot(OTHER_CLUSTER), of_snapshot)
# Apache Kafka fails to serialize these responses and returns error -1.
rejected(
    "a snapshot that is not there",
    FETCH_SNAPSHOT,
    1,
    fetch_snapshot(end_offset=10**9, snapshot_epoch=1),
    of_snapshot,
    also=("error 0, partition error 98",),
)
rejected(
    "a snapshot in a stale epoch",
    FETCH_SNAPSHOT,
    1,
    fetch_snapshot(epoch=-1),
    of_snapshot,
    also=("error 0, partition error 74",),
)
rejected(
    "a snapshot of another topic",
    FETCH_SNAPSHOT,
    1,
    fetch_snapshot(topic="orders"),
    of_snapshot,
    also=("error 0, partition error 3",),
)


def register(broker=UNKNOWN_NODE, cluster=None, features=LATEST_VERSIONS, listeners=True):
    """Builds a BrokerRegistration v4 request."""

    def body(now):
        listener = text("PLAINTEXT") + text("127.0.0.1") + struct.pack(">Hh", 9, 0) + TAGS
        ranges = [text(name) + i16(low) + i16(high) + TAGS for name, (low, high) in features.items()]
        identity = i32(broker) + text(cluster or now.id()) + ARBITRARY_UUID
        return (
            identity
            + array([listener] * listeners)
            + array(ranges)
            + text(None)
            + b"\0"
            + array([ARBITRARY_UUID])
            + i64(-1)
        )

    return body


rejected("a broker of another cluster", REGISTER, 4, register(cluster=OTHER_CLUSTER))
rejected("a second broker with the ID of a live broker", REGISTER, 4, register(broker=LIVE_NODE))
rejected("a broker without features", REGISTER, 4, register(features={}))
rejected(
    "a broker that knows only old metadata", REGISTER, 4, register(features={"metadata.version": (1, 6)})
)
rejected(
    "a heartbeat of an unknown node", HEARTBEAT, 1, lambda _: i32(UNKNOWN_NODE) + i64(5) + i64(0) + b"\0\0"
)
# Kafka validates the sender only if the request contains a change.
CHANGE = array(
    [
        ARBITRARY_UUID
        + array([i32(0) + i32(0) + array([i32(UNKNOWN_NODE) + i64(5) + TAGS]) + b"\0" + i32(0) + TAGS])
        + TAGS
    ]
)
for epoch in (-1, 0, 10**9):
    forged = i32(LIVE_NODE) + i64(epoch)
    rejected(
        f"a heartbeat with the forged epoch {epoch}", HEARTBEAT, 1, lambda _, f=forged: f + i64(0) + b"\0\1"
    )
    rejected(
        f"in-sync replicas with the forged epoch {epoch}", ALTER_PARTITION, 3, lambda _, f=forged: f + CHANGE
    )
    rejected(f"producer ids with the forged epoch {epoch}", PRODUCER_IDS, 0, lambda _, f=forged: f)
    rejected(f"directories with the forged epoch {epoch}", DIRECTORIES, 0, lambda _, f=forged: f + array([]))
unknown_broker = i32(UNKNOWN_NODE) + i64(5)
rejected("in-sync replicas of an unknown node", ALTER_PARTITION, 3, lambda _: unknown_broker + CHANGE)
rejected("producer ids for an unknown node", PRODUCER_IDS, 0, lambda _: unknown_broker)
rejected("directories of an unknown node", DIRECTORIES, 0, lambda _: unknown_broker + array([]))
rejected("an unknown node is unregistered", UNREGISTER, 0, lambda _: i32(UNKNOWN_NODE))


def voter(id, cluster=None):
    return text(cluster) + i32(id) + ARBITRARY_UUID


ENDPOINTS = array([text("CONTROLLER") + text("127.0.0.1") + struct.pack(">H", 9) + TAGS])


def add(id, cluster=None):
    return lambda _: text(cluster) + i32(1000) + i32(id) + ARBITRARY_UUID + ENDPOINTS + b"\1"


def update(id, cluster=None, epoch=0):
    return lambda now: (
        text(cluster) + i32(now.epoch + epoch) + i32(id) + ARBITRARY_UUID + ENDPOINTS + i16(0) + i16(1) + TAGS
    )


rejected("adding a voter to another cluster", ADD_VOTER, 1, add(UNKNOWN_NODE, OTHER_CLUSTER))
rejected("adding a voter to a static quorum", ADD_VOTER, 1, add(UNKNOWN_NODE))
rejected("adding voter -1", ADD_VOTER, 1, add(-1))
rejected("removing a voter from another cluster", REMOVE_VOTER, 0, lambda _: voter(LIVE_NODE, OTHER_CLUSTER))
rejected("removing a voter from a static quorum", REMOVE_VOTER, 0, lambda _: voter(LIVE_NODE))
rejected("an update of a voter of another cluster", UPDATE_VOTER, 0, update(LIVE_NODE, OTHER_CLUSTER))
rejected("an update of a voter in a stale epoch", UPDATE_VOTER, 0, update(LIVE_NODE, epoch=-1))
rejected("an update of an unknown node", UPDATE_VOTER, 0, update(UNKNOWN_NODE))


ANONYMOUS = i16(0) + text("User") + text("ANONYMOUS") + b"\0" + TAGS


def envelope(inside, principal=ANONYMOUS, address=bytes([127, 0, 0, 1])):
    def blob(data):
        return wire.uvarint(len(data) + 1) + data

    return lambda _: blob(inside) + blob(principal) + blob(address)


def of_envelope(reader):
    size = reader.uvarint()
    reader.take(max(size - 1, 0))
    return f"error {reader.i16()}, {'a response' if size else 'no response'}"


METADATA_REQUEST = wire.request(wire.METADATA, 1, i32(0))[4:]
HEARTBEAT_REQUEST = wire.request(HEARTBEAT, 1, unknown_broker + i64(0) + b"\0\0" + TAGS, flexible=True)[4:]
DELETE_REQUEST = wire.request(wire.DELETE_TOPICS, 1, wire.array([]) + i32(1000))[4:]
rejected(
    "an envelope with an invalid principal",
    ENVELOPE,
    0,
    envelope(DELETE_REQUEST, principal=b"x"),
    of_envelope,
)
rejected(
    "an envelope with an invalid address", ENVELOPE, 0, envelope(DELETE_REQUEST, address=b"xy"), of_envelope
)
rejected(
    "an envelope with a request that is not forwardable", ENVELOPE, 0, envelope(METADATA_REQUEST), of_envelope
)
rejected("an envelope with an inter-node request", ENVELOPE, 0, envelope(HEARTBEAT_REQUEST), of_envelope)
rejected(
    "an envelope with a truncated request",
    ENVELOPE,
    0,
    envelope(b"\0\x14\0"),
    of_envelope,
    also=("error 42, no response",),
)
