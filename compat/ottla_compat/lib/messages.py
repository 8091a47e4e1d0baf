"""A codec for every request and response, driven by the schemas in Apache Kafka's client jar.

A message is a dict with the schema's field names. Omitted fields take their defaults. Tagged fields are
neither sent nor returned.
"""

import functools
import glob
import json
import re
import struct
import zipfile

from ottla_compat.lib import paths, wire

NUMBERS = {"bool": "?", "int8": "b", "int16": "h", "uint16": "H", "int32": "i", "int64": "q", "float64": "d"}
ZERO_UUID = bytes(16)
# In the item of a `Repeated`, these stand for its index.
TEXT_MARK, NUMBER_MARK = "@@@@@@", 0x7A7B7C7D


class Repeated:
    """The value of an array with `count` copies of `item`, which is encoded only once."""

    def __init__(self, item, count):
        self.item, self.count = item, count

    def __len__(self):
        return self.count

    def expand(self, encoded):
        text, number = TEXT_MARK.encode(), NUMBER_MARK.to_bytes(4)
        if text not in encoded and number not in encoded:
            return encoded * self.count
        copies = (
            encoded.replace(text, b"%06d" % it).replace(number, it.to_bytes(4)) for it in range(self.count)
        )
        return b"".join(copies)


class Connection(wire.Connection):
    def request(self, api, version, **fields):
        """Sends a request, such as `request("Metadata", 12, Topics=None)`. Returns the response."""
        self.send(wire.framed(encode_request(api, version, fields, self.client_id)))
        return decode_response(api, version, self.receive())


def encode_request(api, version, fields, client_id=wire.CLIENT_ID):
    """Returns a request with its header, but without the length prefix."""
    codec = _Codec(f"{api}Request", version)
    body = codec.encode_struct(codec.schema["fields"], fields)
    return wire.request(codec.schema["apiKey"], version, body, 1, client_id, codec.is_flexible)[4:]


def decode_response(api, version, data):
    """Decodes a response that starts at its correlation ID."""
    codec, reader = _Codec(f"{api}Response", version), wire.Reader(data)
    reader.i32()
    if api != "ApiVersions":
        codec.skip_tagged_fields(reader)
    return codec.decode_struct(codec.schema["fields"], reader)


def versions(api):
    """Returns the stable versions of an API."""
    schema = _schema(f"{api}Request")
    valid = [version for version in range(100) if _includes(schema["validVersions"], version)]
    return valid[:-1] if schema.get("latestVersionUnstable") else valid


@functools.cache
def broker_apis():
    """Returns the names of the APIs that a broker's listeners serve."""
    names = (re.fullmatch(r"common/message/(\w+)Request\.json", path) for path in _jar().namelist())
    apis = sorted(name[1] for name in names if name)
    return [
        api for api in apis if "broker" in _schema(f"{api}Request").get("listeners", ()) and versions(api)
    ]


def request_fields(api, version):
    """Returns the schemas of a request's fields in one version. Each struct has its own in `fields`."""
    codec = _Codec(f"{api}Request", version)

    def resolve(field):
        nested = field.get("fields") or codec.common.get(field["type"].removeprefix("[]"))
        return {**field, "fields": [resolve(it) for it in codec.present(nested)]} if nested else field

    return [resolve(field) for field in codec.present(codec.schema["fields"])]


@functools.cache
def _jar():
    return zipfile.ZipFile(glob.glob(f"{paths.kafka_libs()}/kafka-clients-*.jar")[0])


@functools.cache
def _schema(name):
    return json.loads(re.sub(r"(?m)^\s*//.*$", "", _jar().read(f"common/message/{name}.json").decode()))


def _includes(versions, version):
    """Returns `True` if a range such as `3+`, `0-2`, `1` or `none` includes the version."""
    if versions == "none":
        return False
    first, _, last = versions.replace("+", "-32767").partition("-")
    return int(first) <= version <= int(last or first)


def _default(field):
    kind, default = field["type"], str(field.get("default", ""))
    if default == "null":
        return None
    if kind in NUMBERS:
        return default.lower() == "true" if kind == "bool" else int(default or "0", 0)
    return {"string": default, "uuid": ZERO_UUID, "bytes": b"", "records": b""}.get(kind, {})


class _Codec:
    def __init__(self, name, version):
        self.schema, self.version = _schema(name), version
        self.is_flexible = _includes(self.schema["flexibleVersions"], version)
        self.common = {common["name"]: common["fields"] for common in self.schema.get("commonStructs", [])}

    def present(self, fields):
        return [
            field for field in fields if _includes(field["versions"], self.version) and "tag" not in field
        ]

    def _is_nullable(self, field, kind):
        return kind == field["type"] and _includes(field.get("nullableVersions", "none"), self.version)

    def encode_struct(self, fields, values):
        if unknown := set(values) - {field["name"] for field in fields}:
            raise KeyError(f"{self.schema['name']} has no field {unknown}")
        parts = [
            self._encode(field, field["type"], values.get(field["name"], _default(field)))
            for field in self.present(fields)
        ]
        return b"".join(parts) + b"\0" * self.is_flexible

    def _encode(self, field, kind, value):
        if kind in NUMBERS:
            return struct.pack(f">{NUMBERS[kind]}", value)
        if kind == "uuid":
            return value
        if isinstance(value, Repeated):
            content = value.expand(self._encode(field, kind[2:], value.item))
        elif kind.startswith("[]"):
            content = b"".join(self._encode(field, kind[2:], item) for item in value or ())
        elif kind in ("string", "bytes", "records"):
            content = value = value.encode() if isinstance(value, str) else value
        elif value is None:
            return b"\xff"
        else:
            presence = b"\1" * self._is_nullable(field, kind)
            return presence + self.encode_struct(field.get("fields") or self.common[kind], value)
        length = -1 if value is None else len(value)
        form = ">h" if kind == "string" else ">i"
        return (wire.uvarint(length + 1) if self.is_flexible else struct.pack(form, length)) + (
            content or b""
        )

    def decode_struct(self, fields, reader):
        values = {field["name"]: self._decode(field, field["type"], reader) for field in self.present(fields)}
        self.skip_tagged_fields(reader)
        return values

    def _decode(self, field, kind, reader):
        if kind in NUMBERS:
            form = f">{NUMBERS[kind]}"
            return struct.unpack(form, reader.take(struct.calcsize(form)))[0]
        if kind == "uuid":
            return reader.take(16)
        if not kind.startswith("[]") and kind not in ("string", "bytes", "records"):
            if self._is_nullable(field, kind) and reader.take(1) == b"\xff":
                return None
            return self.decode_struct(field.get("fields") or self.common[kind], reader)
        length = (
            reader.uvarint() - 1 if self.is_flexible else reader.i16() if kind == "string" else reader.i32()
        )
        if length < 0:
            return None
        if kind.startswith("[]"):
            return [self._decode(field, kind[2:], reader) for _ in range(length)]
        return reader.take(length).decode() if kind == "string" else reader.take(length)

    def skip_tagged_fields(self, reader):
        for _ in range(reader.uvarint() if self.is_flexible else 0):
            reader.uvarint()
            reader.take(reader.uvarint())
