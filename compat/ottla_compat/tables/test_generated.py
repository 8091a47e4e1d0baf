"""For generated schemas and their evolutions, pyiceberg reads what Confluent's deserializers return.

`columns.py` and the module of each format implement docs/guide/tables.md#columns. A failure names its
seed, and the seed alone decides the schemas and the values.
"""

import os

import pytest

from ottla_compat.lib import wire
from ottla_compat.schemas.generated import Failures, seeds
from ottla_compat.tables import avro_schemas, json_schemas, protobuf_schemas
from ottla_compat.tables.dice import Dice
from ottla_compat.tables.manifests import check_statistics
from ottla_compat.tables.series import Series
from ottla_compat.tiers import compat_tier, full_tier

pytestmark = pytest.mark.ottla_only

FORMATS = {"avro": avro_schemas, "protobuf": protobuf_schemas, "json": json_schemas}
# The variable gives the long form another number of schemas of each format.
LONG_COUNT = int(os.environ.get("OTTLA_TABLE_SCHEMAS", 500))
# By default a broker writes at most 64 tables, and the node has those of other tests too.
WAVE_SIZE = 25
VERSION_COUNT = 3
VALUES_PER_VERSION = 5


@pytest.mark.parametrize("count", [compat_tier(8, id="short"), full_tier(LONG_COUNT, id="long")])
@pytest.mark.parametrize("format_name", FORMATS)
def test_rows_equal_the_deserialized_values(format_name, count, node_of, options):
    node = node_of("directory")
    registry = node.registry()
    failures = Failures()

    all_seeds = seeds(options, count)
    for start in range(0, count, WAVE_SIZE):
        wave = [Case(node, registry, format_name, seed) for seed in all_seeds[start : start + WAVE_SIZE]]

        # The first version is committed alone, so that its files are read with a later schema. The others
        # follow each other at once, so that the schema changes while a file is open.
        for case in wave:
            case.write(case.versions[:1])
        for case in wave:
            case.series.wait()
            case.write([*case.versions[1:], case.versions[0]])

        for case in wave:
            case.check(failures)
            with node.connect() as connection:
                assert wire.delete_topic(connection, case.series.topic) == wire.NONE

    failures.report()


class Case:
    """The topic of one seed."""

    def __init__(self, node, registry, format_name, seed):
        topic = f"{format_name}_{seed}"
        self.node = node
        self.series = Series(node, registry, topic)
        self.dice = Dice(seed)
        # The Avro deserializer refuses a value of fewer than six bytes, even if the id is in a header.
        self.header_share = 0 if format_name == "avro" else 0.2

        generator = FORMATS[format_name].Generator(self.dice, topic)
        self.versions = [generator.version()]
        while len(self.versions) < VERSION_COUNT:
            generator.evolve()
            self.versions.append(generator.version())

        node.create_table(topic, "schema")

    def write(self, versions):
        for version in versions:
            values = [version.draw(self.dice) for _ in range(VALUES_PER_VERSION)]
            self.series.write(version, values, has_id_in_header=self.dice.chance(self.header_share))

    def check(self, failures):
        topic = self.series.topic
        name = "\n".join([topic, *(version.text() for version in self.versions), ""])
        with failures.rule("the rows equal the deserialized values", name):
            self.series.check()
        with failures.rule("the statistics are right", name):
            check_statistics(self.node.lake, topic)
