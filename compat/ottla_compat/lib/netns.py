"""Nodes with a network of their own each: Linux network namespaces on one bridge, whose addresses are loopback addresses.

A script calls `enter` first: it goes on in namespaces of its own, of which nothing is left when it ends. It takes root.
"""

import os
import subprocess
import sys

from ottla_compat.lib import cluster

PORT = 9092
_INSIDE = "OTTLA_COMPAT_NETNS"


def is_possible():
    """Whether this machine lets us."""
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
    """Runs the script again where it has its own network; returns there. There is no way out: fetch before what is needed."""
    if not os.environ.get(_INSIDE):
        os.environ[_INSIDE] = "1"
        os.execvp("unshare", ["unshare", "--net", "--mount", sys.executable, *sys.orig_argv[1:]])
    os.makedirs("/run/netns", exist_ok=True)
    run("mount", "-t", "tmpfs", "none", "/run/netns")
    run("ip", "link", "set", "lo", "up")
    run("ip", "link", "add", "bridge", "type", "bridge")
    _take_address(None, "bridge", address(100))


def run(*command):
    done = subprocess.run(command, capture_output=True, text=True)
    if done.returncode:
        raise RuntimeError(f"{' '.join(command)}: {done.stderr.strip()}")


def address(number):
    return f"127.50.0.{number}"


def _take_address(namespace, device, ip):
    """Loopback addresses are not for wires unless one says so."""
    inside = ["ip", "netns", "exec", namespace] if namespace else []
    for name in ("all", "default", device):
        run(*inside, "sh", "-c", f"echo 1 > /proc/sys/net/ipv4/conf/{name}/route_localnet")
    run(*inside, "ip", "route", "del", "table", "local", "local", "127.0.0.0/8", "dev", "lo")
    run(*inside, "ip", "addr", "add", f"{ip}/24", "dev", device)
    run(*inside, "ip", "link", "set", device, "up")


class Node(cluster.Node):
    """A node in its own namespace, with a disk of its own size."""

    def __init__(self, kind, folder, node_id, quorum, settings, disk_mb):
        super().__init__(kind, folder, node_id, PORT, quorum, settings)
        self.host = address(node_id)
        self.address = f"{self.host}:{PORT}"
        self.namespace, self.wire = f"node{node_id}", f"wire{node_id}"
        run("ip", "netns", "add", self.namespace)
        run("ip", "link", "add", self.wire, "type", "veth", "peer", "name", "wire", "netns", self.namespace)
        run("ip", "link", "set", self.wire, "master", "bridge", "up")
        run("ip", "-n", self.namespace, "link", "set", "lo", "up")
        _take_address(self.namespace, "wire", self.host)
        os.makedirs(self.data)
        run("mount", "-t", "tmpfs", "-o", f"size={disk_mb}m", "none", self.data)

    def _ottla_command(self):
        return self._inside(super()._ottla_command())

    def _kafka_command(self):
        return self._inside(super()._kafka_command())

    def _inside(self, command):
        line, environment = command
        return ["ip", "netns", "exec", self.namespace, *line], environment

    def cut_off(self):
        """From everybody."""
        run("ip", "link", "set", self.wire, "down")

    def reconnect(self):
        run("ip", "link", "set", self.wire, "up")

    def stop_sending_to(self, other):
        run("ip", "-n", self.namespace, "route", "add", "blackhole", other.host)

    def send_again_to(self, other):
        run("ip", "-n", self.namespace, "route", "del", "blackhole", other.host)

    def fill_disk(self):
        """Leaves no byte."""
        with open(os.path.join(self.data, "balloon"), "wb", buffering=0) as file:
            piece = bytes(1 << 20)
            while piece:
                try:
                    file.write(piece)
                except OSError:
                    piece = piece[: len(piece) // 2]

    def free_disk(self):
        os.remove(os.path.join(self.data, "balloon"))


def nodes(kind, folder, settings, count=3, disk_mb=2000):
    """{id: node}: brokers and controllers, not started."""
    quorum = cluster.quorum_of({node_id: f"{address(node_id)}:{PORT + 1}" for node_id in range(1, count + 1)})
    return {
        node_id: Node(kind, os.path.join(folder, f"node-{node_id}"), node_id, quorum, settings, disk_mb)
        for node_id in range(1, count + 1)
    }
