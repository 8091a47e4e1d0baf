"""Java applications that move to the consumer protocol and back, member by member, under load.

No partition may have two owners, no consumer may fail or lose its partitions, and each record must be
processed once. Apache Kafka 4.3.1 and 4.4.0 do not ensure that (KAFKA-21645, KAFKA-21684).
"""

import json
import os
import subprocess

import pytest

from ottla_compat.groups import harness
from ottla_compat.lib import broker, javatools

pytestmark = pytest.mark.ottla_only

STRATEGIES = {
    "eager": "org.apache.kafka.clients.consumer.RangeAssignor",
    "cooperative": "org.apache.kafka.clients.consumer.CooperativeStickyAssignor",
}
BROKER_CONFIGS = {
    **harness.BROKER_CONFIGS,
    "group.initial.rebalance.delay.ms": "0",
    "offsets.topic.num.partitions": "1",
}


def applications(members, rounds, seed):
    """Returns an application for each strategy, with dynamic and with static members."""
    for kind, strategy in STRATEGIES.items():
        for membership in ("dynamic", "static"):
            name = f"{kind}-{membership}"
            settings = {"strategy": strategy, "static": membership == "static"}
            yield {"name": name, "members": members, "rounds": rounds, "seed": seed, **settings}
            seed += 1


@pytest.mark.parametrize(
    ("members", "rounds"),
    [
        pytest.param(3, 1, marks=pytest.mark.compat, id="short"),
        pytest.param(5, 10, marks=pytest.mark.full, id="long"),
    ],
)
def test_each_record_is_processed_once(members, rounds, options, checks):
    jobs = list(applications(members, rounds, options.seed))
    command = javatools.jvm()
    command[command.index("-cp") + 1] += os.pathsep + harness.driver_classes()
    with broker.Session(options, "rolling-restart", BROKER_CONFIGS) as session:
        command += ["RollingRestart", session.address, *map(json.dumps, jobs)]
        results = json.loads(subprocess.check_output(command, text=True))

    for job in jobs:
        result = results[job["name"]]
        expected = {
            "types": ["Consumer", "Classic"] * rounds,
            "produced": result["produced"],
            "processed": result["produced"],
            "repeated": 0,
            "problems": [],
        }
        checks.expect(job["name"], result == expected, result)
