"""Fake brokers that only register and send heartbeats.

They let a controller quorum manage any number of partitions without any partition log.
"""

import socket
import struct
import threading
import time
import uuid

from ottla_compat.lib import broker, wire

BROKER_REGISTRATION, BROKER_HEARTBEAT = 62, 63
NOT_CONTROLLER = 41
# The fake brokers support every level of these features, which must include all finalized features.
FEATURES = (
    "metadata.version",
    "kraft.version",
    "transaction.version",
    "group.version",
    "eligible.leader.replicas.version",
    "share.version",
    "streams.version",
)
HEARTBEAT_S = 0.5


class FakeBrokers:
    """`count` brokers with IDs from `first_id`. `leader()` returns the node that leads the quorum."""

    def __init__(self, leader, count, first_id=101):
        self.leader, self.address, self.stopping = leader, leader().controller_address, threading.Event()
        self.listener = socket.create_server(("127.0.0.1", 0), backlog=100)
        self.epochs = {id: self._register(id) for id in range(first_id, first_id + count)}
        self.threads = [
            threading.Thread(target=self._send_heartbeats, args=(id,), daemon=True) for id in self.epochs
        ]
        for thread in self.threads:
            thread.start()

    def close(self):
        self.stopping.set()
        for thread in self.threads:
            thread.join()
        self.listener.close()

    def _register(self, id):
        port = self.listener.getsockname()[1]
        listener = (
            wire.compact_string("PLAINTEXT")
            + wire.compact_string("127.0.0.1")
            + struct.pack(">Hh", port, 0)
            + b"\0"
        )
        features = [wire.compact_string(name) + struct.pack(">hh", 0, 1000) + b"\0" for name in FEATURES]
        body = struct.pack(">i", id) + wire.compact_string(broker.CLUSTER_ID) + uuid.uuid4().bytes
        body += wire.uvarint(2) + listener + wire.uvarint(len(features) + 1) + b"".join(features)
        # No rack, no ZooKeeper migration, one log directory, no previous broker epoch.
        body += b"\0\0" + wire.uvarint(2) + uuid.uuid4().bytes + struct.pack(">q", -1) + b"\0"
        deadline = time.monotonic() + 60
        while True:
            with wire.Connection(self.address) as connection:
                reader = connection.call(BROKER_REGISTRATION, 4, body, flexible=True)
            reader.i32()
            error, epoch = reader.i16(), reader.i64()
            if not error:
                return epoch
            # A new quorum leader becomes the active controller after a short delay.
            if error != NOT_CONTROLLER or time.monotonic() > deadline:
                raise ValueError(f"broker {id} is not registered: error {error}")
            time.sleep(0.1)

    def _send_heartbeats(self, id):
        connection = None
        while not self.stopping.wait(HEARTBEAT_S):
            # Report that the broker is caught up and wants to be unfenced.
            body = struct.pack(">iqqbb", id, self.epochs[id], (1 << 63) - 1, 0, 0) + b"\0"
            try:
                connection = connection or wire.Connection(self.address, timeout=5.0)
                reader = connection.call(BROKER_HEARTBEAT, 1, body, flexible=True)
                reader.i32()
                is_lost = reader.i16() == NOT_CONTROLLER
            except (OSError, ValueError, wire.Closed):
                is_lost = True
            if is_lost:
                connection = None
                try:
                    self.address = self.leader().controller_address
                except TimeoutError:
                    time.sleep(HEARTBEAT_S)
