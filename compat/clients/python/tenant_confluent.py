"""A well-behaved tenant with confluent-kafka (librdkafka), and its default timeouts and retries.

    tenant_confluent.py BROKERS TOPIC PARTITIONS

It prints `ready` after one of each operation, and repeats them until its input ends. Then it prints JSON: the
`latencies` of each operation as `[seconds, start]`, and the `failures`.
"""

import itertools
import json
import sys
import threading
import time

import confluent_kafka
from confluent_kafka import admin

BROKERS, TOPIC, PARTITIONS = sys.argv[1], sys.argv[2], int(sys.argv[3])


class Tenant:
    """Clients whose operations each run in a loop. `latencies` and `failures` are by operation."""

    def __init__(self, addresses):
        login = {"sasl.mechanism": "PLAIN", "sasl.username": "good", "sasl.password": "good"}
        self.configs = {"bootstrap.servers": addresses, "security.protocol": "SASL_PLAINTEXT", **login}
        self.producer = confluent_kafka.Producer({**self.configs, "enable.idempotence": True, "linger.ms": 0})
        self.transactional = confluent_kafka.Producer({**self.configs, "transactional.id": "good-id"})
        self.transactional.init_transactions(60)
        self.consumer = self._consumer("good-group")
        self.admin = admin.AdminClient(self.configs)
        self.numbers, self.is_stopped = itertools.count(), threading.Event()
        self.latencies, self.failures = {}, []
        # The pause between two runs of each, in seconds.
        self.operations = {
            self.produce_and_consume: 0.02,
            self.commit_transaction: 0.2,
            self.describe_group: 0.2,
            self.change_metadata: 2.0,
            self.join_new_group: 2.0,
        }

    def _consumer(self, group):
        consumer = confluent_kafka.Consumer(
            {**self.configs, "group.id": group, "auto.offset.reset": "earliest", "enable.auto.commit": False}
        )
        consumer.subscribe([TOPIC])
        return consumer

    def _timed(self, name, operation):
        start = time.monotonic()
        result = operation()
        self.latencies.setdefault(name, []).append((time.monotonic() - start, start))
        return result

    def produce_and_consume(self):
        number, errors = next(self.numbers), []
        value, partition = str(number).encode(), number % (PARTITIONS - 1)
        self.producer.produce(TOPIC, value, partition=partition, on_delivery=lambda it, _: errors.append(it))
        self._timed("produce", lambda: self.producer.flush(60))
        assert errors == [None], errors
        record = self._timed("consume", lambda: self._poll(self.consumer, lambda it: it.value() == value))
        self._timed("commit offset", lambda: self.consumer.commit(record, asynchronous=False))

    @staticmethod
    def _poll(consumer, is_wanted):
        while True:
            record = consumer.poll(60)
            assert record is not None and not record.error(), record and record.error()
            if is_wanted(record):
                return record

    def commit_transaction(self):
        self.transactional.begin_transaction()
        self.transactional.produce(TOPIC, b"transactional", partition=PARTITIONS - 1)
        self._timed("commit transaction", lambda: self.transactional.commit_transaction(60))

    def describe_group(self):
        self._timed(
            "describe group", self.admin.describe_consumer_groups(["good-group"])["good-group"].result
        )

    def change_metadata(self):
        name = f"good-{next(self.numbers)}"
        self._timed("create topic", self.admin.create_topics([admin.NewTopic(name, 1, 3)])[name].result)
        self._timed("delete topic", self.admin.delete_topics([name])[name].result)

    def join_new_group(self):
        consumer = self._consumer(f"good-{next(self.numbers)}")
        try:
            self._timed("join new group", lambda: self._poll(consumer, lambda _: True))
        finally:
            consumer.close()

    def repeat(self, operation):
        while not self.is_stopped.wait(self.operations[operation]):
            try:
                operation()
            except (AssertionError, confluent_kafka.KafkaException) as error:
                self.failures.append(f"{operation.__name__}: {error}")
                return


tenant = Tenant(BROKERS)
for operation in tenant.operations:
    operation()
tenant.latencies.clear()
print("ready", flush=True)
threads = [threading.Thread(target=tenant.repeat, args=(operation,)) for operation in tenant.operations]
for thread in threads:
    thread.start()
sys.stdin.read()
tenant.is_stopped.set()
for thread in threads:
    thread.join()
print(json.dumps({"latencies": tenant.latencies, "failures": tenant.failures}))
