"""The remedies of the findings about nodes, replicas and leaders."""

import re
import time

import pytest

from ottla_compat.remedies.incident import until

pytestmark = [pytest.mark.full, pytest.mark.ottla_only]

BALANCER = {"ottla.balancer.enable": "true", "ottla.balancer.interval.ms": 200}


def test_single_node_becomes_a_cluster(cluster):
    cluster.start().run("topic create orders")
    single = cluster.finding("single_node")
    cluster.follow_join(single)
    small = cluster.finding("small_quorum")
    cluster.follow_join(small)
    cluster.follow(single, "cluster rebalance")
    for finding in (single, small, {"kind": "single_replica"}):
        cluster.expect_gone(finding)


def test_partitions_get_enough_replicas(cluster):
    cluster.start(3)
    for name, command in (("a", "topic alter"), ("b", "cluster rebalance")):
        cluster.run(f"topic create {name} -r 1 -c min.insync.replicas=1")
        finding = cluster.finding("single_replica")
        cluster.follow(finding, command)
        cluster.expect_gone(finding)

    cluster.run("topic create c -r 2 -c min.insync.replicas=2")
    finding = cluster.finding("no_spare_replica")
    cluster.follow(finding, "topic alter", N=3)
    cluster.expect_gone(finding)

    for name, option, count in (("d", "--replication-factor", 3), ("e", "--set", 1)):
        cluster.run(f"topic create {name} -r 2 -c min.insync.replicas=3")
        finding = cluster.finding("min_isr_above_replicas")
        cluster.follow(finding, f"topic alter {name} {option}", N=count)
        cluster.expect_gone(finding)


def test_default_min_isr_is_lowered(cluster):
    cluster.start().run("broker alter --all --set min.insync.replicas=2")
    finding = cluster.finding("min_isr_above_replicas")
    cluster.follow(finding, "broker alter")
    cluster.expect_gone(finding)


def test_replicas_are_spread_over_the_racks(cluster):
    for rack in "aab":
        cluster.add({"broker.rack": rack})
    cluster.run("topic create orders --replica-assignment 1:2")
    finding = cluster.finding("single_rack")
    cluster.follow(finding, "cluster rebalance")
    cluster.expect_gone(finding)


def test_leaders_are_balanced(cluster):
    cluster.start(3).run(f"topic create orders --replica-assignment {','.join(['1:2:3'] * 30)}")
    finding = cluster.finding("unbalanced_leaders")
    # The broker may also lead the three partitions of the audit log and the usage history.
    assert re.search(r"broker 1 leads 3[0-3] partitions", finding["summary"]), finding["summary"]
    cluster.follow(finding, "cluster rebalance")
    cluster.expect_gone(finding)

    for index in range(2):
        cluster.nodes[2].stop()
        cluster.nodes[2].start()
        findings = cluster.finding("unbalanced_leaders"), cluster.finding("not_preferred")
        cluster.follow(findings[index], "cluster elect-leaders")
        cluster.expect_gone(findings[index])


def test_broker_returns_to_service(cluster):
    cluster.start(3).run("cluster maintenance 3")
    finding = cluster.finding("maintenance")
    cluster.follow(finding, "cluster maintenance")
    cluster.expect_gone(finding)

    cluster.run("cluster drain 3")
    finding = cluster.finding("cordoned_broker")
    cluster.follow(finding, "cluster uncordon")
    cluster.expect_gone(finding)


def test_clock_is_accepted_after_a_jump(cluster):
    node = cluster.add()
    node.stop()
    # A node leaves this file after its clock has jumped forward by a day.
    with open(f"{node.data}/.ottla_suspect_clock", "w") as file:
        file.write(f"{int(time.time() * 1000)} 86400000\n")
    node.start()

    finding = cluster.finding("unconfirmed_clock")
    cluster.follow(finding, "cluster accept-clock")
    cluster.expect_gone(finding)


def test_lost_broker_is_replaced(cluster):
    cluster.start(3).run("topic create orders -p 3 -r 3")
    cluster.nodes[2].kill()
    fenced, under_replicated = cluster.finding("fenced_broker"), cluster.finding("under_replicated")
    cluster.follow_join(under_replicated)
    cluster.follow(under_replicated, "cluster drain")
    cluster.expect_gone(under_replicated)
    cluster.follow(fenced, "cluster drain")
    cluster.follow(fenced, "cluster remove")
    cluster.expect_gone(fenced)


def test_lost_voter_is_removed(cluster):
    cluster.start(3).nodes[2].kill()
    finding = cluster.finding("missing_voter")
    cluster.follow_join(finding)
    cluster.follow(finding, "cluster drain", NODE=3)
    cluster.follow(finding, "cluster remove", NODE=3)
    cluster.expect_gone(finding)


def test_offline_partition_gets_an_unclean_leader(cluster):
    cluster.start(4).run("topic create orders --replica-assignment 4:3 -c min.insync.replicas=1")
    cluster.nodes[2].stop()
    cluster.run("produce orders", "lost\n")
    cluster.nodes[3].stop()
    cluster.nodes[2].start()
    finding = cluster.finding("offline_partitions")
    until("broker 3 is back", lambda: cluster.json("cluster")["brokers"][2]["state"] == "up")
    cluster.follow(finding, "cluster elect-leaders")
    cluster.expect_gone(finding)


def test_blocked_rebuild_gets_a_broker(cluster):
    configs = BALANCER | {"ottla.balancer.replace.after.ms": 1000}
    cluster.start(3, configs).run("topic create orders -r 3")
    cluster.nodes[2].kill()
    finding = cluster.finding("rebuild_blocked")
    cluster.follow_join(finding, configs)
    cluster.expect_gone(finding)


def test_stalled_move_gets_more_bandwidth(cluster):
    configs = BALANCER | {"ottla.balancer.throttled.rate": 1, "ottla.monitor.interval.ms": 1000}
    cluster.start(1, configs).run("topic create orders --partitions 2")
    for partition in range(2):
        cluster.run(f"produce orders --partition {partition}", ("x" * 99_999 + "\n") * 200)
    cluster.add(configs)
    until("the balancer moves a replica", lambda: (cluster.json("cluster")["balancer"] or {}).get("moves"))
    # The rule waits for ten minutes.
    finding = cluster.finding("move_stalled", timeout=720, pause=5)
    cluster.follow(finding, "broker alter", BYTES=100_000_000)
    cluster.expect_gone(finding)
