"""What only nodes of a cluster ask of each other, on the controller's port: from strangers, of other clusters, of epochs that are
over, in the name of a broker that is alive. Each is refused, and the quorum and the cluster's brokers stay as they were.
"""

import struct

from ottla_compat.bad_input.probe import Target, case, i16, i32, i64, worded
from ottla_compat.lib import wire
from ottla_compat.lib.cluster import METADATA_TOPIC, describe_quorum

VOTE, BEGIN, END, ALTER_PARTITION, ENVELOPE, FETCH_SNAPSHOT = 52, 53, 54, 56, 58, 59
REGISTER, HEARTBEAT, UNREGISTER, PRODUCER_IDS, DIRECTORIES = 62, 63, 64, 67, 73
ADD_VOTER, REMOVE_VOTER, UPDATE_VOTER = 80, 81, 82

TAGS = b"\0"
OTHER_CLUSTER = "b3RoZXItY2x1c3Rlci0wMQ"
# The node that is there, and one that never was.
MEMBER, STRANGER = 1, 77
SOMEWHERE = struct.pack(">QQ", 1, 4711)
METADATA_TOPIC_ID = struct.pack(">QQ", 0, 1)
LATEST_VERSIONS = {"metadata.version": (7, 30), "kraft.version": (0, 1)}


def text(value):
    return b"\0" if value is None else wire.compact_string(value)


def array(items):
    return wire.uvarint(len(items) + 1) + b"".join(items)


def metadata_log(partition, topic=METADATA_TOPIC):
    return array([text(topic) + array([partition + TAGS]) + TAGS])


class Cluster:
    """The controller's port of a target, and what must not change."""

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


def refused(name, key, version, body, words=lambda r: (r.i32(), f"error {r.i16()}")[1], **options):
    """A request to the controller's port. `body` is made of a `Cluster`; `words` reads the answer. Bodies with tags of their own
    end with a byte too many, which nobody looks at."""

    @case(f"to the controller: {name}", **options)
    def _(target):
        cluster = Cluster(target)
        before = cluster.state()
        outcome = worded(cluster.port.ask(key, version, body(cluster) + TAGS, flexible=True), words)
        return (
            outcome
            if cluster.state() == before
            else f"{outcome}, and the cluster is another: {before} {cluster.state()}"
        )


def of_quorum(reader):
    """The errors of Vote, BeginQuorumEpoch and EndQuorumEpoch."""
    error = reader.i16()
    if reader.uvarint() <= 1:
        return f"error {error}"
    reader.take(reader.uvarint() - 1), reader.uvarint(), reader.i32()
    return f"error {error}, partition error {reader.i16()}"


def of_vote(reader):
    said = of_quorum(reader)
    if "partition" in said:
        reader.i32(), reader.i32()
        said += ", a vote" if reader.i8() else ", no vote"
    return said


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


def vote(cluster=None, voter=MEMBER, candidate=STRANGER, epoch=0, topic=METADATA_TOPIC, pre_vote=0):
    """Version 2. `epoch` counts from the current one."""

    def body(now):
        partition = (
            i32(0) + i32(now.epoch + epoch) + i32(candidate) + SOMEWHERE + bytes(16) + i32(0) + i64(10**9)
        )
        return text(cluster) + i32(voter) + metadata_log(partition + bytes([pre_vote]), topic)

    return body


def begin(cluster=None, leader=STRANGER, epoch=0):
    def body(now):
        partition = i32(0) + bytes(16) + i32(leader) + i32(now.epoch + epoch)
        endpoint = text("CONTROLLER") + text("127.0.0.1") + struct.pack(">H", 9) + TAGS
        return text(cluster) + i32(MEMBER) + metadata_log(partition) + array([endpoint])

    return body


def end(cluster=None, leader=STRANGER, epoch=0):
    return lambda now: (
        text(cluster) + metadata_log(i32(0) + i32(leader) + i32(now.epoch + epoch) + array([])) + array([])
    )


refused("a vote for another cluster", VOTE, 2, vote(OTHER_CLUSTER), of_vote)
refused("a vote in an epoch that is over", VOTE, 2, vote(epoch=-1, pre_vote=1), of_vote)
refused("a vote for a stranger in the leader's epoch", VOTE, 2, vote(), of_vote)
refused("a vote for nobody", VOTE, 2, vote(candidate=-1), of_vote)
refused("a vote of another voter", VOTE, 2, vote(voter=STRANGER), of_vote)
refused("a vote about another topic", VOTE, 2, vote(topic="orders"), of_vote)
refused("a pre-vote for a stranger", VOTE, 2, vote(pre_vote=1), of_vote)
refused("a leader of another cluster", BEGIN, 1, begin(OTHER_CLUSTER), of_quorum)
refused("a leader of an epoch that is over", BEGIN, 1, begin(epoch=-1), of_quorum)
refused("a leader that is nobody", BEGIN, 1, begin(leader=-1), of_quorum)
# The real Kafka's process ends.
refused("a second leader in the epoch", BEGIN, 1, begin(), of_quorum, rule=("error 0, partition error 42",))
# The real Kafka takes over a stranger's epoch, whichever it is.
for what, key, version, body in (
    ("a vote for", VOTE, 2, vote),
    ("the lead of", BEGIN, 1, begin),
    ("the resignation of", END, 1, end),
):
    refused(
        f"{what} a stranger in the next epoch",
        key,
        version,
        body(epoch=1),
        of_quorum,
        rule=("error 0, partition error 94",),
    )
refused(
    "a vote in one of the last epochs",
    VOTE,
    2,
    vote(candidate=MEMBER, epoch=2**30),
    of_quorum,
    rule=("error 0, partition error 42",),
)
refused("the end of an epoch in another cluster", END, 1, end(OTHER_CLUSTER), of_quorum)
refused("the end of an epoch that is over", END, 1, end(epoch=-1), of_quorum)
refused("the end of nobody's epoch", END, 1, end(leader=-1), of_quorum)


def fetch(cluster=None, epoch=0, replica=STRANGER, offset=0, last_epoch=0, topic=METADATA_TOPIC_ID):
    """Version 17."""

    def body(now):
        partition = (
            i32(0) + i32(now.epoch + epoch) + i64(offset) + i32(last_epoch) + i64(-1) + i32(1 << 20) + TAGS
        )
        state = i32(replica) + i64(-1) + TAGS
        asked = i32(0) + i32(0) + i32(1 << 20) + b"\0" + i32(0) + i32(-1)
        tagged = ([b"\0" + wire.uvarint(len(text(cluster))) + text(cluster)] if cluster else []) + [
            b"\1" + wire.uvarint(len(state)) + state
        ]
        return (
            asked
            + array([topic + array([partition]) + TAGS])
            + array([])
            + text("")
            + wire.uvarint(len(tagged))
            + b"".join(tagged)
        )

    return body


def fetch_snapshot(cluster=None, epoch=0, end_offset=0, snapshot_epoch=0, position=0, topic=METADATA_TOPIC):
    """Version 1."""

    def body(now):
        partition = (
            i32(0) + i32(now.epoch + epoch) + i64(end_offset) + i32(snapshot_epoch) + TAGS + i64(position)
        )
        tagged = b"\1\0" + wire.uvarint(len(text(cluster))) + text(cluster) if cluster else TAGS
        return i32(STRANGER) + i32(1 << 20) + metadata_log(partition, topic) + tagged

    return body


refused("a fetch of another cluster", wire.FETCH, 17, fetch(OTHER_CLUSTER), of_fetch)
refused("a fetch in an epoch that is over", wire.FETCH, 17, fetch(epoch=-1), of_fetch)
refused("a fetch in an epoch to come", wire.FETCH, 17, fetch(epoch=5), of_fetch)
refused("a fetch from before the log", wire.FETCH, 17, fetch(offset=-1), of_fetch)
refused("a fetch with a last epoch to come", wire.FETCH, 17, fetch(last_epoch=9), of_fetch)
refused("a fetch in the leader's own name", wire.FETCH, 17, fetch(replica=MEMBER), of_fetch)
refused("a fetch of another topic", wire.FETCH, 17, fetch(topic=SOMEWHERE), of_fetch)
refused("a snapshot for another cluster", FETCH_SNAPSHOT, 1, fetch_snapshot(OTHER_CLUSTER), of_snapshot)
# The real Kafka cannot write these answers, and says error -1.
refused(
    "a snapshot that is not there",
    FETCH_SNAPSHOT,
    1,
    fetch_snapshot(end_offset=10**9, snapshot_epoch=1),
    of_snapshot,
    also=("error 0, partition error 98",),
)
refused(
    "a snapshot in an epoch that is over",
    FETCH_SNAPSHOT,
    1,
    fetch_snapshot(epoch=-1),
    of_snapshot,
    also=("error 0, partition error 74",),
)
refused(
    "a snapshot of another topic",
    FETCH_SNAPSHOT,
    1,
    fetch_snapshot(topic="orders"),
    of_snapshot,
    also=("error 0, partition error 3",),
)


def register(broker=STRANGER, cluster=None, features=LATEST_VERSIONS, listeners=True):
    """Version 4."""

    def body(now):
        listener = text("PLAINTEXT") + text("127.0.0.1") + struct.pack(">Hh", 9, 0) + TAGS
        ranges = [text(name) + i16(low) + i16(high) + TAGS for name, (low, high) in features.items()]
        who = i32(broker) + text(cluster or now.id()) + SOMEWHERE
        return (
            who
            + array([listener] * listeners)
            + array(ranges)
            + text(None)
            + b"\0"
            + array([SOMEWHERE])
            + i64(-1)
        )

    return body


refused("a broker of another cluster", REGISTER, 4, register(cluster=OTHER_CLUSTER))
refused("a second broker with the id of one that lives", REGISTER, 4, register(broker=MEMBER))
refused("a broker without features", REGISTER, 4, register(features={}))
refused("a broker that knows only old metadata", REGISTER, 4, register(features={"metadata.version": (1, 6)}))
refused("a heartbeat of a stranger", HEARTBEAT, 1, lambda _: i32(STRANGER) + i64(5) + i64(0) + b"\0\0")
# Kafka looks at the sender only if there is something to change.
CHANGE = array(
    [
        SOMEWHERE
        + array([i32(0) + i32(0) + array([i32(STRANGER) + i64(5) + TAGS]) + b"\0" + i32(0) + TAGS])
        + TAGS
    ]
)
for epoch in (-1, 0, 10**9):
    forged = i32(MEMBER) + i64(epoch)
    refused(
        f"a heartbeat with the forged epoch {epoch}", HEARTBEAT, 1, lambda _, f=forged: f + i64(0) + b"\0\1"
    )
    refused(
        f"in-sync replicas with the forged epoch {epoch}", ALTER_PARTITION, 3, lambda _, f=forged: f + CHANGE
    )
    refused(f"producer ids with the forged epoch {epoch}", PRODUCER_IDS, 0, lambda _, f=forged: f)
    refused(f"directories with the forged epoch {epoch}", DIRECTORIES, 0, lambda _, f=forged: f + array([]))
stranger = i32(STRANGER) + i64(5)
refused("in-sync replicas of a stranger", ALTER_PARTITION, 3, lambda _: stranger + CHANGE)
refused("producer ids for a stranger", PRODUCER_IDS, 0, lambda _: stranger)
refused("directories of a stranger", DIRECTORIES, 0, lambda _: stranger + array([]))
refused("a stranger is unregistered", UNREGISTER, 0, lambda _: i32(STRANGER))


def voter(id, cluster=None):
    return text(cluster) + i32(id) + SOMEWHERE


ENDPOINTS = array([text("CONTROLLER") + text("127.0.0.1") + struct.pack(">H", 9) + TAGS])


def add(id, cluster=None):
    return lambda _: text(cluster) + i32(1000) + i32(id) + SOMEWHERE + ENDPOINTS + b"\1"


def update(id, cluster=None, epoch=0):
    return lambda now: (
        text(cluster) + i32(now.epoch + epoch) + i32(id) + SOMEWHERE + ENDPOINTS + i16(0) + i16(1) + TAGS
    )


refused("a voter more, for another cluster", ADD_VOTER, 1, add(STRANGER, OTHER_CLUSTER))
refused("a voter more, where they are fixed", ADD_VOTER, 1, add(STRANGER))
refused("a voter that is nobody", ADD_VOTER, 1, add(-1))
refused("a voter less, in another cluster", REMOVE_VOTER, 0, lambda _: voter(MEMBER, OTHER_CLUSTER))
refused("a voter less, where they are fixed", REMOVE_VOTER, 0, lambda _: voter(MEMBER))
refused("news of a voter of another cluster", UPDATE_VOTER, 0, update(MEMBER, OTHER_CLUSTER))
refused("news of a voter in an epoch that is over", UPDATE_VOTER, 0, update(MEMBER, epoch=-1))
refused("news of a stranger", UPDATE_VOTER, 0, update(STRANGER))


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
HEARTBEAT_REQUEST = wire.request(HEARTBEAT, 1, stranger + i64(0) + b"\0\0" + TAGS, flexible=True)[4:]
DELETE_REQUEST = wire.request(wire.DELETE_TOPICS, 1, wire.array([]) + i32(1000))[4:]
refused("an envelope from nobody", ENVELOPE, 0, envelope(DELETE_REQUEST, principal=b"x"), of_envelope)
refused("an envelope from nowhere", ENVELOPE, 0, envelope(DELETE_REQUEST, address=b"xy"), of_envelope)
refused("an envelope with what is not forwarded", ENVELOPE, 0, envelope(METADATA_REQUEST), of_envelope)
refused("an envelope with what only nodes ask", ENVELOPE, 0, envelope(HEARTBEAT_REQUEST), of_envelope)
refused(
    "an envelope with nonsense",
    ENVELOPE,
    0,
    envelope(b"\0\x14\0"),
    of_envelope,
    also=("error 42, no response",),
)
