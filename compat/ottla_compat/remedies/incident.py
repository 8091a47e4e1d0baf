"""A cluster in which a test stages an incident, and runs the commands that the diagnosis prints."""

import contextlib
import json
import os
import re
import subprocess
import threading
import time

from ottla_compat.lib import broker, paths, wire

# Rules count samples, so a short interval makes them fast. Nothing moves unless a test or a remedy moves it.
CONFIGS = {
    "ottla.monitor.interval.ms": 200,
    **broker.ANY_DISK,
    "ottla.balancer.enable": "false",
    "auto.leader.rebalance.enable": "false",
    "ottla.registry.listener": "127.0.0.1:0",
    "group.initial.rebalance.delay.ms": 0,
    "offsets.topic.num.partitions": 2,
    "transaction.state.log.num.partitions": 2,
    "share.coordinator.state.topic.num.partitions": 2,
}
TIMEOUT_S = 90
# Time for which a finding must stay away, so that a gap between two samples does not count.
GONE_S = 1.5


def until(description, probe, timeout=TIMEOUT_S, pause=0.4):
    """Returns the first result of `probe` that is true."""
    deadline = time.monotonic() + timeout
    while not (result := probe()):
        assert time.monotonic() < deadline, f"timed out waiting until {description}"
        time.sleep(pause)
    return result


def all_findings(diagnosis):
    """Returns the findings in the JSON of a diagnosis, each followed by its effects."""
    return [part for cause in diagnosis.get("findings", []) for part in (cause, *cause.get("effects", []))]


class Node(broker.Broker):
    """A node without a config file. `options` are further arguments of `ottla serve`."""

    def __init__(self, directory, configs, options):
        super().__init__("ottla", directory, broker.free_port())
        # The second pair of ports keeps the one after the controller's free, for `--secure`.
        self.http = f"127.0.0.1:{broker.free_port() + 1}"
        self.configs, self.options = {**broker.MANY_SHARDS, **CONFIGS, **configs}, options

    def _ottla_command(self):
        command = [paths.ottla_binary(), "serve", "--data-dir", self.data, "--listen", self.address]
        command += [f"--set={key}={value}" for key, value in self.configs.items()]
        return [*command, "--http-listen", self.http, *self.options], dict(os.environ)

    def start(self):
        # Unlike a Metadata request, the line also shows that a secured node is ready.
        def ready_count():
            return len(re.findall(r"(?m)^ready", self.output()))

        before = ready_count()
        self.launch()
        until("the node is ready", lambda: ready_count() > before or self.process.poll() is not None)
        assert self.process.poll() is None, self.output()
        return self


class Cluster:
    """Nodes, whose ids are their positions plus one, and a shell whose `ottla` is connected to the first."""

    def __init__(self, directory):
        self.directory, self.nodes = directory, []
        os.makedirs(directory)
        os.symlink(paths.ottla_binary(), os.path.join(directory, "ottla"))
        self.environment = {"PATH": f"{directory}:{os.environ['PATH']}", "OTTLA_PROFILE": "none"}

    def add(self, configs=None, options=(), data=None):
        """Starts a node, and waits until it has joined."""
        join = ["--join", self.nodes[0].address] if self.nodes else []
        node = Node(f"{self.directory}/{len(self.nodes) + 1}", configs or {}, [*options, *join])
        node.data = data or node.data
        self.nodes.append(node)
        self.environment.setdefault("OTTLA_BOOTSTRAP", node.address)
        node.start()

        def has_joined():
            status, count = self.json("cluster"), len(self.nodes)
            states = {it["id"]: it["state"] for it in status.get("brokers", [])}
            return states.get(count) == "up" and len((status["quorum"] or {}).get("voters", [])) >= min(
                count, 3
            )

        if join:
            until("the node has joined", has_joined)
        return node

    def start(self, count=1, configs=None):
        for _ in range(count):
            self.add(configs)
        return self

    def close(self):
        for node in self.nodes:
            node.kill()

    def attempt(self, line, text="", **variables):
        """Runs `ottla` with `line` in a shell, with `text` as its input. Returns the finished process."""
        environment = self.environment | variables
        options = {"input": text, "env": environment, "capture_output": True, "text": True, "timeout": 180}
        return subprocess.run(f"ottla {line}", shell=True, **options)

    def run(self, line, text=""):
        """Like `attempt`, for a command that must succeed. Returns its output."""
        done = self.attempt(line, text)
        assert done.returncode == 0, f"ottla {line}\n{done.stdout}{done.stderr}"
        return done.stdout

    def json(self, line):
        """Returns the JSON of a command, whatever its exit code."""
        return json.loads(self.attempt(f"{line} --json").stdout or "{}")

    def finding(self, kind, **waiting):
        """Waits for a finding, and returns it. `waiting` has the options of `until`."""

        def find():
            return next((it for it in all_findings(self.json("diagnose")) if it["kind"] == kind), None)

        return until(f"there is a finding {kind}", find, **waiting)

    def follow(self, finding, start, **placeholders):
        """Runs the remedy's first command that begins with `ottla START`, and returns its output."""
        commands = re.findall(r"`ottla ([^`]*)`", finding["remedy"])
        line = next((it for it in commands if it.startswith(start)), None)
        assert line, f"no `ottla {start}` in: {finding['remedy']}"
        for name, value in placeholders.items():
            line, count = re.subn(rf"\b{name}\b", str(value), line)
            assert count, f"no {name} in: {line}"
        return self.run(line)

    def follow_join(self, finding, configs=None):
        """Runs the remedy's `ottla serve --join`, with a directory and ports of its own."""
        assert "`ottla serve --join" in finding["remedy"], finding["remedy"]
        self.add(configs)

    def expect_gone(self, finding):
        """Waits until complete diagnoses have had no finding of that kind for a while."""
        last_seen = time.monotonic()

        def is_gone():
            nonlocal last_seen
            diagnosis = self.json("diagnose")
            same = [it for it in all_findings(diagnosis) if it["kind"] == finding["kind"]]
            if same or not diagnosis.get("is_complete"):
                last_seen = time.monotonic()
                print(same or diagnosis)
            return time.monotonic() - last_seen >= GONE_S

        until(f"{finding['kind']} is gone", is_gone)

    @contextlib.contextmanager
    def load(self, topic, bytes_per_second):
        """Produces to partition 0 of a topic that the first node leads, at most at that rate."""
        batch, is_done = wire.batch([bytes(bytes_per_second // 10)]), threading.Event()

        def produce():
            with wire.Connection(self.nodes[0].address, timeout=60) as connection:
                while not is_done.wait(0.1):
                    wire.produce(connection, topic, 0, batch)

        thread = threading.Thread(target=produce)
        thread.start()
        try:
            yield
            assert thread.is_alive(), "the load has ended early"
        finally:
            is_done.set()
            thread.join()
