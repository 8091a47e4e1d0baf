"""A local cluster whose nodes have any kind and role, each configured by a `server.properties` file.

A node's client listener is on its port, and its controller listener on the next port.
"""

import contextlib
import os
import signal
import struct
import subprocess
import time

from ottla_compat.lib import broker, paths, wire

BOTH_ROLES = "broker,controller"
METADATA_TOPIC = "__cluster_metadata"


class Node(broker.Broker):
    """One cluster node.

    `quorum` holds the configs that name the controllers, `roles` is the value of `process.roles`, and
    `first_voters` holds the options for formatting the directory. Set `version` and `release` (see `Broker`)
    before the first start. `environment` is added to that of the process; both kinds read `KAFKA_OPTS`.
    """

    def __init__(
        self, kind, directory, node_id, port, quorum, configs=None, roles=BOTH_ROLES, first_voters=()
    ):
        super().__init__(kind, directory, port)
        # Drop the single-node defaults.
        self.configs = dict(configs or {})
        self.node_id, self.quorum, self.roles, self.first_voters = node_id, quorum, roles, first_voters
        self.host = "127.0.0.1"
        self.client_listener, self.more_listeners = "PLAINTEXT", []
        self.format_options, self.environment = [], {}
        # An Ottla binary other than the one under test.
        self.binary = None

    @property
    def is_controller(self):
        return "controller" in self.roles

    @property
    def is_broker(self):
        return "broker" in self.roles

    @property
    def controller_address(self):
        return f"{self.host}:{self.port + 1}"

    def _write_properties(self):
        listeners = (
            [f"{self.client_listener}://{self.address}", *self.more_listeners] if self.is_broker else []
        )
        listeners += [f"CONTROLLER://{self.controller_address}"] if self.is_controller else []
        values = {
            "process.roles": self.roles,
            "node.id": str(self.node_id),
            **self.quorum,
            "listeners": ",".join(listeners),
            "controller.listener.names": "CONTROLLER",
            "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT",
            "log.dirs": self.data,
            **({"inter.broker.listener.name": "PLAINTEXT"} if self.is_broker else {}),
            **(broker.MANY_SHARDS if self.kind == "ottla" else {}),
            **(broker.ANY_DISK if self.kind == "ottla" and not self.binary else {}),
            **self.configs,
        }
        path = os.path.join(self.directory, "server.properties")
        with open(path, "w") as file:
            file.writelines(f"{name}={value}\n" for name, value in values.items())
        return path

    def _format(self, command, properties):
        if os.path.exists(os.path.join(self.data, "meta.properties")):
            return
        options = [*self.first_voters, *(["--release-version", self.release] if self.release else [])]
        options += self.format_options
        environment = os.environ | self.environment
        done = subprocess.run(
            [*command, properties, *options], capture_output=True, text=True, env=environment
        )
        if done.returncode:
            raise broker.StartFailed(f"{self.kind} could not format {self.data}:\n{done.stdout}{done.stderr}")

    def _ottla_command(self):
        properties, program = self._write_properties(), self.binary or paths.ottla_binary()
        self._format(
            [program, "storage", "format", "--cluster-id", broker.CLUSTER_ID, "--config"], properties
        )
        return [program, "serve", "--config", properties], os.environ | self.environment

    def _kafka_command(self):
        properties, libs = self._write_properties(), paths.kafka_libs(self.version)
        tools = f"-Dlog4j2.configurationFile={broker.log_configuration('tools')}"
        java = [paths.java(), "-Xmx256m", *broker.KAFKA_JVM, tools, "-cp", f"{libs}/*"]
        self._format([*java, "kafka.tools.StorageTool", "format", "-t", broker.CLUSTER_ID, "-c"], properties)
        heap = os.environ.get("KAFKA_HEAP_OPTS", "-Xmx512m -Xms128m").split()
        return [
            paths.java(),
            *heap,
            *broker.KAFKA_JVM,
            *self.environment.get("KAFKA_OPTS", "").split(),
            f"-Dkafka.logs.dir={self.directory}",
            f"-Dlog4j2.configurationFile={broker.log_configuration('broker')}",
            "-cp",
            f"{libs}/*",
            "kafka.Kafka",
            properties,
        ], os.environ | self.environment

    def format(self):
        """Formats the directory with the storage tool of this node's kind, without starting the node."""
        os.makedirs(self.directory, exist_ok=True)
        getattr(self, f"_{self.kind}_command")()

    def pause(self):
        os.kill(self.pid, signal.SIGSTOP)

    def resume(self):
        os.kill(self.pid, signal.SIGCONT)

    def quorum_state(self):
        """Returns `(leader, epoch, high watermark)` if this controller is reachable and leads, or `None`."""
        with contextlib.suppress(OSError, ValueError, wire.Closed, struct.error):
            return describe_quorum(self.controller_address)


class Cluster:
    """Nodes by ID, from 1. All controllers are voters; with `is_dynamic`, initially only the first is."""

    def __init__(self, directory, members, configs=None, first_port=None, is_dynamic=False):
        """`members` has `(kind, roles)` per node. Each uses two ports, from `first_port` or free ones."""
        self.directory, self.is_dynamic = directory, is_dynamic
        # The configs that a Java client needs to connect.
        self.client_configs = {}
        ports = [
            first_port + 2 * index if first_port else broker.free_port() for index in range(len(members))
        ]
        members = [(node_id, port, *member) for node_id, (port, member) in enumerate(zip(ports, members), 1)]
        voters = {
            node_id: f"127.0.0.1:{port + 1}" for node_id, port, _, roles in members if "controller" in roles
        }
        quorum = dynamic_quorum(voters) if is_dynamic else static_quorum(voters)
        self.nodes = {}
        for node_id, port, kind, roles in members:
            first_voters = []
            if is_dynamic and node_id in voters:
                first_voters = ["--standalone" if node_id == min(voters) else "--no-initial-controllers"]
            node_dir = os.path.join(directory, f"node-{node_id}")
            self.nodes[node_id] = Node(kind, node_dir, node_id, port, quorum, configs, roles, first_voters)

    @property
    def brokers(self):
        return [node for node in self.nodes.values() if node.is_broker]

    @property
    def controllers(self):
        return [node for node in self.nodes.values() if node.is_controller]

    @property
    def running(self):
        return [node for node in self.nodes.values() if node.pid is not None]

    @property
    def addresses(self):
        return ",".join(node.address for node in self.brokers)

    def tool_options(self):
        """Returns the options that Kafka's tools need to connect, besides the addresses."""
        return []

    def launch(self):
        for node in self.nodes.values():
            node.launch()
        return self

    def start(self, timeout=120.0):
        """Starts all nodes. Returns the seconds until each broker lists all others, or `None` on timeout."""
        began = time.monotonic()
        self.launch()
        for node in self.brokers:
            node._wait_ready(began + timeout)
        ids = [node.node_id for node in self.brokers]
        together = wait(lambda: all(brokers(node.address) == ids for node in self.brokers), timeout)
        return None if together is None else time.monotonic() - began

    def leader(self, timeout=60.0, other_than=None):
        """Waits until a running controller reports that it leads the quorum, and returns it."""
        deadline = time.monotonic() + timeout
        while time.monotonic() < deadline:
            for node in self.running:
                seen = node.quorum_state() if node.is_controller else None
                if seen and seen[0] == node.node_id and node.node_id != other_than:
                    return node
            time.sleep(0.005)
        raise TimeoutError(
            f"no leader within {timeout:.0f} s; quorum states: "
            + ", ".join(f"{node.node_id}: {node.quorum_state()}" for node in self.controllers)
        )

    def close(self):
        """Stops all nodes. Apache Kafka's are killed, because their shutdowns would wait for each other."""
        for node in self.running:
            with contextlib.suppress(OSError):
                node.resume()
                os.kill(node.pid, signal.SIGKILL if node.kind == "kafka" else signal.SIGTERM)
        for node in self.running:
            try:
                node.stop()
            except TimeoutError as late:
                print(late)

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.close()


def static_quorum(voters):
    """Returns the config of a static quorum, given `{node ID: address}`."""
    return {
        "controller.quorum.voters": ",".join(f"{node_id}@{address}" for node_id, address in voters.items())
    }


def dynamic_quorum(voters):
    """Returns the config of a dynamic quorum (KIP-853), given `{node ID: address}`."""
    return {"controller.quorum.bootstrap.servers": ",".join(voters.values())}


def wait(condition, timeout=30.0):
    """Waits until `condition()` is true. Returns the elapsed seconds, or `None` on timeout."""
    began = time.monotonic()
    while time.monotonic() - began < timeout:
        with contextlib.suppress(OSError, ValueError, wire.Closed):
            if condition():
                return time.monotonic() - began
        time.sleep(0.02)
    return None


def _metadata(address, topics):
    """Sends Metadata v1. Returns the reader, positioned at the topics, and the broker IDs."""
    with wire.Connection(address, timeout=5.0) as connection:
        reader = connection.call(wire.METADATA, 1, wire.array([wire.string(topic) for topic in topics]))
    found = reader.array(lambda r: (r.i32(), r.string(), r.i32(), r.string()))
    reader.i32()
    return reader, sorted(broker_id for broker_id, *_ in found)


def brokers(address):
    """Returns the IDs of the live brokers in this broker's metadata."""
    return _metadata(address, [])[1]


def partitions(address, topic):
    """Returns `{index: (leader, replicas, ISR)}` from this broker's metadata. Leader -1 means none."""
    reader, _ = _metadata(address, [topic])
    found = {}
    for _ in range(reader.i32()):
        reader.i16(), reader.string(), reader.i8()
        for _ in range(reader.i32()):
            reader.i16()
            index, leader = reader.i32(), reader.i32()
            found[index] = (leader, reader.array(wire.Reader.i32), reader.array(wire.Reader.i32))
    return found


def describe_quorum(address):
    """Returns `(leader, epoch, high watermark)` if this controller leads, or `None`."""
    described = _quorum(address)
    return described and described[:3]


def voters_behind(address):
    """Returns the IDs of the voters that lag behind this leader. Raises `ValueError` if it does not lead."""
    described = _quorum(address)
    if described is None:
        raise ValueError(f"{address} does not lead")
    leader, _, _, ends = described
    return [voter for voter, end in ends.items() if end < ends[leader]]


def _quorum(address):
    partitions = wire.uvarint(2) + struct.pack(">i", 0) + b"\0"
    body = wire.uvarint(2) + wire.compact_string(METADATA_TOPIC) + partitions + b"\0" + b"\0"
    with wire.Connection(address, timeout=2.0) as connection:
        connection.send(wire.request(wire.DESCRIBE_QUORUM, 0, body, flexible=True))
        response = connection.receive()
    # Skip the correlation ID, tagged fields, error, topic count, topic name and partition count.
    (error,) = struct.unpack_from(">h", response, 5)
    if error:
        return None
    at = 5 + 2 + 1 + 1 + len(METADATA_TOPIC) + 1
    _, error, leader, epoch, high_watermark = struct.unpack_from(">ihiiq", response, at)
    if error:
        return None
    reader = wire.Reader(response[at + 22 :])
    ends = {}
    for _ in range(reader.uvarint() - 1):
        voter = reader.i32()
        ends[voter] = reader.i64()
        reader.uvarint()
    return leader, epoch, high_watermark, ends
