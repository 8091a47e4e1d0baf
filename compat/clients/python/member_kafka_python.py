"""A kafka-python group member (see `membership`).

member_kafka_python.py BROKER GROUP classic TOPIC...
"""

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
# Use a long poll timeout: kafka-python rejoins if its join completes between two polls.
membership.run_member(consumer, lambda: sum(map(len, consumer.poll(1000).values())))
