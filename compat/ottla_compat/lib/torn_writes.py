"""Leaves at the end of logs what a write leaves that the machine did not finish: the beginning of one more batch, zeros, or
anything at all. For use between a kill and the next start."""

import glob
import os
import struct

# Base offset, length, partition leader epoch, magic, CRC, attributes, last offset delta.
HEAD = struct.Struct(">qiibIhi")
LOG_OVERHEAD = 12


def last_batch(data):
    """(position, end, next offset) of the last whole batch, or None."""
    position, last = 0, None
    while position + HEAD.size <= len(data):
        base, length, _, magic, _, _, delta = HEAD.unpack_from(data, position)
        end = position + LOG_OVERHEAD + length
        if magic != 2 or length < HEAD.size or end > len(data):
            break
        last = (position, end, base + delta + 1)
        position = end
    return last


def tear(path, chance):
    """Appends an unfinished write to a segment; what kind, or None if the segment is empty."""
    with open(path, "rb+") as file:
        data = file.read()
        found = last_batch(data)
        if found is None:
            return None
        position, end, next_offset = found
        dice = chance.random()
        if dice < 0.7:
            kind, batch = "batch", struct.pack(">q", next_offset) + data[position + 8 : end]
            rest = batch[: chance.randrange(1, len(batch))]
        elif dice < 0.85:
            kind, rest = "zeros", bytes(chance.randrange(1, 8192))
        else:
            kind, rest = "noise", chance.randbytes(chance.randrange(1, 8192))
        file.seek(0, os.SEEK_END)
        file.write(rest)
        return kind


def tear_all(data_dir, topics, chance):
    """Tears the newest segment of every partition of these topics; how many were torn."""
    count = 0
    for topic in topics:
        for folder in glob.glob(os.path.join(data_dir, f"{topic}-*")):
            segments = sorted(glob.glob(os.path.join(folder, "*.log")))
            if segments and folder[len(data_dir) + len(topic) + 2 :].isdigit():
                count += tear(segments[-1], chance) is not None
    return count
