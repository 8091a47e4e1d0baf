"""Workload client for confluent-kafka (librdkafka). Prints its history in the format of `lib/anomalies.py`.

  history_confluent.py BROKERS TOPIC PARTITIONS NAME plain|transactional

It sends, polls and commits offsets until its standard input is closed.
"""

import itertools
import os
import random
import select
import sys
import threading
import time
import urllib.parse

from confluent_kafka import Consumer, KafkaException, Producer, TopicPartition

from ottla_compat.lib import anomalies

BROKERS, TOPIC, PARTITIONS, NAME, ROLE = sys.argv[1:]
PARTITIONS = range(int(PARTITIONS))
IS_TRANSACTIONAL = ROLE == "transactional"
POLL_S, PAUSE_S, TIMEOUT_S, STUCK_S = 0.1, 0.4, 10, 20
CLIENT_CONFIGS = {
    "bootstrap.servers": BROKERS,
    "socket.timeout.ms": 5000,
    "reconnect.backoff.max.ms": 1000,
    "log_level": 3,
}


def log_event(*event):
    """Prints one event with a single write, so that a restart cannot leave a partial line."""
    os.write(sys.stdout.fileno(), " ".join(map(str, [time.monotonic_ns(), *event])).encode() + b"\n")


def restart_when_stuck(stepped):
    """Restarts this process if it makes no progress.

    librdkafka can wait forever for a coordinator that is gone, regardless of the timeout (librdkafka issues
    5456 and 5511). And if a new consumer's first Metadata request is lost, it joins its group only at the
    periodic refresh, five minutes later; this happens with Apache Kafka too.
    """
    while stepped.wait(STUCK_S):
        stepped.clear()
    os.execv(sys.executable, [sys.executable, *sys.argv])


class Client:
    def __init__(self):
        isolation = "read_committed" if IS_TRANSACTIONAL else "read_uncommitted"
        log_event("client", ROLE, isolation)
        self.numbers, self.producer, self.generation, self.next_offsets = itertools.count(), None, None, {}
        self.consumer = Consumer(
            {
                **CLIENT_CONFIGS,
                "client.id": "member",
                "group.id": ROLE,
                "isolation.level": isolation,
                "enable.auto.commit": False,
                "auto.offset.reset": "earliest",
                "check.crcs": True,
                "session.timeout.ms": 6000,
                "heartbeat.interval.ms": 1000,
                "max.poll.interval.ms": 15000,
            }
        )
        self.consumer.subscribe(
            [TOPIC], on_assign=self.assigned, on_revoke=lambda *_: self.next_offsets.clear()
        )

    def assigned(self, consumer, _partitions):
        log_event("assigned")
        # Read the group metadata now. Later it may have no member ID, and the broker accepts every
        # transactional offset commit without one.
        self.generation = consumer.consumer_group_metadata()

    def step(self):
        if self.producer is None:
            self.start_producer()
        if IS_TRANSACTIONAL:
            self.transact()
        else:
            self.send()
            self.offer(self.poll())
        log_event("fetch")
        for fetched in self.consumer.committed(
            [TopicPartition(TOPIC, partition) for partition in PARTITIONS], TIMEOUT_S
        ):
            if not fetched.error:
                log_event("fetched", fetched.partition, max(fetched.offset, -1))

    def start_producer(self):
        more = {"transactional.id": NAME, "transaction.timeout.ms": 10000} if IS_TRANSACTIONAL else {}
        self.producer = Producer({**CLIENT_CONFIGS, "enable.idempotence": True, **more})
        if IS_TRANSACTIONAL:
            self.producer.init_transactions(TIMEOUT_S)

    def transact(self):
        log_event("begin")
        self.producer.begin_transaction()
        self.send()
        self.offer(self.poll())
        began = time.monotonic_ns()
        if random.randrange(4) == 0:
            self.producer.abort_transaction(TIMEOUT_S)
        else:
            log_event("commit")
            self.producer.commit_transaction(TIMEOUT_S)
            log_event("committed")
        # Without an epoch bump, the broker cannot distinguish a delayed duplicate of this EndTxn from the end
        # of the next transaction (KAFKA-17754).
        if time.monotonic_ns() - began > anomalies.RESENT_AFTER_NS:
            self.producer = None

    def send(self):
        def delivered(error, message):
            if not error and message.offset() is not None and message.offset() >= 0:
                log_event("acked", message.partition(), message.offset(), message.value().decode())

        for _ in range(random.randint(1, 4)):
            partition, value = (
                random.choice(PARTITIONS),
                f"{NAME}-{next(self.numbers)}-{random.getrandbits(64):x}",
            )
            log_event("send", partition, value)
            self.producer.produce(TOPIC, value, partition=partition, on_delivery=delivered)
        self.producer.flush()

    def poll(self):
        """Polls records. Returns the next offset of each partition that had any."""
        self.next_offsets.clear()
        deadline = time.monotonic() + POLL_S
        while (message := self.consumer.poll(max(0, deadline - time.monotonic()))) is not None:
            if message.error():
                print(message.error(), file=sys.stderr)
                continue
            log_event(
                "polled", message.partition(), message.offset(), urllib.parse.quote(message.value() or "?")
            )
            self.next_offsets[message.partition()] = message.offset() + 1
        return [TopicPartition(TOPIC, *position) for position in self.next_offsets.items()]

    def offer(self, offsets):
        if not offsets:
            return
        for item in offsets:
            log_event("offer", item.partition, item.offset)
        if IS_TRANSACTIONAL:
            self.producer.send_offsets_to_transaction(offsets, self.generation, TIMEOUT_S)
        elif any(item.error for item in self.consumer.commit(offsets=offsets, asynchronous=False)):
            return
        log_event("accepted")


def main():
    client, stepped = Client(), threading.Event()
    threading.Thread(target=restart_when_stuck, args=[stepped], daemon=True).start()
    while not select.select([sys.stdin], [], [], PAUSE_S)[0]:
        try:
            client.step()
            if client.generation is not None:
                stepped.set()
        except KafkaException as problem:
            # The next producer fences this one and aborts its open transaction.
            print(f"restarting the producer: {problem}", file=sys.stderr)
            client.producer = None
    client.consumer.close()


main()
