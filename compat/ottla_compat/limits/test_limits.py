"""Connection limits and the memory budget for requests. Each test starts a broker with its own limits."""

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
    """A broker with the configs of the test's `configs` marker."""
    with broker.Session(options, "limits", request.node.get_closest_marker("configs").args[0]) as session:
        yield session.broker


def connect(node):
    host, port = node.address.split(":")
    return socket.create_connection((host, int(port)), 5)


def ping(client, seconds):
    """Sends ApiVersions. Returns `served`, `closed` or `timeout`."""
    client.settimeout(seconds)
    try:
        client.sendall(PING)
        return "served" if client.recv(4) else "closed"
    except TimeoutError:
        return "timeout"
    except OSError:
        return "closed"


def hold(node, count):
    """Returns `count` served connections. Retries, because earlier connections may still be closing."""
    clients, end = [], time.monotonic() + 20
    while len(clients) < count:
        client = connect(node)
        outcome = ping(client, 10)
        if outcome == "served":
            clients.append(client)
        else:
            client.close()
            assert time.monotonic() < end, f"client {len(clients)} of {count}: {outcome}"
    return clients


def wait_until_served(node, seconds):
    """Sends requests on new connections until one gets a response."""
    end, outcome = time.monotonic() + seconds, None
    while outcome != "served" and time.monotonic() < end:
        with connect(node) as client:
            outcome = ping(client, max(0.1, end - time.monotonic()))
    assert outcome == "served", f"{outcome} after {seconds} s"


@pytest.mark.configs({"max.connections.per.ip": "3"})
def test_connections_over_per_ip_limit_are_closed(node):
    clients = hold(node, 3)
    outcome = ping(connect(node), 10)
    assert outcome == "closed", f"the fourth: {outcome}"
    clients.pop().close()
    wait_until_served(node, 10)


@pytest.mark.configs({"max.connections.per.ip": "0", "max.connections.per.ip.overrides": "127.0.0.1:2"})
def test_per_ip_override_applies(node):
    held = hold(node, 2)
    outcome = ping(connect(node), 10)
    assert outcome == "closed", f"the third beside {len(held)}: {outcome}"


@pytest.mark.configs({"listener.name.plaintext.max.connections": "4"})
def test_full_listener_accepts_waiting_connection_after_close(node):
    clients = hold(node, 4)
    waiting = connect(node)
    outcome = ping(waiting, 2)
    assert outcome == "timeout", f"the fifth: {outcome}"
    clients.pop().close()
    waiting.settimeout(10)
    assert waiting.recv(4), "the waiting connection was closed instead of accepted"


@pytest.mark.configs({})
def test_limit_is_updated_dynamically(node):
    def alter(*change):
        output = javatools.run_in_own_jvm(
            CONFIGS,
            "--bootstrap-server",
            node.address,
            "--entity-type",
            "brokers",
            "--entity-default",
            "--alter",
            *change,
        )
        assert output["exit"] == 0, f"kafka-configs: {output['stdout']}{output['stderr']}"

    held = hold(node, 4)
    alter("--add-config", "max.connections.per.ip=4")
    end = time.monotonic() + 20
    while (outcome := ping(connect(node), 10)) != "closed":
        assert time.monotonic() < end, f"the fifth beside {len(held)}: {outcome}"


# Limits far below the total size of the requests that the clients send.
SMALL = {"queued.max.request.bytes": str(16 * MIB), "socket.request.max.bytes": str(32 * MIB)}


def growth_mib(node, before):
    return (node.rss_peak_kib() - before) / 1024


@pytest.mark.ottla_only
@pytest.mark.configs(SMALL)
def test_stalled_large_requests_use_bounded_memory(node):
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
    # The first connection in the queue may exceed the budget by one frame, whose buffer grows by doubling.
    assert growth_mib(node, before) < 40, f"memory rose by {growth_mib(node, before):.0f} MiB"
    wait_until_served(node, 60)


@pytest.mark.ottla_only
@pytest.mark.configs(SMALL)
def test_many_large_requests_complete_in_bounded_memory(node):
    with wire.Connection(node.address, timeout=30.0) as admin:
        wire.create_topic(admin, "large", 1, {"max.message.bytes": str(8 * MIB)})
    before = node.rss_kib()
    body = wire.produce_body("large", 0, wire.batch([bytes(4 * MIB)]), acks=1)
    produce = wire.request(wire.PRODUCE, 7, body)
    clients = [connect(node) for _ in range(30)]
    left = {client: produce for client in clients}
    # After a large request, the broker reads a connection's next request through a different code path.
    again = set(clients)
    for client in clients:
        client.setblocking(False)
    served, end = 0, time.monotonic() + 120
    waiting = list(clients)
    while waiting and time.monotonic() < end:
        for client in list(waiting):
            try:
                if client in left:
                    left[client] = left[client][client.send(left[client][:MIB]) :]
                    if not left[client]:
                        del left[client]
                elif client.recv(4096):
                    served += 1
                    if client in again:
                        again.remove(client)
                        left[client] = produce
                    else:
                        waiting.remove(client)
                else:
                    raise AssertionError("a connection was closed")
            except BlockingIOError:
                continue
    assert served == 60, f"{served} of 60 requests got a response"
    # The budget, one frame beyond it, and the cache of read buffers.
    assert growth_mib(node, before) < 96, f"memory rose by {growth_mib(node, before):.0f} MiB, of 240 sent"


@contextlib.contextmanager
def trickling(node, count):
    """Runs `count` clients that send 3 MiB of a 4 MiB Produce request at full speed, then 10 bytes/s."""
    begun = memoryview(struct.pack(">ih", 4 * MIB, wire.PRODUCE) + bytes(3 * MIB))
    left = {connect(node): begun for _ in range(count)}
    over = threading.Event()

    def send():
        """Returns `True` if any client sent more than one byte."""
        most = 0
        for client, data in left.items():
            # The socket may be full or closed.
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
        # Other requests give the broker time to read as much as its budget allows.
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
@pytest.mark.configs(SMALL)
def test_requests_within_their_share_do_not_wait_for_slow_clients(node):
    # The timeout is below the three seconds after which the broker closes a slow connection.
    produce_beside_slow_clients(node, 64 * 1024, count=30, seconds=2.5)


@pytest.mark.ottla_only
@pytest.mark.configs(SMALL)
def test_slow_clients_are_closed_for_large_requests(node):
    # Each request waits at most four seconds for the slow client at the head of the queue, and keeps its
    # position when that client's memory is released.
    produce_beside_slow_clients(node, 2 * MIB, count=2, seconds=10)


@pytest.mark.ottla_only
@pytest.mark.configs({"auto.create.topics.enable": "false", "ottla.shard.count": "3"})
def test_idle_broker_returns_the_memory_of_a_burst(node):
    def used_mib():
        return broker.status_kib(node.pid, "RssAnon") / 1024

    # The connections stay open, so that each shard gets some of them.
    before, names = used_mib(), [f"{number:050}" for number in range(15_000)]
    with contextlib.ExitStack() as connections:
        for _ in range(6):
            wire.metadata(connections.enter_context(wire.Connection(node.address, timeout=30)), names)
        end = time.monotonic() + 20
        while (kept := used_mib() - before) >= 8:
            assert time.monotonic() < end, f"the broker has kept {kept:.0f} MiB"
            time.sleep(0.2)
