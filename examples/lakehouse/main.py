"""Turns a topic of orders into an Iceberg table, queries it with SQL, and verifies the result."""

import argparse
import json
import subprocess
import sys
import time
import uuid

import duckdb
from pyiceberg.table import StaticTable

import shop

TIMEOUT_SECONDS = 60

QUERY = """
SELECT customer.country, count(*) AS orders, count(coupon) AS coupons, sum(amount) AS revenue
FROM orders
GROUP BY customer.country
ORDER BY customer.country
"""


def main():
    arguments = parse_arguments()
    topic = f"orders-{uuid.uuid4().hex[:8]}"
    producer = shop.Shop(arguments.bootstrap_server, arguments.registry, topic)
    old_orders = [shop.order(order_id) for order_id in range(1000)]
    new_orders = [shop.order_with_coupon(order_id) for order_id in range(1000, 2000)]

    ottla(arguments, f"topic create {topic} --partitions 3")
    producer.produce(shop.VERSION_1, old_orders)
    print(f"Produced {len(old_orders)} orders to {topic}")

    print(f"$ ottla table start {topic} --commit-interval 1s")
    ottla(arguments, f"table start {topic} --commit-interval 1s")
    wait_for_table(arguments, topic, len(old_orders))

    producer.produce(shop.VERSION_2, new_orders)
    print(f"Produced {len(new_orders)} more, with a schema that adds the field coupon")
    table = wait_for_table(arguments, topic, len(old_orders + new_orders))

    duckdb.register("orders", table.scan().to_arrow())
    result = duckdb.sql(QUERY)
    print(f"{QUERY}\n{result}")

    expected = expected_result(old_orders + new_orders)
    if result.fetchall() != expected:
        sys.exit(f"Error: the result should be {expected}")
    print("Verified: the result equals the one computed directly from the orders")


def wait_for_table(arguments, topic, row_count):
    """Waits until the topic's table has `row_count` rows, and opens it with pyiceberg."""
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while True:
        [status] = json.loads(ottla(arguments, f"table status {topic} --json"))["tables"]
        if status["contents"] and status["contents"]["row_count"] == row_count:
            break
        if time.monotonic() > deadline:
            sys.exit(f"Error: the table does not have {row_count} rows: {status}")
        time.sleep(0.2)

    table = StaticTable.from_metadata(status["contents"]["metadata_location"])
    columns = [column.name for column in table.schema().fields if not column.name.startswith("kafka_")]
    print(f"The table has {row_count} rows, and the columns kafka_*, {', '.join(columns)}")
    return table


def expected_result(orders):
    """Computes the rows of `QUERY` without Kafka, Iceberg or SQL."""
    rows = []
    for country in sorted({order["customer"]["country"] for order in orders}):
        own = [order for order in orders if order["customer"]["country"] == country]
        coupon_count = sum(1 for order in own if order.get("coupon"))
        rows.append((country, len(own), coupon_count, sum(order["amount"] for order in own)))
    return rows


def ottla(arguments, command):
    """Runs a command of `ottla`, and returns its output."""
    words = [arguments.ottla, *command.split(), "--bootstrap-server", arguments.bootstrap_server]
    process = subprocess.run(words, capture_output=True, text=True, check=False)
    if process.returncode != 0:
        sys.exit(f"Error: `ottla {command}` failed:\n{process.stdout}{process.stderr}")
    return process.stdout


def parse_arguments():
    parser = argparse.ArgumentParser(description=__doc__, allow_abbrev=False)
    default = "default: %(default)s"
    parser.add_argument("--bootstrap-server", default="localhost:9092", metavar="HOST:PORT", help=default)
    parser.add_argument("--registry", default="http://localhost:8081", metavar="URL", help=default)
    parser.add_argument("--ottla", default="ottla", metavar="BINARY", help=default)
    return parser.parse_args()


if __name__ == "__main__":
    main()
