"""The Avro schema of a reading, and its evolution."""

import json

from confluent_kafka.schema_registry import Schema, SchemaRegistryError


def reading(*fields):
    return Schema(json.dumps({"type": "record", "name": "Reading", "fields": fields}), "AVRO")


CPU = {"name": "host_cpu_percent", "type": "int"}
MEMORY = [{"name": "host_memory_mib", "type": "long"}, {"name": "service_memory_mib", "type": "long"}]
LOAD = {"name": "host_load_average", "type": "double", "default": 0.0}

# The aggregator was written for this version, and never learns of the next.
VERSION_1 = reading(CPU, *MEMORY)
# The agent writes this one. Old readers skip the new field, and new readers of old records get its default.
VERSION_2 = reading(CPU, *MEMORY, LOAD)
# No reader of the other versions could decode this one.
BREAKING = reading({**CPU, "type": "string"}, *MEMORY, LOAD)


def register(registry, topic):
    """Registers both versions for the values of `topic`. Returns `True` if the breaking change is refused."""
    subject = f"{topic}-value"
    # FULL allows agents and aggregators to be upgraded in any order.
    registry.set_compatibility(subject, "FULL")
    registry.register_schema(subject, VERSION_1)
    registry.register_schema(subject, VERSION_2)
    print(f"Registered version 1 of {subject}, and version 2, which adds {LOAD['name']}")
    try:
        registry.register_schema(subject, BREAKING)
    except SchemaRegistryError as error:
        print(f"The registry refused to make {CPU['name']} a string, with status {error.http_status_code}")
        return error.http_status_code == 409
    return False
