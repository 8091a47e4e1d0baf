"""A stopped three-broker cluster that is made from `sample` without running Kafka, and queries of Ottla."""

import os
import shutil

from ottla_compat.lib import cluster, messages
from ottla_compat.zookeeper import sample

NODE_IDS = [1, 2, 3]
TIMEOUT_S = 120


def replicate(target, isr=NODE_IDS):
    """Adds the brokers 2 and 3 to a sample cluster, with copies of all its logs. Returns the cluster."""
    # A broker that does not start leaves the imported ISRs after this time.
    target.configs["replica.lag.time.max.ms"] = 2000
    target.node.configure({"replica.lag.time.max.ms": 2000})
    for node_id in NODE_IDS[1:]:
        node = target.add_node(node_id)
        shutil.copytree(target.node.data, node.data)
        edit_meta_properties(node, "broker.id=1", f"broker.id={node_id}")
    for name in target.chroot.children("/brokers/topics"):
        path = f"/brokers/topics/{name}"
        topic = target.chroot.read_json(path)
        target.chroot.write(path, topic | {"partitions": dict.fromkeys(topic["partitions"], NODE_IDS)})
        for state in (f"{path}/partitions/{index}/state" for index in topic["partitions"]):
            target.chroot.write(state, target.chroot.read_json(state) | {"leader": isr[0], "isr": isr})
    return target


def edit_meta_properties(node, old, new):
    path = os.path.join(node.data, "meta.properties")
    with open(path) as file:
        text = file.read()
    assert old in text
    with open(path, "w") as file:
        file.write(text.replace(old, new))


def until(condition, what):
    assert cluster.wait(condition, TIMEOUT_S) is not None, f"timed out waiting for {what}"


def wait_for_log(node, text):
    until(lambda: text in node.output() or node.process.poll() is not None, f"`{text}`")
    assert text in node.output(), node.output()


def voters(address):
    """Returns the sorted IDs of the voters."""
    with messages.Connection(address) as connection:
        topics = [{"TopicName": cluster.METADATA_TOPIC, "Partitions": [{"PartitionIndex": 0}]}]
        described = connection.request("DescribeQuorum", 0, Topics=topics)["Topics"]
    partitions = [partition for topic in described for partition in topic["Partitions"]]
    return sorted(voter["ReplicaId"] for partition in partitions for voter in partition["CurrentVoters"])


def broker_config(address, node_id, key):
    """Returns the DescribeConfigs entry of one key, or `None`."""
    with messages.Connection(address) as connection:
        resources = [{"ResourceType": 4, "ResourceName": str(node_id), "ConfigurationKeys": [key]}]
        configs = connection.request("DescribeConfigs", 1, Resources=resources)["Results"][0]["Configs"]
    return configs[0] if configs else None


def verify_records(target, isr=NODE_IDS):
    """Waits until the sample topic has the ISR `isr`, and checks that its leaders have all records."""
    address = target.running[0].address

    def is_in_sync():
        states = cluster.partitions(address, sample.TOPIC).values()
        return states and all(leader >= 0 and sorted(found) == isr for leader, _, found in states)

    until(is_in_sync, f"the ISR {isr}")
    for index, (leader, _, _) in cluster.partitions(address, sample.TOPIC).items():
        assert sample.read_values(target.nodes[leader].address, index) == sample.VALUES
