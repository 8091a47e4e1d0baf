"""Monitors this host through Kafka, provokes an alert, plots the result and verifies it."""

import argparse
import json
import logging
import socket
import statistics
import subprocess
import sys
import threading
import time
import uuid
from collections import defaultdict, namedtuple
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from urllib.parse import urlsplit

from confluent_kafka import Consumer, KafkaException, Producer
from confluent_kafka.admin import AdminClient, NewTopic
from confluent_kafka.schema_registry import SchemaRegistryClient

import agent
import plot
import schemas
from aggregator import THRESHOLDS, WINDOW_MS, Aggregator, from_beginning

TIMEOUT_SECONDS = 90
PROVOKED = "service_memory_mib"

Topics = namedtuple("Topics", ["readings", "windows", "alerts"])


class DemoError(Exception):
    """A failure that is reported without a stack trace."""


class Dashboard:
    """Consumer of the windows and alerts topics. It prints each alert when it arrives."""

    def __init__(self, config, topics):
        self.topics = topics
        self.windows, self.alerts = [], []
        self.consumer = Consumer({**config, "group.id": topics.windows, "enable.auto.commit": False})
        self.partitions = from_beginning(self.consumer, topics.windows)
        self.partitions += from_beginning(self.consumer, topics.alerts)
        self.consumer.assign(self.partitions)

    def poll(self):
        for message in self.consumer.consume(100, timeout=0.1):
            if message.error():
                raise KafkaException(message.error())
            record = json.loads(message.value())
            if message.topic() == self.topics.windows:
                self.windows.append(record)
            else:
                self.alerts.append(record)
                state, metric, mean = record["state"].upper(), record["metric"], record["mean"]
                print(f"  {state:8} {metric}: mean {mean:.1f}, threshold {THRESHOLDS[metric]}")

    def states(self):
        """Returns the states that the provoked alert has gone through."""
        return [alert["state"] for alert in self.alerts if alert["metric"] == PROVOKED]

    def is_at_end(self):
        """Returns `True` if all records of both topics have been consumed."""
        return all(
            max(partition.offset, 0) >= self.consumer.get_watermark_offsets(partition, timeout=30)[1]
            for partition in self.consumer.position(self.partitions)
        )


def create_topics(config):
    admin = AdminClient(config)
    try:
        admin.list_topics(timeout=10)
    except KafkaException:
        address = config["bootstrap.servers"]
        raise DemoError(f"no broker at {address}; start one, or pass --bootstrap-server HOST:PORT") from None
    suffix = uuid.uuid4().hex[:8]
    topics = Topics(*(f"metrics-{name}-{suffix}" for name in Topics._fields))
    readings_config = {"retention.ms": str(24 * 3600 * 1000), "ottla.value.schema.validation": "payload"}
    new_topics = [
        NewTopic(topics.readings, 3, config=readings_config),
        NewTopic(topics.windows, 3, config={"cleanup.policy": "compact,delete"}),
        NewTopic(topics.alerts, 1),
    ]
    for future in admin.create_topics(new_topics, request_timeout=30).values():
        future.result()
    print(f"Created {', '.join(topics)}")
    return topics


def connect_registry(url):
    parts = urlsplit(url)
    try:
        socket.create_connection((parts.hostname, parts.port or parts.scheme), timeout=10).close()
    except OSError:
        raise DemoError(f"no schema registry at {url}; pass --registry URL") from None
    return SchemaRegistryClient({"url": url})


def produce_without_schema(config, topic):
    """Shows that the broker protects the aggregator from a producer that ignores the schema."""
    errors, producer = [], Producer(config)
    producer.produce(topic, value='{"cpu": "high"}', on_delivery=lambda error, _: errors.append(error))
    producer.flush()
    if not errors[0]:
        raise DemoError("the broker accepted a reading without a schema")
    print(f"The broker refused a reading without a schema, with {errors[0].name()}")


def monitor(config, registry, topics, dashboard, service):
    """Runs the agent and the aggregator through one incident. Returns the readings that the agent took."""
    readings, tasks = [], []
    stop_agent, stop_aggregator = threading.Event(), threading.Event()
    aggregator = Aggregator(config, registry, topics)

    def wait_for(description, condition):
        deadline = time.monotonic() + TIMEOUT_SECONDS
        while not condition():
            dashboard.poll()
            for task in tasks:
                if task.done():
                    task.result()
            if time.monotonic() > deadline:
                raise DemoError(
                    f"timeout waiting for {description}: {len(readings)} readings taken, "
                    f"{aggregator.consumed} aggregated, alert states {dashboard.states()}"
                )

    def wait_for_windows(count):
        target = len(dashboard.windows) + count * len(plot.PANELS)
        wait_for(f"{count} more windows", lambda: len(dashboard.windows) >= target)

    def record(time_ms, values):
        readings.append((time_ms, values))

    with ThreadPoolExecutor() as threads:
        try:
            print(f"Sampling this host and a service on it every {agent.INTERVAL_SECONDS} s")
            arguments = [config, registry, topics.readings, service.pid, stop_agent, record]
            tasks.append(threads.submit(agent.run, *arguments))
            # A backlog arrives all at once, so only event time can assign it to the correct windows.
            wait_for("a backlog", lambda: len(readings) >= 30)
            print(f"Starting the aggregator late, with a backlog of {len(readings)} readings")
            tasks.append(threads.submit(aggregator.run, stop_aggregator))
            wait_for_windows(3)

            print("The service starts to leak memory and to keep a core busy")
            print("start", file=service.stdin, flush=True)
            wait_for("the alert to fire", lambda: "firing" in dashboard.states())
            wait_for_windows(2)
            print("The service recovers")
            print("stop", file=service.stdin, flush=True)
            wait_for("the alert to resolve", lambda: "resolved" in dashboard.states())
            wait_for_windows(2)

            stop_agent.set()
            wait_for("the last reading", lambda: tasks[0].done() and aggregator.consumed >= len(readings))
            stop_aggregator.set()
            wait_for("the last window", lambda: tasks[1].done() and dashboard.is_at_end())
        finally:
            stop_agent.set()
            stop_aggregator.set()
    for task in tasks:
        task.result()
    return readings


def expected_output(readings):
    """Returns the windows and the alerts, computed from the agent's own list without Kafka."""
    host, buckets = socket.gethostname(), defaultdict(list)
    for time_ms, values in readings:
        buckets[time_ms // WINDOW_MS].append(values)
    windows, alerts = [], []
    for metric in readings[0][1]:
        previous = "resolved"
        # The last window is still open.
        for index in sorted(buckets)[:-1]:
            values = [reading[metric] for reading in buckets[index]]
            mean = statistics.fmean(values)
            fields = {"host": host, "metric": metric, "start": index * WINDOW_MS, "mean": mean}
            windows.append(dict(fields, count=len(values), min=min(values), max=max(values)))
            state = "firing" if mean > THRESHOLDS.get(metric, float("inf")) else "resolved"
            if state != previous:
                alerts.append(dict(fields, state=state))
            previous = state
    return windows, alerts


def in_order(records):
    return sorted(records, key=lambda record: (record["start"], record["metric"]))


def compare(name, expected, actual):
    if in_order(expected) != in_order(actual):
        lines = [f"the {name} differ: expected {len(expected)}, consumed {len(actual)}"]
        lines += [f"  missing    {record}" for record in expected if record not in actual]
        lines += [f"  unexpected {record}" for record in actual if record not in expected]
        raise DemoError("\n".join(lines))


def print_table(windows, alerts):
    print(f"\n{'metric':20}{'windows':>9}{'lowest mean':>14}{'highest mean':>14}{'alerts fired':>14}")
    for metric in plot.PANELS:
        means = [window["mean"] for window in windows if window["metric"] == metric]
        fired = sum(alert["metric"] == metric and alert["state"] == "firing" for alert in alerts)
        print(f"{metric:20}{len(means):9}{min(means):14.1f}{max(means):14.1f}{fired:14}")


def run(bootstrap_server, registry_url):
    config = {"bootstrap.servers": bootstrap_server, "logger": logging.getLogger("kafka")}
    topics = create_topics(config)
    registry = connect_registry(registry_url)
    if not schemas.register(registry, topics.readings):
        raise DemoError("the registry did not refuse a breaking change as incompatible")
    produce_without_schema(config, topics.readings)
    dashboard = Dashboard(config, topics)
    command = [sys.executable, Path(__file__).with_name("service.py")]
    # In its own session the service does not receive Ctrl-C; it exits when its stdin is closed.
    with subprocess.Popen(command, stdin=subprocess.PIPE, text=True, start_new_session=True) as service:
        try:
            readings = monitor(config, registry, topics, dashboard, service)
        finally:
            dashboard.consumer.close()

    windows, alerts = in_order(dashboard.windows), in_order(dashboard.alerts)
    print_table(windows, alerts)
    plot.draw(windows, alerts, "metrics.png")
    print("\nPlotted the windows and alerts to metrics.png")
    expected_windows, expected_alerts = expected_output(readings)
    compare("windows", expected_windows, windows)
    compare("alerts", expected_alerts, alerts)
    print(
        f"Verified: {len(windows)} windows and {len(alerts)} alert records equal those computed directly "
        f"from the {len(readings)} readings"
    )


def main():
    parser = argparse.ArgumentParser(description=__doc__, allow_abbrev=False)
    parser.add_argument(
        "--bootstrap-server", default="localhost:9092", metavar="HOST:PORT", help="default: %(default)s"
    )
    parser.add_argument(
        "--registry", default="http://localhost:8081", metavar="URL", help="default: %(default)s"
    )
    arguments = parser.parse_args()
    logging.basicConfig(filename="clients.log", level=logging.INFO, format="%(asctime)s %(name)s %(message)s")
    try:
        run(arguments.bootstrap_server, arguments.registry)
    except (DemoError, KafkaException) as error:
        sys.exit(f"Error: {error}")
    except KeyboardInterrupt:
        sys.exit(130)


if __name__ == "__main__":
    main()
