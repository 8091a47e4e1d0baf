"""Several nodes on this machine that are one cluster, of either kind and in any role, each with a server.properties of Kafka's keys.

Node N listens for clients on its port, and for controllers on the port after that.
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
    """One node; `start`, `launch`, `stop` and `kill` as of any broker. `quorum` are the settings that name the controllers, `roles` is
    the value of process.roles, `first_voters` are the options for a directory that is formatted."""

    def __init__(self, kind, folder, node_id, port, quorum, settings=None, roles=BOTH_ROLES, first_voters=()):
        super().__init__(kind, folder, port)
        # What one node alone needs is not what several need.
        self.settings = dict(settings or {})
        self.node_id, self.quorum, self.roles, self.first_voters = node_id, quorum, roles, first_voters
        self.host = "127.0.0.1"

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
        listeners = [f"PLAINTEXT://{self.address}"] if self.is_broker else []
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
            **(broker.MANY_SHARDS if self.kind == "ottla" and self.has_many_shards else {}),
            **self.settings,
        }
        path = os.path.join(self.folder, "server.properties")
        with open(path, "w") as file:
            file.writelines(f"{name}={value}\n" for name, value in values.items())
        return path

    def _format(self, command, properties):
        if os.path.exists(os.path.join(self.data, "meta.properties")):
            return
        done = subprocess.run([*command, properties, *self.first_voters], capture_output=True, text=True)
        if done.returncode:
            raise broker.StartFailed(f"{self.kind} could not format {self.data}:\n{done.stdout}{done.stderr}")

    def _ottla_command(self):
        properties, program = self._write_properties(), paths.ottla_binary()
        self._format(
            [program, "storage", "format", "--cluster-id", broker.CLUSTER_ID, "--config"], properties
        )
        return [program, "serve", "--config", properties], dict(os.environ)

    def _kafka_command(self):
        properties, libs = self._write_properties(), paths.kafka_libs()
        tools = f"-Dlog4j2.configurationFile={broker.log_configuration('tools')}"
        java = [paths.java(), "-Xmx256m", tools, "-cp", f"{libs}/*"]
        self._format([*java, "kafka.tools.StorageTool", "format", "-t", broker.CLUSTER_ID, "-c"], properties)
        heap = os.environ.get("KAFKA_HEAP_OPTS", "-Xmx512m -Xms128m").split()
        return [
            paths.java(),
            *heap,
            *broker.KAFKA_JVM,
            f"-Dkafka.logs.dir={self.folder}",
            f"-Dlog4j2.configurationFile={broker.log_configuration('broker')}",
            "-cp",
            f"{libs}/*",
            "kafka.Kafka",
            properties,
        ], dict(os.environ)

    def pause(self):
        os.kill(self.pid, signal.SIGSTOP)

    def resume(self):
        os.kill(self.pid, signal.SIGCONT)

    def quorum_state(self):
        """(leader, epoch, high watermark) if this controller leads; None if it does not, or does not answer."""
        with contextlib.suppress(OSError, ValueError, wire.Closed, struct.error):
            return describe_quorum(self.controller_address)


class Cluster:
    """Nodes by their ids, which begin with 1. All controllers vote; with `is_dynamic` the first one does, and who joins it later."""

    def __init__(
        self, folder, members, settings=None, first_port=None, is_dynamic=False, has_many_shards=True
    ):
        """`members`: (kind, roles) of each node. Each takes two ports, from `first_port` on, or free ones."""
        self.folder, self.is_dynamic = folder, is_dynamic
        ports = [
            first_port + 2 * index if first_port else broker.free_port() for index in range(len(members))
        ]
        members = [(node_id, port, *member) for node_id, (port, member) in enumerate(zip(ports, members), 1)]
        voters = {
            node_id: f"127.0.0.1:{port + 1}" for node_id, port, _, roles in members if "controller" in roles
        }
        quorum = quorum_that_grows(voters) if is_dynamic else quorum_of(voters)
        self.nodes = {}
        for node_id, port, kind, roles in members:
            first_voters = []
            if is_dynamic and node_id in voters:
                first_voters = ["--standalone" if node_id == min(voters) else "--no-initial-controllers"]
            place = os.path.join(folder, f"node-{node_id}")
            self.nodes[node_id] = Node(kind, place, node_id, port, quorum, settings, roles, first_voters)
            self.nodes[node_id].has_many_shards = has_many_shards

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

    def launch(self):
        for node in self.nodes.values():
            node.launch()
        return self

    def start(self, timeout=120.0):
        """Starts all nodes at once; the seconds until each broker knows all the others, or None."""
        began = time.monotonic()
        self.launch()
        for node in self.brokers:
            node._wait_ready(began + timeout)
        ids = [node.node_id for node in self.brokers]
        together = wait(lambda: all(brokers(node.address) == ids for node in self.brokers), timeout)
        return None if together is None else time.monotonic() - began

    def leader(self, timeout=60.0, other_than=None):
        """The node that leads the quorum, once a running controller says that it leads itself."""
        deadline = time.monotonic() + timeout
        while time.monotonic() < deadline:
            for node in self.running:
                seen = node.quorum_state() if node.is_controller else None
                if seen and seen[0] == node.node_id and node.node_id != other_than:
                    return node
            time.sleep(0.005)
        raise TimeoutError(
            f"no leader within {timeout:.0f} s; the controllers say "
            + ", ".join(f"{node.node_id}: {node.quorum_state()}" for node in self.controllers)
        )

    def close(self):
        """Ends all nodes. The real Kafka's would wait for one another."""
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


def quorum_of(voters):
    """The setting that names controllers that never change: {node id: address}."""
    return {
        "controller.quorum.voters": ",".join(f"{node_id}@{address}" for node_id, address in voters.items())
    }


def quorum_that_grows(voters):
    """The setting that says where controllers are found that may become others (KIP-853)."""
    return {"controller.quorum.bootstrap.servers": ",".join(voters.values())}


def wait(condition, timeout=30.0):
    """Waits until the condition holds; the seconds it took, or None if it did not in time."""
    began = time.monotonic()
    while time.monotonic() - began < timeout:
        with contextlib.suppress(OSError, ValueError, wire.Closed):
            if condition():
                return time.monotonic() - began
        time.sleep(0.02)
    return None


def _metadata(address, topics):
    """The reader of a Metadata response (version 1), and its brokers."""
    with wire.Connection(address, timeout=5.0) as connection:
        reader = connection.call(wire.METADATA, 1, wire.array([wire.string(topic) for topic in topics]))
    found = reader.array(lambda r: (r.i32(), r.string(), r.i32(), r.string()))
    reader.i32()
    return reader, sorted(broker_id for broker_id, *_ in found)


def brokers(address):
    """Ids of the brokers that this one knows alive."""
    return _metadata(address, [])[1]


def partitions(address, topic):
    """{index: (leader, replicas, in-sync replicas)} as this broker knows them; leader -1 if there is none."""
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
    """Asks a controller: (leader, epoch, high watermark) if it leads, None if it does not."""
    described = _quorum(address)
    return described and described[:3]


def voters_behind(address):
    """Ids of the voters that do not have the whole log of this controller, if it leads."""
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
        answer = connection.receive()
    # Correlation id and tags; error; one topic with its name, which has one partition.
    (error,) = struct.unpack_from(">h", answer, 5)
    if error:
        return None
    at = 5 + 2 + 1 + 1 + len(METADATA_TOPIC) + 1
    _, error, leader, epoch, high_watermark = struct.unpack_from(">ihiiq", answer, at)
    if error:
        return None
    reader = wire.Reader(answer[at + 22 :])
    ends = {}
    for _ in range(reader.uvarint() - 1):
        voter = reader.i32()
        ends[voter] = reader.i64()
        reader.uvarint()
    return leader, epoch, high_watermark, ends
