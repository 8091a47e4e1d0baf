"""Streams of the HTTP producer, whose responses Python's own HTTP parser reads."""

import contextlib
import http.client
import json
import socket

import pytest

pytestmark = [pytest.mark.compat, pytest.mark.ottla_only]

END = ""


def record(data, kind="STRING"):
    return json.dumps({"value": {"type": kind, "data": data}})


class Stream(contextlib.AbstractContextManager):
    """A chunked request, which has sent `chunks` and has received the head of its response."""

    def __init__(self, node, topic, *chunks):
        self.connection = http.client.HTTPConnection(node.rest, timeout=60)
        self.connection.request("GET", "/v3/clusters")
        cluster_id = json.load(self.connection.getresponse())["data"][0]["cluster_id"]

        self.connection.putrequest("POST", f"/kafka/v3/clusters/{cluster_id}/topics/{topic}/records")
        self.connection.putheader("Content-Type", "application/json")
        self.connection.putheader("Transfer-Encoding", "chunked")
        self.connection.endheaders()

        self.send(*chunks)
        self.response = self.connection.getresponse()

    def __exit__(self, *_):
        self.connection.close()

    def send(self, *chunks):
        self.connection.send("".join(f"{len(chunk):x}\r\n{chunk}\r\n" for chunk in chunks).encode())

    def receipts(self, count=None):
        """Returns the offset or else the error code of the next receipts, by default of all."""
        lines = self.response if count is None else [self.response.readline() for _ in range(count)]
        return [receipt.get("offset", receipt["error_code"]) for receipt in map(json.loads, lines)]


def test_open_stream_gets_a_receipt_for_each_record_and_outlasts_rejected_ones(node):
    node.create_topic("stream", configs={"max.message.bytes": "1000"})
    with Stream(node, "stream", record("a") + record("b")[:9]) as stream:
        assert stream.response.status == 200
        assert stream.receipts(1) == [0]

        stream.send(record("b")[9:] + record("!", "BINARY") + record("c") + record("x" * 1000) + record("d"))
        assert stream.receipts(5) == [1, 422, 2, 422, 3]

        stream.send(record("e"), "{", END)
        assert stream.receipts() == [4, 422]
    assert node.run("consume", "stream").split() == list("abcde")


def test_stream_may_be_larger_than_a_request(node):
    node.create_topic("long-stream")
    with Stream(node, "long-stream", record("first")) as stream:
        stream.send(*[record("x" * 500_000)] * 10, END)
        assert stream.receipts() == list(range(11))


def test_client_may_send_a_full_request_before_it_reads(node):
    # Long receipts and small buffers, so that the kernel cannot hold either direction.
    topic = "unread-" + "x" * 240
    node.create_topic(topic)
    with Stream(node, topic, record("first")) as stream:
        stream.connection.sock.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 1 << 16)
        stream.send(record("x") * 9_980, *[record("x" * 500_000)] * 19, END)
        assert stream.receipts() == list(range(10_000))


def test_chunked_request_that_ends_at_once_has_the_status_of_its_failure(node):
    node.create_topic("short-stream")
    with Stream(node, "short-stream", record("a"), record("!", "BINARY"), END) as stream:
        assert stream.response.status == 422
        assert stream.receipts() == [0, 422]


def test_stream_continues_after_an_invalid_first_record(node):
    node.create_topic("bad-start")
    with Stream(node, "bad-start", record("!", "BINARY")) as stream:
        stream.send(record("a"), END)
        assert stream.receipts() == [422, 0]


def test_stream_to_a_missing_topic_ends(node):
    with Stream(node, "no-such-topic", "{}" * 3_000) as stream:
        assert stream.response.status == 404
        assert set(stream.receipts()) == {40401}


def test_many_invalid_records_do_not_delay_the_valid_ones(node):
    node.create_topic("half-valid")
    valid = {"value": {"type": "AVRO", "schema": '"int"', "data": 1}}
    invalid = [
        json.dumps({"value": valid["value"] | {"data": "x"}}),
        json.dumps({"key": {"type": "BINARY", "data": "!"}, "value": valid["value"] | {"data": 2}}),
        json.dumps({"value": {"schema_id": 999_999, "data": 1}}),
        json.dumps(valid | {"timestamp": "1969-01-01T00:00:00Z"}),
        "{nonsense}",
    ]
    body = "".join(text + json.dumps(valid) for text in invalid) * 400

    with Stream(node, "half-valid", body, END) as stream:
        assert stream.receipts() == [receipt for offset in range(2_000) for receipt in (422, offset)]
    assert node.run("consume", "half-valid").split() == ["1"] * 2_000
