"""A mixed load whose groups, producers, topics and connections keep changing, until its input ends.

Usage: churn_confluent.py BOOTSTRAP TOPIC COMPACTED_TOPIC. It prints the count of each operation as JSON. A
failed operation is retried or dropped, because nodes restart meanwhile.
"""

import collections
import contextlib
import itertools
import json
import os
import sys
import threading
import time

from confluent_kafka import Consumer, KafkaException, Producer
from confluent_kafka.admin import AdminClient, NewTopic

BOOTSTRAP, TOPIC, COMPACTED_TOPIC = sys.argv[1:]
COMMON = {"bootstrap.servers": BOOTSTRAP, "log_level": 0}
TIMEOUT_S = 20
counts, stopping = collections.Counter(), threading.Event()


def count_delivery(error, _):
    counts["produced"] += error is None


def produce(codec):
    """Writes 200 records a second to each topic, with a new producer every 20 seconds."""
    producer = Producer({**COMMON, "enable.idempotence": True, "compression.type": codec, "linger.ms": 50})
    for number in range(200):
        for key in range(20):
            value = os.urandom(250) * 4
            producer.produce(TOPIC, value, on_delivery=count_delivery)
            producer.produce(COMPACTED_TOPIC, value, key=f"{number % 50}-{key}", on_delivery=count_delivery)
        producer.poll(0)
        if stopping.wait(0.1):
            break
    producer.flush(TIMEOUT_S)


def consume(group, protocol, seconds, topic=TOPIC):
    configs = {"group.id": group, "group.protocol": protocol, "auto.commit.interval.ms": 500}
    with contextlib.closing(Consumer({**COMMON, **configs})) as consumer:
        consumer.subscribe([topic])
        end = time.monotonic() + seconds
        while time.monotonic() < end and not stopping.is_set():
            records = consumer.consume(500, 0.5)
            # Other threads add to the count meanwhile, so it is read only after the wait.
            counts["consumed"] += sum(not it.error() for it in records)
    counts["memberships"] += 1


def transact(number):
    producer = Producer({**COMMON, "transactional.id": f"churn-{number}"})
    producer.init_transactions(TIMEOUT_S)
    for end in (producer.commit_transaction, producer.abort_transaction):
        producer.begin_transaction()
        producer.produce(TOPIC, b"transactional")
        producer.flush(TIMEOUT_S)
        end(TIMEOUT_S)
        counts["transactions"] += 1
    stopping.wait(0.5)


def replace_topic(number):
    """Creates, uses and deletes a topic, and deletes those that a failure has left."""
    admin, name = AdminClient(COMMON), f"churn-{number}"
    left = [topic for topic in admin.list_topics(timeout=TIMEOUT_S).topics if topic.startswith("churn-")]
    for deletion in (admin.delete_topics(left) if left else {}).values():
        deletion.result()
    admin.create_topics([NewTopic(name, 6, 3)])[name].result()
    producer = Producer({**COMMON, "message.timeout.ms": 10_000})
    for partition in range(6):
        producer.produce(name, b"short-lived", partition=partition)
    producer.flush(TIMEOUT_S)
    consume(name, "consumer", 1, name)
    counts["topics"] += 1


def repeat(operation):
    for number in itertools.count():
        if stopping.is_set():
            return
        try:
            operation(number)
        except KafkaException:
            counts["failures"] += 1
            stopping.wait(0.5)


threads = [
    threading.Thread(target=repeat, args=[operation])
    for operation in (
        lambda number: produce(("none", "lz4", "zstd")[number % 3]),
        lambda _: consume("alone", "consumer", 300, COMPACTED_TOPIC),
        lambda _: consume("lasting-classic", "classic", 60),
        lambda _: consume("lasting-classic", "classic", 4),
        lambda _: consume("lasting-consumer", "consumer", 60),
        lambda _: consume("lasting-consumer", "consumer", 4),
        lambda number: consume(f"brief-{number}", ("classic", "consumer")[number % 2], 2),
        transact,
        replace_topic,
    )
]
for thread in threads:
    thread.start()
sys.stdin.read()
stopping.set()
for thread in threads:
    thread.join()
print(json.dumps(counts))
