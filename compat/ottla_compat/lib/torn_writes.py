"""Simulated torn writes: appends a partial batch, zeros or random bytes to the logs of a killed broker."""

import glob
import os
import struct

# Base offset, length, partition leader epoch, magic, CRC, attributes, last offset delta.
HEAD = struct.Struct(">qiibIhi")
LOG_OVERHEAD = 12


def last_batch(data):
    """Returns `(position, end, next offset)` of the last complete batch, or `None`."""
    position, last = 0, None
    while position + HEAD.size <= len(data):
        base, length, _, magic, _, _, delta = HEAD.unpack_from(data, position)
        end = position + LOG_OVERHEAD + length
        if magic != 2 or length < HEAD.size or end > len(data):
            break
        last = (position, end, base + delta + 1)
        position = end
    return last


def tear(path, rng):
    """Appends a torn write to a segment. Returns its kind, or `None` if the segment is empty."""
    with open(path, "rb+") as file:
        data = file.read()
        found = last_batch(data)
        if found is None:
            return None
        position, end, next_offset = found
        draw = rng.random()
        if draw < 0.7:
            kind, batch = "batch", struct.pack(">q", next_offset) + data[position + 8 : end]
            rest = batch[: rng.randrange(1, len(batch))]
        elif draw < 0.85:
            kind, rest = "zeros", bytes(rng.randrange(1, 8192))
        else:
            kind, rest = "noise", rng.randbytes(rng.randrange(1, 8192))
        file.seek(0, os.SEEK_END)
        file.write(rest)
        return kind


def tear_all(data_dir, topics, rng):
    """Appends a torn write to the active segment of each partition of `topics`. Returns their number."""
    count = 0
    for topic in topics:
        for directory in glob.glob(os.path.join(data_dir, f"{topic}-*")):
            segments = sorted(glob.glob(os.path.join(directory, "*.log")))
            if segments and directory[len(data_dir) + len(topic) + 2 :].isdigit():
                count += tear(segments[-1], rng) is not None
    return count
