"""An application with confluent-kafka that prints and commits each record, and fails on the value `poison`.

consumer.py BROKERS GROUP retry|restart
"""

import sys
import time

from confluent_kafka import Consumer

BROKERS, GROUP, ON_FAILURE = sys.argv[1:]
CONFIG = {
    "bootstrap.servers": BROKERS,
    "group.id": GROUP,
    "auto.offset.reset": "earliest",
    "enable.auto.commit": False,
    "session.timeout.ms": 6000,
    "heartbeat.interval.ms": 1000,
}

while True:
    consumer = Consumer(CONFIG)
    consumer.subscribe(["orders"])
    while (record := consumer.poll(1)) is None or record.error() or record.value() != b"poison":
        if record is not None and not record.error():
            consumer.commit(record, asynchronous=False)
            print(record.value().decode(), flush=True)
    time.sleep(250 if ON_FAILURE == "retry" else 1)
    consumer.close()
