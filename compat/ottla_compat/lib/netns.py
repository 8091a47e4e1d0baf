"""Nodes in separate Linux network namespaces, connected by a bridge with loopback addresses.

Call `enter` first. It moves the process into new namespaces, which disappear when it exits. Requires root.
"""

import os
import subprocess
import sys

from ottla_compat.lib import cluster

PORT = 9092
_INSIDE = "OTTLA_COMPAT_NETNS"


def is_possible():
    """Returns `True` if this process may create network namespaces."""
    return (
        os.geteuid() == 0
        and subprocess.run(
            [
                "unshare",
                "--net",
                "--mount",
                "ip",
                "link",
                "add",
                "one",
                "type",
                "veth",
                "peer",
                "name",
                "other",
            ],
            capture_output=True,
        ).returncode
        == 0
    )


def enter():
    """Re-executes the program in new namespaces and returns there. Download all dependencies first."""
    if not os.environ.get(_INSIDE):
        os.environ[_INSIDE] = "1"
        os.execvp("unshare", ["unshare", "--net", "--mount", sys.executable, *sys.orig_argv[1:]])
    os.makedirs("/run/netns", exist_ok=True)
    run("mount", "-t", "tmpfs", "none", "/run/netns")
    run("ip", "link", "set", "lo", "up")
    run("ip", "link", "add", "bridge", "type", "bridge")
    _assign_address(None, "bridge", address(100))


def run(*command):
    done = subprocess.run(command, capture_output=True, text=True)
    if done.returncode:
        raise RuntimeError(f"{' '.join(command)}: {done.stderr.strip()}")


def address(number):
    return f"127.50.0.{number}"


def _assign_address(namespace, device, ip):
    """Assigns a loopback address to a device. Routing such addresses requires `route_localnet`."""
    inside = ["ip", "netns", "exec", namespace] if namespace else []
    for name in ("all", "default", device):
        run(*inside, "sh", "-c", f"echo 1 > /proc/sys/net/ipv4/conf/{name}/route_localnet")
    run(*inside, "ip", "route", "del", "table", "local", "local", "127.0.0.0/8", "dev", "lo")
    run(*inside, "ip", "addr", "add", f"{ip}/24", "dev", device)
    run(*inside, "ip", "link", "set", device, "up")


class Node(cluster.Node):
    """A node in its own network namespace, with a tmpfs disk of `disk_mb` MiB."""

    def __init__(self, kind, directory, node_id, quorum, configs, disk_mb):
        super().__init__(kind, directory, node_id, PORT, quorum, configs)
        self.host = address(node_id)
        self.address = f"{self.host}:{PORT}"
        self.namespace, self.wire = f"node{node_id}", f"wire{node_id}"
        run("ip", "netns", "add", self.namespace)
        run("ip", "link", "add", self.wire, "type", "veth", "peer", "name", "wire", "netns", self.namespace)
        run("ip", "link", "set", self.wire, "master", "bridge", "up")
        run("ip", "-n", self.namespace, "link", "set", "lo", "up")
        _assign_address(self.namespace, "wire", self.host)
        os.makedirs(self.data)
        run("mount", "-t", "tmpfs", "-o", f"size={disk_mb}m", "none", self.data)

    def _ottla_command(self):
        return self._inside(super()._ottla_command())

    def _kafka_command(self):
        return self._inside(super()._kafka_command())

    def _inside(self, command):
        line, environment = command
        return ["ip", "netns", "exec", self.namespace, *line], environment

    def isolate(self):
        """Partitions the node from all other nodes and all clients."""
        run("ip", "link", "set", self.wire, "down")

    def reconnect(self):
        run("ip", "link", "set", self.wire, "up")

    def stop_sending_to(self, other):
        run("ip", "-n", self.namespace, "route", "add", "blackhole", other.host)

    def resume_sending_to(self, other):
        run("ip", "-n", self.namespace, "route", "del", "blackhole", other.host)

    def fill_disk(self):
        """Fills the disk to the last byte."""
        with open(os.path.join(self.data, "balloon"), "wb", buffering=0) as file:
            piece = bytes(1 << 20)
            while piece:
                try:
                    file.write(piece)
                except OSError:
                    piece = piece[: len(piece) // 2]

    def free_disk(self):
        os.remove(os.path.join(self.data, "balloon"))


def nodes(kind, directory, configs, count=3, disk_mb=2000):
    """Returns `{ID: node}` of combined brokers and controllers that are not started yet."""
    quorum = cluster.static_quorum(
        {node_id: f"{address(node_id)}:{PORT + 1}" for node_id in range(1, count + 1)}
    )
    return {
        node_id: Node(kind, os.path.join(directory, f"node-{node_id}"), node_id, quorum, configs, disk_mb)
        for node_id in range(1, count + 1)
    }
