"""A cluster that grows, is balanced, shrinks and is restarted under load, without a file of configuration.

  compat/cluster/expansion              three nodes, a fourth one joins, and leaves again; then as --quick
  compat/cluster/expansion --quick      three nodes, restarted one after another; a voter is replaced; the quorum is lost

`ottla serve` begins, and the others join by `ottla serve --join`, two of them at the same moment. Kafka's Java producer (default
settings) writes all the time: no record may fail or get lost, and the time that records took is stated. Ottla's own commands are
used, Kafka's tools look at the outcome. Ends with `N passed, N failed`.
"""

import collections
import json
import os
import signal
import subprocess
import time

import pytest

from ottla_compat.lib import broker, cluster, history, javatools, paths
from ottla_compat.tiers import compat_tier, full_tier

TOPIC, PARTITIONS = "steady", 12
RECORDS_PER_SECOND = 500
# The default is 300: nobody wants to wait so long for it here.
BALANCE_S = 3
# Longest time without any acknowledgement while nodes are stopped in an orderly way.
GAP_MAX_S = 1.0
# What commands are given while there is no quorum, and what starting and ending one may add to it.
TIMEOUT_S, OVERTIME_S = 2, 1.5


class Node(broker.Broker):
    """A node without a file. `seed` is another one's address, for those that join."""

    def __init__(self, folder, port, seed=None):
        super().__init__("ottla", folder, port)
        self.seed = seed

    def _ottla_command(self):
        command = [paths.ottla_binary(), "serve", "--data-dir", self.data, "--listen", self.address]
        command += ["--set", f"leader.imbalance.check.interval.seconds={BALANCE_S}"]
        command += [word for item in broker.MANY_SHARDS.items() for word in ("--set", "=".join(item))]
        return command + (["--join", self.seed] if self.seed else []), dict(os.environ)

    @property
    def node_id(self):
        with open(os.path.join(self.data, "meta.properties")) as file:
            return next(int(line.split("=")[1]) for line in file if line.startswith("node.id="))


class Run:
    def __init__(self, folder, checks):
        self.folder, self.members, self.check = folder, [], checks.expect

    @property
    def seed(self):
        return self.members[0].address

    @property
    def nodes(self):
        """{id: node} of those that run."""
        return {member.node_id: member for member in self.members if member.pid is not None}

    def add(self, *names):
        """Starts nodes at the same moment, and waits until each serves."""
        seed = self.members[0].address if self.members else None
        new = [Node(os.path.join(self.folder, name), broker.free_port(), seed) for name in names]
        for node in new:
            node.launch()
        for node in new:
            node._wait_ready(time.monotonic() + 60)
        self.members += new
        return new

    def command(self, *arguments):
        line = [paths.ottla_binary(), *map(str, arguments), "-b", self.seed]
        return subprocess.run(line, capture_output=True, text=True, timeout=300)

    def says(self, what, arguments, code, words):
        """Checks how `ottla cluster` ends, and that it says these words."""
        done = self.command("cluster", *arguments)
        self.check(what, done.returncode == code and words in done.stdout + done.stderr, done)

    def ottla(self, *arguments):
        """What `ottla cluster` says: (exit code, JSON)."""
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

    def is_settled(self):
        """Every replica is in sync, and the preferred ones lead."""
        status = self.status()
        return not (
            status["offline"]
            or status["under_replicated"]
            or status["not_led_by_preferred"]
            or status["moving"]
        )

    def spread(self):
        """How many replicas of the topic each broker has."""
        return dict(collections.Counter(r for _, replicas, _ in self.partitions().values() for r in replicas))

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
        "two nodes that join at the same moment make a cluster of three",
        is_one is not None and time.monotonic() - began,
        [cluster.brokers(member.address) for member in run.members],
    )
    voters = cluster.wait(lambda: run.voters() == [1, 2, 3])
    run.check("all three vote", voters, run.status()["quorum"])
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
    """Each node is stopped and started: no record fails, and leaderships come back by themselves."""
    run.check("all is settled", cluster.wait(run.is_settled, 60), run.status())
    began = time.time()
    stops = []
    for member in run.members:
        stopping = time.monotonic()
        member.stop()
        stops.append(time.monotonic() - stopping)
        member.start()
        back = cluster.wait(run.is_settled, 60)
        run.check(
            f"node {member.node_id} stopped in {stops[-1]:.2f} s; it is back in sync and leads again by itself",
            back,
            run.status(),
        )
    answers = producer.answers()
    gap, _ = history.gap(answers, began, time.time() - 0.2)
    waits = history.waits(answers, began, time.time() - 1)
    p50, p99, p999 = (1000 * history.percentile(waits, share) for share in (0.5, 0.99, 0.999))
    run.check(
        f"rolling restart under load: {len(waits)} records, p50 {p50:.0f} ms, p99 {p99:.0f} ms, p99.9 {p999:.0f} ms, "
        f"slowest {waits[-1] * 1000:.0f} ms, longest time without an acknowledgement {gap * 1000:.0f} ms",
        gap <= GAP_MAX_S,
        "too long",
    )


def grow(run, tools):
    fourth = run.add("fourth")[0]
    run.check(
        "a fourth node has joined, and has nothing to do",
        run.spread().get(fourth.node_id, 0) == 0,
        run.spread(),
    )
    code, plan = run.ottla("rebalance")
    run.check(
        "the plan moves a fair share to it",
        code == 0 and sum(4 in step["will_be"] for step in plan) >= PARTITIONS // 2,
        plan,
    )
    line = [
        paths.ottla_binary(),
        "cluster",
        "rebalance",
        "--run",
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
    said = "".join(moving.communicate(timeout=120))
    run.check(
        "Ctrl-C stops it between two moves", "run it again" in said and run.status()["moving"] == 0, said
    )
    code, moved = run.ottla("rebalance", "--run", "--bandwidth", "50MB")
    run.check("it is gone on with", code == 0 and moved["left"] == 0 and moved["moved"] > 0, moved)
    counts = run.spread().values()
    run.check(
        f"every broker has its share: {run.spread()}", len(counts) == 4 and max(counts) - min(counts) <= 1
    )
    listed = tools.call(
        "org.apache.kafka.tools.reassign.ReassignPartitionsCommand", "--bootstrap-server", run.seed, "--list"
    )
    run.check(
        "kafka-reassign-partitions knows of nothing that is left",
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
    code, moved = run.ottla("drain", str(fourth.node_id), "--run")
    run.check(
        "a node is drained",
        code == 0 and moved["left"] == 0 and fourth.node_id not in run.spread(),
        (moved, run.spread()),
    )
    fourth.stop()
    run.members.remove(fourth)
    run.check("nothing is missing when it has gone", cluster.wait(run.is_settled, 60), run.status())
    run.says("it is removed", ["remove", fourth.node_id], 0, "survives 1 failure")


def drain_voter(run, node):
    """Returns the node that has joined to take its replicas."""
    leaving = node.node_id
    run.says("a node with replicas is not removed", ["remove", leaving], 1, f"drain {leaving} --run")
    run.says("a node that is needed is not drained", ["drain", leaving, "--run"], 1, "only 2 other brokers")
    run.check("nor is it cordoned", run.states()[leaving] == "up", run.states())
    spare = run.add("spare")[0]
    cluster.wait(lambda: run.states().get(spare.node_id) == "up")
    run.says(
        "a voter is drained, and the next step is named",
        ["drain", leaving, "--run", "--at-a-time", PARTITIONS],
        0,
        f"stop it, then `ottla cluster remove {leaving}`",
    )
    run.check("it is shown as cordoned", run.states()[leaving] == "cordoned", run.states())
    history.create_topic(run.seed, "later", PARTITIONS, -1)
    cluster.wait(lambda: len(cluster.partitions(run.seed, "later")) == PARTITIONS)
    placed = [replicas for _, replicas, _ in cluster.partitions(run.seed, "later").values()]
    run.check(
        "a new topic has three replicas, none of them there",
        bool(placed) and all(len(replicas) == 3 and leaving not in replicas for replicas in placed),
        placed,
    )

    def is_planned_for():
        return any(leaving in step["will_be"] for step in run.ottla("rebalance")[1])

    run.check("no plan moves anything back", not is_planned_for())
    run.command("cluster", "uncordon", leaving)
    run.check("until it is uncordoned", cluster.wait(is_planned_for), run.states())
    run.says("an empty node is cordoned too", ["drain", leaving, "--run"], 0, f"broker {leaving} is cordoned")
    return spare


def replace_voter(run):
    """A voter goes for good, another node takes its vote, and the cluster survives the next failure."""
    _, second, third = run.members
    leaving = third.node_id
    spare = drain_voter(run, third)
    run.says("a node that runs is not removed", ["remove", leaving], 1, "stop it first")
    third.stop()
    run.check(
        "it is missed when it has stopped",
        cluster.wait(lambda: run.status()["quorum"]["voters_away"] == [leaving]),
    )
    run.says("which is a trouble", [], 1, f"voters away: {leaving}")
    run.says("a voter that the majority needs is not removed", ["remove", second.node_id], 1, "no majority")
    run.says(
        "the stopped one is, and a successor is named",
        ["remove", leaving],
        0,
        f"no failure: node {spare.node_id} votes once",
    )
    run.check(
        "it is neither voter nor broker",
        cluster.wait(lambda: leaving not in [*run.voters(), *run.states()]),
        run.status(),
    )
    run.says("removing it again does no harm", ["remove", leaving], 0, "is not in the cluster")
    spare.stop()
    spare.start()
    run.check(
        "the successor votes after a restart, and all is well",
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
    run.check("all is settled", cluster.wait(run.is_settled, 60), run.status())


def lose_quorum(run):
    for member in run.members[1:]:
        member.kill()
    # A leader that is left alone goes on answering for a moment.
    cluster.wait(lambda: "no controller answers" in run.command("cluster", "--timeout", 0.5).stderr)
    for arguments, words in (
        (["cluster"], "no controller answers"),
        (["topic", "create", "never"], "majority of the controllers"),
    ):
        began = time.monotonic()
        done = run.command(*arguments, "--timeout", TIMEOUT_S)
        took = time.monotonic() - began
        is_bounded = done.returncode == 1 and words in done.stderr and took < TIMEOUT_S + OVERTIME_S
        run.check(
            f"without a quorum `ottla {' '.join(arguments)}` gives up in time, and says why",
            is_bounded and took,
            (took, done),
        )
    # There is no controller to let it go in an orderly way.
    run.members[0].kill()


@pytest.mark.parametrize("quick", [compat_tier(True, id="quick"), full_tier(False, id="full")])
def test_cluster_changes_under_load_lose_no_record(quick, checks, work_dir):
    run = Run(work_dir, checks)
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
        problem = producer.end()
        run.check(
            "no send has failed",
            not problem and not producer.lost(),
            (problem, [a.error for a in producer.lost()[:3]]),
        )
        total, problems = history.check(run.nodes, TOPIC, PARTITIONS, [producer])
        run.check(
            f"{total} acknowledged records are there, once and in order",
            not problems,
            "; ".join(problems[:5]),
        )
        lose_quorum(run)
    finally:
        if producer and producer.process.poll() is None:
            producer.process.kill()
        run.close()
