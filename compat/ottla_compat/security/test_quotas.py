"""Client quotas at wire level. Each test has its own user, so that no test inherits another's usage.

With Kafka's default windows, a client may exceed a rate by ten seconds' worth before it is throttled.
"""

import contextlib
import time

import pytest

from ottla_compat.lib import acls, cluster, wire
from ottla_compat.security.server import topic_errors

pytestmark = [pytest.mark.compat, pytest.mark.full]
RATE = 10_000


@pytest.fixture
def topic(server, name):
    server.grant(acls.Acl("*", acls.ALL, acls.TOPIC, name, acls.PREFIXED))
    yield server.create_topic(name)
    server.revoke(acls.Acl("*", acls.ALL, acls.TOPIC, name, acls.PREFIXED))


def produce(connection, topic, size):
    """Produces about `size` bytes. Returns the throttle time in milliseconds."""
    data = [{"Name": topic, "PartitionData": [{"Records": wire.batch([bytes(size)])}]}]
    response = connection.request("Produce", 9, Acks=1, TimeoutMs=30_000, TopicData=data)
    assert response["Responses"][0]["PartitionResponses"][0]["ErrorCode"] == 0
    return response["ThrottleTimeMs"]


def produce_as(server, user, client_id, topic, size):
    with server.login(user, client_id=client_id) as connection:
        return produce(connection, topic, size)


def test_producer_is_throttled_and_muted(server, topic):
    with server.quota("producer_byte_rate", RATE, user="producer"), server.login("producer") as connection:
        began = time.monotonic()
        throttle_ms = produce(connection, topic, 12 * RATE)
        assert 1000 < throttle_ms < 2100
        topic_errors(connection, topic)
        assert time.monotonic() - began > throttle_ms / 1000 - 0.05


def test_user_quota_is_shared_by_all_connections(server, topic):
    with server.quota("producer_byte_rate", RATE, user="shared"):
        throttles = [produce_as(server, "shared", f"client-{i}", topic, 3 * RATE) for i in range(6)]
    assert throttles[:3] == [0, 0, 0]
    assert throttles[-1] > 3000


def test_most_specific_quota_applies(server, topic):
    with (
        server.quota("producer_byte_rate", RATE, client_id="fast"),
        server.quota("producer_byte_rate", 100 * RATE, user="bob", client_id="fast"),
        server.quota("producer_byte_rate", RATE, user="bob"),
    ):
        clients = [("bob", "fast"), ("bob", "other"), ("alice", "fast"), ("alice", "other")]
        throttles = [produce_as(server, *client, topic, 20 * RATE) for client in clients]
    assert [throttle > 0 for throttle in throttles] == [False, True, True, False]


def test_request_time_is_throttled_for_at_most_one_window(server, topic):
    with server.quota("request_percentage", 0.001, user="busy"), server.login("busy") as connection:
        throttles = (connection.request("Metadata", 12, Topics=None)["ThrottleTimeMs"] for _ in range(2000))
        assert 0 < next(filter(None, throttles), 0) <= 1000


def test_controller_mutations(server, topic):
    def create(suffix, partitions):
        topics = [{"Name": f"{topic}-{suffix}", "NumPartitions": partitions, "ReplicationFactor": 1}]
        with server.login("creator") as connection:
            response = connection.request("CreateTopics", 7, Topics=topics)
        return response["Topics"][0]["ErrorCode"], response["ThrottleTimeMs"] > 0

    with server.quota("controller_mutation_rate", 0.1, user="creator"):
        assert create("overdraws", 5)[0] == 0
        assert create("refused", 1) == (89, True)
    assert server.end_offset(f"{topic}-refused") is None


def test_connection_rate_of_address(server):
    def is_served():
        with contextlib.suppress(wire.Closed, ConnectionError), server.connect("clear") as connection:
            return connection.request("ApiVersions", 0)["ErrorCode"] == 0
        return False

    with server.quota("connection_creation_rate", 1, ip="127.0.0.1"):
        assert not all(is_served() for _ in range(100))
    assert cluster.wait(is_served) is not None


def test_attack_26_fetch_larger_than_quota_window(server, topic):
    def fetch(offset):
        topics = [{"Topic": topic, "Partitions": [{"FetchOffset": offset, "PartitionMaxBytes": 1 << 20}]}]
        with server.login("consumer") as connection:
            response = connection.request("Fetch", 12, Topics=topics)
        records = b"".join(found["Partitions"][0]["Records"] for found in response["Responses"])
        return len(list(wire.batches(records))), response["ThrottleTimeMs"] > 0

    for _ in range(8):
        produce_as(server, "admin", "filler", topic, 4 * RATE)
    with server.quota("consumer_byte_rate", RATE, user="consumer"):
        # A fetch is cut to the window. Kafka may still throttle the first one, because of its headers.
        assert cluster.wait(lambda: fetch(0)[0] == 2) is not None
        assert fetch(2) == (0, True)


def test_attack_26_empty_client_id(server, topic):
    with server.quota("producer_byte_rate", RATE, user="nameless", client_id=None):
        assert produce_as(server, "nameless", "named", topic, 20 * RATE) > 0
        assert (produce_as(server, "nameless", "", topic, 20 * RATE) > 0) == (server.kind == "ottla")
