"""Clients that track their acknowledged writes, and check them after a restart.

`run` writes until its connection fails. `check` returns the problems, and must not overlap with `run`. A
write that was in flight at a power loss may have either outcome.
"""

import collections
import itertools
import threading
import time

from ottla_compat.lib import numbered, wire

TIMEOUT_S = 60
# UNKNOWN_TOPIC_OR_PARTITION, the errors of a leader or coordinator that is loading, CONCURRENT_TRANSACTIONS.
RETRIABLE = {3, 5, 6, 14, 15, 16, 51}
TRANSACTIONAL, CONTROL = 0x10, 0x20
TOPIC_RESOURCE = 2
# Small segments, so that power losses interrupt rolls.
SMALL_SEGMENTS = {"internal.segment.bytes": "100000"}


class ErrorResponse(Exception):
    """A response had an error that is not retriable, or that lasted for `TIMEOUT_S`."""


class Workload:
    """One client. `progress` is set whenever a write is acknowledged."""

    # Pause between writes. It bounds the data that the checks must read.
    PAUSE_S = 0.01

    def __init__(self, rng):
        self.rng, self.progress, self.acknowledged_count = rng, threading.Event(), 0

    def set_up(self, connection):
        """Creates the workload's topics."""

    def run(self, connection):
        while True:
            self.acknowledged_count += self.write(connection)
            self.progress.set()
            time.sleep(self.PAUSE_S)

    def write(self, connection):
        """Returns the number of acknowledged writes."""
        raise NotImplementedError

    def check(self, connection):
        raise NotImplementedError

    def check_all(self, connection):
        """Like `check`, but also rereads the data that earlier checks have verified."""
        return self.check(connection)


class Records(Workload):
    """An idempotent producer. Each request has batches for several partitions, and so for several shards."""

    TOPIC, PARTITION_COUNT = "records", 12

    def __init__(self, rng, address, configs=None):
        super().__init__(rng)
        self.configs = {**SMALL_SEGMENTS, **(configs or {})}
        self.reader = numbered.Reader(address, self.TOPIC, self.PARTITION_COUNT)
        self.sequences = [0] * self.PARTITION_COUNT
        self.in_flight, self.unchecked = {}, collections.defaultdict(list)

    def set_up(self, connection):
        create_topic(connection, self.TOPIC, self.PARTITION_COUNT, self.configs)
        self.producer_id, self.epoch = retry("InitProducerId", lambda: wire.init_producer_id(connection))

    def write(self, connection):
        # After a restart, the same batches are sent again, and the broker must not append them twice.
        if not self.in_flight:
            partitions = self.rng.sample(range(self.PARTITION_COUNT), self.rng.randint(1, 6))
            self.in_flight = {partition: self._next_batch(partition) for partition in partitions}
        offsets = produce(connection, self.TOPIC, {key: data for key, (_, data) in self.in_flight.items()})
        written, self.in_flight = self.in_flight, {}
        for partition, (count, _) in written.items():
            line = f"{partition} {offsets[partition]} {self.sequences[partition]} {count}"
            self.unchecked[partition].append(line)
            self.sequences[partition] += count
        return sum(count for count, _ in written.values())

    def _next_batch(self, partition):
        # A batch above 48 KiB is synced in its segment, and a smaller one through the journal.
        count = 500 if self.rng.random() < 0.005 else self.rng.randint(1, 8)
        first = self.sequences[partition]
        values = [numbered.value(f"p{partition}", first + index) for index in range(count)]
        return count, wire.batch(
            values, producer_id=self.producer_id, producer_epoch=self.epoch, base_sequence=first
        )

    def check(self, connection, again=False):
        for partition in range(self.PARTITION_COUNT):
            # The reader would wait forever for an offline partition.
            list_offset(connection, self.TOPIC, partition, wire.LATEST)
            self.reader.read(partition, again)
            self.reader.acknowledged(f"p{partition}", self.unchecked.pop(partition, []))
        problems, self.reader.problems = self.reader.problems, []
        return problems

    def check_all(self, connection):
        return self.check(connection, again=True)


class Transactions(Workload):
    """A transactional producer. Each transaction writes its number to every partition."""

    TOPIC, PARTITION_COUNT, ID = "transactions", 3, "power-loss"

    def __init__(self, rng):
        super().__init__(rng)
        # The allowed outcomes of each transaction, by number: `True` for committed.
        self.outcomes = []
        self._rewind()

    def _rewind(self):
        self.offsets = [0] * self.PARTITION_COUNT
        self.committed = [collections.Counter() for _ in self.offsets]

    def set_up(self, connection):
        create_topic(connection, self.TOPIC, self.PARTITION_COUNT, SMALL_SEGMENTS)

    def run(self, connection):
        self._init_producer(connection)
        super().run(connection)

    def _init_producer(self, connection):
        """Bumps the producer epoch, which first completes or aborts an interrupted transaction."""
        request(connection, "FindCoordinator", 2, Key=self.ID, KeyType=1)
        response = request(
            connection, "InitProducerId", 1, TransactionalId=self.ID, TransactionTimeoutMs=600_000
        )
        self.producer_id, self.epoch, self.sequence = response["ProducerId"], response["ProducerEpoch"], 0

    def write(self, connection):
        number, partitions = len(self.outcomes), range(self.PARTITION_COUNT)
        self.outcomes.append({False})
        producer = {"TransactionalId": self.ID, "ProducerId": self.producer_id, "ProducerEpoch": self.epoch}
        fields = {**producer, "Topics": [{"Name": self.TOPIC, "Partitions": partitions}]}
        request(connection, "AddPartitionsToTxn", 1, **{f"V3AndBelow{key}": fields[key] for key in fields})
        batch = wire.batch(
            [b"%d" % number],
            attributes=TRANSACTIONAL,
            producer_id=self.producer_id,
            producer_epoch=self.epoch,
            base_sequence=self.sequence,
        )
        produce(connection, self.TOPIC, dict.fromkeys(partitions, batch), self.ID)
        self.sequence += 1
        is_commit = self.rng.random() < 0.7
        self.outcomes[number].add(is_commit)
        request(connection, "EndTxn", 1, **producer, Committed=is_commit)
        self.outcomes[number] = {is_commit}
        return 1

    def check(self, connection):
        self._init_producer(connection)
        problems = [
            text for partition in range(len(self.offsets)) for text in self._read(connection, partition)
        ]
        for number, allowed in enumerate(self.outcomes):
            counts = [committed[number] for committed in self.committed]
            if counts in ([int(outcome)] * self.PARTITION_COUNT for outcome in allowed):
                self.outcomes[number] = {bool(counts[0])}
            else:
                problems.append(f"transaction {number} is committed {counts} times, expected {allowed}")
        return problems

    def check_all(self, connection):
        self._rewind()
        return self.check(connection)

    def _read(self, connection, partition):
        """Counts the new committed records of a partition. Returns the problems."""
        numbers = []
        for header, offset, key, value in read(connection, self.TOPIC, partition, self.offsets[partition]):
            self.offsets[partition] = offset + 1
            if not header["attributes"] & CONTROL:
                numbers.append(int(value))
                continue
            # A marker's key is its version and its type, which is 1 for a commit.
            if key == b"\0\0\0\1":
                self.committed[partition].update(numbers)
            numbers = []
        return [f"transactions {numbers} have no marker in partition {partition}"] if numbers else []


class Registers(Workload):
    """Keys with one value each: that of the last acknowledged write, or of a later interrupted write."""

    def __init__(self, rng, initial):
        super().__init__(rng)
        self.allowed = collections.defaultdict(lambda: {initial})
        self.numbers = itertools.count(1)

    def assign(self, key, value, send):
        """Calls `send`, which returns once the broker has acknowledged `value`."""
        self.allowed[key].add(value)
        send()
        self.allowed[key] = {value}

    def observe(self, connection):
        """Returns `{key: value}` from the broker, for every key of `allowed`."""
        raise NotImplementedError

    def check(self, connection):
        problems = []
        for key, value in self.observe(connection).items():
            if value not in self.allowed[key]:
                problems.append(f"{type(self).__name__}: {key} is {value}, expected {self.allowed[key]}")
            self.allowed[key] = {value}
        return problems


class CommittedOffsets(Registers):
    """The committed offset of each of several groups."""

    TOPIC = "consumed"

    def __init__(self, rng):
        super().__init__(rng, initial=-1)

    def set_up(self, connection):
        create_topic(connection, self.TOPIC)
        request(connection, "FindCoordinator", 2, Key="group")

        # Only closed segments are compacted, and by default this log would not roll during the test.
        config = {"Name": "segment.ms", "Value": "100"}
        resource = {"ResourceType": TOPIC_RESOURCE, "ResourceName": "__consumer_offsets", "Configs": [config]}
        request(connection, "IncrementalAlterConfigs", 0, Resources=[resource])

    def write(self, connection):
        group, offset = f"group-{self.rng.randrange(8)}", next(self.numbers)
        topics = [{"Name": self.TOPIC, "Partitions": [{"PartitionIndex": 0, "CommittedOffset": offset}]}]
        self.assign(
            group, offset, lambda: request(connection, "OffsetCommit", 7, GroupId=group, Topics=topics)
        )
        return 1

    def observe(self, connection):
        def committed(group):
            topics = [{"Name": self.TOPIC, "PartitionIndexes": [0]}]
            response = request(connection, "OffsetFetch", 5, GroupId=group, Topics=topics)
            return response["Topics"][0]["Partitions"][0]["CommittedOffset"]

        return {group: committed(group) for group in self.allowed}


class CompactedKeys(Registers):
    """The latest value of each key of a compacted topic. A key is `(partition, name)`."""

    TOPIC = "compacted"
    PARTITION_COUNT = 8

    def __init__(self, rng):
        super().__init__(rng, initial=None)
        # The number of offsets without a record, as of the last check.
        self.removed_count = 0

    def set_up(self, connection):
        configs = {"cleanup.policy": "compact", "segment.ms": "100"}
        create_topic(connection, self.TOPIC, self.PARTITION_COUNT, configs)

    def write(self, connection):
        partition = self.rng.randrange(self.PARTITION_COUNT)
        value = b"%d" % next(self.numbers)
        # The records with a key of their own survive, so that gaps of many lengths lie between them.
        name = value if self.rng.random() < 0.2 else b"repeated"

        batch = wire.batch_of(wire.record(0, value, name), 1)
        self.assign((partition, name), value, lambda: produce(connection, self.TOPIC, {partition: batch}))
        return 1

    def observe(self, connection):
        latest = dict.fromkeys(self.allowed)
        self.removed_count = 0
        for partition in range(self.PARTITION_COUNT):
            next_offset = 0
            for _, offset, name, value in read(connection, self.TOPIC, partition, 0):
                latest[partition, bytes(name)] = bytes(value)
                self.removed_count += offset - next_offset
                next_offset = offset + 1
        return latest

    def check_all(self, connection):
        problems = self.check(connection)
        if self.removed_count == 0:
            problems.append("no record was compacted")
        return problems


class LogStartOffsets(Registers):
    """The log start offset of each partition of a topic, which DeleteRecords advances."""

    TOPIC, PARTITION_COUNT, PAUSE_S = "deleted", 3, 0.05

    def __init__(self, rng):
        super().__init__(rng, initial=0)

    def set_up(self, connection):
        create_topic(connection, self.TOPIC, self.PARTITION_COUNT, {"internal.segment.bytes": "5000"})

    def write(self, connection):
        partition = self.rng.randrange(self.PARTITION_COUNT)
        offset = produce(connection, self.TOPIC, {partition: wire.batch([bytes(500)] * 2)})[partition] + 1
        topics = [{"Name": self.TOPIC, "Partitions": [{"PartitionIndex": partition, "Offset": offset}]}]

        # Until it is acknowledged, a DeleteRecords may have taken effect only for whole segments, as in
        # Kafka. The last batch may have begun a segment.
        self.allowed[partition].add(offset - 1)
        self.assign(
            partition,
            offset,
            lambda: request(connection, "DeleteRecords", 1, Topics=topics, TimeoutMs=TIMEOUT_S * 1000),
        )
        return 1

    def observe(self, connection):
        return {key: list_offset(connection, self.TOPIC, key, wire.EARLIEST) for key in self.allowed}


class Topics(Registers):
    """Topics that are created, get one record, and are deleted. A value is a topic's records, or `None`."""

    LIVE_COUNT_MAX = 5

    def __init__(self, rng):
        super().__init__(rng, initial=None)

    def write(self, connection):
        topic = f"topic-{next(self.numbers)}"
        self.assign(topic, (), lambda: create_topic(connection, topic))
        value = topic.encode()
        self.assign(topic, (value,), lambda: produce(connection, topic, {0: wire.batch([value])}))
        live = [name for name, values in self.allowed.items() if None not in values]
        for name in live[: -self.LIVE_COUNT_MAX]:
            self.assign(
                name, None, lambda: retry("DeleteTopics", lambda: (wire.delete_topic(connection, name),))
            )
        return 1

    def observe(self, connection):
        existing = {topic["Name"] for topic in connection.request("Metadata", 4, Topics=None)["Topics"]}
        return {
            topic: tuple(value for *_, value in read(connection, topic, 0, 0)) if topic in existing else None
            for topic in self.allowed
        }


class Moves(Workload):
    """Moves the replicas of the other workloads between the disks. Their checks cover the records."""

    PAUSE_S = 0.1
    TOPICS = (
        Records.TOPIC,
        Transactions.TOPIC,
        CompactedKeys.TOPIC,
        LogStartOffsets.TOPIC,
        "__consumer_offsets",
    )
    # Every one of these topics has at least this many partitions.
    PARTITION_COUNT = 3

    def __init__(self, rng, log_dirs):
        super().__init__(rng)
        self.log_dirs = log_dirs
        # The directories in which the checks have found each replica.
        self.locations = collections.defaultdict(set)

    def write(self, connection):
        partition = self.rng.randrange(self.PARTITION_COUNT)
        topics = [{"Name": self.rng.choice(self.TOPICS), "Partitions": [partition]}]
        target = {"Path": self.rng.choice(self.log_dirs), "Topics": topics}
        request(connection, "AlterReplicaLogDirs", 1, Dirs=[target])
        return 1

    def check(self, connection):
        for log_dir in request(connection, "DescribeLogDirs", 1, Topics=None)["Results"]:
            for topic in log_dir["Topics"]:
                for replica in topic["Partitions"]:
                    if not replica["IsFutureKey"]:
                        self.locations[topic["Name"], replica["PartitionIndex"]].add(log_dir["LogDir"])
        return []

    def check_all(self, connection):
        has_moved = any(len(log_dirs) > 1 for log_dirs in self.locations.values())
        return [] if has_moved else ["no replica has moved"]


def retry(description, send):
    """Calls `send`, which returns `(error, *results)`, until it has no error. Returns the results."""
    deadline = time.monotonic() + TIMEOUT_S
    while True:
        error, *results = send()
        if error == wire.NONE:
            return results
        if error not in RETRIABLE or time.monotonic() > deadline:
            raise ErrorResponse(f"{description}: error {error} {results}")
        time.sleep(0.01)


def request(connection, api, version, **fields):
    """Sends a request until no part of the response has an error. Returns the response."""

    def send():
        response = connection.request(api, version, **fields)
        errors = set(_error_codes(response)) - {wire.NONE}
        return min(errors - RETRIABLE or errors, default=wire.NONE), response

    return retry(api, send)[0]


def _error_codes(message):
    for name, value in message.items():
        if name.endswith("ErrorCode"):
            yield value
        elif isinstance(value, list):
            for item in value:
                yield from _error_codes(item)


def create_topic(connection, topic, partition_count=1, configs=()):
    retry(f"CreateTopics {topic}", lambda: wire.create_topic(connection, topic, partition_count, configs))


def produce(connection, topic, batches, transactional_id=None):
    """Sends `{partition: batch}` with `acks=all`. Returns `{partition: base offset}`."""
    data = [{"Name": topic, "PartitionData": [{"Index": key, "Records": batches[key]} for key in batches]}]
    fields = {"TransactionalId": transactional_id, "Acks": -1, "TimeoutMs": TIMEOUT_S * 1000}
    [response] = request(connection, "Produce", 7, TopicData=data, **fields)["Responses"]
    return {partition["Index"]: partition["BaseOffset"] for partition in response["PartitionResponses"]}


def list_offset(connection, topic, partition, timestamp):
    description = f"ListOffsets {topic}-{partition}"
    return retry(description, lambda: wire.list_offset(connection, topic, partition, timestamp))[0]


def read(connection, topic, partition, offset):
    """Yields `(batch header, offset, key, value)` from the batch at `offset` to the high watermark."""
    while True:
        description = f"Fetch {topic}-{partition} at {offset}"
        end, data = retry(description, lambda: wire.fetch(connection, topic, partition, offset, wait_ms=0))
        if offset >= end:
            return
        if not data:
            raise ErrorResponse(f"{description}: no records below the high watermark {end}")
        for header, records in wire.batches(data):
            for record in wire.records(header, records):
                yield header, *record
            offset = header["base_offset"] + header["last_offset_delta"] + 1
