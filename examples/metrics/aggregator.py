"""The aggregator: turns readings into tumbling event-time windows, and windows into alerts."""

import json
import logging
import time
from dataclasses import dataclass

from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaException, Producer, TopicPartition
from confluent_kafka.schema_registry.avro import AvroDeserializer
from confluent_kafka.serialization import MessageField, SerializationContext

import schemas
from agent import raise_on_error

log = logging.getLogger(__name__)

WINDOW_MS = 2000
# An alert fires while the mean of a window is above the threshold, so that a short spike does not raise it.
THRESHOLDS = {"host_cpu_percent": 90, "service_memory_mib": 200}


@dataclass
class Window:
    """The running aggregate of one metric of one host, from `start` (in ms) for `WINDOW_MS`."""

    start: int
    low: int
    high: int
    count: int = 0
    total: int = 0

    def add(self, value):
        self.low, self.high = min(self.low, value), max(self.high, value)
        self.count += 1
        self.total += value


class Aggregator:
    """Consumer of the readings topic that produces to the windows and alerts topics."""

    def __init__(self, config, registry, topics):
        self.topics = topics
        self.deserialize = AvroDeserializer(registry, schemas.VERSION_1)
        self.consumer = Consumer({**config, "group.id": topics.readings, "enable.auto.commit": False})
        self.producer = Producer({**config, "enable.idempotence": True, "on_delivery": raise_on_error})
        self.open_windows = {}
        self.firing = set()
        self.consumed = 0

    def run(self, stop):
        """Processes readings until the event `stop` is set."""
        # The state is in memory, and is rebuilt by replay. Event time makes the output the same each time.
        self.consumer.assign(from_beginning(self.consumer, self.topics.readings))
        while not stop.is_set():
            self.producer.poll(0)
            if (message := self.consumer.poll(0.1)) is None:
                continue
            if message.error():
                raise KafkaException(message.error())
            _, time_ms = message.timestamp()
            context = SerializationContext(message.topic(), MessageField.VALUE)
            for metric, value in self.deserialize(message.value(), context).items():
                self.add((message.key().decode(), metric), time_ms, value)
            self.consumed += 1
        self.producer.flush()
        self.consumer.close()

    def add(self, series, time_ms, value):
        """Adds a value to its window. A host's readings are in order, so a new window closes the last."""
        start = time_ms - time_ms % WINDOW_MS
        window = self.open_windows.get(series)
        if window and start < window.start:
            log.warning("Dropped a late reading of %s at %d; the host's clock went back", series, time_ms)
            return
        if not window or start > window.start:
            if window:
                self.close(series, window)
            window = self.open_windows[series] = Window(start, low=value, high=value)
        window.add(value)

    def close(self, series, window):
        """Produces a complete window, and an alert if its mean has crossed the metric's threshold."""
        host, metric = series
        mean = window.total / window.count
        key = f"{host}/{metric}"
        fields = {"host": host, "metric": metric, "start": window.start, "mean": mean}
        summary = {**fields, "count": window.count, "min": window.low, "max": window.high}
        self.producer.produce(self.topics.windows, key=f"{key}/{window.start}", value=json.dumps(summary))

        above = metric in THRESHOLDS and mean > THRESHOLDS[metric]
        if above != (series in self.firing):
            self.firing ^= {series}
            alert = {**fields, "state": "firing" if above else "resolved"}
            self.producer.produce(self.topics.alerts, key=key, value=json.dumps(alert))


def from_beginning(consumer, topic):
    """Returns an assignment of all partitions of `topic`, each at its first offset."""
    deadline = time.monotonic() + 30
    # The metadata of a new topic takes a moment to reach every broker.
    while (metadata := consumer.list_topics(topic, timeout=30).topics[topic]).error:
        if time.monotonic() > deadline:
            raise KafkaException(metadata.error)
        time.sleep(0.1)
    return [TopicPartition(topic, partition, OFFSET_BEGINNING) for partition in metadata.partitions]
