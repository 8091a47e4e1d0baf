"""Topics, records, transactions and group offsets that a scenario writes, and their expected state.

Every round of writes also changes what the previous round wrote, and each round is served by another program.
"""

import dataclasses
import itertools
import time

from ottla_compat.lib import messages, wire
from ottla_compat.zookeeper import client as wire_client
from ottla_compat.zookeeper.client import GROUP, TRANSACTION

EVENTS, LEDGER, COMPACTED, RECYCLED, GROWING = "events", "ledger", "compacted", "recycled", "growing"
# The topic of `surviving`, which checks its records.
LIVE = "live"
# The first has the old message format in its first round only, and the second for good.
UPGRADED, OLD_FORMAT = "upgraded-format", "old-format"
FORMAT_CONFIG = "message.format.version"
COMPACTION = {"cleanup.policy": "compact", "segment.ms": "1", "min.cleanable.dirty.ratio": "0.001"}
TOPIC_RESOURCE = 2
TRANSACTION_TIMEOUT_MS = 3_600_000


@dataclasses.dataclass
class Producer:
    id: int
    epoch: int
    transactional_id: str | None = None
    # The next sequence number of each partition.
    sequences: dict = dataclasses.field(default_factory=dict)


@dataclasses.dataclass
class Transaction:
    producer: Producer
    group: str
    offsets: dict
    state: str = "open"


@dataclasses.dataclass
class Partition:
    # `(offset, key, value, Transaction or None)` of each record.
    records: list = dataclasses.field(default_factory=list)
    start_offset: int = 0

    def expected(self, is_read_committed):
        found = []
        for offset, key, value, transaction in self.records:
            state = transaction.state if transaction and is_read_committed else "committed"
            if state == "open":
                break
            if state == "committed" and offset >= self.start_offset:
                found.append((offset, key, value))
        return self.start_offset, found


class Topics:
    def __init__(self):
        self.partitions, self.configs, self.offsets = {}, {}, {}
        self.open_transactions, self.producer_ids = [], []
        # The replicas, topic ID and highest leader epoch of each partition, once a broker has shown them.
        self.replicas, self.ids, self.epochs = {}, {}, {}
        self.deleted_ids = set()
        self.idempotent = self.last_batch = None

    def write(self, client, checks, number, has_old_formats):
        """Writes round `number`, counted from 0."""
        self._allocate_producer_ids(client, checks)
        self._change_topics(client, number, has_old_formats)
        self._write_records(client, checks, number)
        self._write_compacted(client, number)
        self._write_transactions(client, number)
        self._commit_offsets(client, number)

    def _allocate_producer_ids(self, client, checks):
        ids = [
            client.call(lambda: node.node_id, "InitProducerId", TransactionalId=None)["ProducerId"]
            for node in client.cluster.running
        ]
        is_new = len(set(ids)) == len(ids) and min(ids) > max(self.producer_ids, default=-1)
        checks.expect("producer IDs are above all earlier ones", is_new, (ids, self.producer_ids))
        self.producer_ids += ids
        self.idempotent = self.idempotent or Producer(ids[0], 0)

    def _change_topics(self, client, number, has_old_formats):
        if number == 0:
            self.create(client, EVENTS, 3, {"retention.ms": "-1"})
            self.create(client, LEDGER, 2, {"min.insync.replicas": "2"})
            self.create(client, COMPACTED, 1, COMPACTION)
            self.create(client, LIVE, 3)
            self.create(client, GROWING, 1, replicas=2)
            if has_old_formats:
                self.create(client, UPGRADED, 1, {FORMAT_CONFIG: "0.9.0"})
                self.create(client, OLD_FORMAT, 1, {FORMAT_CONFIG: "0.10.2"})
                self.append(client, UPGRADED, 0, [(b"key", b"magic 0")])
                self._alter(client, UPGRADED, {FORMAT_CONFIG: None})
        else:
            self.delete(client, RECYCLED)
            self.delete(client, f"temporary.{number - 1}")
            grown = {"Name": GROWING, "Count": number + 1, "Assignments": None}
            client.to_controller("CreatePartitions", Topics=[grown], TimeoutMs=90_000)
            self.partitions[GROWING, number] = Partition()
        # Partition 0 exists in every incarnation, and partition 1 only in every second.
        self.create(client, RECYCLED, 2 - number % 2, {"retention.bytes": str(10**9 + number)})
        self.create(client, f"temporary.{number}", 1, replicas=1)
        changes = {"max.message.bytes": str(500_000 + number), "flush.ms": None if number % 2 else "900000"}
        self._alter(client, EVENTS, changes)

    def create(self, client, name, count, configs=None, replicas=3):
        topic = {"Name": name, "NumPartitions": count, "ReplicationFactor": replicas}
        topic["Configs"] = [{"Name": key, "Value": value} for key, value in (configs or {}).items()]
        # With ZooKeeper, a deleted topic exists until all of its replicas are deleted.
        client.to_controller(
            "CreateTopics", [wire_client.TOPIC_ALREADY_EXISTS], Topics=[topic], timeoutMs=90_000
        )
        self.configs[name] = dict(configs or {})
        self.partitions |= {(name, index): Partition() for index in range(count)}

    def delete(self, client, name):
        client.to_controller("DeleteTopics", TopicNames=[name], TimeoutMs=90_000)
        del self.configs[name]
        self.deleted_ids.add(self.ids.pop(name, None))
        for known in (self.partitions, self.replicas, self.epochs):
            for key in [key for key in known if key[0] == name]:
                del known[key]

    def _alter(self, client, name, changes):
        alter_configs(client, client.any_node(), TOPIC_RESOURCE, name, changes)
        self.configs[name] = {key: value for key, value in (self.configs[name] | changes).items() if value}

    def append(self, client, topic, index, pairs, producer=None, transaction=None, timestamp=None):
        """Appends `(key, value)` pairs in one batch. Returns the batch and its base offset."""
        fields = {"timestamp": timestamp, "attributes": wire_client.TRANSACTIONAL if transaction else 0}
        if producer:
            sequence = producer.sequences.get((topic, index), 0)
            producer.sequences[topic, index] = sequence + len(pairs)
            fields |= {
                "producer_id": producer.id,
                "producer_epoch": producer.epoch,
                "base_sequence": sequence,
            }
        records = b"".join(wire.record(delta, value, key) for delta, (key, value) in enumerate(pairs))
        batch = wire.batch_of(records, len(pairs), **fields)
        offset = client.produce(topic, index, batch, producer and producer.transactional_id)
        written = [(offset + delta, *pair, transaction) for delta, pair in enumerate(pairs)]
        self.partitions[topic, index].records += written
        return batch, offset

    def _write_records(self, client, checks, number):
        if self.last_batch:
            batch, offset = self.last_batch
            checks.expect(
                "a batch that is sent again is a duplicate", client.produce(EVENTS, 0, batch) == offset
            )
        self.write_plain_records(client, f"round {number}")
        self.last_batch = self.append(client, EVENTS, 0, [(None, b"idempotent %d" % number)], self.idempotent)
        partition = self.partitions[EVENTS, 2]
        partition.start_offset += 2
        wanted = [{"Name": EVENTS, "Partitions": [{"PartitionIndex": 2, "Offset": partition.start_offset}]}]
        client.to_leader(EVENTS, 2, "DeleteRecords", Topics=wanted, TimeoutMs=90_000)

    def write_plain_records(self, client, label):
        """Appends to every partition that has a running replica."""
        running = {node.node_id for node in client.cluster.running}
        for topic, index in self.partitions:
            if topic not in (COMPACTED, LIVE) and running.intersection(
                self.replicas.get((topic, index), running)
            ):
                pairs = [(b"%d" % count, f"{label} {topic}-{index} {count}".encode()) for count in range(5)]
                self.append(client, topic, index, pairs)

    def _write_compacted(self, client, number):
        # Each batch starts a segment, because its timestamp is more than `segment.ms` after the previous one.
        clock = itertools.count(int(time.time() * 1000), 2)
        for version in range(3):
            pairs = [(b"key %d" % key, b"%d.%d" % (number, version)) for key in range(number, number + 4)]
            self.append(client, COMPACTED, 0, pairs, timestamp=next(clock))
        self.append(client, COMPACTED, 0, [(b"key %d" % number, None)], timestamp=next(clock))
        self.append(client, COMPACTED, 0, [(b"active %d" % number, b"")], timestamp=next(clock))
        partition = self.partitions[COMPACTED, 0]
        partition.records = sorted({record[1]: record for record in partition.records}.values())

    def _write_transactions(self, client, number):
        for transaction, is_commit in zip(self.open_transactions, (True, False)):
            self._end(client, transaction, is_commit)
        self._end(client, self._begin(client, "committing", number), True)
        self._end(client, self._begin(client, f"aborting-{number}", number), False)
        self.open_transactions = [self._begin(client, name, number) for name in ("open-a", "open-b")]

    def _begin(self, client, name, number):
        """Starts a transaction with records in two partitions, and an offset of the group `name`."""
        route, identity = (name, TRANSACTION), {"TransactionalId": name}
        response = client.to_coordinator(
            *route, "InitProducerId", TransactionTimeoutMs=TRANSACTION_TIMEOUT_MS, **identity
        )
        producer = Producer(response["ProducerId"], response["ProducerEpoch"], name)
        self.producer_ids.append(producer.id)
        identity |= {"ProducerId": producer.id, "ProducerEpoch": producer.epoch}
        transaction = Transaction(producer, name, {(LEDGER, 0): (number + 1, name)})
        added = identity | {"Topics": [{"Name": LEDGER, "Partitions": [0, 1]}]}
        client.to_coordinator(*route, "AddPartitionsToTxn", **{f"V3AndBelow{k}": v for k, v in added.items()})
        for index in (0, 1):
            self.append(
                client, LEDGER, index, [(None, f"{name} {number}".encode())] * 2, producer, transaction
            )
        client.to_coordinator(*route, "AddOffsetsToTxn", GroupId=name, **identity)
        topics = _offset_topics(transaction.offsets)
        client.to_coordinator(name, GROUP, "TxnOffsetCommit", GroupId=name, Topics=topics, **identity)
        self.offsets.setdefault(name, {})
        return transaction

    def _end(self, client, transaction, is_commit):
        producer, name = transaction.producer, transaction.producer.transactional_id
        identity = {"TransactionalId": name, "ProducerId": producer.id, "ProducerEpoch": producer.epoch}
        client.to_coordinator(name, TRANSACTION, "EndTxn", Committed=is_commit, **identity)
        transaction.state = "committed" if is_commit else "aborted"
        if is_commit:
            self.offsets[transaction.group] |= transaction.offsets

    def _commit_offsets(self, client, number):
        # The group "billing" keeps offsets of every round, each written by another program.
        for group, index in (("billing", number % 3), (f"temporary-{number}", 0)):
            offsets = {(EVENTS, index): (number + 3, f"round {number}")}
            client.to_coordinator(group, GROUP, "OffsetCommit", GroupId=group, Topics=_offset_topics(offsets))
            self.offsets[group] = self.offsets.get(group, {}) | offsets
        if number:
            group = f"temporary-{number - 1}"
            client.to_coordinator(group, GROUP, "DeleteGroups", GroupsNames=[group])
            self.offsets[group] = {}

    def problem_with_assignments(self, client):
        """Compares every broker's Metadata with the topics. Partitions that are new are remembered."""
        for node in client.cluster.running:
            found = client.partitions(node.node_id)
            shown = {key for key in found if not key[0].startswith("__")}
            if shown != set(self.partitions) or not found.keys() >= self.replicas.keys():
                return f"node {node.node_id} has the partitions {sorted(found)}"
            for key, partition in found.items():
                replicas, topic_id = partition["ReplicaNodes"], partition["TopicId"]
                if partition["LeaderId"] < 0 or sorted(partition["IsrNodes"]) != sorted(replicas):
                    return f"{key} is not in sync on node {node.node_id}: {partition}"
                if topic_id in self.deleted_ids:
                    return f"{key} has the ID of a deleted topic on node {node.node_id}"
                if self.replicas.setdefault(key, replicas) != replicas:
                    return f"{key} has the replicas {replicas}, not {self.replicas[key]}"
                # Below `inter.broker.protocol.version` 2.8, Kafka shows no topic ID.
                is_hidden = topic_id == messages.ZERO_UUID and node.kind == "kafka" and not has_ids(node)
                if not is_hidden and self.ids.setdefault(key[0], topic_id) != topic_id:
                    return f"{key} has the topic ID {topic_id.hex()}, not {self.ids[key[0]].hex()}"

    def problem_with_epochs(self, epochs):
        """Compares `{partition: leader epoch}` with the highest epochs so far, and remembers them."""
        lower = {key: (self.epochs[key], new) for key, new in epochs.items() if new < self.epochs.get(key, 0)}
        self.epochs |= {key: new for key, new in epochs.items() if key not in lower}
        return lower

    def problem_with_records(self, client, is_read_committed):
        """Reads every replica of every partition."""
        for key, partition in self.partitions.items():
            expected = partition.expected(is_read_committed)
            for node_id in self.replicas.get(key, ()) if key[0] != LIVE else ():
                found = client.read(node_id, *key, partition.start_offset, is_read_committed)
                if found != expected:
                    return f"{key} on node {node_id} has {found}, not {expected}"

    def problem_with_offsets(self, client):
        for group, expected in self.offsets.items():
            response = client.to_coordinator(group, GROUP, "OffsetFetch", GroupId=group, Topics=None)
            found = {
                (topic["Name"], it["PartitionIndex"]): (it["CommittedOffset"], it["Metadata"])
                for topic in response["Topics"]
                for it in topic["Partitions"]
                if it["CommittedOffset"] >= 0
            }
            if found != expected:
                return f"{group} has {found}, not {expected}"

    def problem_with_configs(self, client):
        for node, (name, expected) in itertools.product(client.cluster.running, self.configs.items()):
            found = dynamic_configs(client, node.node_id, TOPIC_RESOURCE, name)
            # Ottla has no `message.format.version`, and Kafka appends a suffix such as `-IV0`.
            if found | {FORMAT_CONFIG: None} != expected | {FORMAT_CONFIG: None}:
                return f"{name} has {found} on node {node.node_id}, not {expected}"


def has_ids(node):
    return node.configs.get("inter.broker.protocol.version", node.version) >= "2.8"


def alter_configs(client, node_id, resource_type, name, changes):
    """Sets dynamic configs, and deletes those that are `None`."""
    configs = [
        {"Name": key, "ConfigOperation": int(value is None), "Value": value} for key, value in changes.items()
    ]
    resource = {"ResourceType": resource_type, "ResourceName": name, "Configs": configs}
    client.call(lambda: node_id, "IncrementalAlterConfigs", Resources=[resource])


def dynamic_configs(client, node_id, resource_type, name, keys=None):
    """Returns the configs that are set on the resource itself. The value of a password is `None`."""
    resource = {"ResourceType": resource_type, "ResourceName": name, "ConfigurationKeys": keys}
    (result,) = client.send(node_id, "DescribeConfigs", Resources=[resource])["Results"]
    source = 1 if resource_type == TOPIC_RESOURCE else 2 if name else 3
    return {it["Name"]: it["Value"] for it in result["Configs"] if it["ConfigSource"] == source}


def _offset_topics(offsets):
    return [
        {
            "Name": topic,
            "Partitions": [{"PartitionIndex": index, "CommittedOffset": at, "CommittedMetadata": text}],
        }
        for (topic, index), (at, text) in offsets.items()
    ]
