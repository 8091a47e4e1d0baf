"""Runs SQL in Spark, ClickHouse or DuckDB. `engines.py` starts it, with the engines on its search path.

    engine.py ENGINE OPTIONS_AS_JSON

Each line of the input is a JSON object with the statement `sql`, and with `path` if its result is to be
written to that Parquet file. Each gets a line of output: the JSON `null`, or the text of the error.
"""

import importlib.resources
import json
import os
import sys


def spark(options):
    import pyarrow.parquet
    from pyspark.sql import SparkSession

    session = SparkSession.builder.config(map=options).getOrCreate()

    def run(sql, path):
        result = session.sql(sql)
        if path:
            pyarrow.parquet.write_table(result.toArrow(), path)

    return run


def clickhouse(_options):
    import chdb.session

    session = chdb.session.Session()

    def run(sql, path):
        result = session.query(sql, "Parquet")
        if path:
            with open(path, "wb") as file:
                file.write(result.bytes())

    return run


def duckdb(_options):
    import duckdb

    connection = duckdb.connect(config={"autoinstall_known_extensions": False})

    # DuckDB loads an extension only if it has the signature of DuckDB's makers.
    for name in ("httpfs", "avro", "iceberg"):
        package = importlib.resources.files(f"duckdb_extension_{name}")
        connection.load_extension(str(next(package.rglob(f"{name}.duckdb_extension"))))

    def run(sql, path):
        connection.execute(f"COPY ({sql}) TO '{path}' (FORMAT parquet)" if path else sql)

    return run


def main(name, options):
    # The engines print to the standard output, so the responses get a descriptor of their own.
    responses = os.fdopen(os.dup(1), "w")
    os.dup2(2, 1)

    run = {"spark": spark, "clickhouse": clickhouse, "duckdb": duckdb}[name](json.loads(options))
    for line in sys.stdin:
        request = json.loads(line)
        error = None
        try:
            run(request["sql"], request["path"])
        except Exception as exception:
            error = str(exception)
        print(json.dumps(error), file=responses, flush=True)


if __name__ == "__main__":
    main(*sys.argv[1:])
