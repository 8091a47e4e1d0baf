"""Spark, ClickHouse and DuckDB, each in a process of its own and connected to one lake."""

import json
import os
import pathlib
import signal
import subprocess
import sys

import pyarrow.parquet
from pyiceberg import types

from ottla_compat.tables import HERE, install_libraries, servers
from ottla_compat.tables.lake import in_log_order

S3_KEY_ARGUMENTS = f"'{servers.ACCESS_KEY_ID}', '{servers.SECRET_ACCESS_KEY}'"


class EngineError(Exception):
    """An engine has refused a statement."""


class Engine:
    """An engine with its files in `directory`. A subclass has `table(topic)`, the table's name in SQL."""

    def __init__(self, name, lake, directory, options=None):
        self.lake = lake
        self._directory = pathlib.Path(directory)

        libraries = install_libraries("table-engines", HERE / "engine-requirements.txt")
        variables = {"PYTHONPATH": libraries, "HOME": directory, "TZ": "UTC", "SPARK_LOCAL_IP": "127.0.0.1"}
        variables["SPARK_HOME"] = os.path.join(libraries, "pyspark")
        with open(self._directory / "engine.log", "wb") as log:
            self._process = subprocess.Popen(
                [sys.executable, "-P", HERE / "engine.py", name, json.dumps(options)],
                cwd=directory,
                env=os.environ | variables,
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                stderr=log,
                text=True,
                start_new_session=True,
            )

    def __enter__(self):
        return self

    def __exit__(self, *_):
        # Spark's JVM is a child of the process.
        os.killpg(self._process.pid, signal.SIGKILL)
        self._process.communicate()

    def execute(self, sql, path=None):
        print(json.dumps({"sql": sql, "path": path}), file=self._process.stdin, flush=True)
        response = self._process.stdout.readline()
        assert response, (self._directory / "engine.log").read_text()
        if error := json.loads(response):
            raise EngineError(f"{sql}\n{error}")

    def query(self, sql):
        """Returns the rows of a statement's result."""
        path = str(self._directory / "result.parquet")
        self.execute(sql, path)
        return pyarrow.parquet.ParquetFile(path).read().to_pylist()

    def rows(self, topic, condition="true"):
        """Returns the table's rows for which an SQL condition holds, by partition and offset."""
        return in_log_order(self.query(f"SELECT * FROM {self.table(topic)} WHERE {condition}"))

    def reads_null_as_empty(self, column):
        return False


class Spark(Engine):
    def __init__(self, lake, directory):
        jars = servers.install_jars("table-spark", HERE / "spark-pom.xml")
        options = {
            "spark.master": "local[2]",
            "spark.ui.enabled": "false",
            "spark.driver.extraClassPath": f"{jars}/*",
            "spark.driver.extraJavaOptions": "-XX:TieredStopAtLevel=1 -XX:+UseSerialGC",
            "spark.sql.shuffle.partitions": "2",
            "spark.sql.extensions": "org.apache.iceberg.spark.extensions.IcebergSparkSessionExtensions",
            "spark.sql.catalog.lake": "org.apache.iceberg.spark.SparkCatalog",
            "spark.sql.catalog.lake.cache-enabled": "false",
        }

        if lake.catalog:
            catalog = {"type": "rest", "uri": lake.catalog_url}
        else:
            catalog = {"type": "hadoop", "warehouse": lake.warehouse}

        if lake.s3_url and lake.catalog:
            catalog |= {"s3.endpoint": lake.s3_url, "s3.path-style-access": "true"}
        elif lake.s3_url:
            options["spark.hadoop.fs.s3.impl"] = "org.apache.hadoop.fs.s3a.S3AFileSystem"
            options["spark.hadoop.fs.s3a.endpoint"] = lake.s3_url
            options["spark.hadoop.fs.s3a.endpoint.region"] = servers.REGION
            options["spark.hadoop.fs.s3a.path.style.access"] = "true"

        options |= {f"spark.sql.catalog.lake.{name}": value for name, value in catalog.items()}
        super().__init__("spark", lake, directory, options)

    def table(self, topic):
        return f"lake.{self.lake.namespace}.{topic}"


class ClickHouse(Engine):
    def __init__(self, lake, directory):
        super().__init__("clickhouse", lake, directory)

    def __enter__(self):
        self.execute("SET output_format_parquet_string_as_string = 0")
        if self.lake.catalog:
            arguments = f"'{self.lake.catalog_url}/v1'"
            settings = "catalog_type = 'rest', warehouse = 'lake', vended_credentials = 0"
            if self.lake.s3_url:
                arguments += f", {S3_KEY_ARGUMENTS}"
                settings += f", storage_endpoint = '{self.lake.s3_url}/{servers.BUCKET}'"

            self.execute("SET allow_experimental_database_iceberg = 1")
            self.execute(f"CREATE DATABASE lake ENGINE = DataLakeCatalog({arguments}) SETTINGS {settings}")
        return self

    def table(self, topic):
        if self.lake.catalog:
            return f"lake.`{self.lake.namespace}.{topic}`"

        path = self.lake.location(topic).partition("://")[2]
        if self.lake.s3_url:
            return f"icebergS3('{self.lake.s3_url}/{path}', {S3_KEY_ARGUMENTS})"
        return f"icebergLocal('{path}')"

    def rows(self, topic, condition="true"):
        row_type = self.lake.load(topic).schema().as_struct()
        return [_restore_types(row, row_type) for row in super().rows(topic, condition)]

    def reads_null_as_empty(self, column):
        """ClickHouse's types `Tuple`, `Array` and `Map` have no null."""
        return column.kind in ("struct", "list", "map")


class DuckDb(Engine):
    def __init__(self, lake, directory):
        super().__init__("duckdb", lake, directory)

    def __enter__(self):
        if self.lake.s3_url:
            self.execute(
                f"CREATE SECRET (TYPE s3, KEY_ID '{servers.ACCESS_KEY_ID}',"
                f" SECRET '{servers.SECRET_ACCESS_KEY}',"
                f" ENDPOINT '{self.lake.s3_url.removeprefix('http://')}', URL_STYLE 'path', USE_SSL false)"
            )
        if self.lake.catalog:
            self.execute(
                f"ATTACH '' AS lake (TYPE iceberg, ENDPOINT '{self.lake.catalog_url}',"
                " AUTHORIZATION_TYPE 'none', ACCESS_DELEGATION_MODE 'none')"
            )
        return self

    def table(self, topic):
        if self.lake.catalog:
            return f"lake.{self.lake.namespace}.{topic}"
        return f"iceberg_scan('{self.lake.location(topic)}')"


def _restore_types(cell, iceberg_type):
    """Converts a cell from ClickHouse, which has one type for text and bytes, and one for both timestamps."""
    if cell is None:
        return None

    match iceberg_type:
        case types.StructType():
            return {
                field.name: _restore_types(cell[field.name], field.field_type)
                for field in iceberg_type.fields
            }
        case types.ListType():
            return [_restore_types(element, iceberg_type.element_type) for element in cell]
        case types.MapType():
            return [
                (_restore_types(key, iceberg_type.key_type), _restore_types(value, iceberg_type.value_type))
                for key, value in cell
            ]
        case types.StringType():
            return cell.decode()
        case types.TimestampType():
            return cell.replace(tzinfo=None)
    return cell
