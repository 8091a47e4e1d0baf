"""A shop that produces its orders with Confluent's Avro serializer. It knows nothing of tables."""

import json
import random
from decimal import Decimal

from confluent_kafka import Producer
from confluent_kafka.schema_registry import SchemaRegistryClient
from confluent_kafka.schema_registry.avro import AvroSerializer
from confluent_kafka.serialization import MessageField, SerializationContext

CUSTOMER = {
    "type": "record",
    "name": "Customer",
    "fields": [{"name": "id", "type": "long"}, {"name": "country", "type": "string"}],
}
MONEY = {"type": "bytes", "logicalType": "decimal", "precision": 9, "scale": 2}

VERSION_1 = [
    {"name": "id", "type": "long"},
    {"name": "customer", "type": CUSTOMER},
    {"name": "amount", "type": MONEY},
]
VERSION_2 = [*VERSION_1, {"name": "coupon", "type": ["null", "string"], "default": None}]


def order(order_id):
    """Returns an order of version 1. The same id always gives the same order."""
    dice = random.Random(order_id)
    return {
        "id": order_id,
        "customer": {"id": dice.randrange(500), "country": dice.choice(["Brazil", "Japan", "Kenya"])},
        "amount": Decimal(dice.randrange(100, 20_000)) / 100,
    }


def order_with_coupon(order_id):
    """Returns an order of version 2. Every third has a coupon."""
    return {**order(order_id), "coupon": "WELCOME" if order_id % 3 == 0 else None}


class Shop:
    def __init__(self, bootstrap_server, registry_url, topic):
        self.producer = Producer({"bootstrap.servers": bootstrap_server, "enable.idempotence": True})
        self.registry = SchemaRegistryClient({"url": registry_url})
        self.topic = topic

    def produce(self, fields, orders):
        """Registers the schema with `fields`, and produces the orders with it."""
        schema = json.dumps({"type": "record", "name": "Order", "fields": fields})
        serialize = AvroSerializer(self.registry, schema)
        context = SerializationContext(self.topic, MessageField.VALUE)

        for order in orders:
            self.producer.produce(self.topic, key=str(order["id"]), value=serialize(order, context))
        self.producer.flush()
