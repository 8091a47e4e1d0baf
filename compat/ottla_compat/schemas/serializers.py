"""confluent-kafka's serializers. The arguments and the output are described in test_clients.py."""

import json
import pathlib
import sys

from confluent_kafka import Consumer, Producer, TopicPartition
from confluent_kafka.schema_registry import (
    Schema,
    SchemaReference,
    SchemaRegistryClient,
    header_schema_id_serializer,
)
from confluent_kafka.schema_registry.avro import AvroDeserializer, AvroSerializer
from confluent_kafka.schema_registry.json_schema import JSONDeserializer, JSONSerializer
from confluent_kafka.schema_registry.protobuf import ProtobufDeserializer, ProtobufSerializer
from confluent_kafka.serialization import MessageField, SerializationContext
from google.protobuf import descriptor_pb2, descriptor_pool, json_format, message_factory, text_format

broker, url, files, topic, extension, *users = sys.argv[1:]


def user_class(version):
    """Returns the class that `protoc` would generate for a version of the schema."""
    pool = descriptor_pool.DescriptorPool()
    for text in (
        'name: "address.proto" message_type { name: "Address" field { name: "city" number: 1 type: 9 } }',
        'name: "user.proto" dependency: "address.proto" message_type { name: "User"'
        ' field { name: "name" number: 1 type: 9 }'
        ' field { name: "address" number: 2 type: 11 type_name: ".shop.Address" }'
        + ' field { name: "age" number: 3 type: 5 }' * (version - 1)
        + "}",
    ):
        text = 'syntax: "proto3" package: "shop" ' + text.replace(" number:", " label: 1 number:")
        pool.Add(text_format.Parse(text, descriptor_pb2.FileDescriptorProto()))
    return message_factory.GetMessageClass(pool.FindMessageTypeByName("shop.User"))


def serialize(version, user, context):
    registry = SchemaRegistryClient({"url": url})
    # The second version names its schema by GUID, in a header.
    config = {"schema.id.serializer": header_schema_id_serializer} if version == 2 else {}
    if extension == "proto":
        message = json_format.ParseDict(user, user_class(version)())
        return ProtobufSerializer(type(message), registry, config)(message, context)
    kind, name = ("AVRO", "shop.Address") if extension == "avsc" else ("JSON", "address.json")
    address, text = (
        pathlib.Path(files, f"{it}.{extension}").read_text() for it in ("address", f"user{version}")
    )
    registry.register_schema(f"address.{extension}", Schema(address, kind))
    schema = Schema(text, kind, [SchemaReference(name, f"address.{extension}", 1)])
    if extension == "avsc":
        return AvroSerializer(registry, schema, conf=config)(user, context)
    return JSONSerializer(schema, registry, conf=config)(user, context)


def deserialize(value, context):
    registry = SchemaRegistryClient({"url": url})
    if extension == "proto":
        return json_format.MessageToDict(ProtobufDeserializer(user_class(2), {}, registry)(value, context))
    if extension == "avsc":
        return AvroDeserializer(registry)(value, context)
    return JSONDeserializer(None, schema_registry_client=registry)(value, context)


def check(error, _message):
    assert error is None, error


producer = Producer({"bootstrap.servers": broker, "on_delivery": check})
for version, user in enumerate(users, 1):
    context = SerializationContext(topic, MessageField.VALUE, [])
    producer.produce(topic, serialize(version, json.loads(user), context), headers=context.headers)
    producer.flush()
consumer = Consumer({"bootstrap.servers": broker, "group.id": topic, "enable.auto.commit": False})
consumer.assign([TopicPartition(topic, 0, 0)])
for message in consumer.consume(len(users), timeout=30):
    context = SerializationContext(topic, MessageField.VALUE, message.headers())
    print(json.dumps(deserialize(message.value(), context)))
