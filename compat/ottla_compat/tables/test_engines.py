"""Spark, ClickHouse and DuckDB read the expected rows, and Spark maintains a table while it is written."""

import pytest

from ottla_compat.tables import columns, samples
from ottla_compat.tables.engines import ClickHouse, DuckDb, EngineError, Spark
from ottla_compat.tables.node import NO_TIMESTAMP, Record
from ottla_compat.tables.transactions import PARTITION_COUNT, Transactions

pytestmark = [pytest.mark.full, pytest.mark.ottla_only]

DAY_MS = 86_400_000
MAINTENANCE_ROUND_COUNT = 3
REWRITE_ATTEMPT_COUNT = 5


@pytest.mark.parametrize("engine_class", [Spark, ClickHouse, DuckDb], ids=["spark", "clickhouse", "duckdb"])
def test_engine_reads_all_types_and_both_partition_specs(engine_class, node, work_dir):
    types_topic = f"types_{engine_class.__name__.lower()}"
    types = samples.write_all_types(node, types_topic).expected

    # A commit with rows of so many days has partitioned files, and one that is not.
    days_topic = f"days_{engine_class.__name__.lower()}"
    node.create_table(days_topic, "bytes")
    days = columns.Table("bytes")
    timestamps = [NO_TIMESTAMP, *range(0, 50 * DAY_MS, DAY_MS)]
    for record in node.append(
        days_topic, [Record(b"value", timestamp=timestamp) for timestamp in timestamps]
    ):
        days.add(record)
    node.wait_for_rows(days_topic, len(timestamps))

    with engine_class(node.lake, work_dir) as engine:
        types.check_rows(engine.rows(types_topic), engine.reads_null_as_empty)
        days.check_rows(engine.rows(days_topic), engine.reads_null_as_empty)

        # The engine prunes files by their partitions, and by bounds from before a column was widened.
        found = engine.rows(days_topic, "kafka_timestamp >= '1970-01-21 00:00:00'")
        assert offsets(found) == offsets(days.rows[21:])
        found = engine.rows(days_topic, "kafka_timestamp IS NULL")
        assert offsets(found) == offsets(days.rows[:1])
        for name in ("count", "price"):
            positive = [row for row in types.rows if (row.get(name) or 0) > 0]
            assert offsets(engine.rows(types_topic, f"{name} > 0")) == offsets(positive)


def offsets(rows):
    return [row["kafka_offset"] for row in rows]


# A table without a catalog must have no other writer.
@pytest.mark.parametrize("lake_kind", ["catalog-directory", "catalog-s3"])
def test_each_record_has_one_row_while_spark_maintains_the_table(lake_kind, node_of, work_dir, options):
    node = node_of(lake_kind)
    lake = node.lake
    topic = "maintained"
    name = f"{lake.namespace}.{topic}"

    # Spark repeats a commit only a few times, and the snapshots must span its longest procedure.
    configs = {"ottla.iceberg.commit.interval.ms": "2000", "ottla.iceberg.snapshot.count": "200"}
    node.create_table(topic, "bytes", PARTITION_COUNT, configs)

    def wait_for_commits(count):
        for _ in range(count):
            node.wait_for_rows(topic, lake.row_count(topic) + 1)

    with Spark(lake, work_dir) as spark, Transactions(node.address, topic, options.seed) as transactions:
        for _ in range(MAINTENANCE_ROUND_COUNT):
            wait_for_commits(3)
            everything = "options => map('rewrite-all', 'true')"
            (result,) = spark.query(f"CALL lake.system.rewrite_data_files(table => '{name}', {everything})")
            assert result["rewritten_data_files_count"] >= 3

            wait_for_commits(2)
            assert rewrite_manifests(spark, name) >= 2

            wait_for_commits(1)
            all_but_one = "older_than => TIMESTAMP '2999-01-01 00:00:00', retain_last => 1"
            (result,) = spark.query(f"CALL lake.system.expire_snapshots(table => '{name}', {all_but_one})")
            assert result["deleted_data_files_count"] >= 3

        # Ottla then merges manifests beside Spark's, and expires the snapshots that Spark has committed.
        fast = ["--set=ottla.iceberg.commit.interval.ms=100", "--set=ottla.iceberg.snapshot.count=3"]
        node.run("topic", "alter", topic, *fast)
        wait_for_commits(25)

        transactions.finish(lake, [node])
        assert offsets(spark.rows(topic)) == offsets(lake.rows(topic))


def rewrite_manifests(spark, name):
    """Runs Spark's procedure until it commits. Returns the number of manifests that it has replaced."""
    for _ in range(REWRITE_ATTEMPT_COUNT):
        try:
            (result,) = spark.query(f"CALL lake.system.rewrite_manifests('{name}')")
            return result["rewritten_manifests_count"]
        except EngineError as error:
            # Iceberg refuses the commit if the writer has merged one of those manifests meanwhile.
            if "could not be found in the latest snapshot" not in str(error):
                raise
    raise AssertionError("every attempt has conflicted with a merge of manifests")
