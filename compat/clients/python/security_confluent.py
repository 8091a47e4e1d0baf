"""Runs the jobs of `security/drivers.py` with confluent-kafka: one JSON line in, one JSON line out."""

import json
import sys
import time

from confluent_kafka import Consumer, KafkaError, KafkaException, Producer
from confluent_kafka.admin import AdminClient, NewTopic

TIMEOUT_S = 60
CONNECTION_ERRORS = {KafkaError._SSL: "TLS_FAILED", KafkaError._AUTHENTICATION: "SASL_AUTHENTICATION_FAILED"}


class Job:
    def __init__(self, fields):
        self.__dict__.update(fields)
        self.errors, self.is_throttled = [], False
        self.deadline = time.monotonic() + TIMEOUT_S

    def config(self):
        protocol = ("SASL_" if self.mechanism else "") + ("SSL" if self.ca else "PLAINTEXT")
        config = {
            "bootstrap.servers": self.address,
            "client.id": self.client_id,
            "security.protocol": protocol,
            "ssl.ca.location": self.ca,
            "ssl.certificate.location": self.certificate,
            "ssl.key.location": self.certificate,
            "sasl.mechanism": self.mechanism,
            "sasl.username": self.username,
            "sasl.password": self.password,
            "oauth_cb": self.jwt and (lambda _: (self.jwt, time.time() + 600)),
            "error_cb": self.on_error,
            "throttle_cb": self.on_throttle,
        }
        return {name: value for name, value in config.items() if value} | {"log_level": 0}

    def on_error(self, error):
        if error.code() in CONNECTION_ERRORS:
            self.errors.append(error)

    def on_throttle(self, event):
        self.is_throttled |= event.throttle_time > 0

    def check(self):
        if self.errors:
            raise KafkaException(self.errors[0])
        if time.monotonic() > self.deadline:
            raise KafkaException(KafkaError(KafkaError._TIMED_OUT))

    def list_topics(self):
        admin = AdminClient(self.config())
        while True:
            # Connection errors arrive only through `poll`.
            admin.poll(0)
            self.check()
            try:
                return list(admin.list_topics(timeout=0.5).topics)
            except KafkaException:
                continue

    def create_topic(self):
        admin = AdminClient(self.config())
        admin.create_topics([NewTopic(self.topic, 1, 1)])[self.topic].result(TIMEOUT_S)
        return "ok"

    def produce(self):
        mode = {"transactional.id": self.transactional_id} if self.transactional_id else {"retries": 0}
        producer = Producer(self.config() | mode)
        if self.transactional_id:
            producer.init_transactions(TIMEOUT_S)
            producer.begin_transaction()
        for _ in range(self.count):
            time.sleep(self.pause_ms / 1000)
            producer.produce(
                self.topic, self.value, on_delivery=lambda error, _: error and self.errors.append(error)
            )
            while producer.flush(0.1):
                self.check()
            self.check()
        if self.transactional_id:
            producer.commit_transaction(TIMEOUT_S)
        return "throttled" if self.is_throttled else "ok"

    def consume(self):
        group = {"group.id": self.group, "auto.offset.reset": "earliest", "enable.auto.commit": False}
        consumer, values = Consumer(self.config() | group), []
        try:
            consumer.subscribe([self.topic])
            while len(values) < self.count:
                self.check()
                if (message := consumer.poll(0.1)) is None:
                    continue
                if message.error():
                    raise KafkaException(message.error())
                values.append(message.value().decode())
            consumer.commit(asynchronous=False)
            return values
        finally:
            consumer.close()


for line in sys.stdin:
    job = Job(json.loads(line))
    try:
        result = getattr(job, job.action)()
    except KafkaException as failed:
        result = CONNECTION_ERRORS.get(failed.args[0].code()) or failed.args[0].name()
    print(json.dumps(result), flush=True)
