"""Everything that a scenario writes to a three-broker cluster, and its verification on either program."""

import time

from ottla_compat.lib import wire
from ottla_compat.zookeeper import access, topics
from ottla_compat.zookeeper.client import TIMEOUT_S

NODE_IDS = (0, 1, 2)


def broker_configs(version, has_secure_replication=False):
    """Returns the configs of `server.properties` that the contents need."""
    return {
        "auto.create.topics.enable": "false",
        "log.cleaner.backoff.ms": 500,
        "transaction.max.timeout.ms": topics.TRANSACTION_TIMEOUT_MS,
        "replica.fetch.backoff.ms": 200,
        **access.broker_configs(version, has_secure_replication),
    }


class Contents:
    """The expected state of a cluster. The constructor creates the first users, before the brokers start."""

    def __init__(self, chroot):
        self.topics, self.access, self.rounds = topics.Topics(), access.Access(chroot), 0

    def write(self, client, checks):
        """Writes the next round. All brokers must have restarted since the previous one."""
        has_old_formats = not topics.has_ids(client.cluster.node)
        self.topics.write(client, checks, self.rounds, has_old_formats)
        self.access.write(client, self.rounds)
        self.rounds += 1

    def verify(self, client, checks, stage):
        """Checks everything on every broker. Each check waits for replication and metadata to catch up."""
        problems = {
            "topics, topic IDs, assignments and full ISRs": self.topics.problem_with_assignments,
            "leader epochs": lambda client: self.topics.problem_with_epochs(
                {key: partition["LeaderEpoch"] for key, partition in client.partitions().items()}
            ),
            "records with read_uncommitted": lambda client: self.topics.problem_with_records(client, False),
            "records with read_committed": lambda client: self.topics.problem_with_records(client, True),
            "group offsets": self.topics.problem_with_offsets,
            "topic configs": self.topics.problem_with_configs,
            "broker configs and their passwords": self.access.problem_with_broker_configs,
            "logins": self.access.problem_with_logins,
            "ACLs and their enforcement": self.access.problem_with_acls,
            "delegation tokens": self.access.problem_with_tokens,
            "quotas": self.access.problem_with_quotas,
        }
        # One deadline for all checks bounds the duration of a scenario with many failures.
        deadline = time.monotonic() + TIMEOUT_S
        for subject, find in problems.items():
            checks.expect_no_problem(f"{stage}: {subject}", lasting_problem(lambda: find(client), deadline))


def lasting_problem(find, deadline):
    """Calls `find` until it returns no problem. Returns the last problem at the deadline."""
    while True:
        try:
            problem = find()
        except (OSError, wire.Closed) as error:
            problem = repr(error)
        if not problem or time.monotonic() > deadline:
            return problem
        time.sleep(0.25)


def partition_states(chroot):
    """Returns `{(topic, index): content of the state znode}`."""
    return {
        (topic, int(index)): chroot.read_json(f"/brokers/topics/{topic}/partitions/{index}/state")
        for topic in chroot.children("/brokers/topics")
        for index in chroot.children(f"/brokers/topics/{topic}/partitions")
    }
