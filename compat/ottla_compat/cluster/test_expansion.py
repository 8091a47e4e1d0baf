"""Expansion, rebalancing, shrinking and rolling restart of a cluster under load, without config files.

The first node starts with `ottla serve`, and two more join concurrently with `ottla serve --join`. The full
test then adds and removes a fourth node. Both tests restart every node, replace a voter and lose the quorum.

Kafka's Java producer writes throughout with its default config. No send may fail or be lost, and the latency
is reported. Ottla's CLI makes the changes, and Kafka's tools verify them.
"""

import collections
import json
import os
import signal
import subprocess
import time

import pytest

from ottla_compat.lib import broker, cluster, history, javatools, paths
from ottla_compat.tiers import full_tier

TOPIC, PARTITIONS = "steady", 12
RECORDS_PER_SECOND = 500
# Leader imbalance check interval. The default of 300 s is too long for a test.
BALANCE_S = 3
# Maximum time without an acknowledgement during controlled shutdowns.
GAP_MAX_S = 1.0
# The `--timeout` of commands that run without a quorum, and the allowance for process start and exit.
TIMEOUT_S, OVERTIME_S = 2, 1.5


class Node(broker.Broker):
    """A node without a config file. `seed` is the address of the node through which it joins."""

    def __init__(self, directory, port, seed, settings):
        super().__init__("ottla", directory, port)
        self.seed, self.settings = seed, {**broker.MANY_SHARDS, **broker.ANY_DISK, **settings}

    def _ottla_command(self):
        command = [paths.ottla_binary(), "serve", "--data-dir", self.data, "--listen", self.address]
        command += [word for name, value in self.settings.items() for word in ("--set", f"{name}={value}")]
        return command + (["--join", self.seed] if self.seed else []), dict(os.environ)

    @property
    def node_id(self):
        with open(os.path.join(self.data, "meta.properties")) as file:
            return next(int(line.split("=")[1]) for line in file if line.startswith("node.id="))


class Run:
    def __init__(self, directory, checks, settings):
        self.directory, self.members, self.check, self.settings = directory, [], checks.expect, settings

    @property
    def seed(self):
        return self.members[0].address

    @property
    def nodes(self):
        """The running nodes by ID."""
        return {member.node_id: member for member in self.members if member.pid is not None}

    def add(self, *names):
        """Starts nodes concurrently, and waits until each one serves requests."""
        seed = self.members[0].address if self.members else None
        new = [
            Node(os.path.join(self.directory, name), broker.free_port(), seed, self.settings)
            for name in names
        ]
        for node in new:
            node.launch()
        for node in new:
            node._wait_ready(time.monotonic() + 60)
        self.members += new
        return new

    def command(self, *arguments):
        line = [paths.ottla_binary(), *map(str, arguments), "-b", self.seed]
        return subprocess.run(line, capture_output=True, text=True, timeout=300)

    def expect_output(self, what, arguments, code, fragment):
        """Checks the exit code of `ottla cluster`, and that its output contains `fragment`."""
        done = self.command("cluster", *arguments)
        self.check(what, done.returncode == code and fragment in done.stdout + done.stderr, done)

    def ottla(self, *arguments):
        """Runs `ottla cluster --json`. Returns the exit code and the parsed output."""
        done = self.command("cluster", *arguments, "--json")
        return done.returncode, json.loads(done.stdout) if done.stdout.strip() else done.stderr

    def status(self):
        return self.ottla("status")[1]

    def states(self):
        return {broker["id"]: broker["state"] for broker in self.status()["brokers"]}

    def voters(self):
        return sorted(self.status()["quorum"]["voters"])

    def partitions(self):
        return cluster.partitions(self.seed, TOPIC)

    def is_balanced(self):
        """Returns `True` if every replica is in sync and the preferred replicas lead."""
        status = self.status()
        lists = [status[key] for key in ("offline", "under_replicated", "not_led_by_preferred")]
        # An unknown figure is `None`.
        return lists == [[], [], []] and status["moving"] == 0

    def spread(self):
        """Returns the number of replicas of the topic on each broker."""
        return dict(collections.Counter(r for _, replicas, _ in self.partitions().values() for r in replicas))

    def check_records(self, producer):
        """Ends the producer, and checks that all its records are there."""
        problem = producer.end()
        self.check(
            "no send has failed",
            not problem and not producer.lost(),
            (problem, [a.error for a in producer.lost()[:3]]),
        )
        total, problems = history.check(self.nodes, TOPIC, PARTITIONS, [producer])
        self.check(
            f"{total} acknowledged records are present once and in order",
            not problems,
            "; ".join(problems[:5]),
        )

    def close(self):
        for member in self.members:
            if member.pid is not None:
                try:
                    member.stop()
                except TimeoutError as late:
                    print(late)


def three_nodes(run):
    run.add("first")
    began = time.monotonic()
    run.add("second", "third")
    is_one = cluster.wait(lambda: all(cluster.brokers(m.address) == [1, 2, 3] for m in run.members))
    run.check(
        "two concurrent joins form a cluster of three",
        is_one is not None and time.monotonic() - began,
        [cluster.brokers(member.address) for member in run.members],
    )
    voters = cluster.wait(lambda: run.voters() == [1, 2, 3])
    run.check("all three nodes are voters", voters, run.status()["quorum"])
    history.create_topic(run.members[1].address, TOPIC, PARTITIONS, -1)
    run.check(
        "a topic without a replication factor has three replicas",
        cluster.wait(
            lambda: (
                len(run.partitions()) == PARTITIONS
                and all(len(isr) == 3 for _, _, isr in run.partitions().values())
            )
        ),
    )


def restart_all(run, producer):
    """Performs a rolling restart. No send may fail, and the preferred leaders must return automatically."""
    run.check("the cluster is in sync and balanced", cluster.wait(run.is_balanced, 60), run.status())
    began = time.time()
    stops = []
    for member in run.members:
        stopping = time.monotonic()
        member.stop()
        stops.append(time.monotonic() - stopping)
        member.start()
        back = cluster.wait(run.is_balanced, 60)
        run.check(
            f"node {member.node_id} stopped in {stops[-1]:.2f} s; it rejoined the ISR and leads again",
            back,
            run.status(),
        )
    results = producer.results()
    gap, _ = history.gap(results, began, time.time() - 0.2)
    waits = history.waits(results, began, time.time() - 1)
    p50, p99, p999 = (1000 * history.percentile(waits, share) for share in (0.5, 0.99, 0.999))
    run.check(
        f"rolling restart under load: {len(waits)} records, p50 {p50:.0f} ms, p99 {p99:.0f} ms, "
        f"p99.9 {p999:.0f} ms, "
        f"slowest {waits[-1] * 1000:.0f} ms, longest time without an acknowledgement {gap * 1000:.0f} ms",
        gap <= GAP_MAX_S,
        "too long",
    )


def grow(run, tools):
    fourth = run.add("fourth")[0]
    run.check(
        "a fourth node has joined and has no replicas",
        run.spread().get(fourth.node_id, 0) == 0,
        run.spread(),
    )
    code, plan = run.ottla("rebalance", "--dry-run")
    run.check(
        "the plan moves a fair share to it",
        code == 0 and sum(4 in step["target_replicas"] for step in plan) >= PARTITIONS // 2,
        plan,
    )
    line = [
        paths.ottla_binary(),
        "cluster",
        "rebalance",
        "--at-a-time",
        "1",
        "--bandwidth",
        "200kB",
        "-b",
        run.seed,
    ]
    moving = subprocess.Popen(line, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True)
    cluster.wait(lambda: run.spread().get(4, 0) >= 2, 60)
    moving.send_signal(signal.SIGINT)
    output = "".join(moving.communicate(timeout=120))
    run.check(
        "Ctrl-C stops it between two moves", "run it again" in output and run.status()["moving"] == 0, output
    )
    code, moved = run.ottla("rebalance", "--bandwidth", "50MB")
    run.check("the rebalance resumes", code == 0 and moved["left"] == 0 and moved["moved"] > 0, moved)
    counts = run.spread().values()
    run.check(
        f"every broker has its share: {run.spread()}", len(counts) == 4 and max(counts) - min(counts) <= 1
    )
    listed = tools.call(
        "org.apache.kafka.tools.reassign.ReassignPartitionsCommand", "--bootstrap-server", run.seed, "--list"
    )
    run.check(
        "kafka-reassign-partitions lists no reassignment",
        "No partition reassignments" in listed["stdout"],
        listed,
    )
    configs = tools.call(
        "kafka.admin.ConfigCommand",
        "--bootstrap-server",
        run.seed,
        "--describe",
        "--entity-type",
        "topics",
        "--entity-name",
        TOPIC,
    )
    run.check("no throttle is left", "throttled" not in configs["stdout"], configs)


def shrink(run):
    fourth = run.members[-1]
    code, moved = run.ottla("drain", str(fourth.node_id))
    run.check(
        "a node is drained",
        code == 0 and moved["left"] == 0 and fourth.node_id not in run.spread(),
        (moved, run.spread()),
    )
    fourth.stop()
    run.members.remove(fourth)
    run.check("the cluster is healthy after it stops", cluster.wait(run.is_balanced, 60), run.status())
    run.expect_output("it is removed", ["remove", fourth.node_id], 0, "survives 1 failure")


def drain_voter(run, node):
    """Drains a voter. Returns the node that joined to take its replicas."""
    leaving = node.node_id
    run.expect_output("a node with replicas is not removed", ["remove", leaving], 1, f"drain {leaving}")
    run.expect_output("a node that is needed is not drained", ["drain", leaving], 1, "only 2 brokers")
    run.check("a failed drain does not cordon the node", run.states()[leaving] == "up", run.states())
    spare = run.add("spare")[0]
    cluster.wait(lambda: run.states().get(spare.node_id) == "up")
    run.expect_output(
        "a voter is drained, and the next step is named",
        ["drain", leaving, "--at-a-time", PARTITIONS],
        0,
        f"stop it, then `ottla cluster remove {leaving}`",
    )
    run.check("it is shown as cordoned", run.states()[leaving] == "cordoned", run.states())
    history.create_topic(run.seed, "later", PARTITIONS, -1)
    cluster.wait(lambda: len(cluster.partitions(run.seed, "later")) == PARTITIONS)
    placed = [replicas for _, replicas, _ in cluster.partitions(run.seed, "later").values()]
    run.check(
        "a new topic has three replicas, none on the cordoned node",
        bool(placed) and all(len(replicas) == 3 and leaving not in replicas for replicas in placed),
        placed,
    )

    def is_planned_for():
        return any(leaving in step["target_replicas"] for step in run.ottla("rebalance", "--dry-run")[1])

    run.check("the plan moves no replica to a cordoned node", not is_planned_for())
    run.command("cluster", "uncordon", leaving)
    run.check("the plan uses the node again after uncordon", cluster.wait(is_planned_for), run.states())
    run.expect_output("an empty node is cordoned too", ["drain", leaving], 0, f"broker {leaving} is cordoned")
    return spare


def replace_voter(run):
    """Replaces a voter with another node, and checks that the cluster survives the next failure."""
    _, second, third = run.members
    leaving = third.node_id
    spare = drain_voter(run, third)
    run.expect_output("a node that runs is not removed", ["remove", leaving], 1, "Stop it first")
    third.stop()
    run.check(
        "the stopped voter is reported",
        cluster.wait(lambda: run.status()["quorum"]["voters_unavailable"] == [leaving]),
    )
    run.expect_output("the status reports it as a problem", [], 1, f"Voter {leaving} is away")
    run.expect_output(
        "a voter that the majority needs is not removed", ["remove", second.node_id], 1, "no majority"
    )
    run.expect_output(
        "the stopped voter is removed, and a successor is named",
        ["remove", leaving],
        0,
        f"ottla cluster quorum add-voter {spare.node_id}",
    )
    run.check(
        "it is neither voter nor broker",
        cluster.wait(lambda: leaving not in [*run.voters(), *run.states()]),
        run.status(),
    )
    run.expect_output("removing it again succeeds", ["remove", leaving], 0, "is not in the cluster")
    spare.stop()
    spare.start()
    run.check(
        "the successor is a voter after a restart, and the cluster is healthy",
        cluster.wait(lambda: spare.node_id in run.voters() and run.ottla()[0] == 0, 60),
        run.status(),
    )
    second.kill()
    created = run.command("topic", "create", "after-a-failure", "--replication-factor", 1)
    run.check("the cluster survives the loss of one more node", created.returncode == 0, created)
    second.start()
    third.start()
    run.check(
        "a removed node's id is not left cordoned",
        cluster.wait(lambda: run.states().get(leaving) == "up"),
        run.states(),
    )
    run.check("the cluster is in sync and balanced", cluster.wait(run.is_balanced, 60), run.status())


def lose_quorum(run):
    for member in run.members[1:]:
        member.kill()
    # A leader without followers keeps responding for a moment.
    cluster.wait(lambda: "no controller responded" in run.command("cluster", "--timeout", 0.5).stderr)
    for arguments, fragment in (
        (["cluster"], "no controller responded"),
        (["topic", "create", "never"], "majority of the controllers"),
    ):
        began = time.monotonic()
        done = run.command(*arguments, "--timeout", TIMEOUT_S)
        took = time.monotonic() - began
        is_bounded = done.returncode == 1 and fragment in done.stderr and took < TIMEOUT_S + OVERTIME_S
        run.check(
            f"without a quorum `ottla {' '.join(arguments)}` times out with a reason",
            is_bounded and took,
            (took, done),
        )
    # Controlled shutdown is impossible without a controller.
    run.members[0].kill()


@pytest.mark.parametrize("quick", [full_tier(True, id="quick"), full_tier(False, id="full")])
def test_cluster_changes_under_load_lose_no_record(quick, checks, work_dir):
    settings = {"leader.imbalance.check.interval.seconds": BALANCE_S, "ottla.balancer.enable": "false"}
    run = Run(work_dir, checks, settings)
    producer = None
    try:
        three_nodes(run)
        addresses = ",".join(member.address for member in run.members)
        producer = history.JavaProducer(addresses, TOPIC, PARTITIONS, RECORDS_PER_SECOND, work_dir)
        producer.wait_for_first()
        time.sleep(3)
        if not quick:
            with javatools.Tools() as tools:
                grow(run, tools)
            shrink(run)
        restart_all(run, producer)
        replace_voter(run)
        run.check_records(producer)
        lose_quorum(run)
    finally:
        if producer and producer.process.poll() is None:
            producer.process.kill()
        run.close()
