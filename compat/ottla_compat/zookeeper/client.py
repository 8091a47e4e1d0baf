"""A wire-level client of a whole cluster, for every broker version from Kafka 2.4 on.

It needs no JVM, and keeps producer IDs, sequence numbers and open transactions under the caller's control.
"""

import struct
import time

from ottla_compat.lib import messages, wire

# Highest version to use. These are from before the transaction protocol of KIP-890 and topic IDs in requests.
VERSIONS = {
    "AddOffsetsToTxn": 1,
    "AddPartitionsToTxn": 1,
    "AlterClientQuotas": 0,
    "AlterUserScramCredentials": 0,
    "ConsumerGroupHeartbeat": 0,
    "CreateAcls": 1,
    "CreatePartitions": 1,
    "CreateTopics": 4,
    "DeleteAcls": 1,
    "DeleteGroups": 1,
    "DeleteRecords": 1,
    "DeleteTopics": 3,
    "DescribeAcls": 1,
    "DescribeClientQuotas": 0,
    "DescribeConfigs": 2,
    "DescribeQuorum": 0,
    "EndTxn": 1,
    "Fetch": 11,
    "FindCoordinator": 2,
    "IncrementalAlterConfigs": 0,
    "InitProducerId": 1,
    "Metadata": 10,
    "OffsetCommit": 7,
    "OffsetFetch": 5,
    "Produce": 7,
    "ShareGroupHeartbeat": 1,
    "TxnOffsetCommit": 2,
}
API_KEYS = {"Metadata": wire.METADATA, "AlterClientQuotas": 49}
# Errors of leader elections, of coordinators that are loading, and of a transaction that is completing.
RETRIABLE = {3, 5, 6, 7, 14, 15, 16, 19, 20, 41, 51}
TOPIC_ALREADY_EXISTS = 36
GROUP, TRANSACTION = 0, 1
TIMEOUT_S = 120
TRANSACTIONAL, CONTROL = 0x10, 0x20


class RequestFailed(Exception):
    pass


def error_codes(value):
    """Returns the set of all error codes in a response, at any depth."""
    if isinstance(value, list):
        return set().union(*map(error_codes, value))
    if not isinstance(value, dict):
        return set()
    codes = {code for name, code in value.items() if name.endswith("ErrorCode") and code}
    return codes | error_codes(list(value.values()))


class Client:
    """Sends requests to the running nodes of a `zookeeper_cluster.Cluster`, as the anonymous user."""

    def __init__(self, cluster):
        self.cluster, self.connections = cluster, {}

    def close(self):
        for connection, _ in self.connections.values():
            connection.close()
        self.connections.clear()

    def _connect(self, node_id):
        key = (node_id, self.cluster.nodes[node_id].pid)
        if key not in self.connections:
            connection = messages.Connection(self.cluster.nodes[node_id].address, timeout=TIMEOUT_S)
            apis = connection.request("ApiVersions", 0)["ApiKeys"]
            self.connections[key] = connection, {api["ApiKey"]: api["MaxVersion"] for api in apis}
        return self.connections[key]

    def any_node(self):
        return self.cluster.running[0].node_id

    def supports(self, api):
        return API_KEYS[api] in self._connect(self.any_node())[1]

    def send(self, node_id, api, **fields):
        """Sends one request to a node. Returns the response, whatever its errors."""
        connection, versions = self._connect(node_id)
        version = min(VERSIONS[api], versions.get(API_KEYS.get(api), VERSIONS[api]))
        try:
            return connection.request(api, version, **fields)
        except (OSError, wire.Closed):
            self.close()
            raise

    def call(self, route, api, also_retry=(), **fields):
        """Sends a request to the node that `route()` returns until it has no error. Returns the response.

        Raises `RequestFailed` for an error that is not retriable, and after `TIMEOUT_S`.
        """
        deadline = time.monotonic() + TIMEOUT_S
        while True:
            node_id = route()
            response = self.send(node_id, api, **fields) if node_id >= 0 else {"ErrorCode": 5}
            errors = error_codes(response)
            if not errors:
                return response
            if errors - RETRIABLE - set(also_retry) or time.monotonic() > deadline:
                raise RequestFailed(f"{api} to node {node_id}: {str(response)[:600]}")
            time.sleep(0.1)

    def metadata(self, node_id=None, topics=None):
        topics = topics and [{"Name": name} for name in topics]
        node_id = self.any_node() if node_id is None else node_id
        return self.send(node_id, "Metadata", Topics=topics, AllowAutoTopicCreation=False)

    def partitions(self, node_id=None):
        """Returns `{(topic, index): partition}` of a node's Metadata, each with its `TopicId`."""
        return {
            (topic["Name"], partition["PartitionIndex"]): partition
            | {"TopicId": topic.get("TopicId", messages.ZERO_UUID)}
            for topic in self.metadata(node_id)["Topics"]
            for partition in topic["Partitions"]
        }

    def to_controller(self, api, also_retry=(), **fields):
        return self.call(lambda: self.metadata(topics=[])["ControllerId"], api, also_retry, **fields)

    def to_leader(self, topic, index, api, **fields):
        def leader():
            partitions = self.metadata(topics=[topic])["Topics"][0]["Partitions"]
            return next((it["LeaderId"] for it in partitions if it["PartitionIndex"] == index), -1)

        return self.call(leader, api, **fields)

    def coordinator(self, key, key_type=GROUP):
        return self.call(self.any_node, "FindCoordinator", Key=key, KeyType=key_type)["NodeId"]

    def to_coordinator(self, key, key_type, api, **fields):
        return self.call(lambda: self.coordinator(key, key_type), api, **fields)

    def produce(self, topic, index, batch, transactional_id=None):
        """Appends a batch with acks=all. Returns its base offset."""
        data = [{"Name": topic, "PartitionData": [{"Index": index, "Records": batch}]}]
        fields = {"TransactionalId": transactional_id, "Acks": -1, "TimeoutMs": 90_000, "TopicData": data}
        response = self.to_leader(topic, index, "Produce", **fields)
        return response["Responses"][0]["PartitionResponses"][0]["BaseOffset"]

    def read(self, node_id, topic, index, offset, is_read_committed):
        """Returns `(log start offset, [(offset, key, value)])` of one replica, or the error code."""
        records, aborted = [], []
        while True:
            wanted = {"Partition": index, "FetchOffset": offset, "PartitionMaxBytes": 1 << 20}
            response = self.send(
                node_id,
                "Fetch",
                IsolationLevel=int(is_read_committed),
                Topics=[{"Topic": topic, "Partitions": [wanted]}],
            )
            if errors := error_codes(response):
                return min(errors)
            (partition,) = response["Responses"][0]["Partitions"]
            aborted = [(it["ProducerId"], it["FirstOffset"]) for it in partition["AbortedTransactions"] or ()]
            found, next_offset = _visible_records(partition["Records"] or b"", aborted)
            records += [record for record in found if record[0] >= offset]
            if next_offset <= offset:
                return partition["LogStartOffset"], records
            offset = next_offset


def _visible_records(data, aborted):
    """Returns the records of a fetch without markers and `aborted` transactions, and the next offset."""
    records, at, next_offset = [], 0, 0
    while at + 17 <= len(data):
        offset, length, _, magic = struct.unpack_from(">qiib", data, at)
        entry, at = data[at : at + 12 + length], at + 12 + length
        if at > len(data):
            break
        if magic < 2:
            reader = wire.Reader(entry[18 + 8 * magic :])
            records.append((offset, reader.bytes(), reader.bytes()))
            next_offset = offset + 1
            continue
        ((header, body),) = wire.batches(entry)
        next_offset = offset + header["last_offset_delta"] + 1
        current = [it for it in aborted if it[0] == header["producer_id"] and it[1] <= offset]
        if header["attributes"] & CONTROL:
            aborted = [it for it in aborted if it not in current]
        elif not (current and header["attributes"] & TRANSACTIONAL):
            records += wire.records(header, body)
    return records, next_offset
