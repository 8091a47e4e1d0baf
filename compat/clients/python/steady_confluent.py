"""The counterpart of `SteadyProducer.java` for confluent-kafka, with librdkafka's default config.

steady_confluent.py BROKERS TOPIC PARTITIONS NAME RATE FILE [KEY=VALUE ...]
"""

import functools
import itertools
import select
import sys
import time

from confluent_kafka import Producer

from ottla_compat.lib import numbered


def main():
    addresses, topic, partitions, name, rate, path, *configs = sys.argv[1:]
    producer = Producer(
        {"bootstrap.servers": addresses, "log_level": 0, **dict(it.split("=", 1) for it in configs)}
    )
    with open(path, "w", buffering=1) as results:

        def delivered(partition, number, due, error, message):
            offset, end = (-1, f" {error}") if error else (message.offset(), "")
            results.write(f"{partition} {offset} {number} {int(due * 1000)} {int(time.time() * 1000)}{end}\n")

        began = time.time()
        for count in itertools.count():
            due = began + count / int(rate)
            if select.select([sys.stdin], [], [], max(0, due - time.time()))[0]:
                break
            number, partition = divmod(count, int(partitions))
            callback = functools.partial(delivered, partition, number, due)
            value = numbered.value(f"{name}-{partition}", number)
            producer.produce(topic, value, partition=partition, on_delivery=callback)
            producer.poll(0)
        if producer.flush(120):
            sys.exit(f"{name}: not all was delivered")


main()
