"""Random values, with fastavro and protobuf as the judges of their conversion to and from JSON.

    values.py OTTLA BROKER REGISTRY_URL HTTP_URL FORMAT TOPIC SEED COUNT

Each value is produced as the library's bytes, and as JSON over HTTP and with `ottla produce`. Whatever the
two readers print for the bytes is produced again. All copies must be equal.
"""

import base64
import datetime
import decimal
import io
import json
import math
import random
import struct
import subprocess
import sys
import urllib.error
import urllib.request
import uuid

import fastavro
from google.protobuf import (
    any_pb2,
    descriptor_pb2,
    descriptor_pool,
    duration_pb2,
    field_mask_pb2,
    json_format,
    message_factory,
    struct_pb2,
    timestamp_pb2,
    wrappers_pb2,
)

OPENER = urllib.request.build_opener(urllib.request.ProxyHandler({}))
SPECIAL_FLOATS = {"inf": "Infinity", "-inf": "-Infinity", "nan": "NaN"}


def unsigned(bits):
    return random.choice(
        [0, 2**bits - 1, random.getrandbits(bits), random.getrandbits(random.randrange(bits))]
    )


def signed(bits):
    magnitude = unsigned(bits - 1)
    return random.choice([magnitude, -magnitude - 1])


def floating(code):
    """Returns a value of the `struct` format `f` or `d`."""
    if random.random() < 0.2:
        return random.choice([0.0, -0.0, math.inf, -math.inf, math.nan])
    data = random.choice([random.randbytes(struct.calcsize(code)), struct.pack(code, random.random())])
    (value,) = struct.unpack(code, data)
    return math.nan if math.isnan(value) else value


def text():
    return "".join(random.choices('a1 "\\\n\0é😀{[,', k=random.randrange(5)))


def blob():
    return random.randbytes(random.randrange(6))


def moment(unit_us):
    span_us = (datetime.datetime.max - datetime.datetime.min) // datetime.timedelta(microseconds=1)
    return datetime.datetime.min + datetime.timedelta(microseconds=random.randrange(0, span_us, unit_us))


def amount(precision, scale):
    bound = 10 ** random.choice([1, precision])
    return decimal.Decimal(f"{random.randrange(1 - bound, bound)}e-{scale}")


def logical(underlying, name, **properties):
    return {"type": underlying, "logicalType": name, **properties}


AVRO_FIELDS = [
    ("int", lambda: signed(32)),
    ("long", lambda: signed(64)),
    ("float", lambda: floating("f")),
    ("double", lambda: floating("d")),
    ("bytes", blob),
    (["null", "string"], lambda: random.choice([None, text()])),
    (["long", "double"], lambda: random.choice([signed(64), floating("d")])),
    ({"type": "array", "items": "double"}, lambda: [floating("d") for _ in range(random.randrange(4))]),
    ({"type": "map", "values": "long"}, lambda: {text(): signed(64) for _ in range(random.randrange(4))}),
    (logical("bytes", "decimal", precision=38, scale=18), lambda: amount(38, 18)),
    (logical("fixed", "decimal", precision=76, scale=40, size=32) | {"name": "Wide"}, lambda: amount(76, 40)),
    (logical("string", "uuid"), lambda: uuid.UUID(int=unsigned(128))),
    (logical("int", "date"), lambda: moment(1).date()),
    (logical("int", "time-millis"), lambda: moment(1000).time()),
    (logical("long", "time-micros"), lambda: moment(1).time()),
    (logical("long", "timestamp-millis"), lambda: moment(1000).replace(tzinfo=datetime.UTC)),
    (logical("long", "timestamp-micros"), lambda: moment(1).replace(tzinfo=datetime.UTC)),
    (logical("long", "local-timestamp-millis"), lambda: moment(1000)),
    (logical("long", "local-timestamp-micros"), lambda: moment(1)),
]


class Avro:
    indexes = b""

    def __init__(self):
        fields = [{"name": f"f{index}", "type": kind} for index, (kind, _) in enumerate(AVRO_FIELDS)]
        self.text = json.dumps({"type": "record", "name": "All", "fields": fields})
        self.schema = fastavro.parse_schema(json.loads(self.text))

    def generate(self):
        return {f"f{index}": generate() for index, (_, generate) in enumerate(AVRO_FIELDS)}

    def serialize(self, value):
        out = io.BytesIO()
        fastavro.schemaless_writer(out, self.schema, value)
        return out.getvalue()

    def canonical(self, payload):
        return self.serialize(fastavro.schemaless_reader(io.BytesIO(payload), self.schema))

    def to_json(self, value):
        match value:
            case dict():
                members = [f"{json.dumps(name)}: {self.to_json(member)}" for name, member in value.items()]
                return "{" + ", ".join(members) + "}"
            case list():
                return "[" + ", ".join(map(self.to_json, value)) + "]"
            case decimal.Decimal():
                return str(value)
            case float():
                return json.dumps(SPECIAL_FLOATS.get(str(value), value))
            case bytes():
                return json.dumps(value.decode("latin-1"))
        return json.dumps(value, default=str)

    def dump_standard(self, record):
        """Restores the escapes without which the bytes of a decimal are refused as a number."""
        members = []
        for (kind, _), (name, value) in zip(AVRO_FIELDS, record.items(), strict=True):
            written = json.dumps(value)
            if isinstance(kind, dict) and kind.get("logicalType") == "decimal":
                written = '"' + "".join(f"\\u{ord(byte):04x}" for byte in value) + '"'
            members.append(f'"{name}": {written}')
        return "{" + ", ".join(members) + "}"

    def check_printed(self, value, plain, standard):
        raw = next(fastavro.json_reader(io.StringIO(standard), self.schema))
        shown = json.loads(plain)
        for name, field in value.items():
            if isinstance(field, datetime.date | datetime.time):
                assert type(field).fromisoformat(shown[name]) == raw[name] == field, (name, plain, standard)
            elif isinstance(field, decimal.Decimal):
                assert decimal.Decimal(shown[name]) == raw[name] == field, (name, plain, standard)


SCALARS = {
    "double": lambda: floating("d"),
    "float": lambda: floating("f"),
    "bool": lambda: random.random() < 0.5,
    "string": text,
    "bytes": blob,
    **dict.fromkeys(["int32", "sint32", "sfixed32"], lambda: signed(32)),
    **dict.fromkeys(["int64", "sint64", "sfixed64"], lambda: signed(64)),
    **dict.fromkeys(["uint32", "fixed32"], lambda: unsigned(32)),
    **dict.fromkeys(["uint64", "fixed64"], lambda: unsigned(64)),
}
WELL_KNOWN = {
    "at": timestamp_pb2.Timestamp,
    "span": duration_pb2.Duration,
    "mask": field_mask_pb2.FieldMask,
    "free": struct_pb2.Struct,
    "boxed": wrappers_pb2.DoubleValue,
    "any": any_pb2.Any,
}


class Protobuf:
    indexes = b"\0"

    def __init__(self):
        file = descriptor_pb2.FileDescriptorProto(name="all.proto", syntax="proto3")
        file.enum_type.add(name="Color", value=[{"name": "RED", "number": 0}, {"name": "TAN", "number": -1}])
        message = file.message_type.add(name="All")
        entry = message.nested_type.add(name="PairsEntry", options={"map_entry": True})

        def add(parent, name, kind, label="LABEL_OPTIONAL", **more):
            number = len(parent.field) + 1
            parent.field.add(name=name, number=number, type=f"TYPE_{kind.upper()}", label=label, **more)

        for kind in SCALARS:
            add(message, f"one_{kind}", kind)
            add(message, f"many_{kind}", kind, "LABEL_REPEATED")
        for name, known in WELL_KNOWN.items():
            file.dependency.append(known.DESCRIPTOR.file.name)
            add(message, name, "message", type_name=f".{known.DESCRIPTOR.full_name}")
        add(entry, "key", "sint64")
        add(entry, "value", "enum", type_name=".Color")
        add(message, "pairs", "message", "LABEL_REPEATED", type_name=".All.PairsEntry")

        self.text = base64.b64encode(file.SerializeToString()).decode()
        added = descriptor_pool.Default().AddSerializedFile(file.SerializeToString())
        self.type = message_factory.GetMessageClass(added.message_types_by_name["All"])

    def generate(self):
        value = self.type()
        for kind, generate in SCALARS.items():
            setattr(value, f"one_{kind}", generate())
            getattr(value, f"many_{kind}").extend(generate() for _ in range(random.randrange(3)))
        value.pairs.update({signed(64): random.choice([0, -1, 7]) for _ in range(random.randrange(4))})

        value.at.FromDatetime(moment(1))
        value.at.nanos = unsigned(29)
        value.span.FromNanoseconds(signed(64))
        value.mask.paths.extend(random.sample(["a", "b_c.d"], random.randrange(3)))
        value.free.update({text(): [None, random.random(), text(), False, {}, []]})
        value.boxed.value = floating("d")
        value.any.Pack(random.choice([value.at, value.boxed, self.type(one_double=floating("d"))]))
        return value

    def serialize(self, value):
        return value.SerializeToString(deterministic=True)

    def canonical(self, payload):
        return self.serialize(self.type.FromString(payload))

    def to_json(self, value):
        return json_format.MessageToJson(value, indent=None)

    def check_printed(self, value, *texts):
        for printed in texts:
            assert self.serialize(json_format.Parse(printed, self.type())) == self.serialize(value), printed


def call(url, media_type, body=None):
    request = urllib.request.Request(
        url, body and body.encode(), {"Content-Type": media_type, "Accept": media_type}
    )
    try:
        with OPENER.open(request, timeout=60) as response:
            return json.load(response)
    except urllib.error.HTTPError as error:
        raise AssertionError(error.read()) from error


def main(ottla, broker, registry, http, name, topic, seed, count):
    def command(*arguments, lines=()):
        arguments = [ottla, *arguments, "--bootstrap-server", broker]
        lines = "".join(f"{line}\n" for line in lines)
        return subprocess.check_output(arguments, input=lines, encoding="utf-8", timeout=60).split("\n")[:-1]

    def post(kind, texts):
        for start in range(0, len(texts), 100):
            records = ",".join(f'{{"value":{value}}}' for value in texts[start : start + 100])
            call(
                f"{http}/topics/{topic}",
                f"application/vnd.kafka.{kind}.v2+json",
                f'{{"records":[{records}]}}',
            )

    def read(kind, end):
        found = []
        while len(found) < end:
            url = f"{http}/topics/{topic}/partitions/0/records?offset={len(found)}"
            page = call(url, f"application/vnd.kafka.{kind}.v2+json")
            assert page, f"only {len(found)} of {end} records exist"
            found += [record["value"] for record in page]
        return found

    random.seed(seed)
    library = {"avro": Avro, "protobuf": Protobuf}[name]()
    values = [library.generate() for _ in range(int(count))]
    schema = json.dumps({"schemaType": name.upper(), "schema": library.text})
    schema_id = call(f"{registry}/subjects/{topic}-value/versions", "application/json", schema)["id"]
    prefix = struct.pack(">bi", 0, schema_id) + library.indexes

    post("binary", [f'"{base64.b64encode(prefix + library.serialize(value)).decode()}"' for value in values])
    plain = command("consume", topic)
    dump = library.dump_standard if name == "avro" else json.dumps
    standard = [dump(value) for value in read(name, len(values))]
    for value, *texts in zip(values, plain, standard, strict=True):
        library.check_printed(value, *texts)

    written = [library.to_json(value) for value in values]
    post(name, written + standard)
    command("produce", topic, "--schema", lines=written + plain)

    sent = written + standard + written + plain
    stored = read("binary", len(values) + len(sent))[len(values) :]
    for value, source, copy in zip(values * 4, sent, stored, strict=True):
        assert library.canonical(base64.b64decode(copy)[len(prefix) :]) == library.serialize(value), source


if __name__ == "__main__":
    main(*sys.argv[1:])
