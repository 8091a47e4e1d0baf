"""Decompression bombs for each codec, and compressed frames with forged sizes.

Besides Apache Kafka's response, a rejection is accepted: MESSAGE_TOO_LARGE (10), CORRUPT_MESSAGE (2) or
INVALID_RECORD (87).
"""

import struct
import zlib

import xxhash

from ottla_compat.bad_input.probe import case
from ottla_compat.lib import wire

MIB = 1 << 20
REJECTED = (
    "error 10, base offset -1, 0 appended",
    "error 87, base offset -1, 0 appended",
    "error 2, base offset -1, 0 appended",
)


def big_record(size):
    """Returns the prefix of a record whose value is `size` zeros. One more zero (no headers) completes it."""
    body = b"\0" + wire.varint(0) + wire.varint(0) + wire.varint(-1) + wire.varint(size)
    return wire.varint(len(body) + size + 1) + body


def gzip_zeros(head, size):
    packer = zlib.compressobj(9, zlib.DEFLATED, 31)
    out = [packer.compress(head)]
    for _ in range(size // MIB):
        out.append(packer.compress(bytes(MIB)))
    out.append(packer.compress(bytes(size % MIB)))
    return b"".join(out) + packer.flush()


def zstd_zeros(head, size):
    """Returns a frame of one raw block and many run-length blocks (4 bytes per 128 KiB)."""
    out = bytearray(struct.pack("<IBB", 0xFD2FB528, 0, 0x38))
    out += struct.pack("<I", len(head) << 3)[:3] + head
    while size:
        block = min(size, 128 << 10)
        size -= block
        out += struct.pack("<I", block << 3 | 1 << 1 | (size == 0))[:3] + b"\0"
    return bytes(out)


def lz4_descriptor(flags, block, content_size=b""):
    descriptor = bytes([flags, block]) + content_size
    checksum = xxhash.xxh32_intdigest(descriptor) >> 8 & 0xFF
    return struct.pack("<I", 0x184D2204) + descriptor + bytes([checksum])


def lz4_zeros(head, size):
    """Returns a frame of independent 4 MiB blocks, each with some literals and one long match."""
    out = bytearray(lz4_descriptor(0x60, 0x70))
    pending = head
    while size or pending:
        literals = pending or b"\0"
        length = min(size, 4 * MIB - len(literals) - 16)
        # The last five bytes of a block are literals.
        match = max(length - (0 if pending else 1) - 5, 4)
        tail = 5
        block = bytearray([min(len(literals), 15) << 4 | 15])
        if len(literals) >= 15:
            block += b"\xff" * ((len(literals) - 15) // 255) + bytes([(len(literals) - 15) % 255])
        block += literals + struct.pack("<H", 1)
        block += b"\xff" * ((match - 19) // 255) + bytes([(match - 19) % 255])
        block += bytes([tail << 4]) + bytes(tail)
        out += struct.pack("<I", len(block)) + block
        size -= min(size, match + tail + (0 if pending else 1))
        pending = b""
    return bytes(out + bytes(4))


def snappy_zeros(head, size):
    """Returns one raw block of literals followed by 64-byte copies (3 bytes each)."""
    literals = head + b"\0"
    copies, rest = divmod(size - 1, 64)
    out = wire.uvarint(len(head) + size) + bytes([(len(literals) - 1) << 2]) + literals
    out += bytes([63 << 2 | 2]) + b"\1\0"
    return (
        out
        + (bytes([63 << 2 | 2]) + b"\1\0") * (copies - 1)
        + (bytes([(rest - 1) << 2 | 2]) + b"\1\0" if rest else b"")
    )


BUILDERS = {
    "gzip": (1, gzip_zeros),
    "snappy": (2, snappy_zeros),
    "lz4": (3, lz4_zeros),
    "zstd": (4, zstd_zeros),
}


def bomb(codec, size, heavy=False):
    number, build = BUILDERS[codec]

    # The value and the header count that follows it are all zeros.
    @case(f"bomb: one {codec} record of {size >> 20} MiB of zeros", also=REJECTED, memory_mib=64, heavy=heavy)
    def _(t):
        data = wire.batch_of(build(big_record(size), size + 1), 1, attributes=number)
        return t.produced(t.topic(), data, wait=60)

    if heavy:
        return

    @case(f"bomb: {size >> 20} MiB of zeros that are no records, {codec}", also=REJECTED, memory_mib=64)
    def _(t):
        return t.produced(t.topic(), wire.batch_of(build(b"\0", size), 1, attributes=number), wait=60)


bomb("gzip", 500 * MIB)
bomb("snappy", 20 * MIB)
bomb("lz4", 200 * MIB)
bomb("zstd", 500 * MIB)
bomb("zstd", 2000 * MIB, heavy=True)


@case("bomb: 50000 zstd records of 100 KiB of zeros", also=REJECTED, memory_mib=64, heavy=True)
def _(t):
    # Expands from 0.9 MB to 5 GB. Each record is a raw block (its prefix) and a run-length block (its value).
    out, count, value = bytearray(struct.pack("<IBB", 0xFD2FB528, 0, 0x38)), 50_000, 100 << 10
    for index in range(count):
        body = b"\0" + wire.varint(0) + wire.varint(index) + wire.varint(-1) + wire.varint(value)
        head = wire.varint(len(body) + value + 1) + body
        out += struct.pack("<I", len(head) << 3)[:3] + head
        out += struct.pack("<I", (value + 1) << 3 | 1 << 1 | (index == count - 1))[:3] + b"\0"
    return t.produced(t.topic(), wire.batch_of(bytes(out), count, attributes=4), wait=60)


def frame_case(name, codec, content):
    @case(f"bomb: {name}", also=REJECTED, memory_mib=64)
    def _(t):
        return t.produced(t.topic(), wire.batch_of(content, 1, attributes=codec), wait=30)


RECORD = wire.record(0, b"value")
LITERAL = bytes([(len(RECORD) - 1) << 2]) + RECORD
XERIAL = b"\x82SNAPPY\0" + struct.pack(">ii", 1, 1)
frame_case("snappy that claims 4 GiB", 2, wire.uvarint(2**32 - 1) + LITERAL)
frame_case("snappy that claims 1 GiB", 2, wire.uvarint(1 << 30) + LITERAL)
frame_case("snappy that claims less than there is", 2, wire.uvarint(3) + LITERAL)
frame_case("snappy with a chunk of 2147483647 bytes", 2, XERIAL + struct.pack(">i", 2**31 - 1) + LITERAL)
frame_case("snappy with a chunk of -1 bytes", 2, XERIAL + struct.pack(">i", -1) + LITERAL)
frame_case(
    "snappy with a chunk that claims 1 GiB",
    2,
    XERIAL + struct.pack(">i", len(LITERAL) + 5) + wire.uvarint(1 << 30) + LITERAL,
)
frame_case(
    "snappy with a copy before the start", 2, wire.uvarint(100) + bytes([63 << 2 | 2]) + b"\xff\0" + LITERAL
)
frame_case(
    "snappy in chunks, right",
    2,
    XERIAL + struct.pack(">i", len(LITERAL) + 1) + wire.uvarint(len(RECORD)) + LITERAL,
)
frame_case("snappy in one block, right", 2, wire.uvarint(len(RECORD)) + LITERAL)
STORED = struct.pack("<I", len(RECORD) | 0x80000000) + RECORD
frame_case("lz4, right", 3, lz4_descriptor(0x60, 0x40) + STORED + bytes(4))
frame_case("lz4 without its end mark", 3, lz4_descriptor(0x60, 0x40) + STORED)
frame_case(
    "lz4 with a content size of 2^62",
    3,
    lz4_descriptor(0x68, 0x40, struct.pack("<Q", 1 << 62)) + STORED + bytes(4),
)
frame_case("lz4 with a block of 1 GiB", 3, lz4_descriptor(0x60, 0x70) + struct.pack("<I", 1 << 30) + RECORD)
frame_case("lz4 with blocks of an unknown size", 3, lz4_descriptor(0x60, 0x00) + STORED + bytes(4))
frame_case("lz4 with a wrong check byte", 3, lz4_descriptor(0x60, 0x40)[:-1] + b"\x99" + STORED + bytes(4))
frame_case("lz4 with dependent blocks", 3, lz4_descriptor(0x40, 0x40) + STORED + bytes(4))
frame_case(
    "lz4 with a wrong content checksum", 3, lz4_descriptor(0x64, 0x40) + STORED + bytes(4) + b"\1\2\3\4"
)
frame_case(
    "lz4 with a match before the start",
    3,
    lz4_descriptor(0x60, 0x40) + struct.pack("<I", 12) + b"\x1fa\xff\x7f\x10\x50aaaaa\0" + bytes(4),
)
RAW = struct.pack("<I", len(RECORD) << 3 | 1)[:3] + RECORD
frame_case("zstd, right", 4, struct.pack("<IBB", 0xFD2FB528, 0, 0x38) + RAW)
frame_case("zstd with a content size of 2^62", 4, struct.pack("<IBBQ", 0xFD2FB528, 0xC0, 0x38, 1 << 62) + RAW)
frame_case("zstd with a window of 2 GiB", 4, struct.pack("<IBB", 0xFD2FB528, 0, 0xA8) + RAW)
frame_case("zstd with the largest window", 4, struct.pack("<IBB", 0xFD2FB528, 0, 0xFF) + RAW)
frame_case(
    "zstd with a reserved block type", 4, struct.pack("<IBB", 0xFD2FB528, 0, 0x38) + struct.pack("<I", 7)[:3]
)
frame_case("zstd that needs a dictionary", 4, struct.pack("<IBBB", 0xFD2FB528, 1, 0x38, 9) + RAW)
frame_case("zstd of a skippable frame alone", 4, struct.pack("<II", 0x184D2A50, 4) + b"skip")
