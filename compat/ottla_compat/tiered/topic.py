"""A topic with one partition, and a model of its records against which every broker is checked."""

import collections
import gzip
import random
import subprocess
import time

from ottla_compat.lib import cluster, messages, paths, wire

MAX_TIMESTAMP, EARLIEST_LOCAL, LATEST_TIERED, EARLIEST_PENDING_UPLOAD = -3, -4, -5, -6
GZIP, TRANSACTIONAL = 1, 0x10
TOPIC_RESOURCE = 2
# The errors of a leader or coordinator that is still loading, and CONCURRENT_TRANSACTIONS.
RETRIABLE = {3, 5, 6, 14, 15, 16, 51}
TIMEOUT_S = 120

SEGMENT_SIZE = 1 << 20
VALUE_SIZE, RECORDS_PER_BATCH = 1000, 20
# Only the active segment stays on the broker's disk.
TIERED = {
    "remote.storage.enable": "true",
    "segment.bytes": str(SEGMENT_SIZE),
    "retention.ms": "-1",
    "local.retention.bytes": "1",
}

Record = collections.namedtuple("Record", "offset timestamp leader_epoch value")


class Client:
    """Sends each request to `address` on a new connection."""

    def __init__(self, address):
        self.address = address

    def request(self, api, version, **fields):
        with messages.Connection(self.address, TIMEOUT_S) as connection:
            return connection.request(api, version, **fields)

    def retry(self, api, version, select=lambda response: response, error_field="ErrorCode", **fields):
        """Sends a request until the selected part of its response has no error. Returns that part."""
        deadline = time.monotonic() + TIMEOUT_S
        while (result := select(self.request(api, version, **fields)))[error_field]:
            assert result[error_field] in RETRIABLE and time.monotonic() < deadline, f"{api}: {result}"
            time.sleep(0.02)
        return result


class Producer:
    """An idempotent or transactional producer that outlives its brokers."""

    def __init__(self, topic, transactional_id=None):
        self.topic, self.transactional_id, self.sequence = topic, transactional_id, 0
        # The offsets of the open transaction.
        self.pending = []
        self.coordinator = topic
        if transactional_id:
            found = topic.retry("FindCoordinator", 2, Key=transactional_id, KeyType=1)
            self.coordinator = Client(f"{found['Host']}:{found['Port']}")
        fields = {"TransactionalId": transactional_id, "TransactionTimeoutMs": 600_000}
        response = self.coordinator.retry("InitProducerId", 1, **fields)
        self.id, self.epoch = response["ProducerId"], response["ProducerEpoch"]

    def send(self):
        """Appends one batch. Returns its base offset and its bytes."""
        if self.transactional_id and not self.pending:
            self.coordinator.retry(
                "AddPartitionsToTxn",
                3,
                lambda response: response["ResultsByTopicV3AndBelow"][0]["ResultsByPartition"][0],
                "PartitionErrorCode",
                V3AndBelowTransactionalId=self.transactional_id,
                V3AndBelowProducerId=self.id,
                V3AndBelowProducerEpoch=self.epoch,
                V3AndBelowTopics=[{"Name": self.topic.name, "Partitions": [0]}],
            )
        fields = {"producer_id": self.id, "producer_epoch": self.epoch, "base_sequence": self.sequence}
        offset, batch = self.topic.append(self.transactional_id, **fields)
        self.sequence += RECORDS_PER_BATCH
        self.pending += range(offset, offset + RECORDS_PER_BATCH)
        return offset, batch

    def end(self, commits):
        fields = {
            "TransactionalId": self.transactional_id,
            "ProducerId": self.id,
            "ProducerEpoch": self.epoch,
        }
        self.coordinator.retry("EndTxn", 3, Committed=commits, **fields)
        self.topic.aborted.update(() if commits else self.pending)
        self.pending = []


class Topic(Client):
    """`address` is that of the leader. `attributes` are those of every batch."""

    def __init__(self, address, name, attributes=0):
        super().__init__(address)
        self.name, self.attributes = name, attributes
        self.records, self.aborted, self.log_start_offset = [], set(), 0
        self.random = random.Random(name)

    def create(self, configs, replica=1):
        """Returns the error code and message."""
        topic = {
            "Name": self.name,
            "NumPartitions": -1,
            "ReplicationFactor": -1,
            "Assignments": [{"PartitionIndex": 0, "BrokerIds": [replica]}],
            "Configs": [{"Name": name, "Value": value} for name, value in configs.items()],
        }
        result = self.request("CreateTopics", 7, Topics=[topic], timeoutMs=60_000)["Topics"][0]
        if not result["ErrorCode"]:
            self.wait_for_leader()
        return [result["ErrorCode"], result["ErrorMessage"]]

    def alter(self, configs):
        """Sets configs, and deletes those whose value is `None`. Returns the error code and message."""
        changes = [
            {"Name": name, "ConfigOperation": int(value is None), "Value": value}
            for name, value in configs.items()
        ]
        resource = {"ResourceType": TOPIC_RESOURCE, "ResourceName": self.name, "Configs": changes}
        result = self.request("IncrementalAlterConfigs", 1, Resources=[resource])["Responses"][0]
        return [result["ErrorCode"], result["ErrorMessage"]]

    def delete_records(self, offset):
        """Returns the error code and the low watermark."""
        topic = {"Name": self.name, "Partitions": [{"PartitionIndex": 0, "Offset": offset}]}
        result = self.request("DeleteRecords", 2, Topics=[topic], TimeoutMs=60_000)
        result = result["Topics"][0]["Partitions"][0]
        return [result["ErrorCode"], result["LowWatermark"]]

    def list_offset(self, timestamp, isolation_level=0):
        """Returns the partition's part of the ListOffsets response."""
        topic = {"Name": self.name, "Partitions": [{"PartitionIndex": 0, "Timestamp": timestamp}]}
        fields = {"ReplicaId": -1, "IsolationLevel": isolation_level, "TimeoutMs": 30_000}
        return self.request("ListOffsets", 11, Topics=[topic], **fields)["Topics"][0]["Partitions"][0]

    def offset(self, timestamp):
        return self.list_offset(timestamp)["Offset"]

    def fetch(self, offset, replica=-1):
        """Returns the partition's part of the Fetch response."""
        partition = {"Partition": 0, "FetchOffset": offset, "PartitionMaxBytes": 1 << 16}
        fields = {"ReplicaId": replica, "MaxWaitMs": 500, "MinBytes": 1}
        response = self.request(
            "Fetch", 12, Topics=[{"Topic": self.name, "Partitions": [partition]}], **fields
        )
        return response["Responses"][0]["Partitions"][0]

    def produce(self, batch, transactional_id=None):
        """Returns the error code and the base offset."""
        topic = {"Name": self.name, "PartitionData": [{"Index": 0, "Records": batch}]}
        fields = {"TransactionalId": transactional_id, "Acks": -1, "TimeoutMs": 60_000}
        result = self.request("Produce", 9, TopicData=[topic], **fields)["Responses"][0][
            "PartitionResponses"
        ][0]
        return result["ErrorCode"], result["BaseOffset"]

    def append(self, transactional_id=None, timestamp=None, **fields):
        """Appends one batch, and adds it to the model. Returns its base offset and its bytes."""
        # Timestamps are ahead of the clock, so that no search for one finds an earlier transaction marker.
        latest = self.records[-1].timestamp if self.records else 0
        timestamp = timestamp or max(latest + 1, int(time.time() * 1000) + 60_000)
        values = [self.random.randbytes(VALUE_SIZE // 2).hex() for _ in range(RECORDS_PER_BATCH)]
        encoded = b"".join(wire.record(at, it.encode(), timestamp_delta=at) for at, it in enumerate(values))
        batch = wire.batch_of(
            gzip.compress(encoded, 1) if self.attributes & GZIP else encoded,
            len(values),
            attributes=self.attributes | (TRANSACTIONAL if transactional_id else 0),
            timestamp=timestamp,
            max_timestamp=timestamp + len(values) - 1,
            **fields,
        )
        error, offset = self.produce(batch, transactional_id)
        assert not error, f"Produce to {self.name}: error {error}"
        epoch = self.list_offset(wire.LATEST)["LeaderEpoch"]
        self.records += [Record(offset + at, timestamp + at, epoch, it) for at, it in enumerate(values)]
        return offset, batch

    def fill(self, segments=2.4):
        """Appends batches of the size of this many segments."""
        size = 0
        while size < segments * SEGMENT_SIZE:
            size += len(self.append()[1])

    def wait_for_leader(self):
        assert cluster.wait(lambda: self.offset(wire.LATEST) >= 0, TIMEOUT_S) is not None, "no leader"

    def wait_until_tiered(self, offset):
        """Waits until `offset` is only in the remote tier. Returns the seconds, or `None` on timeout."""
        return cluster.wait(lambda: self.offset(EARLIEST_LOCAL) > offset, TIMEOUT_S)

    def check(self, checks, broker):
        """Checks that the leader serves the model's records, offsets for times and leader epochs."""
        name = f"{broker}, {self.name}"
        retained = [record for record in self.records if record.offset >= self.log_start_offset]
        self.wait_for_leader()

        def is_stable():
            return self.list_offset(wire.LATEST, isolation_level=1)["Offset"] > retained[-1].offset

        def is_readable():
            return (
                self.offset(wire.EARLIEST) == self.log_start_offset
                and self.fetch(retained[0].offset)["Records"]
            )

        if not checks.expect(
            f"{name}: serves offset {self.log_start_offset} as the earliest",
            cluster.wait(lambda: is_stable() and is_readable(), TIMEOUT_S),
            f"{self.list_offset(wire.EARLIEST)}, Fetch error {self.fetch(retained[0].offset)['ErrorCode']}",
        ):
            return
        for isolation, hidden in (("read_uncommitted", ()), ("read_committed", self.aborted)):
            wanted = [f"{it.offset} {it.timestamp} {it.value}" for it in retained if it.offset not in hidden]
            problem = _difference(wanted, self._consume(isolation))
            checks.expect_no_problem(f"{name}: {len(wanted)} records, {isolation}", problem)

        sample = retained[::397]
        found = [self.list_offset(record.timestamp) for record in sample]
        found = [(it["Offset"], it["Timestamp"], it["LeaderEpoch"], it["ErrorCode"]) for it in found]
        wanted = [(*it[:3], wire.NONE) for it in sample]
        checks.expect_no_problem(f"{name}: offsets for times", _difference(wanted, found))

        starts = {record.leader_epoch: record.offset for record in reversed(retained)}
        epochs = sorted(starts)
        for epoch, next_epoch in zip(epochs, epochs[1:]):
            end = self._epoch_end(epoch)
            checks.expect(
                f"{name}: epoch {epoch} ends at {starts[next_epoch]}", end == starts[next_epoch], end
            )

    def _epoch_end(self, epoch):
        topic = {"Topic": self.name, "Partitions": [{"Partition": 0, "LeaderEpoch": epoch}]}
        response = self.request("OffsetForLeaderEpoch", 4, ReplicaId=-1, Topics=[topic])
        return response["Topics"][0]["Partitions"][0]["EndOffset"]

    def _consume(self, isolation):
        """Reads with kcat. Fetches are small, so that they start at many positions of the offset indexes."""
        line = [paths.need("kcat"), "-C", "-e", "-q", "-b", self.address, "-t", self.name, "-f", "%o %T %s\n"]
        line += ["-X", f"isolation.level={isolation}", "-X", "check.crcs=true"]
        line += ["-X", "max.partition.fetch.bytes=150000", "-X", "fetch.wait.max.ms=50"]
        done = subprocess.run(line, capture_output=True, text=True, timeout=TIMEOUT_S)
        assert done.returncode == 0, done.stderr
        return done.stdout.splitlines()


def write_transactions(topic):
    """Interleaves short transactions with two long ones. The aborted one spans a whole segment."""
    short, long = Producer(topic, "short"), Producer(topic, "long")
    for batch_count, commits in ((60, False), (20, True)):
        for index in range(batch_count):
            long.send()
            short.send()
            if index % 4 == 3:
                short.end(commits=index % 8 == 3)
        long.end(commits)
    # Initialization waits for the previous transaction's markers.
    Producer(topic, "short"), Producer(topic, "long")


def _difference(wanted, found):
    """Describes the first difference of two lists. Returns `None` if there is none."""
    for one, other in zip(wanted, found):
        if one != other:
            return f"expected {str(one)[:60]}, found {str(other)[:60]}"
    return None if len(wanted) == len(found) else f"expected {len(wanted)} items, found {len(found)}"
