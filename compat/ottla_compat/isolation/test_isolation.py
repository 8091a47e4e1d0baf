"""A well-behaved tenant on three nodes, beside a user without ACLs and a tenant with ACLs on its own prefix.

Both attackers send the most expensive forms of every API on four connections (see `attacks`). The cluster has
no quotas. The good tenant is `clients/python/tenant_confluent.py`.
"""

import concurrent.futures
import itertools
import json
import multiprocessing
import os
import subprocess

import pytest

from ottla_compat.isolation import attacks
from ottla_compat.lib import acls, broker, clients, cluster, messages, wire

pytestmark = [pytest.mark.full, pytest.mark.ottla_only]

SECONDS = 120
P99_GOAL_S = 0.1
TOPIC, PARTITIONS = "good-topic", 6
ATTACKERS = ("guest", "evil")
ROLES = ("medium", "large", "lasting", "medium")
USERS = " ".join(f'user_{user}="{user}"' for user in ("good", *ATTACKERS))
CONFIGS = {
    "authorizer.class.name": acls.STANDARD_AUTHORIZER,
    "super.users": "User:ANONYMOUS",
    "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,CLIENT:SASL_PLAINTEXT",
    "sasl.enabled.mechanisms": "PLAIN",
    "listener.name.client.plain.sasl.jaas.config": (
        f"org.apache.kafka.common.security.plain.PlainLoginModule required {USERS};"
    ),
    "group.initial.rebalance.delay.ms": 0,
    # Small enough for the attackers to fill it.
    "ottla.coordinator.memory.max.bytes": 64 << 20,
}


def set_up(nodes):
    """Creates the ACLs and the topics. Returns the id of the hostile tenant's topic."""
    resources = itertools.product(("good", "evil"), (acls.TOPIC, acls.GROUP, acls.TRANSACTIONAL_ID))
    with messages.Connection(nodes.brokers[0].address) as connection:
        acls.create(
            connection, *(acls.Acl(it, acls.ALL, kind, f"{it}-", acls.PREFIXED) for it, kind in resources)
        )
        for topic, partitions in ((TOPIC, PARTITIONS), (attacks.TOPIC, attacks.PARTITIONS)):
            assert wire.create_topic(connection, topic, partitions, replication=3)[0] == 0
        return connection.request("Metadata", 12, Topics=[{"Name": attacks.TOPIC}])["Topics"][0]["TopicId"]


def key_of_node(node, key_type):
    """Returns a group id (type 0) or transactional id (1) of the hostile tenant that `node` coordinates."""
    with messages.Connection(node.address) as connection:
        keys = [f"{attacks.PREFIX}{number}" for number in range(100)]
        found = connection.request("FindCoordinator", 4, KeyType=key_type, CoordinatorKeys=keys)[
            "Coordinators"
        ]
    return next(it["Key"] for it in found if it["NodeId"] == node.node_id)


def epochs(nodes):
    """Returns the quorum's leader and epoch, and the leader epochs of the good tenant's partitions."""
    with messages.Connection(nodes.brokers[0].address, timeout=60) as connection:
        partitions = connection.request("Metadata", 12, Topics=[{"Name": TOPIC}])["Topics"][0]["Partitions"]
    return nodes.leader().quorum_state()[:2], sorted(it["LeaderEpoch"] for it in partitions)


def report(latencies, sent):
    """Prints the good tenant's latencies, and the requests that were in progress during the longest."""
    for name, samples in sorted({**latencies, "all": sum(latencies.values(), [])}.items()):
        samples = sorted(samples)
        p50, p99, longest = (samples[int(it * (len(samples) - 1))][0] * 1000 for it in (0.5, 0.99, 1))
        print(
            f"{name:20} {len(samples):6} times  p50 {p50:6.0f} ms  p99 {p99:6.0f} ms  max {longest:6.0f} ms"
        )
    print(f"the goal for p99 is {P99_GOAL_S * 1000:.0f} ms")
    for duration, start in sorted(latencies["produce"], reverse=True)[:5]:
        during = [it for it in sent if it[0] < start + duration / 2 < it[0] + it[1]]
        print(
            f"a produce took {duration:.2f} s beside",
            ", ".join(f"{api} ({size} B)" for *_, api, size in during),
        )


def test_hostile_users_do_not_hurt_a_good_tenant(work_dir, checks, options):
    with cluster.Cluster(work_dir, [("ottla", cluster.BOTH_ROLES)] * 3, CONFIGS) as nodes:
        addresses = [f"127.0.0.1:{broker.free_port()}" for _ in nodes.brokers]
        for node, address in zip(nodes.brokers, addresses):
            node.more_listeners.append(f"CLIENT://{address}")
        assert nodes.start() is not None
        topic_id = set_up(nodes)
        program = os.path.join(clients.SOURCES, "python", "tenant_confluent.py")
        command = [clients.python(), program, ",".join(addresses), TOPIC, str(PARTITIONS)]
        tenant = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
        assert tenant.stdout.readline() == "ready\n"
        targets = [
            attacks.Target(address, topic_id, key_of_node(node, 0), key_of_node(node, 1))
            for node, address in zip(nodes.brokers, addresses)
        ]
        before = epochs(nodes)

        connections = list(enumerate(itertools.product(ATTACKERS, ROLES)))
        context = multiprocessing.get_context("spawn")
        with concurrent.futures.ProcessPoolExecutor(len(connections), context) as pool:
            running = [
                (
                    user,
                    pool.submit(
                        attacks.attack, user, targets[index % 3], role, SECONDS, options.seed + index
                    ),
                )
                for index, (user, role) in connections
            ]
            results = [(user, future.result()) for user, future in running]
        good = json.loads(tenant.communicate()[0])

        report(good["latencies"], [request for _, sent in results for request in sent])
        for attacker in ATTACKERS:
            apis = [api for user, sent in results if user == attacker for _, _, api, _ in sent]
            missing = set(messages.broker_apis()) - set(apis)
            checks.expect_no_problem(f"{attacker} has sent every API, in {len(apis)} requests", missing)
        checks.expect_no_problem("no operation of the good tenant fails", good["failures"])
        if checks.expect("no process ends", len(nodes.running) == 3):
            print("peak memory in MiB:", [node.rss_peak_kib() >> 10 for node in nodes.brokers])
            after = epochs(nodes)
            checks.expect("no controller or partition has an election", after == before, f"{before}, {after}")
