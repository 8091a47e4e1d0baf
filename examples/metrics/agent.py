"""The monitoring agent: samples this host and one service on it, and produces the readings to a topic."""

import socket
import time

import psutil
from confluent_kafka import KafkaException, Producer
from confluent_kafka.schema_registry.avro import AvroSerializer
from confluent_kafka.serialization import MessageField, SerializationContext

import schemas

INTERVAL_SECONDS = 0.2
MIB = 1 << 20


def sample(service):
    """Returns the current value of each metric. CPU usage is the mean since the previous call."""
    memory = psutil.virtual_memory()
    return {
        "host_cpu_percent": round(psutil.cpu_percent()),
        "host_memory_mib": (memory.total - memory.available) // MIB,
        "service_memory_mib": service.memory_info().rss // MIB,
    }


def raise_on_error(error, _message):
    """Delivery callback that makes `poll` or `flush` raise when a record could not be written."""
    if error:
        raise KafkaException(error)


def run(config, registry, topic, service_pid, stop, on_reading):
    """Produces readings until the event `stop` is set. Calls `on_reading(time_ms, values)` for each."""
    producer = Producer({**config, "enable.idempotence": True, "on_delivery": raise_on_error})
    # The schema was registered when the agent was deployed, so the agent only looks it up.
    serialize = AvroSerializer(registry, schemas.VERSION_2, conf={"auto.register.schemas": False})
    context = SerializationContext(topic, MessageField.VALUE)
    host, service = socket.gethostname(), psutil.Process(service_pid)
    psutil.cpu_percent()  # The first call only starts the measurement.
    while not stop.wait(INTERVAL_SECONDS):
        time_ms, values = time.time_ns() // 1_000_000, sample(service)
        value = serialize({**values, "host_load_average": psutil.getloadavg()[0]}, context)
        # The record's timestamp is the event time: it does not change if delivery is delayed.
        producer.produce(topic, key=host, value=value, timestamp=time_ms)
        producer.poll(0)
        on_reading(time_ms, values)
    producer.flush()
