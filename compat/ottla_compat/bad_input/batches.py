"""Invalid record batches that a broker must reject, and unusual ones that it must append."""

import gzip
import struct
import time
import zlib

from ottla_compat.bad_input.probe import case, describe_response, i32
from ottla_compat.lib import wire

THREE = [b"one", b"two", b"three"]
HOUR_MS = 3_600_000


def produce_case(name, make, version=7, acks=-1, topic=None, **options):
    """Registers a case that produces `make()` to a new topic."""
    case(f"produce: {name}", **options)(
        lambda t: t.produced(t.topic(**(topic or {})), make(), version=version, acks=acks)
    )


def now_ms():
    return int(time.time() * 1000)


def legacy(magic):
    """Returns a message set with one message of magic 0 or 1."""
    body = (
        struct.pack(">bb", magic, 0)
        + (struct.pack(">q", now_ms()) if magic else b"")
        + i32(-1)
        + i32(3)
        + b"old"
    )
    message = struct.pack(">I", zlib.crc32(body)) + body
    return struct.pack(">qi", 0, len(message)) + message


def with_magic(magic):
    data = bytearray(wire.batch(THREE))
    data[16] = magic & 0xFF
    return bytes(data)


def records_of(*parts):
    return wire.batch_of(b"".join(parts), len(parts))


def record_with(body):
    """Returns a record with an arbitrary body and a correct length prefix."""
    return wire.varint(len(body)) + body


def start(index):
    return b"\0" + wire.varint(0) + wire.varint(index)


produce_case("a good batch", lambda: wire.batch(THREE))
for acks in (2, -2, 32767):
    produce_case(f"acks {acks}", lambda: wire.batch(THREE), acks=acks)
produce_case("nothing as records", lambda: b"")
# Apache Kafka fails internally and never responds.
produce_case(
    "null as records", lambda: None, also=("error 87, base offset -1, 0 appended", "closed, 0 appended")
)
produce_case("60 bytes as records", lambda: wire.batch(THREE)[:60])
produce_case("junk as records", lambda: b"\xa5" * 200)
produce_case("zeros as records", lambda: bytes(200))
produce_case("wrong CRC", lambda: wire.batch(THREE, crc=0x12345678))
produce_case("CRC 0", lambda: wire.batch(THREE, crc=0))
for magic in (0, 1):
    produce_case(f"message set of magic {magic}", lambda m=magic: legacy(m))
for magic in (0, 1, 3, 7, -1):
    produce_case(f"batch with magic {magic}", lambda m=magic: with_magic(m))
produce_case("two batches", lambda: wire.batch(THREE) + wire.batch(THREE))
produce_case("a batch and trailing junk", lambda: wire.batch(THREE) + b"junk" * 5)
produce_case("base offset 5", lambda: wire.batch(THREE, base_offset=5))
produce_case("base offset -1", lambda: wire.batch(THREE, base_offset=-1))
for codec in (5, 6, 7):
    produce_case(f"codec {codec}", lambda c=codec: wire.batch(THREE, attributes=c))
produce_case(
    "control batch", lambda: wire.batch_of(wire.record(0, bytes(6), key=bytes(4)), 1, attributes=0x20)
)
produce_case("transactional batch without a transactional id", lambda: wire.batch(THREE, attributes=0x10))
produce_case(
    "transactional control batch",
    lambda: wire.batch(THREE, attributes=0x30, producer_id=1, producer_epoch=0, base_sequence=0),
)
produce_case("unused attribute bits", lambda: wire.batch(THREE, attributes=0x7F80))
for delta in (-40, -1, 1, 40):

    def wrong_length(delta=delta):
        return wire.batch(THREE, length=len(wire.batch(THREE)) - 12 + delta)

    produce_case(f"batch length {delta:+} bytes", wrong_length)
for length in (-1, 0, 48, 2**31 - 1):
    produce_case(f"batch length {length}", lambda n=length: wire.batch(THREE, length=n))
produce_case(
    "fewer records than the record count",
    lambda: wire.batch_of(wire.record(0, b"a") + wire.record(1, b"b"), 5),
)
produce_case(
    "more records than the record count",
    lambda: wire.batch_of(b"".join(wire.record(i, b"a") for i in range(5)), 2),
)
for count in (0, -1, 2**31 - 1):
    produce_case(
        f"count {count}",
        lambda n=count: wire.batch_of(wire.record(0, b"a"), n, last_offset_delta=max(n - 1, 0)),
    )
for delta in (-1, 0, 1, 5, 2**31 - 1):
    produce_case(
        f"last offset delta {delta} of three records", lambda d=delta: wire.batch(THREE, last_offset_delta=d)
    )

# Kafka stores these batches up to 4.4.0, and a consumer then skips the records behind them. It refuses them
# from 4.4.1.
for deltas in ((0, 0, 0), (2, 1, 0), (0, 5, 9)):
    produce_case(
        "offset deltas " + " ".join(map(str, deltas)),
        lambda deltas=deltas: records_of(*(wire.record(delta, b"a") for delta in deltas)),
        rule=("error 87, base offset -1, 0 appended",),
    )

produce_case("timestamp -1", lambda: wire.batch(THREE, timestamp=-1))
produce_case("timestamp -2", lambda: wire.batch(THREE, timestamp=-2))
produce_case("timestamp 0", lambda: wire.batch(THREE, timestamp=0))
produce_case("timestamp 9223372036854775807", lambda: wire.batch(THREE, timestamp=2**63 - 1))
produce_case("timestamp two hours ahead", lambda: wire.batch(THREE, timestamp=now_ms() + 2 * HOUR_MS))
produce_case("timestamp half an hour ahead", lambda: wire.batch(THREE, timestamp=now_ms() + HOUR_MS // 2))
produce_case(
    "timestamp too old for the topic",
    lambda: wire.batch(THREE, timestamp=now_ms() - 100_000),
    topic={"message_timestamp_before_max_ms": "50000"},
)
produce_case(
    "timestamp ahead on a LogAppendTime topic",
    lambda: wire.batch(THREE, timestamp=now_ms() + 9 * HOUR_MS),
    topic={"message_timestamp_type": "LogAppendTime"},
)
produce_case("max timestamp below the records'", lambda: wire.batch(THREE, max_timestamp=5))
produce_case("max timestamp above the records'", lambda: wire.batch(THREE, max_timestamp=2**62))
produce_case("LogAppendTime bit on a CreateTime topic", lambda: wire.batch(THREE, attributes=8))
produce_case(
    "LogAppendTime bit and timestamp -1 on a CreateTime topic",
    lambda: wire.batch(THREE, attributes=8, timestamp=-1),
)
produce_case(
    "LogAppendTime bit on a LogAppendTime topic",
    lambda: wire.batch(THREE, attributes=8),
    topic={"message_timestamp_type": "LogAppendTime"},
)

produce_case("null key on a compacted topic", lambda: wire.batch(THREE), topic={"cleanup_policy": "compact"})
produce_case(
    "null value with a key on a compacted topic",
    lambda: wire.batch_of(wire.record(0, None, key=b"k"), 1),
    topic={"cleanup_policy": "compact"},
)
produce_case(
    "record shorter than its length prefix",
    lambda: wire.batch_of(
        wire.varint(200) + start(0) + wire.varint(-1) + wire.varint(1) + b"a" + wire.varint(0), 1
    ),
)
produce_case(
    "record longer than its length prefix",
    lambda: wire.batch_of(
        wire.varint(3) + start(0) + wire.varint(-1) + wire.varint(1) + b"a" + wire.varint(0), 1
    ),
)
produce_case("record of negative length", lambda: wire.batch_of(wire.varint(-5) + start(0), 1))
produce_case(
    "value longer than the record",
    lambda: wire.batch_of(
        record_with(start(0) + wire.varint(-1) + wire.varint(1 << 30) + b"a" + wire.varint(0)), 1
    ),
)
produce_case(
    "key of length -7",
    lambda: wire.batch_of(
        record_with(start(0) + wire.varint(-7) + wire.varint(1) + b"a" + wire.varint(0)), 1
    ),
)
produce_case(
    "value of length -7",
    lambda: wire.batch_of(record_with(start(0) + wire.varint(-1) + wire.varint(-7) + wire.varint(0)), 1),
)
produce_case(
    "2147483647 headers",
    lambda: wire.batch_of(
        record_with(start(0) + wire.varint(-1) + wire.varint(-1) + wire.varint(2**31 - 1)), 1
    ),
)
produce_case(
    "header count -1",
    lambda: wire.batch_of(record_with(start(0) + wire.varint(-1) + wire.varint(-1) + wire.varint(-1)), 1),
)
produce_case(
    "header with a null key",
    lambda: wire.batch_of(
        record_with(
            start(0) + wire.varint(-1) + wire.varint(-1) + wire.varint(1) + wire.varint(-1) + wire.varint(-1)
        ),
        1,
    ),
)
produce_case(
    "header longer than the record",
    lambda: wire.batch_of(
        record_with(
            start(0) + wire.varint(-1) + wire.varint(-1) + wire.varint(1) + wire.varint(999999) + b"h"
        ),
        1,
    ),
)
produce_case("varint of eleven bytes", lambda: wire.batch_of(b"\xff" * 10 + b"\x01" + bytes(20), 1))
produce_case(
    "bytes between the records' ends and the batch's",
    lambda: wire.batch_of(wire.record(0, b"a") + b"left over", 1),
)
produce_case("record attributes set", lambda: wire.batch_of(wire.record(0, b"a", attributes=0x55), 1))
produce_case(
    "a record with 1000 headers",
    lambda: wire.batch_of(wire.record(0, b"a", headers=[(b"h%d" % i, b"v") for i in range(1000)]), 1),
)
produce_case("an empty value and an empty key", lambda: wire.batch_of(wire.record(0, b"", key=b""), 1))

produce_case(
    "batch over the topic's max.message.bytes",
    lambda: wire.batch([b"x" * 2000]),
    topic={"max_message_bytes": "1000"},
)
produce_case(
    "batch of just max.message.bytes",
    lambda: wire.batch([b"x" * (1000 - 61 - 8)])[:1000],
    topic={"max_message_bytes": "1000"},
)
produce_case("batch over the broker's max.message.bytes", lambda: wire.batch([b"x" * 1_048_600]))
produce_case(
    "batch over segment.bytes",
    lambda: wire.batch([b"x" * 1_100_000]),
    topic={"max_message_bytes": "2000000", "segment_bytes": "1048576"},
)

produce_case("producer id without a sequence", lambda: wire.batch(THREE, producer_id=4000, producer_epoch=0))
produce_case(
    "producer id with sequence -2",
    lambda: wire.batch(THREE, producer_id=4000, producer_epoch=0, base_sequence=-2),
)
produce_case(
    "producer id with epoch -1",
    lambda: wire.batch(THREE, producer_id=4000, producer_epoch=-1, base_sequence=0),
)
produce_case("sequence without a producer id", lambda: wire.batch(THREE, base_sequence=7))
produce_case("zstd in version 6", lambda: wire.batch(THREE, attributes=4), version=6)
produce_case("gzip bit on plain records", lambda: wire.batch(THREE, attributes=1))
for codec, name in ((1, "gzip"), (2, "snappy"), (3, "lz4"), (4, "zstd")):
    produce_case(f"junk as {name}", lambda c=codec: wire.batch_of(b"\xa5" * 100, 3, attributes=c))
    produce_case(f"nothing as {name}", lambda c=codec: wire.batch_of(b"", 3, attributes=c))
plain = b"".join(wire.record(i, v) for i, v in enumerate(THREE))
produce_case("truncated gzip", lambda: wire.batch_of(gzip.compress(plain)[:-9], 3, attributes=1))
produce_case(
    "gzip with a wrong checksum", lambda: wire.batch_of(gzip.compress(plain)[:-8] + bytes(8), 3, attributes=1)
)
produce_case(
    "gzip with trailing junk", lambda: wire.batch_of(gzip.compress(plain) + b"junk", 3, attributes=1)
)
produce_case(
    "gzip in two members",
    lambda: wire.batch_of(gzip.compress(plain[:9]) + gzip.compress(plain[9:]), 3, attributes=1),
)
produce_case(
    "gzip with fewer records than the record count",
    lambda: wire.batch_of(gzip.compress(plain), 9, attributes=1),
)
produce_case(
    "gzip with more records than the record count",
    lambda: wire.batch_of(gzip.compress(plain), 2, attributes=1),
)
produce_case(
    "gzip with offset deltas 0 0 0",
    lambda: wire.batch_of(gzip.compress(b"".join(wire.record(0, v) for v in THREE)), 3, attributes=1),
)


@case("produce: acks 0 and a wrong CRC")
def _(t):
    topic = t.topic()
    response = t.exchange(wire.request(0, 7, wire.produce_body(topic, 0, wire.batch(THREE, crc=1), acks=0)))
    return f"{describe_response(response, lambda _: 'a response')}, {t.end_offset(topic)} appended"


@case("produce: acks 0 and a good batch")
def _(t):
    topic = t.topic()
    response = t.exchange(wire.request(0, 7, wire.produce_body(topic, 0, wire.batch(THREE), acks=0)), 1.0)
    return f"{describe_response(response, lambda _: 'a response')}, {t.end_offset(topic)} appended"


def error_of(t, topic, partition):
    response = t.request(wire.PRODUCE, 7, wire.produce_body(topic, partition, wire.batch(THREE)))
    return describe_response(response, lambda r: "error {}, base offset {}".format(*wire.read_produced(r)))


case("produce: unknown topic")(lambda t: error_of(t, f"{t.prefix}-unknown", 0))
case("produce: partition 99")(lambda t: error_of(t, t.topic(), 99))
case("produce: partition -1")(lambda t: error_of(t, t.topic(), -1))
case("produce: topic ../x")(lambda t: error_of(t, "../x", 0))
case("produce: topic with an empty name")(lambda t: error_of(t, "", 0))


@case("produce: no topic at all")
def _(t):
    response = t.request(0, 7, wire.string(None) + struct.pack(">hi", -1, 1000) + i32(0))
    return describe_response(response, lambda r: f"{r.i32()} topics")


@case("produce: the same partition twice in a request")
def _(t):
    topic = t.topic()
    part = i32(0) + i32(len(wire.batch(THREE))) + wire.batch(THREE)
    body = (
        wire.string(None)
        + struct.pack(">hi", -1, 1000)
        + wire.array([wire.string(topic) + wire.array([part, part])])
    )
    response = t.request(0, 7, body)

    def summarize(reader):
        reader.i32(), reader.string()
        parts = reader.array(lambda r: (r.i32(), r.i16(), r.i64(), r.i64(), r.i64()))
        return f"{len(parts)} responses, errors {[p[1] for p in parts]}"

    return f"{describe_response(response, summarize)}, {t.end_offset(topic)} appended"


@case("produce: records longer than the request")
def _(t):
    topic = t.topic()
    body = (
        wire.string(None)
        + struct.pack(">hi", -1, 1000)
        + i32(1)
        + wire.string(topic)
        + i32(1)
        + i32(0)
        + i32(1 << 30)
        + b"x"
    )
    return (
        f"{describe_response(t.request(0, 7, body), lambda _: 'a response')}, {t.end_offset(topic)} appended"
    )


@case("produce: v8 reports the invalid records")
def _(t):
    topic = t.topic(cleanup_policy="compact")
    data = wire.batch_of(wire.record(0, b"v", key=b"k") + wire.record(1, b"v") + wire.record(2, b"v"), 3)
    response = t.request(0, 8, wire.produce_body(topic, 0, data))

    def summarize(reader):
        reader.i32(), reader.string(), reader.i32(), reader.i32()
        error = reader.i16()
        reader.i64(), reader.i64(), reader.i64()
        record_errors = reader.array(lambda r: (r.i32(), r.string()))
        return t.masked(f"error {error}, records {record_errors}, message {reader.string()!r}")

    return describe_response(response, summarize)


@case("idempotence: repeated, skipped, old and new")
def _(t):
    topic, seen = t.topic(), []
    with t.connect(10) as connection:
        for _ in range(100):
            error, producer, epoch = wire.init_producer_id(connection)
            if error == 0:
                break
            time.sleep(0.1)

        def send(sequence, epoch=epoch, values=THREE):
            data = wire.batch(values, producer_id=producer, producer_epoch=epoch, base_sequence=sequence)
            seen.append(wire.produce(connection, topic, 0, data))

        for sequence in (0, 3, 6, 9, 12, 15):
            send(sequence)
        send(15), send(3)  # among the last five batches: the old offset again
        send(0)  # older than that
        send(19)  # one record is missing
        send(17)  # overlaps
        send(18, epoch=epoch - 1)  # an older epoch
        send(5, epoch=epoch + 1)  # a new epoch starts at 0
        send(0, epoch=epoch + 1)
        send(18)  # the epoch before
    return f"{seen}, {t.end_offset(topic)} appended"


@case("idempotence: the sequence wraps around")
def _(t):
    topic, seen = t.topic(), []
    with t.connect(10) as connection:
        wire.produce(connection, topic, 0, wire.batch(THREE))
        for sequence in (2**31 - 2, 1, 4):
            data = wire.batch(THREE, producer_id=770077, producer_epoch=0, base_sequence=sequence)
            seen.append(wire.produce(connection, topic, 0, data))
    return f"{seen}"


@case("idempotence: an unknown producer starts in the middle")
def _(t):
    topic = t.topic()
    with t.connect(10) as connection:
        # On an empty partition Ottla requires sequence 0, and Kafka 4.3.1 does not (KAFKA-15591).
        wire.produce(connection, topic, 0, wire.batch(THREE))
        data = wire.batch(THREE, producer_id=880088, producer_epoch=3, base_sequence=500)
        return f"{wire.produce(connection, topic, 0, data)}"


@case("write to __consumer_offsets")
def _(t):
    with t.connect(10) as connection:
        for _ in range(50):
            # FindCoordinator creates the topic.
            connection.call(10, 0, wire.string("group"))
            if wire.metadata(connection, ["__consumer_offsets"])[1]["__consumer_offsets"][0] == 0:
                break
            time.sleep(0.1)
    return error_of(t, "__consumer_offsets", 0)
