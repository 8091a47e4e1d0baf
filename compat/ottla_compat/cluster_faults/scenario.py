"""Three to five nodes with a network and a disk of their own each, while processes, wires and disks fail; no acknowledged record is lost.

  compat/cluster/faults                     one minute
  compat/cluster/faults --minutes 30        longer
  compat/cluster/faults --nodes 5           five brokers and voters
  compat/cluster/faults --seed 7            another order of faults
  compat/cluster/faults --fault cut_off     one kind of fault alone; may be given again
  compat/cluster/faults --kind kafka        the real Kafka's nodes

Nodes are killed (kill -9) one at a time and all at once, paused (SIGSTOP), cut off from everybody and from one another, in one
direction too, and their disks are full. Kafka's Java producer and librdkafka's, idempotent with acks=all, write all the time, and a Java
client reads, transforms and writes exactly once. Four more clients of both kinds send, poll and commit offsets, plainly and in
transactions (lib/workload.py). In the end everything must heal within a minute; every record that was acknowledged is read again, once
and in order; the four must have got on, and their history must have no anomaly (lib/anomalies.py) but the cycles that Apache Kafka
permits too, which are counted; and all replicas hold the same bytes. It takes root, for the network namespaces. Ends with
`N passed, N failed`.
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
# Numbers that go through transactions, for each minute.
DOUBLED_A_MINUTE = 30_000
SETTINGS = {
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
    """Each fault is a generator: it breaks something, waits where it says `yield seconds`, and mends it."""

    KINDS = (
        "kill",
        "kill",
        "kill_all",
        "pause",
        "cut_off",
        "cut_from_nodes",
        "cut_between",
        "cut_one_way",
        "fill_disk",
    )

    def __init__(self, nodes, dice, kinds):
        self.nodes, self.dice = nodes, dice
        self.kinds = [getattr(self, kind) for kind in kinds or self.KINDS]
        # What happened, and when it began.
        self.past = []

    def any_node(self):
        return self.dice.choice(list(self.nodes.values()))

    def two_nodes(self):
        return self.dice.sample(list(self.nodes.values()), 2)

    def kill(self):
        node = self.any_node()
        node.kill()
        yield f"node {node.node_id} is killed", self.dice.choice([0, 1, 5])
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
        yield f"node {node.node_id} is paused", self.dice.choice([1, 4, 8])
        node.resume()

    def cut_off(self):
        node = self.any_node()
        node.cut_off()
        yield f"node {node.node_id} is cut off", self.dice.choice([1, 4, 8])
        node.reconnect()

    def cut_from_nodes(self):
        """Clients still reach it."""
        node = self.any_node()
        others = [other for other in self.nodes.values() if other is not node]
        for other in others:
            node.stop_sending_to(other), other.stop_sending_to(node)
        yield f"node {node.node_id} is cut off from the other nodes", self.dice.choice([1, 4, 8])
        for other in others:
            node.send_again_to(other), other.send_again_to(node)

    def cut_between(self):
        one, other = self.two_nodes()
        one.stop_sending_to(other), other.stop_sending_to(one)
        yield f"nodes {one.node_id} and {other.node_id} do not hear each other", self.dice.choice([1, 4, 8])
        one.send_again_to(other), other.send_again_to(one)

    def cut_one_way(self):
        one, other = self.two_nodes()
        one.stop_sending_to(other)
        yield f"node {other.node_id} does not hear node {one.node_id}", self.dice.choice([1, 4, 8])
        one.send_again_to(other)

    def fill_disk(self):
        node = self.any_node()
        node.fill_disk()
        yield f"the disk of node {node.node_id} is full", self.dice.choice([1, 4])
        node.free_disk()

    def happen(self):
        fault = self.dice.choice(self.kinds)()
        began = time.time()
        what, seconds = next(fault)
        self.past.append((began, f"{time.strftime('%T')}  {what} for {seconds} s"))
        time.sleep(seconds)
        next(fault, None)

    def tell(self, answers):
        """Each fault, and how long the Java producer was without any acknowledgement until the next."""
        ends = [began for began, _ in self.past[1:]] + [time.time()]
        for (began, what), end in zip(self.past, ends):
            print(f"{what}: no acknowledgement for {history.gap(answers, began, end)[0]:.1f} s")


def is_healthy(nodes):
    """All nodes run, know each other, and have all replicas in sync."""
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
    """A node that has ended by itself, as the real one does on a full disk, is started again by whoever looks after it."""
    ended = [node for node in nodes.values() if not broker.is_alive(node.pid, node.process)]
    for node in ended:
        with open(node._log("stderr"), errors="replace") as log:
            last = "".join(log.readlines()[-3:])
        print(
            f"{time.strftime('%T')}  node {node.node_id} had ended: it is started again\n{last}", flush=True
        )
        ended_before.append(node.node_id)
        if node.process:
            node.process.wait()
        node.launch()
    return len(ended)


def different_replicas(nodes):
    """Partitions whose replicas do not hold the same bytes, after a clean stop."""
    different = []
    for topic, count in TOPICS.items():
        for partition in range(count):
            digests = set()
            folders = [os.path.join(node.data, f"{topic}-{partition}") for node in nodes.values()]
            replicas = list(filter(os.path.isdir, folders))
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
    """Ends the workload, and judges what it did while there were faults, and all that it saw."""
    check("the clients with a history go on to the end", "; ".join(work.end()))
    for name, done, lacks in work.progress(began_ns, ended_ns):
        counts = ", ".join(f"{count} {what}" for what, count in done.items())
        check(f"{name} got on under the faults ({counts})", ", ".join(lacks))
    noted = work.history()
    found = anomalies.find(noted)
    print(
        "cycles that Apache Kafka permits too: "
        + ", ".join(f"{len(found.pop(kind, []))} {kind}" for kind in anomalies.PERMITTED)
    )
    check(
        f"no anomaly in {len(noted.sends)} sends, {len(noted.polls)} polled records and {len(noted.transactions)} transactions",
        "".join(f"\n      {len(cases)} x {kind}: {'; '.join(cases[:3])}" for kind, cases in found.items()),
    )


def parse_options(arguments=None):
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--kind", choices=broker.KINDS, default="ottla")
    parser.add_argument("--nodes", type=int, choices=(3, 4, 5), default=3)
    parser.add_argument("--minutes", type=float, default=1.0)
    parser.add_argument("--rate", type=int, default=300, help="records a second of the Java producer")
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument(
        "--fault", action="append", choices=sorted(set(Faults.KINDS)), help="which faults there are"
    )
    parser.add_argument(
        "--keep", action="store_true", help="keep the nodes' folders and the histories, as after a failure"
    )
    return parser.parse_args(arguments)


def run(options, checks):
    paths.kafka_libs(), history.classes(), clients.java_classes(), clients.python()
    if not netns.is_possible():
        sys.exit("this takes root and Linux network namespaces")
    netns.enter()
    check = checks.expect_no_problem
    folder = tempfile.mkdtemp(prefix="ottla-faults-")
    nodes = netns.nodes(options.kind, folder, SETTINGS, options.nodes)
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
        work = workload.Workload(addresses, folder)
        producers.append(history.JavaProducer(addresses, TOPIC, PARTITIONS, options.rate, folder))
        producers.append(history.LibrdkafkaProducer(addresses, OTHER_TOPIC, 0, folder))
        producers[0].wait_for_first()
        producers.append(history.Doubler(nodes, int(options.minutes * DOUBLED_A_MINUTE), folder))
        faults = Faults(nodes, random.Random(options.seed), options.fault)
        began, count, ended = time.monotonic_ns(), 0, []
        while time.monotonic_ns() - began < options.minutes * 60e9:
            faults.happen()
            count += 1
            time.sleep(faults.dice.choice([0.5, 2, 4]))
            restart_dead(nodes, ended)
        last_mended = time.monotonic_ns()
        healed = cluster.wait(lambda: restart_dead(nodes, ended) == 0 and is_healthy(nodes), HEAL_S)
        check(
            f"after {count} faults all is well again ({healed or HEAL_S:.1f} s)",
            None if healed else "not in time",
        )
        if options.kind == "ottla":
            check("no node ended by itself", ", ".join(f"node {node_id}" for node_id in ended))
        for producer in producers:
            check(f"{producer.name} goes on to the end", producer.end())
        faults.tell(producers[0].answers())
        check("no record was given up", "; ".join(answer.error for answer in producers[0].lost()[:3]))
        check(f"{producers[2].count} numbers were doubled once, in order", "; ".join(producers[2].problems()))
        for topic, partitions, producer in (
            (TOPIC, PARTITIONS, producers[0]),
            (OTHER_TOPIC, 1, producers[1]),
        ):
            total, problems = history.check(nodes, topic, partitions, [producer])
            check(
                f"{total} acknowledged records of {producer.name} are there, once and in order",
                "; ".join(problems[:5]),
            )
        check_history(check, work, began, last_mended)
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
        shutil.copytree(folder, kept, dirs_exist_ok=True)
        print(f"the nodes' files are in {kept}")
    for node in nodes.values():
        netns.run("umount", node.data)
    shutil.rmtree(folder, ignore_errors=True)


if __name__ == "__main__":
    paths.main(lambda: run_standalone(run, parse_options()))
