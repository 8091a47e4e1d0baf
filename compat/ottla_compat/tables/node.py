"""A node that writes tables, and the records that those must have."""

import contextlib
import dataclasses
import json
import subprocess
import time

import confluent_kafka
from confluent_kafka.schema_registry import SchemaRegistryClient

from ottla_compat.console import node as console
from ottla_compat.lib import broker, wire

TIMEOUT_S = 90
COMMIT_INTERVAL_MS = 200
NO_TIMESTAMP = -1
# The tests use timestamps of any year.
TOPIC_CONFIGS = {
    "retention.ms": "-1",
    "message.timestamp.after.max.ms": str(2**63 - 1),
    "ottla.iceberg.commit.interval.ms": str(COMMIT_INTERVAL_MS),
}


@dataclasses.dataclass
class Record:
    """A record. `headers` has pairs of bytes, and `timestamp` is in milliseconds."""

    value: bytes | None
    key: bytes | None = None
    headers: list = dataclasses.field(default_factory=list)
    timestamp: int = dataclasses.field(default_factory=console.now_ms)
    partition: int = 0
    offset: int | None = None


class Node(console.Node):
    """One node with a schema registry, whose tables are in `lake`."""

    def __init__(self, directory, lake, configs=None):
        listener = f"127.0.0.1:{broker.free_port()}"
        super().__init__(
            directory, {"ottla.registry.listener": listener, **lake.configs(), **(configs or {})}
        )
        self.lake = lake
        self.registry_url = f"http://{listener}"

    def _wait_ready(self, deadline):
        super()._wait_ready(deadline)

        # After a restart, the output has the line `ready` of the earlier run.
        console.until(lambda: broker.serves_metadata(self.address), "the node serves requests")

    def registry(self):
        """Returns Confluent's client of the registry, which then accepts any change of a schema."""
        client = SchemaRegistryClient({"url": self.registry_url, "timeout": TIMEOUT_S})
        client.set_compatibility(level="NONE")
        return client

    def create_table(self, topic, mode, partitions=1, configs=None):
        """Creates a topic that has a table from its start."""
        self.create_topic(topic, partitions, {**TOPIC_CONFIGS, "ottla.iceberg.mode": mode, **(configs or {})})

    def append(self, topic, records, partition=0):
        """Appends `records` as one batch. Returns them with their partition and their offsets."""
        first = records[0].timestamp
        encoded = b"".join(
            wire.record(index, record.value, record.key, record.timestamp - first, record.headers)
            for index, record in enumerate(records)
        )
        latest = max(record.timestamp for record in records)
        batch = wire.batch_of(encoded, len(records), timestamp=first, max_timestamp=latest)

        # The partition may have no leader yet.
        deadline = time.monotonic() + TIMEOUT_S
        with self.connect() as connection:
            while (result := wire.produce(connection, topic, partition, batch))[0] != wire.NONE:
                assert time.monotonic() < deadline, f"{topic} refuses the batch with error {result[0]}"
                time.sleep(0.02)

        numbered = enumerate(records, result[1])
        return [
            dataclasses.replace(record, partition=partition, offset=offset) for offset, record in numbered
        ]

    def status(self, topic):
        """Returns the table's entry in `ottla table status`."""
        # The command exits with 1 if the table is not running.
        command = self.command("table", "status", topic, "--json")
        done = subprocess.run(command, capture_output=True, text=True, timeout=TIMEOUT_S)
        assert done.stdout, done.stderr

        (table,) = json.loads(done.stdout)["tables"]
        return table

    def wait_for_rows(self, topic, count):
        """Waits until the table has at least `count` rows."""
        self.until(lambda: self.lake.row_count(topic) >= count, f"{topic} has {count} rows")

    def wait_for_state(self, topic, state):
        """Waits until the table has a state of `ottla table status`, and returns its entry."""
        seen = []

        def has_state():
            seen.append(self.status(topic))
            return seen[-1]["state"] == state

        self.until(has_state, f"{topic} is {state}")
        return seen[-1]

    def until(self, condition, what):
        until(condition, what, [self])


def until(condition, what, nodes):
    """Waits until `condition()` is true. A timeout fails the test with the last lines of the nodes' logs."""
    deadline = time.monotonic() + TIMEOUT_S
    while not condition():
        if time.monotonic() > deadline:
            logs = "\n".join(node._log_tail() for node in nodes)
            raise AssertionError(f"timed out waiting until {what}\n{logs}")
        time.sleep(0.05)


def committed_records(addresses, topic):
    """Returns the records that librdkafka reads with `read_committed`, by partition and offset."""
    configs = {"bootstrap.servers": addresses, "group.id": "judge", "enable.auto.commit": False}
    configs |= {"isolation.level": "read_committed", "enable.partition.eof": True, "fetch.wait.max.ms": 10}

    records = []
    with contextlib.closing(confluent_kafka.Consumer(configs)) as consumer:
        unfinished = set(consumer.list_topics(topic, TIMEOUT_S).topics[topic].partitions)
        start = confluent_kafka.OFFSET_BEGINNING
        consumer.assign([confluent_kafka.TopicPartition(topic, index, start) for index in unfinished])

        while unfinished:
            message = consumer.poll(TIMEOUT_S)
            assert message is not None, f"timed out reading the partitions {unfinished} of {topic}"
            if message.error():
                assert message.error().code() == confluent_kafka.KafkaError._PARTITION_EOF, message.error()
                unfinished.discard(message.partition())
            else:
                records.append(_record(message))

    return sorted(records, key=lambda record: (record.partition, record.offset))


def _record(message):
    return Record(
        message.value(),
        key=message.key(),
        headers=[(name.encode(), value) for name, value in message.headers() or []],
        timestamp=message.timestamp()[1],
        partition=message.partition(),
        offset=message.offset(),
    )
