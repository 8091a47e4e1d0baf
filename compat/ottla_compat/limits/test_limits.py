"""Limits of connections and of the memory they hold: who comes in, who waits, who is turned away.

  compat/limits                       against Ottla
  compat/limits --kind kafka          against the real Apache Kafka (the cases of memory are Ottla's own)
  compat/limits --only address        only cases whose name has this text

Each case starts a broker with limits of its own. Ends with `N passed, N failed`.
"""

import contextlib
import socket
import struct
import threading
import time

import pytest

from ottla_compat.lib import broker, javatools, wire

MIB = 1 << 20
CONFIGS = "kafka.admin.ConfigCommand"
PING = wire.request(wire.API_VERSIONS, 0, b"")

pytestmark = pytest.mark.compat


@pytest.fixture
def node(request, options):
    """A broker with the configs of the test's `settings` marker."""
    with broker.Session(options, "limits", request.node.get_closest_marker("settings").args[0]) as session:
        yield session.broker


def connect(node):
    host, port = node.address.split(":")
    return socket.create_connection((host, int(port)), 5)


def ask(client, seconds):
    """What comes of a request: `answered`, `closed`, or `silence`."""
    client.settimeout(seconds)
    try:
        client.sendall(PING)
        return "answered" if client.recv(4) else "closed"
    except TimeoutError:
        return "silence"
    except OSError:
        return "closed"


def hold(node, count):
    """So many clients that are answered. Whoever asked before them may be on its way out still."""
    clients, end = [], time.monotonic() + 20
    while len(clients) < count:
        client = connect(node)
        outcome = ask(client, 10)
        if outcome == "answered":
            clients.append(client)
        else:
            client.close()
            assert time.monotonic() < end, f"client {len(clients)} of {count}: {outcome}"
    return clients


def until_answered(node, seconds):
    """Asks on new connections until there is an answer."""
    end, outcome = time.monotonic() + seconds, None
    while outcome != "answered" and time.monotonic() < end:
        with connect(node) as asking:
            outcome = ask(asking, max(0.1, end - time.monotonic()))
    assert outcome == "answered", f"{outcome} after {seconds} s"


@pytest.mark.settings({"max.connections.per.ip": "3"})
def test_too_many_of_one_address_are_closed(node):
    clients = hold(node, 3)
    outcome = ask(connect(node), 10)
    assert outcome == "closed", f"the fourth: {outcome}"
    clients.pop().close()
    until_answered(node, 10)


@pytest.mark.settings({"max.connections.per.ip": "0", "max.connections.per.ip.overrides": "127.0.0.1:2"})
def test_an_address_has_its_own_limit(node):
    held = hold(node, 2)
    outcome = ask(connect(node), 10)
    assert outcome == "closed", f"the third beside {len(held)}: {outcome}"


@pytest.mark.settings({"listener.name.plaintext.max.connections": "4"})
def test_a_full_listener_lets_wait_and_takes_who_waits_when_one_leaves(node):
    clients = hold(node, 4)
    waiting = connect(node)
    outcome = ask(waiting, 2)
    assert outcome == "silence", f"the fifth: {outcome}"
    clients.pop().close()
    waiting.settimeout(10)
    assert waiting.recv(4), "it was closed when one had left"


@pytest.mark.settings({})
def test_limits_change_while_the_broker_runs(node):
    def alter(*change):
        said = javatools.alone(
            CONFIGS,
            "--bootstrap-server",
            node.address,
            "--entity-type",
            "brokers",
            "--entity-default",
            "--alter",
            *change,
        )
        assert said["exit"] == 0, f"kafka-configs: {said['stdout']}{said['stderr']}"

    held = hold(node, 4)
    alter("--add-config", "max.connections.per.ip=4")
    end = time.monotonic() + 20
    while (outcome := ask(connect(node), 10)) != "closed":
        assert time.monotonic() < end, f"the fifth beside {len(held)}: {outcome}"


# Half of what every client sends would be four times what all together may hold.
SMALL = {"queued.max.request.bytes": str(16 * MIB), "socket.request.max.bytes": str(32 * MIB)}


def grown(node, before):
    return (node.rss_peak_kib() - before) / 1024


@pytest.mark.ottla_only
@pytest.mark.settings(SMALL)
def test_clients_that_stop_in_the_middle_of_large_requests_hold_a_bounded_memory(node):
    before = node.rss_kib()
    stalled = []
    for _ in range(40):
        client = connect(node)
        client.setblocking(False)
        stalled.append(client)
    left = {client: struct.pack(">i", 4 * MIB) + bytes(3 * MIB) for client in stalled}
    end = time.monotonic() + 5
    while left and time.monotonic() < end:
        for client, data in list(left.items()):
            try:
                data = data[client.send(data[:MIB]) :]
            except BlockingIOError:
                continue
            except OSError:
                data = b""
            left[client] = data
            if not data:
                del left[client]
    # The first in the queue goes on past the budget with its one frame, and its buffer doubles as it fills.
    assert grown(node, before) < 40, f"memory rose by {grown(node, before):.0f} MiB"
    until_answered(node, 60)


@pytest.mark.ottla_only
@pytest.mark.settings(SMALL)
def test_many_large_requests_are_all_answered_in_a_bounded_memory(node):
    with wire.Connection(node.address, timeout=30.0) as admin:
        wire.create_topic(admin, "large", 1, {"max.message.bytes": str(8 * MIB)})
    before = node.rss_kib()
    body = wire.produce_body("large", 0, wire.batch([bytes(4 * MIB)]), acks=1)
    produce = wire.request(wire.PRODUCE, 7, body)
    clients = [connect(node) for _ in range(30)]
    left = {client: produce for client in clients}
    # The next request of a client that has sent a large one is read in another way.
    again = set(clients)
    for client in clients:
        client.setblocking(False)
    answered, end = 0, time.monotonic() + 120
    waiting = list(clients)
    while waiting and time.monotonic() < end:
        for client in list(waiting):
            try:
                if client in left:
                    left[client] = left[client][client.send(left[client][:MIB]) :]
                    if not left[client]:
                        del left[client]
                elif client.recv(4096):
                    answered += 1
                    if client in again:
                        again.remove(client)
                        left[client] = produce
                    else:
                        waiting.remove(client)
                else:
                    raise AssertionError("a connection was closed")
            except BlockingIOError:
                continue
    assert answered == 60, f"{answered} of 60 were answered"
    # The budget, one frame beyond it, and the cache of read buffers.
    assert grown(node, before) < 96, f"memory rose by {grown(node, before):.0f} MiB, of 240 sent"


@contextlib.contextmanager
def trickling(node, count):
    """So many clients that send most of a Produce of 4 MiB as fast as it is taken, and then ten bytes a second."""
    begun = memoryview(struct.pack(">ih", 4 * MIB, wire.PRODUCE) + bytes(3 * MIB))
    left = {connect(node): begun for _ in range(count)}
    over = threading.Event()

    def send():
        """Returns whether anybody has got on by more than a byte."""
        most = 0
        for client, data in left.items():
            # Its socket is full, or it was closed.
            with contextlib.suppress(OSError):
                sent = client.send(data or b"\0")
                left[client], most = data[sent:], max(most, sent)
        return most > 1

    def trickle():
        while not over.wait(0.1):
            send()

    for client in left:
        client.setblocking(False)
    while send():
        # Requests of others give the broker time to take what it will.
        for client in hold(node, 30):
            client.close()
    thread = threading.Thread(target=trickle)
    thread.start()
    try:
        yield
    finally:
        over.set()
        thread.join()


def produce_beside_slow_clients(node, size, count, seconds):
    with wire.Connection(node.address, timeout=30.0) as admin:
        wire.create_topic(admin, "beside", 1, {"max.message.bytes": str(8 * MIB)})
    wire.wait_for_leaders(node.address, "beside")
    batch = wire.batch([bytes(size)])
    with trickling(node, 30):
        for _ in range(count):
            with wire.Connection(node.address, timeout=seconds) as connection:
                error, _ = wire.produce(connection, "beside", 0, batch, acks=1)
                assert error == 0, f"error {error}"


@pytest.mark.ottla_only
@pytest.mark.settings(SMALL)
def test_requests_within_their_share_do_not_wait_for_slow_clients(node):
    # No slow client is closed in less than three seconds.
    produce_beside_slow_clients(node, 64 * 1024, count=30, seconds=2.5)


@pytest.mark.ottla_only
@pytest.mark.settings(SMALL)
def test_slow_clients_make_way_for_large_requests(node):
    # Each waits for the slow client whose turn it is, four seconds at most, and keeps its own turn when that one's memory comes free.
    produce_beside_slow_clients(node, 2 * MIB, count=2, seconds=10)
