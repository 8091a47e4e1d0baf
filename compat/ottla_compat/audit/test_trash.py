"""A transaction of librdkafka that spans a deletion and the restore from the trash."""

import subprocess

import pytest

from ottla_compat.console.node import TIMEOUT_S, Node
from ottla_compat.lib import clients

pytestmark = pytest.mark.ottla_only

APPLICATION = """
import sys
from confluent_kafka import Consumer, KafkaException, Producer, TopicPartition

def begin():
    producer = Producer({"bootstrap.servers": sys.argv[1], "transactional.id": "transfers"})
    producer.init_transactions(60)
    producer.begin_transaction()
    return producer

producer = begin()
producer.produce("orders", "debit")
producer.produce("ledger", "credit")
assert producer.flush(60) == 0
print("written", flush=True)

sys.stdin.readline()
try:
    producer.commit_transaction(60)
    print("committed")
except KafkaException:
    print("rejected")

successor = begin()
for topic in ("orders", "ledger"):
    successor.produce(topic, "next")
successor.commit_transaction(60)

for topic in ("orders", "ledger"):
    consumer = Consumer({"bootstrap.servers": sys.argv[1], "group.id": "reader"})
    consumer.assign([TopicPartition(topic, 0, 0)])
    print(topic, consumer.poll(60).value().decode())
    consumer.close()
"""


@pytest.mark.compat
def test_producer_cannot_commit_only_the_rest_of_its_transaction(work_dir):
    with Node(work_dir, {"ottla.trash.retention.ms": "3600000"}) as node:
        node.create_topic("orders")
        node.create_topic("ledger")
        command = [clients.python(), "-c", APPLICATION, node.address]
        with subprocess.Popen(
            command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
        ) as application:
            assert application.stdout.readline() == "written\n"

            node.run("topic", "delete", "orders", "--yes")
            command = node.command("trash", "restore", "orders")
            restore = subprocess.run(command, capture_output=True, text=True, timeout=TIMEOUT_S)
            printed, _ = application.communicate("\n", timeout=5 * TIMEOUT_S)

        assert restore.returncode == 1
        assert "aborted 1 open transaction" in restore.stdout + restore.stderr
        assert printed.splitlines() == ["rejected", "orders next", "ledger next"]
