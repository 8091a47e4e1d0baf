"""ZooKeeper-mode brokers that run as Apache Kafka or as Ottla, with the same unchanged `server.properties`.

A node's first listener is on its port. Ottla adds a controller listener on the inter-broker port + 1000.
"""

import hashlib
import os
import signal
import subprocess
import time

from ottla_compat.lib import broker, cluster, paths, zookeeper

CONTROLLER_PORT_OFFSET = 1000
ACL_AUTHORIZER = "kafka.security.authorizer.AclAuthorizer"

# Few partitions and small buffers make Kafka start and stop quickly.
QUICK = {
    "offsets.topic.num.partitions": 2,
    "transaction.state.log.num.partitions": 2,
    "group.initial.rebalance.delay.ms": 0,
    "log.cleaner.dedupe.buffer.size": 4 << 20,
    "log.index.size.max.bytes": 64 << 10,
    "num.network.threads": 2,
    "num.io.threads": 3,
    "controlled.shutdown.retry.backoff.ms": 200,
    "zookeeper.connection.timeout.ms": 60_000,
    "zookeeper.session.timeout.ms": 18_000,
}


def free_port():
    """Reserves a port, its successor, and the ports of their controller listeners."""
    while True:
        port = broker.free_port()
        if not any(broker.port_is_open(port + CONTROLLER_PORT_OFFSET + index) for index in (0, 1)):
            return port


def file_digests(directory):
    """Returns `{relative path: SHA-256}` of a directory tree. The value of a directory is `"directory"`."""
    found = {}
    for parent, directories, files in os.walk(directory):
        for name in directories:
            found[os.path.relpath(os.path.join(parent, name), directory)] = "directory"
        for path in (os.path.join(parent, name) for name in files):
            with open(path, "rb") as file:
                found[os.path.relpath(path, directory)] = hashlib.file_digest(file, "sha256").hexdigest()
    return found


class Node(broker.Broker):
    """One broker. `kind` selects the program of the next start, and is at first `kafka`.

    The constructor writes the file `properties`. In `configs`, `None` omits a default, and `{port}`,
    `{second_port}` and `{directory}` are replaced. `environment` is added to that of either program, and
    `wrapper` precedes Ottla's command line (for strace).
    """

    def __init__(self, directory, chroot, node_id, version, configs=None):
        super().__init__("kafka", directory, free_port(), version=version)
        self.chroot, self.node_id = chroot, node_id
        self.controller_address = f"127.0.0.1:{self.port + CONTROLLER_PORT_OFFSET}"
        self.environment, self.wrapper = chroot.server.client_environment(), []
        self.properties = os.path.join(self.directory, "server.properties")
        self.configs = {
            "broker.id": node_id,
            "listeners": f"PLAINTEXT://{self.address}",
            "log.dirs": self.data,
            "zookeeper.connect": chroot.connect,
            **chroot.server.client_configs(),
            **QUICK,
        }
        os.makedirs(self.directory, exist_ok=True)
        self.configure(configs or {})

    def configure(self, configs):
        """Changes configs and rewrites the file."""
        places = {"{port}": self.port, "{second_port}": self.port + 1, "{directory}": self.directory}
        for name, value in configs.items():
            for place, replacement in places.items():
                value = value.replace(place, str(replacement)) if isinstance(value, str) else value
            self.configs[name] = value
        zookeeper.write_properties(self.properties, self.configs)

    @property
    def log_dirs(self):
        return self.configs["log.dirs"].split(",")

    def _kafka_command(self):
        options = self.environment.get("KAFKA_OPTS", "").split()
        command = [*zookeeper.jvm(self.version, self.directory), *options, "kafka.Kafka", self.properties]
        return command, os.environ | self.environment

    def _ottla_command(self):
        shards = {"KAFKA_OTTLA_SHARD_COUNT": broker.MANY_SHARDS["ottla.shard.count"]}
        command = [*self.wrapper, paths.ottla_binary(), "serve", "--config", self.properties]
        return command, os.environ | shards | self.environment

    def launch_as(self, kind):
        """Starts the process of `kafka` or `ottla` without waiting."""
        self.kind = kind
        self.launch()
        return self

    def start_as(self, kind, timeout=180.0):
        """Starts `kafka` or `ottla`, and waits for a Metadata response. Raises `broker.StartFailed`."""
        self.kind = kind
        return self.start(timeout)

    def wait_until_ready(self, timeout=180.0):
        """Waits for a Metadata response after `launch_as`. Raises `broker.StartFailed`."""
        self._wait_ready(time.monotonic() + timeout)

    def wait_for_exit(self, timeout=120.0):
        """Waits until the process exits by itself. Returns its exit code, or `None` after killing it."""
        try:
            return self.process.wait(timeout)
        except subprocess.TimeoutExpired:
            return None
        finally:
            self.kill()

    def _end(self, with_signal, timeout):
        # A wrapper and its child are in one process group.
        if self.wrapper and self.process and self.process.poll() is None:
            os.killpg(self.pid, with_signal)
        return super()._end(with_signal, timeout)

    def kafka_log(self):
        """Returns Kafka's log of all runs so far."""
        return self._read_log("server")

    def ottla(self, *arguments, timeout=180):
        """Runs a command of `ottla` in this node's environment. Returns the `CompletedProcess`."""
        return subprocess.run(
            [paths.ottla_binary(), *map(str, arguments)],
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            timeout=timeout,
            env=os.environ | self.environment,
        )

    def migrate(self, command, *arguments):
        """Runs `ottla migrate COMMAND --config FILE` with this node's file."""
        return self.ottla("migrate", command, "--config", self.properties, *arguments)


class Cluster:
    """Stopped nodes by ID, with empty directories. Leaving the `with` block kills the running ones."""

    def __init__(self, directory, chroot, version, node_ids=(1,), configs=None):
        self.directory, self.chroot, self.version = directory, chroot, version
        replicas = min(len(node_ids), 3)
        self.configs = {
            "offsets.topic.replication.factor": replicas,
            "transaction.state.log.replication.factor": replicas,
            "transaction.state.log.min.isr": min(replicas, 2),
            **(configs or {}),
        }
        self.nodes = {}
        for node_id in node_ids:
            self.add_node(node_id)

    def add_node(self, node_id, configs=None):
        """Adds a stopped node with an empty directory, and returns it."""
        directory = os.path.join(self.directory, f"node-{node_id}")
        self.nodes[node_id] = Node(
            directory, self.chroot, node_id, self.version, self.configs | (configs or {})
        )
        return self.nodes[node_id]

    @property
    def node(self):
        """The first node."""
        return next(iter(self.nodes.values()))

    @property
    def running(self):
        return [node for node in self.nodes.values() if node.pid is not None]

    @property
    def addresses(self):
        return ",".join(node.address for node in self.nodes.values())

    def start_as(self, kind, node_ids=None, timeout=180.0):
        """Starts the nodes (by default all) at once, and waits until every running node lists all others."""
        for node_id in node_ids or self.nodes:
            self.nodes[node_id].launch_as(kind)
        return self.wait_until_ready(timeout)

    def wait_until_ready(self, timeout=180.0):
        """Waits until every running node lists all others. Raises `broker.StartFailed`."""
        for node in self.running:
            node.wait_until_ready(timeout)
        ids = sorted(node.node_id for node in self.running)
        if (
            cluster.wait(lambda: all(cluster.brokers(n.address) == ids for n in self.running), timeout)
            is None
        ):
            raise broker.StartFailed(f"the brokers {ids} do not list each other")
        return self

    def stop(self):
        """Stops the running nodes cleanly, one after the other. This shrinks the ISRs to the last one."""
        for node in self.running:
            node.stop(120)

    def kill(self):
        """Kills the running nodes at the same moment. Kafka's znodes remain until its sessions expire."""
        for node in self.running:
            if node.process.poll() is None:
                os.killpg(node.pid, signal.SIGKILL)
        for node in self.running:
            node.kill()

    def state(self):
        """Returns all znodes and the digests of all data files, for `zookeeper.differences`."""
        found = {f"znode {path}": znode for path, znode in self.chroot.dump().items()}
        for node in self.nodes.values():
            for directory in node.log_dirs:
                found |= {f"{directory}/{path}": digest for path, digest in file_digests(directory).items()}
        return found

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.kill()
