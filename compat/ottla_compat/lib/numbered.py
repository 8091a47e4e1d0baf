"""A producer of numbered records, and a reader that detects lost and duplicate records.

  python -m ottla_compat.lib.numbered HOST:PORT TOPIC PARTITION NAME ACK_FILE

The producer uses the raw protocol: idempotent, acks=all, up to five requests in flight. It keeps its producer
ID, sequence numbers and unacknowledged batches across broker restarts. It appends each acknowledgement to
ACK_FILE immediately, as "partition base_offset first_number count". After SIGTERM, it exits once all its
batches are acknowledged.
"""

import collections
import os
import random
import signal
import sys
import time

from ottla_compat.lib import wire

IN_FLIGHT_MAX = 5
RECORDS_MAX = 20
# The rate is limited by pauses between bursts, so that the reader can keep up.
RECORDS_PER_SECOND = 2000
# Errors that are transient while the broker starts. Any other error for the oldest batch is fatal.
RETRIABLE = {3, 5, 6, 7, 14, 15, 19, 20, 56}
PROGRESS_TIMEOUT_S = 120.0


def value(name, number):
    return b"%s %d %s" % (name.encode(), number, b"x" * (number * 7919 % 200))


def parsed(data):
    """Returns `(name, number)` of a record. Raises `ValueError` if it differs from the produced value."""
    name, number, _ = data.split(b" ", 2)
    name, number = name.decode(), int(number)
    if data != value(name, number):
        raise ValueError(f"record {number} of {name} is not what was written")
    return name, number


class Producer:
    def __init__(self, address, topic, partition, name, acks):
        self.address, self.topic, self.partition, self.name, self.acks = address, topic, partition, name, acks
        self.connection, self.waiting, self.in_flight = None, collections.deque(), 0
        self.number = self.sequence = 0
        self.stopping, self.last_progress = False, time.monotonic()
        self.random = random.Random(name)

    def stop(self, *_):
        self.stopping = True

    def run(self):
        self.producer_id, self.epoch = self.until_done(self.new_producer_id)
        while not (self.stopping and not self.waiting):
            if time.monotonic() - self.last_progress > PROGRESS_TIMEOUT_S:
                sys.exit(f"{self.name}: nothing acknowledged for {PROGRESS_TIMEOUT_S:.0f} s")
            try:
                self.step()
            except (OSError, wire.Closed):
                self.connection, self.in_flight = None, 0
                time.sleep(0.003)

    def until_done(self, action):
        while True:
            try:
                self.connect()
                outcome = action()
                if outcome:
                    return outcome
            except (OSError, wire.Closed):
                self.connection = None
            if self.stopping:
                sys.exit(0)
            time.sleep(0.02)

    def new_producer_id(self):
        error, producer_id, epoch = wire.init_producer_id(self.connection)
        return None if error else (producer_id, epoch)

    def connect(self):
        if self.connection is None:
            self.connection = wire.Connection(self.address, timeout=5)

    def step(self):
        if self.connection is None:
            self.connect()
            self.send_again()
        while not self.stopping and len(self.waiting) < IN_FLIGHT_MAX:
            self.waiting.append(self.next_batch())
            self.send(self.waiting[-1])
        while self.in_flight:
            self.handle_response()
        time.sleep(IN_FLIGHT_MAX * RECORDS_MAX / 2 / RECORDS_PER_SECOND * self.random.uniform(0.5, 1.5))

    def next_batch(self):
        count = self.random.randint(1, RECORDS_MAX)
        data = wire.batch(
            [value(self.name, self.number + i) for i in range(count)],
            producer_id=self.producer_id,
            producer_epoch=self.epoch,
            base_sequence=self.sequence,
        )
        batch = (self.number, count, wire.produce_body(self.topic, self.partition, data, acks=-1))
        self.number += count
        self.sequence = (self.sequence + count) % (1 << 31)
        return batch

    def send(self, batch):
        self.connection.send(wire.request(wire.PRODUCE, 7, batch[2]))
        self.in_flight += 1

    def send_again(self):
        self.in_flight = 0
        for batch in self.waiting:
            self.send(batch)

    def read(self):
        reader = wire.Reader(self.connection.receive())
        reader.i32()
        self.in_flight -= 1
        return wire.read_produced(reader)

    def handle_response(self):
        error, base_offset = self.read()
        if error == wire.NONE:
            number, count, _ = self.waiting.popleft()
            os.write(self.acks, b"%d %d %d %d\n" % (self.partition, base_offset, number, count))
            self.last_progress = time.monotonic()
            return
        if error not in RETRIABLE:
            sys.exit(f"{self.name}: error {error} for records from {self.waiting[0][0]}")
        # The in-flight batches after a failed batch also fail. Resend all of them, oldest first.
        while self.in_flight:
            self.read()
        time.sleep(0.01)
        self.send_again()


class Reader:
    """Reads partitions incrementally, and checks CRCs, offsets, values and record numbers."""

    def __init__(self, address, topic, partitions):
        self.address, self.topic = address, topic
        self.offsets = dict.fromkeys(range(partitions), 0)
        self.numbers = {}
        self.found = {partition: [] for partition in range(partitions)}
        self.problems = []

    def problem(self, text):
        self.problems.append(text)

    def read(self, partition, again=False):
        """Reads up to the high watermark. With `again`, rereads from offset 0 and compares with earlier
        reads.
        """
        seen = self.found[partition]
        at = 0 if again else self.offsets[partition]
        end = None
        with wire.Connection(self.address, timeout=30) as connection:
            while True:
                error, high_watermark, data = wire.fetch(
                    connection, self.topic, partition, at, 4 << 20, wait_ms=0
                )
                if error in RETRIABLE:
                    time.sleep(0.01)
                    continue
                if error != wire.NONE:
                    return self.problem(f"partition {partition}: error {error} at offset {at}")
                end = high_watermark if end is None else end
                if at >= end:
                    break
                before = at
                for header, records in wire.batches(data or b""):
                    at = self.batch(partition, header, records, at, seen, again)
                if at == before:
                    return self.problem(f"partition {partition}: nothing at offset {at} below {end}")
        if at < len(seen):
            self.problem(
                f"partition {partition}: the log ends at {at}, but {len(seen)} records were read before"
            )
        self.offsets[partition] = max(at, self.offsets[partition])

    def batch(self, partition, header, records, at, seen, again):
        if not header["crc_ok"]:
            self.problem(f"partition {partition}: wrong CRC at offset {header['base_offset']}")
            return at
        for offset, _, data in wire.records(header, records):
            if offset < at:
                continue
            if offset != at:
                self.problem(f"partition {partition}: offset {offset} follows {at - 1}")
            at = offset + 1
            try:
                name, number = parsed(data)
            except ValueError as error:
                self.problem(f"partition {partition}, offset {offset}: {error}")
                name, number = "unreadable", offset
            if again and offset < len(seen):
                if seen[offset] != (name, number):
                    self.problem(
                        f"partition {partition}: offset {offset} was {seen[offset]} and is {(name, number)}"
                    )
                continue
            due = self.numbers.get(name, 0)
            if number != due:
                self.problem(f"partition {partition}, offset {offset}: {name} {number}, expected {due}")
            self.numbers[name] = number + 1
            seen.append((name, number))
        return at

    def acknowledged(self, name, lines):
        """Checks that the acknowledged records are at their offsets. Returns their number."""
        total = 0
        for line in lines:
            partition, base_offset, number, count = map(int, line.split())
            there = self.found[partition][base_offset : base_offset + count]
            if there != [(name, number + i) for i in range(count)]:
                self.problem(
                    f"lost: {name} {number} to {number + count - 1}, "
                    f"acknowledged at {partition}:{base_offset}"
                )
            total += count
        return total


def main():
    address, topic, partition, name, path = sys.argv[1:]
    acks = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_APPEND)
    producer = Producer(address, topic, int(partition), name, acks)
    signal.signal(signal.SIGTERM, producer.stop)
    producer.run()


if __name__ == "__main__":
    main()
