"""Dead-letter queues of share groups (KIP-1191) with the Java client, compared with Apache Kafka 4.4.0."""

import json
import os
import re

import pytest

from ottla_compat.lib import broker, recording
from ottla_compat.share import harness
from ottla_compat.tiers import compat_tier, full_tier

EXPECTED = os.path.join(harness.HERE, "dead_letters.json")
KAFKA_4_4 = {"version": "4.4.0", "release": "4.4"}
ENABLE = "errors.deadletterqueue.group.enable"
BROKER_DEFAULTS = ("--entity-type", "brokers", "--entity-default")


@pytest.fixture(scope="module")
def env(options, tools):
    with (
        broker.Session(options, "dead-letters", harness.BROKER_CONFIGS, **KAFKA_4_4) as session,
        harness.consumers(session.address, f"dead-letters-{options.kind}") as driver,
    ):
        yield harness.Harness(session.address, driver, tools)


@pytest.fixture(scope="module")
def expected(options):
    with recording.expected_results(EXPECTED, options.record) as expected:
        yield expected


def create_queue(env, *configs, partitions=1):
    """Creates the case's dead-letter topic. kafka-topics.sh of 4.3 rejects the config that enables it."""
    topic = ("--topic", f"dlq.{env.prefix}")
    env.tool("topics", "--create", *topic, "--partitions", partitions)
    added = ",".join((*configs, f"{ENABLE}=true"))
    output = env.tool("configs", "--alter", *topic, "--add-config", added)
    assert output == [f"Completed updating config for topic dlq.{env.prefix}."]


def start_member(env, count, partitions=1, copy="true", **configs):
    """Produces `count` records to the last partition of a new topic, and starts member `a` of a new group."""
    topic = env.topic(partitions)
    group = env.group(
        errors_deadletterqueue_topic_name=f"dlq.{env.prefix}",
        errors_deadletterqueue_copy_record_enable=copy,
        **configs,
    )
    env.request(op="produce", topic=topic, partition=partitions - 1, count=count, keyed=True)
    env.start("a", group, topic)
    return topic, group


def deliver(env, kind, last, first=0):
    delivered = env.poll("a", seconds=60)
    env.acknowledge("a", "accept", 0, first - 1)
    env.acknowledge("a", kind, first, last)
    return [delivered, env.commit("a")]


def dead_letters(env, count, seconds=60):
    records = env.request(op="read", topic=f"dlq.{env.prefix}", count=count, ms=seconds * 1000)["records"]
    assert len(records) == count
    return sorted(without_added_headers(record) for record in records)


def without_added_headers(letter):
    """Checks and removes the headers that Ottla adds to Kafka 4.4.0's (docs/design/groups.md#redrive)."""
    kafkas, is_ottla, added = letter.partition(" | ottla-origin-topic-id=")
    if is_ottla:
        has_copy = "=record " in kafkas
        rest = r"checksum=[0-9a-f]{8} \| trace=1" if has_copy else r"timestamp=\d+"
        assert re.fullmatch(r"[\w-]{22} \| ottla-origin-" + rest, added), letter
    return kafkas


def finish(env, group, count):
    observed = [dead_letters(env, count), env.offsets(group, lag=0, seconds=20)]
    env.close("a")
    return observed


def rejected_records_are_copied(env):
    create_queue(env)
    _, group = start_member(env, 4)
    return [deliver(env, "reject", 3, first=2), *finish(env, group, 2)]


def rejected_records_have_only_headers_by_default(env):
    create_queue(env)
    _, group = start_member(env, 2, copy="false")
    return [deliver(env, "reject", 1), *finish(env, group, 2)]


def released_records_are_exhausted(env):
    create_queue(env)
    _, group = start_member(env, 2, share_delivery_count_limit="2")
    return [deliver(env, "release", 1), deliver(env, "release", 1), *finish(env, group, 2)]


def rejection_of_last_delivery_is_rejection(env):
    create_queue(env)
    _, group = start_member(env, 1, share_delivery_count_limit="2")
    return [deliver(env, "release", 0), deliver(env, "reject", 0), *finish(env, group, 1)]


def expired_lock_exhausts_record(env):
    create_queue(env)
    _, group = start_member(env, 1, share_delivery_count_limit="2", share_record_lock_duration_ms="5000")
    return [deliver(env, "release", 0), env.poll("a", seconds=60), *finish(env, group, 1)]


def leaving_member_exhausts_record(env):
    create_queue(env)
    start_member(env, 1, share_delivery_count_limit="2")
    observed = [deliver(env, "release", 0), env.poll("a", seconds=60)]
    env.close("a")
    return [*observed, dead_letters(env, 1)]


def partition_is_source_partition_modulo_count(env):
    create_queue(env, partitions=2)
    start_member(env, 1, partitions=4)
    observed = [deliver(env, "reject", 0), dead_letters(env, 1)]
    env.close("a")
    return observed


def dead_letters_are_split_by_max_message_bytes(env):
    create_queue(env, "max.message.bytes=1000")
    _, group = start_member(env, 12)
    # The stored start offset is not compared: it depends on how the dead letters are grouped into requests.
    return [deliver(env, "reject", 11), finish(env, group, 12)[0]]


def topic_is_created_automatically(env):
    key = "errors.deadletterqueue.auto.create.topics.enable"
    env.tool("configs", *BROKER_DEFAULTS, "--alter", "--add-config", f"{key}=true")
    _, group = start_member(env, 1)
    observed = [deliver(env, "reject", 0), *finish(env, group, 1)]
    env.tool("configs", *BROKER_DEFAULTS, "--alter", "--delete-config", key)
    return [*observed, env.tool("configs", "--describe", "--topic", f"dlq.{env.prefix}")]


def topic_name_is_validated(env):
    def outcome(name):
        return env.send_job(
            op="config", group=env.prefix, settings={"errors.deadletterqueue.topic.name": name}
        )

    return {name: outcome(name) for name in ("__internal", "no-prefix", "dlq.missing", "")}


def configs_have_defaults(env):
    topic, group = env.topic(), env.group()
    entities = [("--topic", topic), ("--group", group), ("--broker", "1")]
    lines = [line for entity in entities for line in env.tool("configs", "--describe", "--all", *entity)]
    return [line for line in lines if line.startswith("errors.deadletterqueue")]


CASES = [
    rejected_records_are_copied,
    rejected_records_have_only_headers_by_default,
    released_records_are_exhausted,
    rejection_of_last_delivery_is_rejection,
    expired_lock_exhausts_record,
    leaving_member_exhausts_record,
    partition_is_source_partition_modulo_count,
    dead_letters_are_split_by_max_message_bytes,
    topic_is_created_automatically,
    topic_name_is_validated,
    configs_have_defaults,
]


@pytest.mark.compat
@pytest.mark.parametrize("case", CASES)
def test_matches_kafka(case, env, expected, options):
    env.begin(case.__name__.replace("_", "-"))
    observed = json.loads(json.dumps(case(env)))
    if options.record:
        expected[case.__name__] = observed
    assert observed == expected[case.__name__]


@pytest.mark.parametrize("successor", [compat_tier("ottla"), full_tier("kafka")])
def test_pending_dead_letters_survive_kill(successor, work_dir, tools):
    """Ottla keeps records in Kafka's ARCHIVING state while their topic is missing. Kafka would drop them."""
    port = broker.free_port()
    first = broker.Broker("ottla", work_dir, port, harness.BROKER_CONFIGS, **KAFKA_4_4).start()
    second = broker.Broker(successor, work_dir, port, harness.BROKER_CONFIGS, **KAFKA_4_4)
    try:
        with harness.consumers(first.address, f"dead-letters-{successor}") as driver:
            env = harness.Harness(first.address, driver, tools)
            env.begin("kill")
            topic, group = start_member(env, 3)
            assert deliver(env, "reject", 2, first=1) == [["0:0-2 x1"], ["0 ok"]]
            env.close("a")
            first.kill()
            second.start()
            create_queue(env)
            if successor == "kafka":
                # Kafka resumes dead letters only when a member fetches.
                env.start("b", group, topic)
                env.produce(topic, 1)
                assert env.poll("b", seconds=60) == ["0:3-3 x1"]
                env.close("b")
            letters = dead_letters(env, 2)
    finally:
        second.kill()
    assert [letter.split(" | ")[0] for letter in letters] == [
        f"0 CreateTime key {n}=record {n}" for n in (1, 2)
    ]
