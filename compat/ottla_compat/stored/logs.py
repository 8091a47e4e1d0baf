"""The state in the logs of partitions: records, producers, transactions and remote segments."""

import json
import pathlib
from typing import Any

from ottla_compat.combinations.sites import eventually
from ottla_compat.lib import wire
from ottla_compat.stored.kind import Kind, same

CODECS = ("none", "gzip", "snappy", "lz4", "zstd")
TRANSACTIONAL = 0x10
# With this config, each command that produces starts a new segment.
SHORT_SEGMENTS = "--config segment.ms=1"


class Records(Kind):
    """Records with every codec in several segments, a log start offset, and a topic that was replaced."""

    def write(self) -> Any:
        self.node.admin("topic create orders --partitions 1")
        self.node.admin("produce orders", ["of the deleted topic"])
        self.node.admin("topic delete orders --yes")

        eventually(lambda: bool(self.node.admin(f"topic create orders -p 2 {SHORT_SEGMENTS}")), True)
        for codec in CODECS:
            values = [f"{codec}-{number}:grüße {number}" for number in range(4)]
            self.node.admin(f"produce orders -z {codec} --key-separator : --header codec={codec}", values)
        self.node.admin("topic delete-records orders --before-offset 1 --yes")

        records = self.read()
        same(len(records), 4 * len(CODECS) - 2)
        return {"id": self.topic_id(), "records": records}

    def check(self, facts: Any) -> None:
        same(self.topic_id(), facts["id"])
        same(self.read(), facts["records"])

        self.node.admin("produce orders --partition 0", ["new"])
        end = max(offset for partition, offset, *_ in facts["records"] if partition == 0) + 1
        same(self.node.admin(f"consume orders --partition 0 --from {end}"), "new\n")

    def read(self) -> list[Any]:
        records = map(json.loads, self.node.admin("consume orders --json").splitlines())
        fields = ("partition", "offset", "timestamp", "key", "value", "headers")
        return sorted([record[field] for field in fields] for record in records)

    def topic_id(self) -> str:
        (topic,) = self.node.request("Metadata", 12, Topics=[{"Name": "orders"}])["Topics"]
        return str(topic["TopicId"].hex())


class Compaction(Kind):
    """A log that the cleaner has rewritten."""

    def write(self) -> None:
        configs = f"--config cleanup.policy=compact --config min.cleanable.dirty.ratio=0 {SHORT_SEGMENTS}"
        self.node.admin(f"topic create prices --partitions 1 {configs}")
        for lines in (["a:1", "b:2"], ["a:3"], ["c:4"]):
            self.node.admin("produce prices --key-separator :", lines)
        eventually(lambda: self.node.values("prices"), ["2", "3", "4"])

    def check(self, facts: None) -> None:
        same(self.node.admin("consume prices --format {offset}={value},"), "1=2,2=3,3=4,")

        for lines in (["b:5"], ["d:6"]):
            self.node.admin("produce prices --key-separator :", lines)
        eventually(lambda: self.node.values("prices"), ["3", "4", "5", "6"])


class Producers(Kind):
    """The sequence number of an idempotent producer, and the producer ids that are in use."""

    def write(self) -> int:
        self.node.admin("topic create payments --partitions 1")
        producer_id = self.new_id()
        same(self.send(producer_id), (0, 0))
        return producer_id

    def check(self, facts: int) -> None:
        same(self.send(facts), (0, 0))
        same(self.node.values("payments"), ["once"])
        assert self.new_id() > facts

    def new_id(self) -> int:
        def init() -> Any:
            return self.node.request("InitProducerId", 4, TransactionalId=None)

        eventually(lambda: init()["ErrorCode"], 0)
        return int(init()["ProducerId"])

    def send(self, producer_id: int) -> tuple[int, int]:
        """Sends the producer's first batch, and returns the error code and the offset."""
        fields = {"producer_id": producer_id, "producer_epoch": 0, "base_sequence": 0}
        batch = wire.batch([b"once"], timestamp=self.node.now_ms(), **fields)
        with wire.Connection(self.node.address) as connection:
            error, offset, *_ = wire.produce(connection, "payments", 0, batch)
        return error, offset


class Transactions(Kind):
    """A committed, an aborted and an open transaction, each with the name of its state as its id."""

    def write(self) -> Any:
        self.node.admin("topic create ledger --partitions 1")
        self.end(self.begin("committed"), is_committed=True)
        self.end(self.begin("aborted"), is_committed=False)
        return self.begin("open")

    def check(self, facts: Any) -> None:
        eventually(
            self.states, {"committed": "CompleteCommit", "aborted": "CompleteAbort", "open": "Ongoing"}
        )
        same(self.node.values("ledger"), ["committed"])

        self.end(facts, is_committed=True)
        eventually(lambda: self.node.values("ledger"), ["committed", "open"])

    def states(self) -> dict[str, str]:
        listed = self.node.request("ListTransactions", 0)["TransactionStates"]
        states = {it["TransactionalId"]: it["TransactionState"] for it in listed}
        return {name: states.get(name, "") for name in ("committed", "aborted", "open")}

    def begin(self, name: str) -> dict[str, Any]:
        """Writes the record `name` in a transaction. Returns the fields that identify its producer."""

        def init() -> Any:
            self.node.request("FindCoordinator", 2, Key=name, KeyType=1)
            return self.node.request("InitProducerId", 4, TransactionalId=name, TransactionTimeoutMs=900_000)

        eventually(lambda: init()["ErrorCode"], 0)
        response = init()
        producer_id = response["ProducerId"]
        epoch = response["ProducerEpoch"]

        fields = {"producer_id": producer_id, "producer_epoch": epoch, "base_sequence": 0}
        batch = wire.batch([name.encode()], attributes=TRANSACTIONAL, **fields)
        topics = [{"Name": "ledger", "PartitionData": [{"Index": 0, "Records": batch}]}]
        produced = self.node.request(
            "Produce", 12, TransactionalId=name, Acks=-1, TimeoutMs=30_000, TopicData=topics
        )
        same(produced["Responses"][0]["PartitionResponses"][0]["ErrorCode"], 0)
        return {"TransactionalId": name, "ProducerId": producer_id, "ProducerEpoch": epoch}

    def end(self, producer: dict[str, Any], is_committed: bool) -> None:
        same(self.node.request("EndTxn", 5, Committed=is_committed, **producer)["ErrorCode"], 0)


class RemoteSegments(Kind):
    """Records that are only in the bucket."""

    since = "26152741"
    VALUES = ["first", "second", "third"]

    def write(self) -> None:
        configs = f"--config remote.storage.enable=true --config local.retention.ms=1 {SHORT_SEGMENTS}"
        self.node.admin(f"topic create history --partitions 1 {configs}")
        for value in self.VALUES:
            self.node.admin("produce history", [value])
        eventually(lambda: self.local_start() >= 2, True)

    def check(self, facts: None) -> None:
        assert self.local_start() >= 2
        same(self.node.values("history"), self.VALUES)

    def local_start(self) -> int:
        return min(int(path.stem) for path in pathlib.Path(self.node.data, "history-0").glob("*.log"))
