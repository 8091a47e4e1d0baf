"""Fault injection in a cluster of three to five nodes, each with its own network namespace and disk.

Run it as root with `python -m ottla_compat.cluster_faults.scenario`.

Nodes are killed (kill -9) singly and all at once, paused (SIGSTOP), and partitioned fully, pairwise and in
one direction; their disks fill up. The Java and librdkafka producers write throughout (idempotent, acks=all),
and a Java client runs an exactly-once transformation. Four more clients send, poll and commit offsets, with
and without transactions (`lib/workload.py`).

After the last fault, the cluster must recover within a minute. Every acknowledged record must be read back
once and in order, and all replicas must be identical. The four clients must have made progress. Their history
must have no anomaly (`lib/anomalies.py`) except the cycles that Apache Kafka permits, which are counted.
"""

import argparse
import contextlib
import glob
import hashlib
import os
import random
import shutil
import sys
import tempfile
import time

from ottla_compat.lib import anomalies, broker, clients, cluster, history, netns, paths, workload
from ottla_compat.lib.checks import run_standalone

TOPIC, PARTITIONS = "java", 6
OTHER_TOPIC = "librdkafka"
TOPICS = {TOPIC: PARTITIONS, OTHER_TOPIC: 1, workload.TOPIC: workload.PARTITIONS}
HEAL_S = 60
# Number of records that the exactly-once client transforms per minute of the run.
DOUBLED_A_MINUTE = 30_000
BROKER_CONFIGS = {
    "default.replication.factor": "3",
    "min.insync.replicas": "2",
    "offsets.topic.replication.factor": "3",
    "offsets.topic.num.partitions": "4",
    "transaction.state.log.num.partitions": "4",
    "transaction.state.log.min.isr": "2",
    "transaction.state.log.replication.factor": "3",
    "broker.session.timeout.ms": "3000",
    "broker.heartbeat.interval.ms": "500",
    "replica.lag.time.max.ms": "5000",
}


class Faults:
    """Fault injector. Each fault is a generator that yields its description and duration, and then heals."""

    KINDS = (
        "kill",
        "kill",
        "kill_all",
        "pause",
        "isolate",
        "partition_from_nodes",
        "partition_pair",
        "partition_one_way",
        "fill_disk",
    )

    def __init__(self, nodes, rng, kinds):
        self.nodes, self.rng = nodes, rng
        self.kinds = [getattr(self, kind) for kind in kinds or self.KINDS]
        # Start time and description of each past fault.
        self.past = []

    def any_node(self):
        return self.rng.choice(list(self.nodes.values()))

    def two_nodes(self):
        return self.rng.sample(list(self.nodes.values()), 2)

    def kill(self):
        node = self.any_node()
        node.kill()
        yield f"node {node.node_id} is killed", self.rng.choice([0, 1, 5])
        node.launch()

    def kill_all(self):
        for node in self.nodes.values():
            node.kill()
        yield "all nodes are killed", 0
        for node in self.nodes.values():
            node.launch()

    def pause(self):
        node = self.any_node()
        node.pause()
        yield f"node {node.node_id} is paused", self.rng.choice([1, 4, 8])
        node.resume()

    def isolate(self):
        node = self.any_node()
        node.isolate()
        yield f"node {node.node_id} is isolated", self.rng.choice([1, 4, 8])
        node.reconnect()

    def partition_from_nodes(self):
        """Partitions a node from the other nodes. Clients still reach it."""
        node = self.any_node()
        others = [other for other in self.nodes.values() if other is not node]
        for other in others:
            node.stop_sending_to(other), other.stop_sending_to(node)
        yield f"node {node.node_id} is partitioned from the other nodes", self.rng.choice([1, 4, 8])
        for other in others:
            node.resume_sending_to(other), other.resume_sending_to(node)

    def partition_pair(self):
        one, other = self.two_nodes()
        one.stop_sending_to(other), other.stop_sending_to(one)
        yield (
            f"nodes {one.node_id} and {other.node_id} are partitioned from each other",
            self.rng.choice([1, 4, 8]),
        )
        one.resume_sending_to(other), other.resume_sending_to(one)

    def partition_one_way(self):
        one, other = self.two_nodes()
        one.stop_sending_to(other)
        yield f"node {other.node_id} receives nothing from node {one.node_id}", self.rng.choice([1, 4, 8])
        one.resume_sending_to(other)

    def fill_disk(self):
        node = self.any_node()
        node.fill_disk()
        yield f"the disk of node {node.node_id} is full", self.rng.choice([1, 4])
        node.free_disk()

    def inject(self):
        fault = self.rng.choice(self.kinds)()
        began = time.time()
        what, seconds = next(fault)
        self.past.append((began, f"{time.strftime('%T')}  {what} for {seconds} s"))
        time.sleep(seconds)
        next(fault, None)

    def report(self, results):
        """Prints each fault with the Java producer's longest acknowledgement gap before the next fault."""
        ends = [began for began, _ in self.past[1:]] + [time.time()]
        for (began, what), end in zip(self.past, ends):
            print(f"{what}: no acknowledgement for {history.gap(results, began, end)[0]:.1f} s")


def is_healthy(nodes):
    """Returns `True` if all nodes are running and registered, and all replicas are in sync."""
    for node in nodes.values():
        if not broker.is_alive(node.pid, node.process) or cluster.brokers(node.address) != sorted(nodes):
            return False
        for topic, count in TOPICS.items():
            found = cluster.partitions(node.address, topic)
            if len(found) != count or any(
                leader < 0 or len(isr) < len(replicas) for leader, replicas, isr in found.values()
            ):
                return False
    return True


def restart_dead(nodes, ended_before):
    """Restarts the nodes that exited, as Apache Kafka does on a full disk. Returns their number."""
    ended = [node for node in nodes.values() if not broker.is_alive(node.pid, node.process)]
    for node in ended:
        with open(node._log("stderr"), errors="replace") as log:
            last = "".join(log.readlines()[-3:])
        print(f"{time.strftime('%T')}  node {node.node_id} exited; restarting it\n{last}", flush=True)
        ended_before.append(node.node_id)
        if node.process:
            node.process.wait()
        node.launch()
    return len(ended)


def different_replicas(nodes):
    """Returns the partitions whose replicas differ. Call it after a clean shutdown."""
    different = []
    for topic, count in TOPICS.items():
        for partition in range(count):
            digests = set()
            directories = [os.path.join(node.data, f"{topic}-{partition}") for node in nodes.values()]
            replicas = list(filter(os.path.isdir, directories))
            for replica in replicas:
                digest = hashlib.sha256()
                for path in sorted(glob.glob(os.path.join(replica, "*.log"))):
                    with open(path, "rb") as file:
                        digest.update(file.read())
                digests.add(digest.digest())
            if len(digests) != 1 or len(replicas) != 3:
                different.append(f"{topic}-{partition}")
    return different


def check_history(check, work, began_ns, ended_ns):
    """Stops the workload, and checks its progress during the faults and its history."""
    check("the workload clients finish", "; ".join(work.end()))
    for name, done, missed in work.progress(began_ns, ended_ns):
        counts = ", ".join(f"{count} {what}" for what, count in done.items())
        check(f"{name} made progress during the faults ({counts})", ", ".join(missed))
    recorded = work.history()
    found = anomalies.find(recorded)
    print(
        "cycles that Apache Kafka permits too: "
        + ", ".join(f"{len(found.pop(kind, []))} {kind}" for kind in anomalies.PERMITTED)
    )
    check(
        f"no anomaly in {len(recorded.sends)} sends, "
        f"{len(recorded.polls)} polled records and {len(recorded.transactions)} transactions",
        "".join(f"\n      {len(cases)} x {kind}: {'; '.join(cases[:3])}" for kind, cases in found.items()),
    )


def parse_options(arguments=None):
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--kind", choices=broker.KINDS, default="ottla")
    parser.add_argument("--nodes", type=int, choices=(3, 4, 5), default=3)
    parser.add_argument("--minutes", type=float, default=1.0)
    parser.add_argument("--rate", type=int, default=300, help="records per second of the Java producer")
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument(
        "--fault",
        action="append",
        choices=sorted(set(Faults.KINDS)),
        help="inject only this fault; repeatable",
    )
    parser.add_argument(
        "--keep",
        action="store_true",
        help="keep the nodes' directories and the histories, as after a failure",
    )
    return parser.parse_args(arguments)


def run(options, checks):
    paths.kafka_libs(), history.classes(), clients.java_classes(), clients.python()
    if not netns.is_possible():
        sys.exit("this scenario requires root and Linux network namespaces")
    netns.enter()
    check = checks.expect_no_problem
    directory = tempfile.mkdtemp(prefix="ottla-faults-")
    nodes = netns.nodes(options.kind, directory, BROKER_CONFIGS, options.nodes)
    addresses = ",".join(node.address for node in nodes.values())
    producers, work = [], None
    try:
        for node in nodes.values():
            node.launch()
        cluster.wait(
            lambda: all(cluster.brokers(node.address) == sorted(nodes) for node in nodes.values()), 60
        )
        for topic, partitions in TOPICS.items():
            history.create_topic(nodes[1].address, topic, partitions, 3)
        work = workload.Workload(addresses, directory)
        producers.append(history.JavaProducer(addresses, TOPIC, PARTITIONS, options.rate, directory))
        producers.append(history.LibrdkafkaProducer(addresses, OTHER_TOPIC, 0, directory))
        producers[0].wait_for_first()
        producers.append(history.Doubler(nodes, int(options.minutes * DOUBLED_A_MINUTE), directory))
        faults = Faults(nodes, random.Random(options.seed), options.fault)
        began, count, ended = time.monotonic_ns(), 0, []
        while time.monotonic_ns() - began < options.minutes * 60e9:
            faults.inject()
            count += 1
            time.sleep(faults.rng.choice([0.5, 2, 4]))
            restart_dead(nodes, ended)
        last_healed = time.monotonic_ns()
        healed = cluster.wait(lambda: restart_dead(nodes, ended) == 0 and is_healthy(nodes), HEAL_S)
        check(
            f"after {count} faults the cluster recovered ({healed or HEAL_S:.1f} s)",
            None if healed else "not in time",
        )
        if options.kind == "ottla":
            check("no node exited", ", ".join(f"node {node_id}" for node_id in ended))
        for producer in producers:
            check(f"{producer.name} finishes", producer.end())
        faults.report(producers[0].results())
        check("no send failed", "; ".join(result.error for result in producers[0].lost()[:3]))
        check(f"{producers[2].count} numbers were doubled once, in order", "; ".join(producers[2].problems()))
        for topic, partitions, producer in (
            (TOPIC, PARTITIONS, producers[0]),
            (OTHER_TOPIC, 1, producers[1]),
        ):
            total, problems = history.check(nodes, topic, partitions, [producer])
            check(
                f"{total} acknowledged records of {producer.name} are present once and in order",
                "; ".join(problems[:5]),
            )
        check_history(check, work, began, last_healed)
        cluster.wait(lambda: is_healthy(nodes), 30)
        for node in nodes.values():
            node.stop()
        check("all replicas hold the same bytes", ", ".join(different_replicas(nodes)))
    finally:
        if work:
            work.kill()
        for producer in producers:
            if producer.process.poll() is None:
                producer.process.kill()
        for node in nodes.values():
            if node.process and node.process.poll() is None:
                with contextlib.suppress(OSError):
                    node.resume()
                    node.process.kill()
                    node.process.wait()
    if options.keep or checks.failures:
        kept = tempfile.mkdtemp(prefix="ottla-faults-kept-")
        shutil.copytree(directory, kept, dirs_exist_ok=True)
        print(f"the nodes' files are in {kept}")
    for node in nodes.values():
        netns.run("umount", node.data)
    shutil.rmtree(directory, ignore_errors=True)


if __name__ == "__main__":
    paths.main(lambda: run_standalone(run, parse_options()))
