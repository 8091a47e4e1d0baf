"""Real three-broker clusters move from Kafka with ZooKeeper to Ottla, back, and to Ottla for good.

The config files never change. `contents` describes what each program writes, and all of it is verified on
every broker after each step, while a Java producer and consumer keep running.
"""

import dataclasses
import os
import random

import pytest

from ottla_compat.lib import zookeeper
from ottla_compat.zookeeper import client, contents, scenario, surviving, topics

pytestmark = pytest.mark.ottla_only


@dataclasses.dataclass
class Run:
    version: str
    configs: dict = dataclasses.field(default_factory=dict)
    # The brokers log in to each other with SCRAM over TLS, and to ZooKeeper with SASL.
    is_secured: bool = False
    # The node that imports was stopped early, and lacks records.
    has_lagging_replica: bool = False
    is_killed: bool = False


# Kafka loses a DeleteRecords if it is killed before its next checkpoint. Without any delay, its first
# retention check would race with the creation of its log cleaner, and log an error.
FREQUENT_CHECKPOINTS = {
    "log.flush.start.offset.checkpoint.interval.ms": 100,
    "log.initial.task.delay.ms": 3000,
}
RUNS = {
    "3.9.1-lagging-replica": Run("3.9.1", has_lagging_replica=True),
    "3.9.1-killed-secured": Run("3.9.1", FREQUENT_CHECKPOINTS, is_secured=True, is_killed=True),
    "2.8.2-secured": Run("2.8.2", is_secured=True),
    "2.8.2-protocol-2.4": Run("2.8.2", {"inter.broker.protocol.version": "2.4"}),
    "2.4.1": Run("2.4.1"),
}


@pytest.mark.full
@pytest.mark.compat
def test_cluster_is_taken_over_written_to_and_rolled_back(new_cluster, checks):
    steps = scenario.Scenario(
        new_cluster("2.8.2", contents.NODE_IDS, contents.broker_configs("2.8.2")), checks
    )
    steps.cluster.start_as("kafka")
    steps.write()
    steps.verify("Kafka")
    steps.check_beside_kafka()
    steps.stop_kafka([1, 0, 2])
    steps.take_over([1, 2, 0])
    steps.verify("taken over")
    steps.write()
    steps.verify("written by Ottla")
    steps.stop_ottla()
    steps.roll_back([2, 0, 1])
    steps.check_ottla_logs()


@pytest.mark.full
def test_producer_without_topic_ids_continues_after_the_takeover(sample_cluster, work_dir, checks):
    """The producer keeps Kafka's metadata, and sends its batches before it receives Ottla's."""
    cluster = sample_cluster("2.4.1")
    cluster.start_as("kafka")
    topics.Topics().create(client.Client(cluster), topics.LIVE, surviving.PARTITIONS, replicas=1)
    with surviving.Clients(cluster.addresses, work_dir, recovery_strategy="none") as clients:
        clients.check_progress(checks, "Kafka")
        cluster.stop()
        cluster.start_as("ottla")
        clients.check_progress(checks, "taken over")
        clients.finish(checks)


@pytest.mark.full
@pytest.mark.parametrize("name", RUNS)
def test_cluster_moves_to_ottla_back_and_to_ottla_for_good(name, new_cluster, work_dir, options, checks):
    run, generator = RUNS[name], random.Random(f"{options.seed} {name}")

    def shuffled():
        order = generator.sample(contents.NODE_IDS, 3)
        print(f"      order of the nodes: {order}")
        return order

    directory = os.path.join(work_dir, "zookeeper")
    with zookeeper.Server(directory, has_sasl=run.is_secured, version=run.version) as server:
        configs = contents.broker_configs(run.version, run.is_secured) | run.configs
        steps = scenario.Scenario(
            new_cluster(run.version, contents.NODE_IDS, configs, server.chroot()), checks
        )
        steps.cluster.start_as("kafka")
        steps.write()
        with surviving.Clients(steps.cluster.addresses, work_dir) as steps.surviving:
            steps.verify("Kafka")
            steps.check_beside_kafka()
            _take_over(steps, run, shuffled)

            steps.check_new_protocols(False)
            steps.write()
            steps.verify("written by Ottla")
            steps.restart_one_node(shuffled()[0])
            steps.verify("one node restarted")
            steps.restart_without_zookeeper()
            steps.check_status(can_roll_back=True)
            if run.is_killed:
                steps.cluster.kill()
            else:
                steps.stop_ottla()
            steps.roll_back(shuffled())

            steps.write()
            steps.verify("written by Kafka")
            _take_over(steps, run, shuffled)
            steps.finalize()
            steps.write()
            steps.verify("finalized")
            steps.surviving.finish(checks)
        steps.check_ottla_logs()


def _take_over(steps, run, shuffled):
    order = shuffled()
    if run.has_lagging_replica:
        steps.stop_kafka(order[:1])
        steps.contents.topics.write_plain_records(steps.client, "missed by one replica")
        states = contents.partition_states(steps.chroot)
        isrs = [state["isr"] for (topic, _), state in states.items() if topic == "events"]
        steps.checks.expect(
            "the stopped broker has left the ISRs", all(order[0] not in it for it in isrs), isrs
        )
    if run.is_killed:
        steps.cluster.kill()
    else:
        steps.stop_kafka(shuffled())
    steps.take_over(order)
    steps.verify("taken over")
