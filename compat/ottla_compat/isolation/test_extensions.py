"""A well-behaved tenant beside hostile schemas, payloads, headers and queue configs, on a node with 1 GiB.

The node derives its budgets from `RLIMIT_DATA`. That does not cover its workers, so the test adds up the
peaks of all processes. Unlike a cgroup, that needs no root, and no killed worker can hide an excess.
"""

import base64
import concurrent.futures
import contextlib
import glob
import http.client
import itertools
import json
import os
import pathlib
import random
import subprocess
import threading
import time

import pytest

from ottla_compat.isolation import attacks, hostile_inputs
from ottla_compat.isolation.test_isolation import CONFIGS
from ottla_compat.lib import acls, broker, cluster, messages, paths, wire

pytestmark = pytest.mark.ottla_only

MEMORY_MAX = 1 << 30
TIMEOUT_S = 60
# Time for which a tenant repeats a request that gets retriable errors.
RETRY_S = 30
RETRIABLE_STATUSES = (429, 503)
REQUEST_TIMED_OUT, INVALID_RECORD = 7, 87
TOPIC_CONFIGS, GROUP_CONFIGS = 2, 32
VALIDATED = {"ottla.value.schema.validation": "payload"}
# The inputs of the short form. The long form uses all.
SHORT_FORM = {"option-defaults", "nested-option", "pattern-caches", "field-defaults", "empty-headers"}


class LimitedNode(cluster.Node):
    """The only node of a cluster, with logins and all HTTP listeners."""

    def __init__(self, directory):
        port = broker.free_port()
        quorum = cluster.static_quorum({1: f"127.0.0.1:{port + 1}"})
        super().__init__("ottla", directory, 1, port, quorum, {**broker.COMMON, **CONFIGS})
        self.release = "4.4"

        self.client_address = f"127.0.0.1:{broker.free_port()}"
        self.more_listeners.append(f"CLIENT://{self.client_address}")
        for listener in ("http", "registry", "rest"):
            self.configs[f"ottla.{listener}.listener"] = f"127.0.0.1:{broker.free_port()}"
        for topic in ("offsets.topic", "transaction.state.log", "share.coordinator.state.topic"):
            self.configs[f"{topic}.num.partitions"] = 1

    def _ottla_command(self):
        command, environment = super()._ottla_command()
        return ["prlimit", f"--data={MEMORY_MAX}", "--core=0", *command], environment

    def workers_peak_kib(self):
        """Returns the sum of the peak resident memory of the workers that run now, in KiB."""
        total = 0
        for path in glob.glob("/proc/[0-9]*"):
            with contextlib.suppress(OSError, ValueError):
                pid = os.path.basename(path)
                is_worker = b"schema-worker" in pathlib.Path(path, "cmdline").read_bytes()
                if is_worker and f"PPid:\t{self.pid}\n" in pathlib.Path(path, "status").read_text():
                    total += broker.status_kib(pid, "VmHWM")
        return total


class User:
    """The requests of one user. Each has its own connection, so that threads can share the user."""

    def __init__(self, node, name):
        self.node = node
        self.name = name

    def connect(self):
        return attacks.log_in(self.node.client_address, self.name, TIMEOUT_S)

    def create(self, topic, configs=()):
        with self.connect() as connection:
            error, message = wire.create_topic(connection, topic, configs=configs)
            assert error == 0, message
            assert (
                cluster.wait(lambda: wire.list_offset(connection, topic, 0, wire.LATEST)[0] == 0) is not None
            )

    def configure(self, kind, name, configs):
        entries = [{"Name": key, "Value": value} for key, value in configs.items()]
        resource = {"ResourceType": kind, "ResourceName": name, "Configs": entries}
        with self.connect() as connection:
            (result,) = connection.request("IncrementalAlterConfigs", 1, Resources=[resource])["Responses"]
        assert result["ErrorCode"] == 0, result

    def produce(self, topic, batch):
        """Returns the error code and the offset."""
        with self.connect() as connection:
            return wire.produce(connection, topic, 0, batch)

    def store(self, topic, batch):
        """Produces a valid batch. It may time out behind the user's other batches."""
        error, _ = retried(lambda: self.produce(topic, batch), [REQUEST_TIMED_OUT])
        assert error == 0, topic

    def end_offset(self, topic):
        with self.connect() as connection:
            return wire.list_offset(connection, topic, 0, wire.LATEST)[1]

    def http(self, listener, path, body=None, media_type="application/json"):
        """Sends a GET, or a POST with `body`. Returns the status and the body."""
        login = base64.b64encode(f"{self.name}:{self.name}".encode()).decode()
        headers = {"Authorization": f"Basic {login}", "Content-Type": media_type, "Accept": media_type}
        address = self.node.configs[f"ottla.{listener}.listener"]
        with contextlib.closing(http.client.HTTPConnection(address, timeout=TIMEOUT_S)) as connection:
            connection.request("POST" if body else "GET", path, body and json.dumps(body), headers)
            response = connection.getresponse()
            content = response.read()

        # Such a request would not have reached the code under test.
        assert response.status not in (401, 403, 405, 406, 415), (path, response.status, content)
        return response.status, content

    def register(self, topic, schema):
        """Returns the id of the schema, or `None` if it is refused for good."""
        path = f"/subjects/{topic}-value/versions"
        status, body = retried(lambda: self.http("registry", path, schema), RETRIABLE_STATUSES)
        assert status in (200, 422), (topic, status, body)
        return json.loads(body).get("id")

    def browse(self, topic, rest_format):
        """Reads a topic with the console and with the HTTP producer's API. Returns the statuses."""
        media_type = f"application/vnd.kafka.{rest_format}.v2+json"
        return [
            self.http("http", f"/topics/{topic}/records/0/0")[0],
            self.http("rest", f"/topics/{topic}/partitions/0/records?offset=0", media_type=media_type)[0],
        ]

    def reject_first_record(self, topic, group):
        """Acquires a record as a member of a share group, and rejects it without decoding it."""
        member = {"GroupId": group, "MemberId": base64.urlsafe_b64encode(os.urandom(16)).decode()[:22]}
        with self.connect() as connection:
            connection.request("FindCoordinator", 4, CoordinatorKeys=[group])
            topic_id = connection.request("Metadata", 12, Topics=[{"Name": topic}])["Topics"][0]["TopicId"]
            partition = {"PartitionIndex": 0}
            topics = [{"TopicId": topic_id, "Partitions": [partition]}]

            def acquire():
                connection.request("ShareGroupHeartbeat", 1, **member, SubscribedTopicNames=[topic])
                limits = {"MaxWaitMs": 500, "MinBytes": 1, "MaxRecords": 1, "BatchSize": 1}
                response = connection.request("ShareFetch", 1, **member, **limits, Topics=topics)
                return any(
                    part["AcquiredRecords"] for it in response["Responses"] for part in it["Partitions"]
                )

            assert cluster.wait(acquire) is not None, f"{group} got no record"
            partition["AcknowledgementBatches"] = [
                {"FirstOffset": 0, "LastOffset": 0, "AcknowledgeTypes": [3]}
            ]
            response = connection.request("ShareAcknowledge", 1, **member, ShareSessionEpoch=1, Topics=topics)
            assert response["ErrorCode"] == 0, response


def retried(send, retriable_codes):
    """Returns the first result of `send` that starts with no retriable code, or the last one in `RETRY_S`."""
    deadline = time.monotonic() + RETRY_S
    while (result := send())[0] in retriable_codes and time.monotonic() < deadline:
        time.sleep(0.1)
    return result


def framed(schema_id, payload):
    return b"\0" + schema_id.to_bytes(4) + payload


def attack_with_schema(evil, topic, schema):
    results = [evil.http("registry", f"/compatibility/subjects/{topic}-value/versions", schema)[0]]

    if schema_id := evil.register(topic, schema):
        results.append(evil.http("registry", f"/schemas/ids/{schema_id}?format=serialized")[0])
    return results


def attack_with_payloads(evil, topic, schema_and_payloads):
    schema, payloads = schema_and_payloads
    if not (schema_id := evil.register(topic, schema)):
        return "the schema is refused"

    # The first copy is stored before the topic validates, so that the readers must decode it.
    batch = hostile_inputs.compressed([framed(schema_id, payload) for payload in payloads])
    evil.create(topic)
    evil.store(topic, batch)
    evil.configure(TOPIC_CONFIGS, topic, VALIDATED)

    rest_format = {"AVRO": "avro", "JSON": "jsonschema", "PROTOBUF": "protobuf"}[schema["schemaType"]]
    return [evil.produce(topic, batch)[0], *evil.browse(topic, rest_format)]


def attack_with_stored_batch(evil, topic, batch):
    """Turns on each feature that reads records, for topics that already have the batch."""
    delayed = f"{topic}.later"
    dead_letters = f"dlq.{topic}"
    for name in (topic, delayed, dead_letters):
        evil.create(name)
        evil.store(name, batch)

    evil.create(f"{topic}.due", {"ottla.delay.source": delayed})
    evil.configure(TOPIC_CONFIGS, delayed, {"ottla.delay.target": f"{topic}.due"})
    evil.configure(TOPIC_CONFIGS, topic, {"ottla.conditional.append.enable": "true"})
    evil.configure(TOPIC_CONFIGS, dead_letters, {"errors.deadletterqueue.group.enable": "true"})
    queue = {
        "share.auto.offset.reset": "earliest",
        "ottla.share.ordering": "key",
        "ottla.share.expired": "dead-letter",
        "errors.deadletterqueue.topic.name": dead_letters,
        "errors.deadletterqueue.copy.record.enable": "true",
    }
    evil.configure(GROUP_CONFIGS, topic, queue)

    evil.reject_first_record(topic, group=topic)
    assert evil.http("http", f"/queues/view?id={topic}")[0] == 200
    return evil.browse(topic, "binary")


def start_refused_releases(evil):
    """Fills a delay topic with a record that its target refuses, and that is due again after a second."""
    evil.create("evil-compacted", {"ottla.delay.source": "evil-refused", "cleanup.policy": "compact"})
    evil.create("evil-refused", {"ottla.delay.target": "evil-compacted", "ottla.delay.max.ms": "1000"})
    value = bytes(900_000)
    evil.store("evil-refused", hostile_inputs.compressed([value]))


def run_attacks(evil, attack, inputs, suffix):
    for name, value in inputs.items():
        start = time.monotonic()
        result = attack(evil, f"evil-{name}-{suffix}", value)
        print(f"{name}: {result} in {time.monotonic() - start:.1f} s", flush=True)


def do_good_work(good, number):
    """Uses each feature once. Only the requests that need a worker may get a retriable error."""
    schema_id = good.register(
        "good-validated", hostile_inputs.json_schema({"type": "integer", "title": f"{number}"})
    )
    assert schema_id, "a valid schema is refused"

    for payload, expected in ((b"7", 0), (b'"text"', INVALID_RECORD)):
        batch = wire.batch([framed(schema_id, payload)])
        error, _ = retried(lambda: good.produce("good-validated", batch), [REQUEST_TIMED_OUT])
        assert error == expected, payload

    assert good.produce("good-later", wire.batch([b"job"]))[0] == 0
    with good.connect() as connection:
        error, _, records = wire.fetch(connection, "good-validated", 0, number)
    assert error == 0 and framed(schema_id, b"7") in records


def repeat(work, interval_s, stop):
    """Calls `work` with 0, 1 and so on until `stop` is set. Returns the results."""
    results = [work(0)]
    while not stop.wait(interval_s):
        results.append(work(len(results)))
    return results


def released_count(good):
    """Returns the number of the good tenant's delayed records that have reached their target."""
    command = [paths.ottla_binary(), "consume", "good-jobs", "-b", good.node.address]
    return subprocess.run(command, capture_output=True, text=True, check=True).stdout.count("job")


def set_up(node):
    """Returns the good and the hostile tenant."""
    prefixes = [(acls.TOPIC, "{}-"), (acls.TOPIC, "dlq.{}-"), (acls.GROUP, "{}-")]
    with messages.Connection(node.address) as connection:
        for user, (kind, prefix) in itertools.product(("good", "evil"), prefixes):
            acls.create(connection, acls.Acl(user, acls.ALL, kind, prefix.format(user), acls.PREFIXED))

    good = User(node, "good")
    good.create("good-validated", VALIDATED)
    good.create("good-jobs", {"ottla.delay.source": "good-later"})
    good.create("good-later", {"ottla.delay.target": "good-jobs"})
    return good, User(node, "evil")


@pytest.mark.parametrize(
    ("selected", "copy_count"),
    [
        pytest.param(SHORT_FORM, 1, marks=pytest.mark.compat, id="short"),
        pytest.param(None, 3, marks=pytest.mark.full, id="long"),
    ],
)
def test_hostile_input_ends_no_node_and_stops_no_other_tenant(
    work_dir, checks, options, selected, copy_count
):
    random.seed(options.seed)
    series = [
        (attack, {name: value for name, value in inputs.items() if not selected or name in selected})
        for attack, inputs in (
            (attack_with_schema, hostile_inputs.schemas()),
            (attack_with_payloads, hostile_inputs.payloads()),
            (attack_with_stored_batch, hostile_inputs.batches()),
        )
    ]

    with LimitedNode(work_dir) as node:
        good, evil = set_up(node)
        start_refused_releases(evil)

        stop = threading.Event()
        with concurrent.futures.ThreadPoolExecutor(2 + copy_count * len(series)) as pool:
            samples = pool.submit(repeat, lambda _: node.workers_peak_kib(), 0.05, stop)
            rounds = pool.submit(repeat, lambda number: do_good_work(good, number), 0.2, stop)
            attackers = [
                pool.submit(run_attacks, evil, attack, inputs, copy)
                for (attack, inputs), copy in itertools.product(series, range(copy_count))
            ]
            concurrent.futures.wait(attackers)
            stop.set()

        assert node.process.poll() is None, f"the node has ended: {node.output()[-2000:]}"
        for attacker in attackers:
            attacker.result()
        round_count = len(rounds.result())
        checks.expect(f"the good tenant completes {round_count} rounds meanwhile", round_count > 1)
        checks.expect(
            "it has stored only its valid records", good.end_offset("good-validated") == round_count
        )
        checks.expect(
            "its delayed records are released", cluster.wait(lambda: released_count(good) == round_count)
        )

        node_mib = node.rss_peak_kib() >> 10
        workers_mib = max(samples.result()) >> 10
        checks.expect("the workers are measured", workers_mib > 0)
        checks.expect(
            f"the peaks of the node ({node_mib} MiB) and its workers ({workers_mib} MiB) fit the limit",
            node_mib + workers_mib <= MEMORY_MAX >> 20,
        )

        # The hostile records and schemas are stored, so the next start meets them all at once.
        node.kill()
        node.start()
        do_good_work(good, round_count)
        checks.expect(
            "releases continue after a restart", cluster.wait(lambda: released_count(good) == round_count + 1)
        )
