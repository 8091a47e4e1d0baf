"""A confluent-kafka group member (see `membership`).

member_confluent.py BROKER GROUP PROTOCOL TOPIC...
"""

import sys

import membership
from confluent_kafka import Consumer

broker, group, protocol, *topics = sys.argv[1:]
configs = {
    "bootstrap.servers": broker,
    "group.id": group,
    "group.protocol": protocol,
    "auto.offset.reset": "earliest",
}
if protocol == "classic":
    configs.update(
        {
            "partition.assignment.strategy": "cooperative-sticky",
            "heartbeat.interval.ms": 500,
            "session.timeout.ms": 10_000,
        }
    )
consumer = Consumer(configs)
consumer.subscribe(topics)


def poll():
    message = consumer.poll(0.1)
    return int(message is not None and message.error() is None)


membership.run_member(consumer, poll)
