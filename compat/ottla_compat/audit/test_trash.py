"""A transaction of librdkafka that spans a deletion and the restore from the trash."""

import subprocess

import confluent_kafka
import pytest

from ottla_compat.console.node import TIMEOUT_S, Node

pytestmark = pytest.mark.ottla_only


def transactional_producer(node):
    producer = confluent_kafka.Producer({"bootstrap.servers": node.address, "transactional.id": "transfers"})
    producer.init_transactions(TIMEOUT_S)
    producer.begin_transaction()
    return producer


@pytest.mark.compat
def test_producer_cannot_commit_only_the_rest_of_its_transaction(work_dir):
    with Node(work_dir, {"ottla.trash.retention.ms": "3600000"}) as node:
        node.create_topic("orders")
        producer = transactional_producer(node)
        producer.produce("orders", "debit")
        assert producer.flush(TIMEOUT_S) == 0

        node.run("topic", "delete", "orders", "--yes")
        command = node.command("trash", "restore", "orders")
        restore = subprocess.run(command, capture_output=True, text=True, timeout=TIMEOUT_S)
        assert restore.returncode == 1
        assert "aborted 1 open transaction" in restore.stdout + restore.stderr

        with pytest.raises(confluent_kafka.KafkaException):
            producer.produce("orders", "credit")
            producer.commit_transaction(TIMEOUT_S)

        # The coordinator can still end that transaction, so the next instance of the application starts.
        successor = transactional_producer(node)
        successor.produce("orders", "next")
        successor.commit_transaction(TIMEOUT_S)

        settings = {"bootstrap.servers": node.address, "group.id": "reader"}
        consumer = confluent_kafka.Consumer(settings)
        consumer.assign([confluent_kafka.TopicPartition("orders", 0, 0)])
        assert consumer.poll(TIMEOUT_S).value() == b"next"
        consumer.close()
