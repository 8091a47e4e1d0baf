"""The same requests about tiered topics get the responses that were recorded from Apache Kafka."""

import os
import time

import pytest

from ottla_compat.lib import broker, cluster, recording, wire
from ottla_compat.tiered.bucket import Bucket
from ottla_compat.tiered.topic import MAX_TIMESTAMP, TIERED, Topic

EXPECTED = os.path.join(os.path.dirname(__file__), "expected.json")
# The time in which Apache Kafka's periodic tasks reach the next state, with a wide margin.
RECORDING_DELAY_S = 8

INVALID_TOPICS = {
    "compacted": {"cleanup.policy": "compact"},
    "compacted and deleted": {"cleanup.policy": "compact,delete"},
    "local time above total": {"retention.ms": "1000", "local.retention.ms": "2000"},
    "local time unlimited": {"retention.ms": "1000", "local.retention.ms": "-1"},
    "local size above total": {"retention.bytes": "1000", "local.retention.bytes": "2000"},
    "local size unlimited": {"retention.bytes": "1000", "local.retention.bytes": "-1"},
    "copy disabled with a local size": {"remote.log.copy.disable": "true", "retention.bytes": "1000"},
}
INVALID_CHANGES = {
    "compact": {"cleanup.policy": "compact"},
    "disable without deletion": {"remote.storage.enable": "false"},
    "disable the copy with a local size": {"remote.log.copy.disable": "true"},
    "disable the copy with a local time": {
        "remote.log.copy.disable": "true",
        "local.retention.bytes": None,
        "local.retention.ms": "1000000",
    },
}
# The values in which Ottla differs from a recorded state, because Apache Kafka 4.3.1 is wrong.
DIFFERENCES = {
    # Kafka searches only the local tier.
    "largest timestamp in the remote tier": {"ListOffsets -3": "error 0, offset 19, epoch 0"},
    # Kafka deletes the local segment at 4080, whose earlier copy is gone, without copying it again.
    "enabled again": {
        "remote segments": [4080, 5100],
        "ListOffsets -2": "error 0, offset 4080, epoch 0",
        "ListOffsets of time 0": 4080,
    },
    # Kafka returns the end of a segment that it has deleted.
    "after DeleteRecords in the local tier": {"ListOffsets -5": "error 0, offset -1, epoch -1"},
}
# Ottla begins a new leader epoch when tiered storage is enabled again, at offset 5720
# (docs/design/recovery.md#evidence). These are the recorded offsets from there on, with that epoch.
NEW_EPOCH = {
    "enabled again": {-6: 6120, -5: 6119, -4: 6120, -3: 6759, -1: 6760},
    "after DeleteRecords in the local tier": {-6: 6730, -4: 6730, -3: 6759, -2: 6730, -1: 6760},
}


class Script:
    def __init__(self, checks, bucket, expected, is_recording):
        self.checks, self.bucket, self.expected, self.is_recording = checks, bucket, expected, is_recording

    def result(self, name, found):
        if self.is_recording:
            self.expected[name] = found
        self.checks.expect(name, found == self.expected[name], f"{found}, but expected {self.expected[name]}")

    def state(self, name, topic):
        """Waits for the recorded state of a topic, and checks that it lasts."""
        if not self.is_recording:
            cluster.wait(lambda: self._observe(topic) == self.expected[name], 30)
        time.sleep(RECORDING_DELAY_S if self.is_recording else 1)
        self.result(name, self._observe(topic))

    def _observe(self, topic):
        state = {"remote segments": self.bucket.start_offsets(topic.name)}
        for timestamp in range(-6, 0):
            found = topic.list_offset(timestamp)
            state[f"ListOffsets {timestamp}"] = (
                "error {ErrorCode}, offset {Offset}, epoch {LeaderEpoch}".format(**found)
            )
        state["ListOffsets of time 0"] = topic.offset(0)
        for offset in (0, 1500):
            found = topic.fetch(offset)
            first = next((header["base_offset"] for header, _ in wire.batches(found["Records"] or b"")), None)
            state[f"Fetch {offset}"] = (
                f"error {found['ErrorCode']}, start {found['LogStartOffset']}, first {first}"
            )
        directories = topic.request("DescribeLogDirs", 4, Topics=[{"Topic": topic.name, "Partitions": [0]}])
        state["DescribeLogDirs"] = directories["Results"][0]["Topics"][0]["Partitions"][0]["PartitionSize"]
        return state


def life_cycle(script, topic):
    script.result("create", topic.create(TIERED))
    topic.fill(0.5)
    script.state("nothing copied", topic)
    topic.fill(4)
    script.state("four segments copied", topic)
    for name, configs in INVALID_CHANGES.items():
        script.result(f"alter: {name}", topic.alter(configs))
    script.result("DeleteRecords beyond the end", topic.delete_records(10_000))
    script.result("DeleteRecords in the remote tier", topic.delete_records(1500))
    script.state("after DeleteRecords", topic)

    read_only = {"remote.log.copy.disable": "true", "local.retention.bytes": None}
    script.result("disable the copy", topic.alter(read_only))
    time.sleep(1)
    topic.fill(1)
    script.state("copy disabled", topic)
    script.result("enable the copy", topic.alter({"remote.log.copy.disable": "false"}))
    script.state("copy enabled again", topic)
    disabled = {"remote.storage.enable": "false", "remote.log.delete.on.disable": "true"}
    script.result("disable with deletion", topic.alter(disabled))
    script.state("disabled with deletion", topic)
    script.result("enable again", topic.alter(TIERED))
    topic.fill(1)
    script.state("enabled again", topic)
    script.result("DeleteRecords in the local tier", topic.delete_records(topic.records[-30].offset))
    script.state("after DeleteRecords in the local tier", topic)


@pytest.mark.full
def test_responses_match_kafka(checks, options, work_dir):
    bucket, port = Bucket(work_dir), options.port or broker.free_port()
    with (
        recording.expected_results(EXPECTED, options.record) as expected,
        broker.Broker(options.kind, work_dir, port, bucket.configs(options.kind)) as node,
    ):
        if options.kind == "ottla":
            expected = expected | {name: expected[name] | values for name, values in DIFFERENCES.items()}
            for name, offsets in NEW_EPOCH.items():
                for timestamp, offset in offsets.items():
                    expected[name][f"ListOffsets {timestamp}"] = f"error 0, offset {offset}, epoch 1"
        script = Script(checks, bucket, expected, options.record)
        for index, (name, configs) in enumerate(INVALID_TOPICS.items()):
            script.result(f"create: {name}", Topic(node.address, f"invalid{index}").create(TIERED | configs))

        topic = Topic(node.address, "local")
        topic.create({"segment.bytes": TIERED["segment.bytes"]})
        topic.append(timestamp=int(time.time() * 1000) + 1_800_000)
        for _ in range(120):
            topic.append(timestamp=int(time.time() * 1000))
        topic.append(timestamp=int(time.time() * 1000) + 60_000)
        script.state("not tiered", topic)
        assert topic.offset(MAX_TIMESTAMP) < 20
        script.result("enable", topic.alter(TIERED))
        script.state("largest timestamp in the remote tier", topic)

        life_cycle(script, Topic(node.address, "tiered"))
