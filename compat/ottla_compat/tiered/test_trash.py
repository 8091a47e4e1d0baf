"""A tiered topic is deleted with Kafka's tool while a Java and a librdkafka group run, and is restored."""

import contextlib
import json
import subprocess
import threading

import pytest

from ottla_compat.lib import broker, clients, cluster, javatools, paths, wire
from ottla_compat.tiered.bucket import Bucket
from ottla_compat.tiered.topic import TIERED, TIMEOUT_S, Topic

pytestmark = [pytest.mark.full, pytest.mark.ottla_only]

CONFIGS = {
    "ottla.trash.retention.ms": "86400000",
    "auto.create.topics.enable": "false",
    "offsets.topic.num.partitions": "3",
}
# A consumer that finds no committed offset reads all records again.
SETTINGS = ["auto.offset.reset=earliest", "auto.commit.interval.ms=200", "metadata.max.age.ms=500"]
# Unlike kcat, this consumer outlives the errors of a deleted topic.
LIBRDKAFKA_CONSUMER = """
import sys
from confluent_kafka import Consumer

settings = dict(setting.split("=") for setting in sys.argv[1:])
consumer = Consumer({**settings, "topic.metadata.refresh.interval.ms": 500})
consumer.subscribe(["orders"])
while True:
    record = consumer.poll(1)
    if record is not None and not record.error():
        print(f"Offset:{record.offset()}")
"""
# The committed offset of a group without members. Its record is only in the bucket.
IDLE_OFFSET = 100


def java_consumer(address, group):
    line = [*javatools.jvm(), "org.apache.kafka.tools.consumer.ConsoleConsumer"]
    line += ["--bootstrap-server", address, "--topic", "orders", "--group", group]
    line += ["--formatter-property", "print.offset=true", "--formatter-property", "print.value=false"]
    return line + [word for setting in SETTINGS for word in ("--command-property", setting)]


def librdkafka_consumer(address, group):
    settings = [f"bootstrap.servers={address}", f"group.id={group}", *SETTINGS]
    return [clients.python(), "-u", "-c", LIBRDKAFKA_CONSUMER, *settings]


@contextlib.contextmanager
def consuming(line):
    """Runs a consumer. Yields the list to which the offsets that it prints are appended."""
    offsets = []
    with subprocess.Popen(line, stdout=subprocess.PIPE, text=True) as process:

        def read():
            for output in process.stdout:
                if output.startswith("Offset:"):
                    offsets.append(int(output.removeprefix("Offset:")))

        reader = threading.Thread(target=read)
        reader.start()
        try:
            yield offsets
        finally:
            process.kill()
            reader.join()


def committed_offset(topic, group):
    topics = [{"Name": topic.name, "PartitionIndexes": [0]}]
    response = topic.request("OffsetFetch", 5, GroupId=group, Topics=topics)
    return next((it["Partitions"][0]["CommittedOffset"] for it in response["Topics"]), -1)


def ottla(node, *arguments):
    """Runs a command that must succeed. Returns its JSON."""
    line = [paths.ottla_binary(), *arguments, "-b", node.address, "--json"]
    done = subprocess.run(line, capture_output=True, text=True, timeout=TIMEOUT_S)
    assert done.returncode == 0, done.stdout + done.stderr
    return json.loads(done.stdout)


def delete(tools, node):
    arguments = ["--bootstrap-server", node.address, "--delete", "--topic", "orders"]
    done = tools.call("org.apache.kafka.tools.TopicCommand", *arguments)
    assert done["exit"] == 0, done
    wait("the topic is in the trash", lambda: ottla(node, "trash", "list"))


def wait(description, probe):
    assert cluster.wait(probe, TIMEOUT_S) is not None, f"timed out waiting until {description}"


@pytest.fixture
def bucket(work_dir):
    return Bucket(work_dir)


@pytest.fixture
def node(work_dir, bucket):
    node = broker.Broker("ottla", work_dir, broker.free_port(), bucket.configs("ottla") | CONFIGS).start()
    yield node
    node.kill()


def test_groups_continue_in_a_restored_tiered_topic(node, bucket, tools, checks):
    topic = Topic(node.address, "orders")
    assert topic.create(TIERED)[0] == wire.NONE
    topic.fill()
    assert topic.wait_until_tiered(0) is not None
    groups = ["java", "librdkafka"]
    offsets = [{"Name": topic.name, "Partitions": [{"PartitionIndex": 0, "CommittedOffset": IDLE_OFFSET}]}]
    topic.retry("FindCoordinator", 2, Key="idle", KeyType=0)
    topic.retry(
        "OffsetCommit",
        7,
        lambda response: response["Topics"][0]["Partitions"][0],
        GroupId="idle",
        GenerationIdOrMemberEpoch=-1,
        Topics=offsets,
    )

    def have_committed_all():
        return all(committed_offset(topic, group) == len(topic.records) for group in groups)

    with (
        consuming(java_consumer(node.address, "java")) as read_by_java,
        consuming(librdkafka_consumer(node.address, "librdkafka")) as read_by_librdkafka,
    ):
        wait("the groups have committed all records", have_committed_all)
        objects = bucket.objects("orders")
        delete(tools, node)

        assert [committed_offset(topic, group) for group in groups] == [-1, -1]
        assert ottla(node, "remote", "list") == []

        restored = ottla(node, "trash", "restore", "orders")
        assert restored["partitions"] == [
            {"partition": 0, "start_offset": 0, "end_offset": len(topic.records)}
        ]
        wait("the offsets are back", have_committed_all)

        topic.append()
        wait("the groups have committed the new records", have_committed_all)
        expected = list(range(len(topic.records)))
        wait(
            "all records are printed",
            lambda: min(len(read_by_java), len(read_by_librdkafka)) >= len(expected),
        )
        assert read_by_java == expected
        assert read_by_librdkafka == expected

    # A running consumer may have kept its position, but a new one has only the committed offset.
    with consuming(librdkafka_consumer(node.address, "idle")) as read_by_idle:
        wait("the idle group has read all records", lambda: expected[-1] in read_by_idle)
        assert read_by_idle == expected[IDLE_OFFSET:]

    assert set(objects) <= set(bucket.objects("orders"))
    topic.check(checks, "after the restore")

    delete(tools, node)
    ottla(node, "trash", "empty", "--all", "--yes")
    wait("the objects are gone", lambda: not bucket.objects("orders"))
