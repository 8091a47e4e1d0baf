"""Runs an image as a container engine would, with Linux namespaces. Requires root.

`buildah run` is not enough: it ignores the entry point, and has neither a process 1 nor a network. Here each
container has its own processes, host name, address and writable layer, and the image's user and volumes.
"""

import contextlib
import ctypes
import os
import shlex
import signal
import socket
import subprocess
import threading
import time

from ottla_compat.lib import broker, netns

CLONE_NEWNET = 0x40000000
TIMEOUT_S = 90


def wait(description, condition, details=str):
    """Polls `condition` until it returns a true value, and returns that. `details` explains a timeout."""
    deadline = time.monotonic() + TIMEOUT_S
    while not (value := condition()):
        assert time.monotonic() < deadline, f"timed out waiting until {description}\n{details()}"
        time.sleep(0.05)
    return value


class Host:
    """A machine with a bridge network. Inside `with`, the calling thread and its children are on it.

    Its network namespace is new, so the default ports are free.
    """

    def __init__(self, image, directory):
        self.image, self.directory, self.containers = image, directory, []
        self.hosts_file = os.path.join(directory, "hosts")
        self._exit = contextlib.ExitStack()

    def __enter__(self):
        libc = ctypes.CDLL(None, use_errno=True)
        original = self._exit.enter_context(open("/proc/thread-self/ns/net"))
        if libc.unshare(CLONE_NEWNET) != 0:
            raise OSError(ctypes.get_errno(), "cannot create a network namespace; this suite needs root")
        self._exit.callback(libc.setns, original.fileno(), CLONE_NEWNET)
        for command in (
            "link set lo up",
            "link add bridge up type bridge",
            "addr add 10.5.0.1/24 dev bridge",
        ):
            netns.run("ip", *command.split())
        with open(self.hosts_file, "w") as file:
            file.write("127.0.0.1 localhost\n")
        os.chmod(self.hosts_file, 0o644)
        return self

    def __exit__(self, *_):
        with self._exit:
            for container in self.containers:
                container.kill()

    def volume(self, name):
        """Returns the directory of a named volume. It does not exist until a container mounts it."""
        return os.path.join(self.directory, f"volume-{name}")

    def create(self, name, ports=None, **options):
        """Creates a container. `ports` maps ports of the host to its own; see `Container` for the rest."""
        container = Container(self, name, len(self.containers) + 2, **options)
        self.containers.append(container)
        with open(self.hosts_file, "a") as file:
            file.write(f"{container.address} {name}\n")
        for published, target in (ports or {}).items():
            listener = self._exit.enter_context(socket.create_server(("127.0.0.1", published)))
            self._exit.callback(listener.shutdown, socket.SHUT_RDWR)
            _spawn(_forward, listener, (container.address, target))
        return container

    def run(self, *command, **options):
        """Runs a new container to its end. Returns its exit code and its output."""
        container = self.create(f"run-{len(self.containers)}", command=command, **options).start()
        return container.process.wait(TIMEOUT_S), container.logs()


class Container:
    """One container. `mounts` maps its paths to volumes, or to other files and directories of the host."""

    def __init__(self, host, name, number, environment=None, mounts=None, user=None, **overrides):
        """`overrides` are `entrypoint` and `command`. `None` in `environment` removes a variable."""
        config = host.image.config
        self.host, self.name, self.address = host, name, f"10.5.0.{number}"
        self.directory = os.path.join(host.directory, f"container-{number}")
        self.mounts = {path: host.volume(f"{number}{path.replace('/', '-')}") for path in config["Volumes"]}
        self.mounts |= mounts or {}
        shards = {"KAFKA_OTTLA_SHARD_COUNT": broker.MANY_SHARDS["ottla.shard.count"]}
        variables = dict(item.split("=", 1) for item in config["Env"]) | shards | (environment or {})
        self._env = ["/usr/bin/env", "-i", *(f"{k}={v}" for k, v in variables.items() if v is not None)]
        user, _, group = (user or config["User"]).partition(":")
        self._user = [f"--setuid={user}", f"--setgid={group or 0}"]
        command = overrides.get("command") or ([] if "entrypoint" in overrides else config["Cmd"])
        self._command = [*overrides.get("entrypoint", config["Entrypoint"]), *command]
        self.process = None

    def start(self, cgroups=()):
        """Starts or restarts the container, in the cgroups with these directories."""
        image, root = self.host.image, os.path.join(self.directory, "root")
        for name in ("root", "layer", "work"):
            os.makedirs(os.path.join(self.directory, name), exist_ok=True)
        layers = f"lowerdir={image.root},upperdir={self.directory}/layer,workdir={self.directory}/work"
        outside, wire = (
            ["nsenter", f"--net=/proc/{os.getpid()}/ns/net"],
            f"wire{time.monotonic_ns() % 10**11}",
        )
        steps = [
            ["mount", "-t", "overlay", "-o", layers, "overlay", root],
            ["hostname", self.name],
            ["ip", "link", "add", "eth0", "type", "veth", "peer", "name", wire, "netns", str(os.getpid())],
            [*outside, "ip", "link", "set", wire, "master", "bridge", "up"],
            # A fixed hardware address keeps the neighbor caches valid across a restart.
            [
                "ip",
                "link",
                "set",
                "eth0",
                "address",
                f"02:00:00:00:00:{self.address.split('.')[3]:0>2}",
                "up",
            ],
            ["ip", "addr", "add", f"{self.address}/24", "dev", "eth0"],
            ["ip", "link", "set", "lo", "up"],
        ]
        system = {"/dev": "/dev", "/sys": "/sys", "/etc/hosts": self.host.hosts_file}
        for path, source in sorted((system | self.mounts).items()):
            if not os.path.exists(source):
                # A new volume starts as a copy of the image's directory, or else belongs to root.
                is_in_image = os.path.isdir(image.root + path)
                netns.run(*(["cp", "-a", image.root + path] if is_in_image else ["mkdir"]), source)
            steps.append(["mkdir", "-p", os.path.dirname(root + path)])
            steps.append(["mkdir", "-p", root + path] if os.path.isdir(source) else ["touch", root + path])
            steps.append(["mount", "--rbind", source, root + path])
        isolate = ["unshare", "--pid", "--fork", "--mount-proc", f"--root={root}", *self._user]
        steps.append(["exec", *isolate, f"--wd={image.config['WorkingDir']}", *self._env, *self._command])
        script = [f"echo $$ > {cgroup}/cgroup.procs" for cgroup in cgroups] + list(map(shlex.join, steps))
        with open(os.path.join(self.directory, "output"), "w") as output:
            self.process = subprocess.Popen(
                ["unshare", "--net", "--uts", "--mount", "sh", "-ec", "\n".join(script)],
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=output,
            )
        wait(f"{self.name} has started", lambda: self.process.poll() is not None or self._pid())
        return self

    def _pid(self):
        """Returns the id of the container's process 1 on the host, or `None` if it is not running."""
        with contextlib.suppress(OSError, ValueError):
            with open(f"/proc/{self.process.pid}/task/{self.process.pid}/children") as file:
                pid = int(file.read())
            # Until the entry point runs, the child is a step of `start`, without the image's variables.
            with open(f"/proc/{pid}/environ", "rb") as file:
                return pid if file.read().count(b"OTTLA_DEFAULTS=") else None

    def logs(self):
        """Returns the output since the last start."""
        with open(os.path.join(self.directory, "output")) as file:
            return file.read()

    def wait_for_log(self, text):
        wait(
            f"{self.name} prints {text!r}",
            lambda: self.process.poll() is not None or text in self.logs(),
            self.logs,
        )
        assert text in self.logs(), f"{self.name} has exited:\n{self.logs()}"
        return self

    def wait_until_healthy(self):
        """Waits until the image's health check passes."""
        kind, *command = self.host.image.config["Healthcheck"]["Test"]
        assert kind == "CMD"
        wait(f"{self.name} is healthy", lambda: self.exec(*command).returncode == 0, self.logs)
        return self

    def exec(self, *command, input=""):
        """Runs a program in the running container, and returns its `CompletedProcess`."""
        pid = wait(f"{self.name} is running", lambda: self.process.poll() is not None or self._pid())
        assert self.process.poll() is None, f"{self.name} has exited:\n{self.logs()}"
        enter = ["nsenter", f"--target={pid}", "--mount", "--uts", "--net", "--pid", "--root", "--wd"]
        command = [*enter, *self._user, *self._env, *command]
        return subprocess.run(command, input=input, capture_output=True, text=True, timeout=TIMEOUT_S)

    def copy(self, path, text):
        """Creates an executable file of root in the running container, as `docker cp` does."""
        path = f"/proc/{wait(f'{self.name} is running', self._pid)}/root{path}"
        with open(f"{path}.partial", "w") as file:
            file.write(text)
        os.chmod(f"{path}.partial", 0o755)
        os.rename(f"{path}.partial", path)

    def stop(self, signal_number=signal.SIGTERM):
        """Sends a signal to process 1, and returns the exit code."""
        os.kill(wait(f"{self.name} is running", self._pid), signal_number)
        return self.process.wait(TIMEOUT_S)

    def kill(self):
        while self.process and self.process.poll() is None:
            with contextlib.suppress(ProcessLookupError, subprocess.TimeoutExpired):
                if pid := self._pid():
                    os.kill(pid, signal.SIGKILL)
                self.process.wait(1)


def _spawn(function, *arguments):
    threading.Thread(target=function, args=arguments, daemon=True).start()


def _forward(listener, target):
    """Connects each client of a published port to `target`, until the listener is shut down."""
    with contextlib.suppress(OSError):
        while True:
            _spawn(_relay, listener.accept()[0], target)


def _relay(client, target):
    with contextlib.suppress(OSError), client, socket.create_connection(target) as server:
        _spawn(_copy, client, server)
        _copy(server, client)


def _copy(source, destination):
    with contextlib.suppress(OSError):
        while data := source.recv(1 << 16):
            destination.sendall(data)
    with contextlib.suppress(OSError):
        destination.shutdown(socket.SHUT_RDWR)
