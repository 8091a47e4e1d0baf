"""Real clients push the metrics of the console's subscription (KIP-714), and the JSON API shows them."""

import json
import os
import subprocess
import urllib.request

import pytest

from ottla_compat.lib import broker, clients, cluster, paths

pytestmark = [pytest.mark.compat, pytest.mark.ottla_only]

TIMEOUT_S = 90
# More records than a producer sends before the timeout, so that the consumer keeps running.
RECORD_COUNT = 5000
COMMON_METRICS = {
    "producer.record.queue.time.max",
    "producer.request.latency.avg",
    "consumer.fetch.manager.fetch.latency.avg",
    "consumer.poll.idle.ratio.avg",
}
JAVA_METRICS = {"consumer.fetch.manager.records.lag.max", "consumer.time.between.poll.max"}


class Node:
    """A broker with an HTTP listener."""

    def __init__(self, directory):
        self.http = f"127.0.0.1:{broker.free_port()}"
        configs = {"ottla.http.listener": self.http, "ottla.monitor.interval.ms": "200"}
        self.broker = broker.Broker("ottla", directory, broker.free_port(), configs)

    def request(self, path, body=None):
        """Sends a GET request, or a POST request with `body`. Returns the response's text."""
        data = None if body is None else json.dumps(body).encode()
        headers = {"X-Ottla-Console": "1", "Content-Type": "application/json"}
        request = urllib.request.Request(f"http://{self.http}{path}", data, headers)
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        with opener.open(request, timeout=TIMEOUT_S) as response:
            return response.read().decode()

    def metric_names(self, software):
        """Returns the names of the metrics that the connected clients of one library have pushed."""
        names = set()
        for listed in json.loads(self.request(f"/api/v1/clients?filter={software}"))["items"]:
            if listed["connection_count"] > 0:
                view = json.loads(self.request(f"/api/v1/clients/view?id={listed['client_id']}"))
                pushes = [push for client in view["items"] for push in client["telemetry"]]
                names |= {series["name"] for push in pushes for series in push["series"]}
        return names


@pytest.mark.parametrize(
    ("client", "software", "expected"),
    [
        ("java", "apache-kafka-java", COMMON_METRICS | JAVA_METRICS),
        ("confluent-kafka", "confluent-kafka-python", COMMON_METRICS),
    ],
)
def test_client_pushes_default_metrics_and_closes_cleanly(work_dir, client, software, expected):
    node = Node(os.path.join(work_dir, "broker"))
    with node.broker:
        address, processes = node.broker.address, []
        create = [paths.ottla_binary(), "topic", "create", "orders", "-b", address]
        subprocess.run(create, check=True, capture_output=True)
        node.request("/api/v1/clients/subscriptions", {"interval_ms": 500})

        def start(action, **options):
            line, environment = clients.command(client, action, address, "orders", **options)
            processes.append(subprocess.Popen(line, env=environment, stdin=subprocess.PIPE, bufsize=0))
            return processes[-1]

        try:
            producer = start("produce", file="/dev/stdin", codec="none")
            consumer = start("consume", count=RECORD_COUNT, out=os.devnull)

            def has_pushed():
                producer.stdin.write(b"record\n")
                return expected <= node.metric_names(software)

            assert cluster.wait(has_pushed, TIMEOUT_S) is not None, expected - node.metric_names(software)
            producer.communicate(b"record\n" * RECORD_COUNT, TIMEOUT_S)
            assert (producer.returncode, consumer.wait(TIMEOUT_S)) == (0, 0)
        finally:
            for process in processes:
                process.kill()
                process.wait()
                process.stdin.close()

        metrics = node.request("/metrics")
        assert 'ottla_telemetry_pushes_total{result="invalid"} 0\n' in metrics
        assert 'ottla_telemetry_pushes_total{result="dropped"} 0\n' in metrics
