"""Process control for one broker of either kind, so that every suite can run against both.

The kinds are `ottla` and `kafka` (Apache Kafka as a combined broker and controller). A broker's directory
holds its data, its log output and its process ID. Starting on an existing directory is a restart.
"""

import fcntl
import os
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import time

from ottla_compat.lib import paths, wire

KINDS = ("ottla", "kafka")
CLUSTER_ID = "b3R0bGEtY29tcGF0LTAwMQ"

# Configs for a single node: internal topics have one replica, and the first rebalance has no delay.
COMMON = {
    "offsets.topic.replication.factor": "1",
    "transaction.state.log.replication.factor": "1",
    "transaction.state.log.min.isr": "1",
    "share.coordinator.state.topic.replication.factor": "1",
    "share.coordinator.state.topic.min.isr": "1",
    "group.initial.rebalance.delay.ms": "0",
}

# More shards than a small machine gets by default, so that requests cross shards.
MANY_SHARDS = {"ottla.shard.count": os.environ.get("OTTLA_SHARDS", "3")}

# The health of a test's cluster must not depend on the developer's disk.
ANY_DISK = {"ottla.disk.warning.percent": "100"}

# The topic of the usage history would appear at any point of a test, and Apache Kafka has none.
NO_USAGE_HISTORY = {"ottla.usage.retention.days": "0"}
# So would the audit topic.
NO_AUDIT_TOPIC = {"ottla.audit.enable": "false"}

# As in Apache Kafka, a deletion frees the disk. The tests of the trash turn it on.
NO_TRASH = {"ottla.trash.retention.ms": "0"}

# These JVMs are short-lived. Without the optimizing compiler and G1, they start with 40 % less CPU.
KAFKA_JVM = ["-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-Djava.awt.headless=true"]


class StartFailed(Exception):
    pass


class Broker:
    """One broker process. `start` waits for a Metadata response and stores the time in `ready_seconds`."""

    def __init__(self, kind, directory, port, configs=None, version=None, release=None, has_many_shards=True):
        """`version` overrides the Apache Kafka version, and `release` the feature levels of either kind."""
        if kind not in KINDS:
            raise ValueError(f"unknown broker kind {kind!r}: one of {', '.join(KINDS)}")
        self.kind, self.port = kind, port
        self.version, self.release = version, release
        self.directory = os.path.abspath(directory)
        self.data = os.path.join(self.directory, "data")
        self.configs = {**COMMON, **(configs or {})}
        self.has_many_shards = has_many_shards
        self.address = f"127.0.0.1:{port}"
        self.process = None
        self.ready_seconds = None

    @property
    def pid(self):
        if self.process is not None:
            return self.process.pid
        try:
            with open(os.path.join(self.directory, "pid")) as file:
                return int(file.read())
        except (FileNotFoundError, ValueError):
            return None

    def start(self, timeout=120.0):
        began = self.launch()
        self._wait_ready(began + timeout)
        self.ready_seconds = time.monotonic() - began
        return self

    def launch(self):
        """Starts the process without waiting. Returns the start time (`time.monotonic`)."""
        os.makedirs(self.directory, exist_ok=True)
        if port_is_open(self.port):
            raise StartFailed(f"port {self.port} is in use by another program")
        command, environment = getattr(self, f"_{self.kind}_command")()
        with open(self._log("stdout"), "ab") as output, open(self._log("stderr"), "ab") as errors:
            began = time.monotonic()
            self.process = subprocess.Popen(
                command,
                stdout=output,
                stderr=errors,
                stdin=subprocess.DEVNULL,
                start_new_session=True,
                env=environment,
            )
        with open(os.path.join(self.directory, "pid"), "w") as file:
            file.write(str(self.process.pid))
        return began

    def _log(self, name):
        return os.path.join(self.directory, f"{name}.log")

    def _read_log(self, name):
        if not os.path.exists(self._log(name)):
            return ""
        with open(self._log(name), errors="replace") as file:
            return file.read()

    def output(self):
        """Returns the standard output and standard error of all runs so far: Ottla's log."""
        return self._read_log("stdout") + self._read_log("stderr")

    def _ottla_command(self):
        command = [paths.ottla_binary(), "serve", "--data-dir", self.data, "--listen", self.address]
        command += ["--controller-listen", f"127.0.0.1:{self.port + 1}"]
        command += ["--release-version", self.release] if self.release else []
        # Use a static quorum, like the Apache Kafka broker.
        command += ["--set", f"controller.quorum.voters=1@127.0.0.1:{self.port + 1}"]
        shards = MANY_SHARDS if self.has_many_shards else {}
        defaults = {**shards, **ANY_DISK, **NO_USAGE_HISTORY, **NO_AUDIT_TOPIC, **NO_TRASH}
        for name, value in {**defaults, **self.configs}.items():
            command += ["--set", f"{name}={value}"]
        return command + os.environ.get("OTTLA_SERVE_ARGS", "").split(), dict(os.environ)

    def _kafka_command(self):
        libs = paths.kafka_libs(self.version)
        properties = os.path.join(self.directory, "server.properties")
        controller = self.port + 1
        values = {
            "process.roles": "broker,controller",
            "node.id": "1",
            "controller.quorum.voters": f"1@127.0.0.1:{controller}",
            "listeners": f"PLAINTEXT://{self.address},CONTROLLER://127.0.0.1:{controller}",
            "advertised.listeners": f"PLAINTEXT://{self.address}",
            "controller.listener.names": "CONTROLLER",
            "inter.broker.listener.name": "PLAINTEXT",
            "log.dirs": self.data,
            **self.configs,
        }
        with open(properties, "w") as file:
            file.writelines(f"{name}={value}\n" for name, value in values.items())
        if not os.path.exists(os.path.join(self.data, "meta.properties")):
            done = subprocess.run(
                [
                    paths.java(),
                    "-Xmx256m",
                    *KAFKA_JVM,
                    f"-Dlog4j2.configurationFile={log_configuration('tools')}",
                    "-cp",
                    f"{libs}/*",
                    "kafka.tools.StorageTool",
                    "format",
                    "-t",
                    CLUSTER_ID,
                    "-c",
                    properties,
                    *(["--release-version", self.release] if self.release else []),
                ],
                capture_output=True,
                text=True,
            )
            if done.returncode:
                raise StartFailed(f"Apache Kafka could not format {self.data}:\n{done.stdout}{done.stderr}")
        heap = os.environ.get("KAFKA_HEAP_OPTS", "-Xmx1g -Xms1g").split()
        return [
            paths.java(),
            *heap,
            *KAFKA_JVM,
            f"-Dkafka.logs.dir={self.directory}",
            f"-Dlog4j2.configurationFile={log_configuration('broker')}",
            "-cp",
            f"{libs}/*",
            "kafka.Kafka",
            properties,
        ], dict(os.environ)

    def _wait_ready(self, deadline):
        while time.monotonic() < deadline:
            if self.process.poll() is not None:
                code = self.process.returncode
                self._forget()
                raise StartFailed(f"{self.kind} exited with {code} during startup: {self._log_tail()}")
            if serves_metadata(self.address):
                return
            time.sleep(0.0005)
        self.kill()
        raise StartFailed(f"{self.kind} did not respond to Metadata in time: {self._log_tail()}")

    def _log_tail(self):
        output = ""
        for path in map(self._log, ("stdout", "stderr", "server")):
            if os.path.exists(path):
                with open(path, errors="replace") as file:
                    output += "".join(file.readlines()[-12:])
        return output or "no log output"

    def stop(self, timeout=60.0):
        """Sends SIGTERM and waits. Returns the elapsed seconds."""
        return self._end(signal.SIGTERM, timeout)

    def kill(self, timeout=30.0):
        """Sends SIGKILL and waits. Returns the elapsed seconds."""
        return self._end(signal.SIGKILL, timeout)

    def _end(self, with_signal, timeout):
        pid, began = self.pid, time.monotonic()
        if pid is None:
            return 0.0
        try:
            os.kill(pid, with_signal)
        except ProcessLookupError:
            pass
        while is_alive(pid, self.process):
            if time.monotonic() - began > timeout:
                os.kill(pid, signal.SIGKILL)
                raise TimeoutError(f"{self.kind} (process {pid}) did not exit in {timeout:.0f} s; killed")
            time.sleep(0.001)
        self._forget()
        return time.monotonic() - began

    def _forget(self):
        self.process = None
        try:
            os.remove(os.path.join(self.directory, "pid"))
        except FileNotFoundError:
            pass

    def remove(self):
        """Deletes the directory of a stopped broker."""
        shutil.rmtree(self.directory, ignore_errors=True)

    def rss_kib(self):
        """Returns the resident memory in KiB."""
        return status_kib(self.pid, "VmRSS")

    def rss_peak_kib(self):
        """Returns the peak resident memory in KiB."""
        return status_kib(self.pid, "VmHWM")

    def cpu_seconds(self):
        """Returns the user and system CPU time in seconds."""
        with open(f"/proc/{self.pid}/stat") as file:
            fields = file.read().rsplit(")", 1)[1].split()
        return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")

    def __enter__(self):
        return self.start()

    def __exit__(self, *_):
        if self.pid is not None:
            self.stop()


def status_kib(pid, field):
    with open(f"/proc/{pid}/status") as file:
        for line in file:
            if line.startswith(field + ":"):
                return int(line.split()[1])
    raise ValueError(f"no {field} in the status of process {pid}")


def is_alive(pid, process=None):
    if process is not None:
        return process.poll() is None
    try:
        with open(f"/proc/{pid}/stat") as file:
            return file.read().rsplit(")", 1)[1].split()[0] != "Z"
    except FileNotFoundError:
        return False


def log_configuration(name):
    return os.path.join(paths.COMPAT, "kafka", f"log4j2-{name}.properties")


def port_is_open(port):
    try:
        socket.create_connection(("127.0.0.1", port), 1).close()
        return True
    except OSError:
        return False


def serves_metadata(address):
    try:
        with wire.Connection(address, timeout=5.0) as connection:
            brokers, _ = wire.metadata(connection)
            return brokers >= 1
    except (OSError, ValueError, wire.Closed):
        return False


# Lock files of the ports that this process has reserved.
_ports = []


def free_port():
    """Reserves a port and its successor (for the controller) until this process exits.

    Concurrent test runs do not use them, even while the broker is down.
    """
    for port in range(25092, 25992, 2):
        lock = open(os.path.join(tempfile.gettempdir(), f"ottla-compat-{port}.lock"), "a")
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            lock.close()
            continue
        if not port_is_open(port) and not port_is_open(port + 1):
            _ports.append(lock)
            return port
        lock.close()
    raise StartFailed("no free port between 25092 and 25992")


class Session:
    """The broker that the options select: an external one, or one in a temporary directory."""

    def __init__(self, arguments, name, configs=None, **broker_options):
        self.keep, self.broker, self.directory = arguments.keep, None, None
        if arguments.broker:
            self.address = arguments.broker
            return
        self.directory = os.path.join(paths.CACHE, "run", f"{name}-{arguments.kind}-{os.getpid()}")
        port = arguments.port or free_port()
        self.broker = Broker(arguments.kind, self.directory, port, configs, **broker_options)
        self.address = self.broker.address

    def __enter__(self):
        if self.broker:
            self.broker.start()
        return self

    def __exit__(self, *_):
        if not self.broker:
            return
        if self.broker.pid is not None:
            try:
                self.broker.stop()
            except TimeoutError as late:
                print(late, file=sys.stderr)
        if self.keep:
            print(f"the broker's files are in {self.directory}")
        else:
            self.broker.remove()
