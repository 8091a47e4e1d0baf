"""A node with a console, and the requests that give it something to show."""

import json
import os
import re
import struct
import subprocess
import time
import urllib.request

from ottla_compat.lib import broker, cluster, paths, wire

# The time for which a test waits for anything. Only a test that fails waits that long.
TIMEOUT_S = 60
CONFIGS = {
    "ottla.http.listener": "127.0.0.1:0",
    # The members of a cluster have Kafka's configuration files, whose console is read-only by default.
    "ottla.http.read.only": "auto",
    "ottla.registry.listener": "127.0.0.1:0",
    "ottla.monitor.interval.ms": "200",
    "offsets.topic.num.partitions": "3",
    "transaction.state.log.num.partitions": "3",
}
OFFSET_COMMIT, FIND_COORDINATOR, JOIN_GROUP, SYNC_GROUP, ADD_PARTITIONS_TO_TXN = 8, 10, 11, 14, 24
# A request to the node must not go through a proxy that the environment names.
_OPENER = urllib.request.build_opener(urllib.request.ProxyHandler({}))


def until(condition, what):
    """Waits until `condition()` is true."""
    assert cluster.wait(condition, TIMEOUT_S) is not None, f"timed out waiting until {what}"


class Node(broker.Broker):
    """One node without security. `url` is the address of its console."""

    def __init__(self, directory, configs=None, port=None):
        super().__init__("ottla", directory, port or broker.free_port(), {**CONFIGS, **(configs or {})})
        self.url, self.clients = None, []

    @classmethod
    def attach(cls, member):
        """Returns the view of a running member of a `cluster.Cluster`."""
        node = cls(member.directory, port=member.port)
        node.process = member.process
        node._wait_ready(None)
        return node

    def _wait_ready(self, deadline):
        def is_ready():
            if self.process.poll() is not None:
                raise broker.StartFailed(f"ottla exited during startup: {self._log_tail()}")
            with open(self._log("stdout")) as file:
                output = file.read()
            # After a restart, the file also has the earlier addresses.
            found = re.findall(r"^console (\S+)\n", output, re.MULTILINE)
            self.url = found and found[-1]
            return self.url and re.search("^ready", output, re.MULTILINE)

        until(is_ready, "the node is ready")

    def __exit__(self, *_):
        for client in self.clients:
            client.kill()
            client.wait()
        self.kill()

    def get(self, path):
        """Returns the body of a successful GET request."""
        with _OPENER.open(self.url + path, timeout=TIMEOUT_S) as response:
            return response.read()

    def api(self, path):
        """Returns the result of a GET request to the JSON API."""
        return json.loads(self.get(f"/api/v1{path}"))

    def command(self, *arguments):
        return [paths.ottla_binary(), *arguments, "--bootstrap-server", self.address]

    def run(self, *arguments):
        """Runs the command line against this node, and returns its output."""
        done = subprocess.run(self.command(*arguments), capture_output=True, text=True, timeout=TIMEOUT_S)
        assert done.returncode == 0, done.stderr
        return done.stdout

    def start_consumer(self, topic, group, client_id):
        """Starts a member of `group`, which runs until the node ends."""
        command = self.command("consume", topic, f"--group={group}", f"--client-id={client_id}")
        self.clients.append(subprocess.Popen(command, stdout=subprocess.DEVNULL, stdin=subprocess.DEVNULL))

    def connect(self):
        return wire.Connection(self.address, TIMEOUT_S)

    def create_topic(self, name, partitions=1, configs=(), replicas=1):
        with self.connect() as connection:
            error, message = wire.create_topic(connection, name, partitions, configs, replicas)
            assert error == wire.NONE, message

    def produce(self, topic, records, partition=0, timestamp=None):
        """Appends one batch. A record is `(key, value)` or `(key, value, headers)`, with text or bytes."""

        def raw(field):
            return field.encode() if isinstance(field, str) else field

        def encode(index, key, value, headers=()):
            return wire.record(index, raw(value), raw(key), headers=[map(raw, pair) for pair in headers])

        encoded = b"".join(encode(index, *record) for index, record in enumerate(records))
        batch = wire.batch_of(encoded, len(records), timestamp=timestamp)
        with self.connect() as connection:
            until(lambda: wire.produce(connection, topic, partition, batch)[0] == wire.NONE, "the append")

    def commit(self, groups, topic, offset, partition=0):
        """Commits an offset for each of `groups`, which have no members."""
        offsets = wire.array([struct.pack(">iq", partition, offset) + wire.string("")])
        rest = struct.pack(">i", -1) + wire.string("") + struct.pack(">q", -1)
        rest += wire.array([wire.string(topic) + offsets])
        with self.connect() as connection:

            def is_committed(group):
                return connection.call(OFFSET_COMMIT, 2, wire.string(group) + rest).data.endswith(b"\0\0")

            # This creates the topic of the offsets.
            connection.call(FIND_COORDINATOR, 0, wire.string(groups[0]))
            for group in groups:
                until(lambda: is_committed(group), f"{group} has an offset")

    def join_idle_member(self, group, topic):
        """Adds a member that owns partition 0 of `topic`, and never commits."""

        def sized(data):
            return struct.pack(">i", len(data)) + data

        def embedded(item):
            return sized(struct.pack(">h", 0) + wire.array([item]) + struct.pack(">i", -1))

        join = wire.string(group) + struct.pack(">ii", 900_000, 900_000) + wire.string("")
        join += wire.string("consumer") + wire.array([wire.string("range") + embedded(wire.string(topic))])
        with self.connect() as connection:
            reader = connection.call(JOIN_GROUP, 2, join)
            _, error, generation = reader.i32(), reader.i16(), reader.take(4)
            assert error == wire.NONE
            _, _, member = reader.string(), reader.string(), wire.string(reader.string())
            assignment = member + embedded(wire.string(topic) + wire.array([struct.pack(">i", 0)]))
            sync = wire.string(group) + generation + member + wire.array([assignment])
            assert connection.call(SYNC_GROUP, 0, sync).i16() == wire.NONE

    def delete_records(self, topic, before, partition=0):
        partitions = wire.array([struct.pack(">iq", partition, before)])
        body = wire.array([wire.string(topic) + partitions]) + struct.pack(">i", 30000)
        with self.connect() as connection:
            assert connection.call(wire.DELETE_RECORDS, 0, body).data.endswith(b"\0\0")

    def begin_transaction(self, transactional_id, topic):
        """Adds partition 0 of `topic` to a new transaction, and leaves that open."""
        name = wire.string(transactional_id)
        with self.connect() as connection:
            connection.call(FIND_COORDINATOR, 1, name + b"\1")

            def has_begun():
                reader = connection.call(wire.INIT_PRODUCER_ID, 0, name + struct.pack(">i", 900_000))
                _, error, producer = reader.i32(), reader.i16(), reader.take(10)
                if error != wire.NONE:
                    return False
                topics = wire.array([wire.string(topic) + wire.array([struct.pack(">i", 0)])])
                return connection.call(ADD_PARTITIONS_TO_TXN, 0, name + producer + topics).data.endswith(
                    b"\0\0"
                )

            until(has_begun, "the transaction is open")


class SecureNode(Node):
    """A node that runs with `--secure`."""

    def __init__(self, directory):
        # It needs three consecutive ports, and each reservation covers two.
        port, following = broker.free_port(), broker.free_port()
        while following != port + 2:
            port, following = following, broker.free_port()
        super().__init__(directory, port=port)
        self.admin_properties = os.path.join(self.data, "client.properties")

    def _ottla_command(self):
        command = [
            paths.ottla_binary(),
            "serve",
            "--secure",
            "--data-dir",
            self.data,
            "--listen",
            self.address,
        ]
        no_node_topics = {**broker.NO_USAGE_HISTORY, **broker.NO_AUDIT_TOPIC}
        configs = {**broker.MANY_SHARDS, **broker.ANY_DISK, **no_node_topics, **CONFIGS}
        return command + [f"--set={key}={value}" for key, value in configs.items()], dict(os.environ)

    def command(self, *arguments):
        return [*super().command(*arguments), "--command-config", self.admin_properties]

    @property
    def admin_password(self):
        with open(self.admin_properties) as file:
            return re.search(r'password="([^"]+)"', file.read())[1]


def now_ms():
    return int(time.time() * 1000)
