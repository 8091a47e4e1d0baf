"""Cases for share groups. Each returns observations as JSON, which are compared with Apache Kafka's."""

import json
import time

CONSOLE = "org.apache.kafka.tools.consumer.ConsoleShareConsumer"
VERIFIABLE = "org.apache.kafka.tools.VerifiableShareConsumer"


def accepted_records_are_not_redelivered(env):
    topic, group = env.topic(), env.group()
    env.produce(topic, 10)
    env.start("a", group, topic)
    observed = [env.poll("a")]
    env.acknowledge("a", "accept", 0, 9)
    observed += [env.commit("a"), env.offsets(group, lag=0)]
    env.close("a")
    env.start("b", group, topic)
    observed.append(env.poll("b", seconds=2))
    env.produce(topic, 5)
    observed.append(env.poll("b"))
    env.close("b")
    # Unacknowledged records are delivered to the next member.
    env.start("c", group, topic)
    observed.append(env.poll("c"))
    env.close("c")
    return observed


def accept_release_and_reject_apply_per_record(env):
    topic, group = env.topic(), env.group()
    env.produce(topic, 10)
    env.start("a", group, topic)
    observed = [env.poll("a")]
    env.acknowledge("a", "accept", 0, 2)
    env.acknowledge("a", "release", 3, 5)
    env.acknowledge("a", "reject", 6, 9)
    observed += [env.commit("a"), env.poll("a")]
    env.acknowledge("a", "accept", 3, 5)
    observed += [env.commit("a"), env.poll("a", seconds=1), env.offsets(group, lag=0)]
    env.close("a")
    return observed


def implicit_acknowledgement(env):
    topic, group = env.topic(), env.group()
    env.start("a", group, topic, share_acknowledgement_mode="implicit")

    # A group reports the start offset from before its last acknowledgement. A client that holds two batches
    # may acknowledge them in one request or in two, so the second batch is produced after the first is done.
    observed = []
    for _ in range(2):
        env.produce(topic, 10)
        observed += [env.poll("a", 10), env.poll("a", seconds=1), env.offsets(group, lag=0)]

    env.close("a")
    return observed


def delivery_count_is_limited(env):
    topic, group = env.topic(), env.group(share_delivery_count_limit="2")
    env.produce(topic, 4)
    env.start("a", group, topic)
    observed = []
    for _ in range(2):
        observed.append(env.poll("a"))
        env.acknowledge("a", "release", 0, 3)
        observed.append(env.commit("a"))
    observed += [env.poll("a", seconds=1), env.offsets(group, lag=0)]
    env.close("a")
    return observed


def redelivery_batches_shrink(env):
    topic, group = env.topic(), env.group(share_delivery_count_limit="5")
    env.produce(topic, 64)
    env.start("a", group, topic)
    observed = []
    for _ in range(5):
        observed.append(env.poll("a"))
        env.acknowledge("a", "release", 0, 63)
        env.commit("a")
    env.close("a")
    return observed


def acquisition_lock_expires(env):
    topic, group = env.topic(), env.group(share_record_lock_duration_ms="4000")
    env.produce(topic, 6)
    env.start("a", group, topic)
    env.start("b", group, topic)
    observed = [env.poll("a"), env.poll("b")]
    env.acknowledge("a", "accept", 0, 5)
    observed.append(env.commit("a"))
    env.acknowledge("b", "accept", 0, 5)
    observed += [env.commit("b"), env.offsets(group, lag=0)]
    env.close("a")
    env.close("b")
    return observed


def acquisition_lock_is_renewed(env):
    topic, group = env.topic(), env.group(share_record_lock_duration_ms="4000")
    env.produce(topic, 6)
    env.start("a", group, topic)
    observed = [env.poll("a")]
    for _ in range(3):
        time.sleep(2)
        env.acknowledge("a", "renew", 0, 5)
        # The next poll returns renewed records again, with an unchanged delivery count.
        observed += [env.commit("a"), env.poll("a")]
    env.start("b", group, topic)
    observed.append(env.poll("b", seconds=1))
    env.acknowledge("a", "accept", 0, 5)
    observed += [env.commit("a"), env.offsets(group, lag=0)]
    env.close("a")
    env.close("b")
    return observed


def members_share_one_partition(env):
    topic, group = env.topic(), env.group()
    env.produce(topic, *[10] * 20)
    names, seen = ["a", "b", "c"], []
    for name in names:
        env.start(name, group, topic, max_poll_records="10")
    deadline = time.monotonic() + 40
    while len(seen) < 200 and time.monotonic() < deadline:
        for name in names:
            got = env.request(op="poll", name=f"{env.prefix}/{name}", ms=200, count=1)["records"]
            seen += got
            if got:
                env.acknowledge(name, "accept", 0, 199)
                env.commit(name)
    for name in names:
        env.close(name)
    return {
        "records": len(seen),
        "offsets": sorted(offset for _, offset, _ in seen) == list(range(200)),
        "left": {one.split()[-1] for one in env.offsets(group, lag=0).values()} == {"0"},
    }


def in_flight_records_are_limited(env):
    topic, group = env.topic(), env.group(share_partition_max_record_locks="100")
    env.produce(topic, *[50] * 5)
    env.start("a", group, topic)
    env.start("b", group, topic)
    observed = [env.poll("a"), env.poll("b", seconds=1)]
    env.acknowledge("a", "accept", 0, 99)
    observed += [env.commit("a"), env.poll("b")]
    env.close("a")
    env.close("b")
    return observed


def record_limit_mode_is_exact(env):
    topic, group = env.topic(), env.group()
    env.produce(topic, 20)
    env.start("a", group, topic, share_acquire_mode="record_limit", max_poll_records="7")
    observed = []
    for first in (0, 7, 14):
        observed.append(env.poll("a"))
        env.acknowledge("a", "accept", first, first + 6)
        observed.append(env.commit("a"))
    env.close("a")
    return observed


def transactions(env):
    topic = env.topic()
    env.produce(topic, 3)
    env.produce(topic, 4, end="abort")
    env.produce(topic, 5, end="commit")
    observed = {}
    for level in ("read_committed", "read_uncommitted"):
        group = env.group(level, share_isolation_level=level)
        env.start(level, group, topic)
        got = []
        while records := env.poll(level, seconds=3):
            got += records
            env.acknowledge(level, "accept", 0, 99)
            env.commit(level)
        env.close(level)
        observed[level] = [got, env.offsets(group, lag=0)]
    return observed


def start_offset_follows_auto_offset_reset(env):
    topic, observed = env.topic(), {}
    env.produce(topic, 5)
    time.sleep(12)
    env.produce(topic, 5)
    for reset in ("by_duration:PT10S", "by_duration:PT1H", "earliest", "latest"):
        name = reset.replace(":", "-")
        group = env.group(name, share_auto_offset_reset=reset)
        env.start(name, group, topic)
        observed[reset] = env.poll(name, seconds=2 if reset == "latest" else 20)
    env.produce(topic, 2)
    observed["latest"] += env.poll("latest")
    for reset in observed:
        env.close(reset.replace(":", "-"))
    return observed


def several_partitions_and_topics(env):
    topics, group = [env.topic(3), env.topic(2)], env.group()
    for topic, partitions in zip(topics, (3, 2)):
        for partition in range(partitions):
            env.produce(topic, 4, partition=partition)
    env.start("a", group, *topics, share_acknowledgement_mode="implicit")
    env.start("b", group, *topics, share_acknowledgement_mode="implicit")
    total, deadline = 0, time.monotonic() + 30
    while total < 20 and time.monotonic() < deadline:
        for name in ("a", "b"):
            total += len(env.request(op="poll", name=f"{env.prefix}/{name}", ms=300, count=1)["records"])
    observed = [total, env.tool("share-groups", "--describe", "--group", group, "--state")]
    members = env.tool("share-groups", "--describe", "--group", group, "--members")
    observed.append(len(members))
    env.close("a")
    env.close("b")
    return [*observed, len(env.tool("share-groups", "--describe", "--group", group))]


def tools(env):
    topic, group = env.topic(2), env.group()
    env.produce(topic, 10)
    env.produce(topic, 10, partition=1)
    env.start("a", group, topic, share_acknowledgement_mode="implicit")
    observed = {"read": env.poll("a", 20)}

    def groups(*arguments):
        return env.tool("share-groups", *arguments)

    observed["listed"] = [line for line in groups("--list") if group in line]
    observed["listed with state"] = [line for line in groups("--list", "--state") if group in line]
    observed["among all"] = [line for line in env.tool("groups", "--list") if line.startswith(group + " ")]
    observed["members"] = groups("--describe", "--group", group, "--members", "--verbose")
    observed["with members"] = [
        groups("--delete", "--group", group),
        groups("--delete-offsets", "--group", group, "--topic", topic),
        groups("--reset-offsets", "--group", group, "--topic", topic, "--to-earliest", "--execute"),
    ]
    env.close("a")
    observed["offsets"] = groups("--describe", "--group", group, "--offsets", "--verbose")
    observed["planned"] = groups(
        "--reset-offsets", "--group", group, "--topic", topic, "--to-earliest", "--dry-run"
    )
    observed["reset"] = groups(
        "--reset-offsets", "--group", group, "--topic", topic, "--to-earliest", "--execute"
    )
    observed["after reset"] = groups("--describe", "--group", group)
    env.start("b", group, topic, share_acknowledgement_mode="implicit")
    observed["read again"] = env.poll("b", 20)
    env.close("b")
    observed["forgotten"] = groups("--delete-offsets", "--group", group, "--topic", topic)
    observed["after that"] = groups("--describe", "--group", group)
    observed["deleted"] = groups("--delete", "--group", group)
    observed["gone"] = groups("--describe", "--group", group)
    return observed


def console_share_consumer(env):
    topic, group = env.topic(), env.group()
    env.produce(topic, 5)
    outcome = env.program(
        CONSOLE,
        "--topic",
        topic,
        "--group",
        group,
        "--max-messages",
        5,
        "--formatter-property",
        "print.offset=true",
        "--formatter-property",
        "print.delivery=true",
    )
    observed = [outcome["exit"], outcome["stdout"].splitlines(), env.normalize(outcome["stderr"])]
    rejecting = ("--topic", topic, "--group", env.group("r"), "--max-messages", 5, "--reject")
    return [*observed, env.program(CONSOLE, *rejecting)["exit"], env.offsets(group, lag=0)]


def verifiable_share_consumer(env):
    topic, observed = env.topic(), {}
    env.produce(topic, 50)
    for mode in ("auto", "sync", "async"):
        outcome = env.program(
            VERIFIABLE,
            "--topic",
            topic,
            "--group-id",
            f"{env.prefix}-{mode}",
            "--max-messages",
            50,
            "--acknowledgement-mode",
            mode,
            "--offset-reset-strategy",
            "earliest",
        )
        events = [json.loads(line) for line in outcome["stdout"].splitlines() if line.startswith("{")]
        counts = {}
        for event in events:
            counts[event["name"]] = counts.get(event["name"], 0) + event.get("count", 0)
        observed[mode] = [outcome["exit"], counts]
    return observed


CASES = [
    accepted_records_are_not_redelivered,
    accept_release_and_reject_apply_per_record,
    implicit_acknowledgement,
    delivery_count_is_limited,
    redelivery_batches_shrink,
    acquisition_lock_expires,
    acquisition_lock_is_renewed,
    members_share_one_partition,
    in_flight_records_are_limited,
    record_limit_mode_is_exact,
    transactions,
    start_offset_follows_auto_offset_reset,
    several_partitions_and_topics,
    tools,
    console_share_consumer,
    verifiable_share_consumer,
]
