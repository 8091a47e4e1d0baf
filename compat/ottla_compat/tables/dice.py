"""Random values for the generated schemas, with a preference for the extremes of each type."""

import datetime
import decimal
import math
import random
import struct

# Names that are identifiers in every format, but that collide with each other or with a table's own columns.
FIELD_NAMES = ["id", "ID", "id_2", "amount", "note", "value", "key", "element", "list", "select", "user_name"]
FIELD_NAMES += ["kafka_offset", "Kafka_Error", "kafka_timestamp_day", "_file", "_pos"]
FIELD_NAMES += ["long" * 32 + "er", "long" * 32 + "est"]
# Depth of a value from which recursive types end as soon as they can.
VALUE_DEPTH_MAX = 5
# Number of levels of a type that reaches beyond the limit of a table's nesting.
DEEP_LEVEL_COUNT = 18


class Dice(random.Random):
    def chance(self, probability):
        return self.random() < probability

    def size(self, depth):
        """Returns the number of elements of a list or a map."""
        return self.choice([0, 1, 1, 2, 3]) if depth < VALUE_DEPTH_MAX else self.choice([0, 1, 1])

    def unused_name(self, used, names=FIELD_NAMES):
        return self.choice([name for name in names if name not in used])

    def unsigned(self, bits):
        return self.choice([0, 2**bits - 1, self.getrandbits(bits), self.getrandbits(self.randrange(bits))])

    def signed(self, bits):
        magnitude = self.unsigned(bits - 1)
        return self.choice([magnitude, -magnitude - 1])

    def finite(self, code):
        """Returns a number of the `struct` format `f` or `d`."""
        data = self.choice([self.randbytes(struct.calcsize(code)), struct.pack(code, self.uniform(-9, 9))])
        (value,) = struct.unpack(code, data)
        return value if math.isfinite(value) else 0.0

    def floating(self, code):
        """Returns any value of the `struct` format `f` or `d`."""
        if self.chance(0.2):
            return self.choice([0.0, -0.0, math.inf, -math.inf, math.nan])
        return self.finite(code)

    def text(self):
        return "".join(self.choices('az1 "\\\n\0é😀\U0010ffff{,', k=self.choice([0, 1, 3, 8, 70])))

    def blob(self):
        return self.choice([self.randbytes(self.choice([0, 1, 5, 70])), b"\xff" * 70])

    def moment(self, unit_us=1):
        """Returns a time without a zone, of the years 2 to 9998 or close to 1970."""
        first = datetime.datetime(2, 1, 1)
        span_us = (datetime.datetime(9999, 1, 1) - first) // datetime.timedelta(microseconds=1)
        if self.chance(0.3):
            first = datetime.datetime(1969, 12, 31, 23, 59, 59)
            span_us = 2_000_000
        return first + datetime.timedelta(microseconds=self.randrange(0, span_us, unit_us))

    def decimal(self, precision, scale):
        largest = 10**precision - 1
        unscaled = self.choice([largest, -largest, self.randint(-9, 9), self.randint(-largest, largest)])
        return decimal.Decimal(f"{unscaled}e{-scale}")
