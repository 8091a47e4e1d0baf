"""The scenario of `test_queues.py` with confluent-kafka. Its last steps wait for the end of the input.

queue_client.py BROKERS NAME RECORDS KEYS COUNTER_END
"""

import concurrent.futures
import os
import sys
import threading
import time
import traceback

from confluent_kafka import AcknowledgeType, Consumer, Producer, ShareConsumer, TopicPartition

BROKERS, NAME = sys.argv[1:3]
RECORDS, KEYS, COUNTER_END = map(int, sys.argv[3:])
CONFIG = {"bootstrap.servers": BROKERS}
was_killed, printing, accepted = threading.Event(), threading.Lock(), set()


def now():
    return int(time.time() * 1000)


def event(*words):
    with printing:
        print(*words, flush=True)


def send(producer, topic, value, key=None, headers=None):
    """Returns the error, or `None`."""
    errors = []
    headers = {name: str(number) for name, number in (headers or {}).items()}
    producer.produce(
        f"{NAME}.{topic}", str(value), key, headers=headers, on_delivery=lambda error, _: errors.append(error)
    )
    producer.flush()
    return errors[0]


def reader(topic):
    consumer = Consumer(CONFIG | {"group.id": "unused", "enable.auto.commit": False, "fetch.wait.max.ms": 50})
    consumer.assign([TopicPartition(f"{NAME}.{topic}", 0, 0)])
    return consumer


def produce():
    producer = Producer(CONFIG | {"enable.idempotence": True, "linger.ms": 0})
    event("malformed", send(producer, "later", "x", headers={"ottla-delay-ms": "soon"}).name())
    for number in range(RECORDS):
        if number == RECORDS - 20:
            was_killed.wait()
        due = now() + number * 37 % 100 * (20 if was_killed.is_set() else 90)
        assert not send(producer, "later", number, headers={"ottla-deliver-at": due})
        event("sent", number, due)
        expiry = now() + (-1000 if number % 10 == 9 else 3_600_000)
        assert not send(producer, "tasks", number, str(number % KEYS), {"ottla-expires-at": expiry})


def receive():
    consumer, count, end = reader("due"), 0, None
    # It goes on for a moment, in case a record arrives again.
    while end is None or time.monotonic() < end:
        for message in consumer.consume(1, 0.1):
            if not message.error():
                event("received", message.value().decode(), now())
                count += 1
        end = end or (time.monotonic() + 1 if count >= RECORDS else None)


def work():
    config = {"group.id": NAME, "share.acknowledgement.mode": "explicit", "max.poll.records": 5}
    consumer = ShareConsumer(CONFIG | config)
    consumer.subscribe([f"{NAME}.tasks"])
    while len(accepted) < RECORDS - RECORDS // 10:
        for message in consumer.poll(0.2):
            if message.error():
                continue
            number, count = int(message.value()), message.delivery_count()
            event("task", number, count, now())
            if number % 20 == 0 and count == 1:
                consumer.acknowledge(message, AcknowledgeType.RELEASE)
            else:
                consumer.acknowledge(message, AcknowledgeType.ACCEPT)
                accepted.add(number)
        consumer.commit_sync()
    consumer.close()


def increment(header):
    producer = Producer(CONFIG | {"enable.idempotence": True, "linger.ms": 0})
    consumer, counts = reader("counter"), []

    def read():
        counts.extend(int(it.value()) for it in consumer.consume(100, 0.02) if not it.error())

    while len(counts) < COUNTER_END:
        if len(counts) >= COUNTER_END - 10:
            was_killed.wait()
        # The topic has only these records, so their number is the position.
        error = send(producer, "counter", len(counts) + 1, "counter", {header: len(counts)})
        assert not error or error.name() == "INVALID_RECORD", error
        event("lost" if error else "won", len(counts) + 1)
        read()
    return counts


def run(task, *arguments):
    try:
        return task(*arguments)
    except BaseException:
        traceback.print_exc()
        os._exit(1)


with concurrent.futures.ThreadPoolExecutor(8) as threads:
    for task in (produce, receive, work, work):
        threads.submit(run, task)
    writers = [
        threads.submit(run, increment, it) for it in ("ottla-expected-offset", "ottla-key-unchanged-since")
    ]
    sys.stdin.read()
    was_killed.set()
    for count in writers[0].result():
        event("counter", count)
