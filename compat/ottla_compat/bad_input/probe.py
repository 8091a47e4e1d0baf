"""The case registry, and helpers that send a request and describe its outcome as reproducible text."""

import os
import re
import struct
import time

from ottla_compat.lib import wire

# A later response counts as no response. The timeout is long enough for a busy machine.
RESPONSE_TIMEOUT_S = 3.0

CASES = []


class Case:
    def __init__(self, name, run, also, rule, memory_mib, heavy):
        self.name, self.run, self.also, self.rule = name, run, also, rule
        self.memory_mib, self.heavy = memory_mib, heavy


def case(name, also=(), rule=None, memory_mib=16, heavy=False):
    """Registers a case: a function that takes a `Target` and returns the outcome as text.

    `also`: outcomes that are accepted besides Apache Kafka's.
    `rule`: the accepted outcomes if the input harms Apache Kafka, which then never receives it.
    `memory_mib`: maximum growth of the broker's resident memory during the case.
    `heavy`: the case runs only in the `full` tier.
    """

    def add(run):
        CASES.append(Case(name, run, tuple(also), rule, memory_mib, heavy))
        return run

    return add


class Target:
    def __init__(self, address):
        self.address, self.topics = address, 0
        self.prefix = f"bad-{os.getpid()}-{int(time.time())}"

    def connect(self, timeout=RESPONSE_TIMEOUT_S):
        return wire.Connection(self.address, timeout)

    def exchange(self, data, wait=RESPONSE_TIMEOUT_S):
        """Sends bytes on a new connection. Returns the response bytes, "closed" or "no response"."""
        with self.connect(wait) as connection:
            return received(connection, lambda: connection.send(data))

    def request(self, key, version, body, flexible=False, wait=RESPONSE_TIMEOUT_S):
        """Sends a request on a new connection. Returns a `Reader` of the body, "closed" or "no response"."""
        response = self.exchange(wire.request(key, version, body, 7, flexible=flexible), wait)
        if isinstance(response, str):
            return response
        reader = wire.Reader(response)
        if reader.i32() != 7:
            return "a response with the wrong correlation ID"
        if flexible and key != wire.API_VERSIONS:
            reader.uvarint()
        return reader

    def topic(self, partitions=1, **configs):
        """Creates a topic and waits until every partition has a leader."""
        self.topics += 1
        name = f"{self.prefix}-{self.topics}"
        configs = {key.replace("_", "."): value for key, value in configs.items()}
        with self.connect(30) as connection:
            error, message = wire.create_topic(connection, name, partitions, configs)
        if error:
            raise RuntimeError(f"{name} was not created: error {error} {message}")
        self.wait_for_logs(name, partitions)
        return name

    def wait_for_logs(self, topic, partitions=1):
        """Waits until the broker serves every partition, shortly after it appears in the metadata."""
        deadline = time.monotonic() + 30
        with self.connect() as connection:
            for partition in range(partitions):
                while wire.list_offset(connection, topic, partition, wire.LATEST)[0] != wire.NONE:
                    if time.monotonic() > deadline:
                        raise TimeoutError(f"{topic}-{partition} is not served after 30 s")
                    time.sleep(0.01)

    def end_offset(self, topic, partition=0):
        with self.connect() as connection:
            return wire.list_offset(connection, topic, partition, wire.LATEST)[1]

    def produced(self, topic, data, version=7, acks=-1, wait=20.0):
        """Sends one Produce request. Returns its outcome and the number of records appended."""
        before = self.end_offset(topic)
        body = wire.produce_body(topic, 0, data, acks)
        outcome = self.request(wire.PRODUCE, version, body, wait=wait)
        if not isinstance(outcome, str):
            error, offset = wire.read_produced(outcome, version)
            outcome = f"error {error}, base offset {offset}"
        return f"{outcome}, {self.end_offset(topic) - before} appended"

    def masked(self, text):
        """Replaces the topic names, which differ between runs."""
        return re.sub(re.escape(self.prefix) + r"(-\d+)*", "<topic>", text)

    def serves(self):
        """Returns `True` if the broker serves a new client promptly."""
        with self.connect(10) as connection:
            return wire.metadata(connection)[0] >= 1


def received(connection, send):
    try:
        send()
        return connection.receive()
    except wire.Closed:
        return "closed"
    except TimeoutError:
        return "no response"


def describe_response(response, summarize):
    """Returns `summarize(response)`, or the text that stands for a missing response."""
    return response if isinstance(response, str) else summarize(response)


def i16(value):
    return struct.pack(">h", value)


def i32(value):
    return struct.pack(">i", value)


def i64(value):
    return struct.pack(">q", value)
