"""The clients of the scenarios, which use librdkafka."""

import threading
import time

import confluent_kafka
from confluent_kafka.admin import AdminClient, AlterConfigOpType, ConfigEntry, ConfigResource

TIMEOUT_S = 120
# Pods change their addresses, and clients would log each failed connection.
COMMON = {"log_level": 0, "reconnect.backoff.max.ms": 500, "socket.connection.setup.timeout.ms": 2000}


def describe(configs):
    """Returns the cluster id, and `{ID: (host, port, rack)}` of the brokers."""
    admin = AdminClient(COMMON | configs)
    cluster = admin.describe_cluster(request_timeout=TIMEOUT_S).result()
    return cluster.cluster_id, {node.id: (node.host, node.port, node.rack) for node in cluster.nodes}


def topic_config(configs, topic, key):
    """Returns the effective value of a topic's config."""
    admin, resource = AdminClient(COMMON | configs), ConfigResource("topic", topic)
    return admin.describe_configs([resource], request_timeout=TIMEOUT_S)[resource].result()[key].value


def set_broker_config(configs, broker_ids, key, value):
    """Sets a dynamic config of each of these brokers."""
    admin = AdminClient(COMMON | configs)
    for broker_id in broker_ids:
        entry = ConfigEntry(key, value, incremental_operation=AlterConfigOpType.SET)
        resource = ConfigResource("broker", str(broker_id), incremental_configs=[entry])
        admin.incremental_alter_configs([resource], request_timeout=TIMEOUT_S)[resource].result()


def send(configs, topic):
    """Sends one record. Returns `None`, or the name of the first error that a retry would not fix."""
    results, codes = [], confluent_kafka.KafkaError

    def on_error(error):
        if error.code() in (codes._AUTHENTICATION, codes._SSL):
            results.append(error)

    producer = confluent_kafka.Producer(COMMON | configs | {"error_cb": on_error})
    producer.produce(topic, b"probe", on_delivery=lambda error, _: results.append(error))
    deadline = time.monotonic() + TIMEOUT_S
    while not results and time.monotonic() < deadline:
        producer.poll(0.05)
    producer.purge()
    return results[0] and results[0].name() if results else "timeout"


class Load:
    """An idempotent producer that sends numbered records to `topic` until `finish`."""

    def __init__(self, configs, topic):
        self._configs, self._topic, self._sent, self._errors = COMMON | configs, topic, 0, []
        self._producer = confluent_kafka.Producer(self._configs | {"enable.idempotence": True})
        self._stop, self._thread = threading.Event(), threading.Thread(target=self._run, daemon=True)
        self._thread.start()

    def _run(self):
        while not self._stop.wait(0.02):
            text = str(self._sent)
            self._producer.produce(self._topic, text, key=text, on_delivery=self._on_delivery)
            self._sent += 1
            self._producer.poll(0)

    def _on_delivery(self, error, _):
        if error:
            self._errors.append(error)

    def finish(self, group):
        """Stops, and reads the topic in `group`. Returns a problem, unless each record is there once."""
        self._stop.set()
        self._thread.join()
        if self._producer.flush(TIMEOUT_S) or self._errors or not self._sent:
            return f"not all of {self._sent} records were acknowledged: {self._errors[:3]}"
        configs = {"group.id": group, "auto.offset.reset": "earliest", "enable.partition.eof": True}
        consumer = confluent_kafka.Consumer(self._configs | configs)
        consumer.subscribe([self._topic])
        numbers, ended, deadline = [], set(), time.monotonic() + TIMEOUT_S
        while (not ended or len(ended) < len(consumer.assignment())) and time.monotonic() < deadline:
            for message in consumer.consume(1000, 0.1):
                if not message.error():
                    numbers.append(int(message.value()))
                elif message.error().code() == confluent_kafka.KafkaError._PARTITION_EOF:
                    ended.add(message.partition())
        consumer.close()
        if sorted(numbers) != list(range(self._sent)):
            return f"sent {self._sent} records, and read {len(numbers)} with {len(set(numbers))} numbers"
        return None
