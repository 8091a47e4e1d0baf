"""One kafka-python consumer as a program: `member_kafka_python.py BROKER GROUP classic TOPIC…` (see `membership`)."""

import sys

import membership
from kafka.coordinator.assignors.range import RangePartitionAssignor

from kafka import KafkaConsumer

broker, group, _, *topics = sys.argv[1:]
consumer = KafkaConsumer(
    *topics,
    bootstrap_servers=broker,
    group_id=group,
    auto_offset_reset="earliest",
    heartbeat_interval_ms=500,
    session_timeout_ms=10_000,
    partition_assignment_strategy=[RangePartitionAssignor],
)
# It polls seldom: kafka-python joins once more if it learns between two polls that it has joined.
membership.take_part(consumer, lambda: sum(map(len, consumer.poll(1000).values())))
