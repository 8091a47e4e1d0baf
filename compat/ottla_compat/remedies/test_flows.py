"""The remedies of the findings about the user of a delay topic or a dead-letter topic."""

import os

import pytest

pytestmark = [pytest.mark.full, pytest.mark.ottla_only]

DEAD_LETTERS = (
    "group alter workers --set errors.deadletterqueue.topic.name=dlq.jobs"
    " --set errors.deadletterqueue.copy.record.enable=true"
)


@pytest.fixture
def secured(cluster):
    """A node with an authorizer, whose shell is that of a super user."""
    node = cluster.add(options=["--secure", "--release-version", "4.4"])
    cluster.environment["OTTLA_COMMAND_CONFIG"] = os.path.join(node.data, "client.properties")
    del cluster.environment["OTTLA_BOOTSTRAP"]

    cluster.run("topic create jobs --partitions 1")
    cluster.run("topic create dlq.jobs --config errors.deadletterqueue.group.enable=true")
    return cluster


def test_flow_without_a_user_is_named_again(secured):
    secured.run(f"{DEAD_LETTERS} --set ottla.flow.user=none")

    finding = secured.finding("flow_without_user")
    secured.follow(finding, "group alter", TOPIC="dlq.jobs")
    secured.expect_gone(finding)


def test_denied_copies_are_turned_off(secured):
    secured.run("acl add eve --producer --topic dlq.jobs")
    secured.run(f"{DEAD_LETTERS} --set 'ottla.flow.user=User:eve from 127.0.0.1'")
    secured.run("produce jobs", "poison\n")
    secured.run("consume jobs --share-group workers --from beginning --count 1 --reject")

    finding = secured.finding("dead_letters_without_copies")
    secured.follow(finding, "group alter")
    secured.expect_gone(finding)


def test_releases_get_their_own_quota(secured):
    secured.run("queue delay jobs")
    secured.run("acl add eve --producer --consumer --topic '*' --group '*'")
    secured.run("topic alter jobs.later --set 'ottla.flow.user=User:eve from 127.0.0.1'")
    secured.run("quota set --user eve --produce 1000")
    for delay_ms in (100, 5000):
        secured.run(f"produce jobs.later -H ottla-delay-ms={delay_ms}", "x" * 500_000 + "\n")

    finding = secured.finding("delay_throttled")
    secured.follow(finding, "quota set", RATE=100_000_000)
    secured.expect_gone(finding)
