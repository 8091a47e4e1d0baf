"""Aborts a record with the value -1, and then commits one record for each number, with confluent-kafka.

transaction.py BROKERS TOPIC KEY NAME=VALUE NUMBER...
"""

import sys

from confluent_kafka import Producer

brokers, topic, key, header, *numbers = sys.argv[1:]
producer = Producer({"bootstrap.servers": brokers, "transactional.id": "application", "linger.ms": 20})
producer.list_topics(topic)
producer.init_transactions()

for values, end in [(["-1"], producer.abort_transaction), (numbers, producer.commit_transaction)]:
    producer.begin_transaction()
    for value in values:
        producer.produce(topic, value, key, headers=[tuple(header.split("="))])
    producer.flush()
    end()
