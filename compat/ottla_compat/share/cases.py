"""What is compared with the real Kafka: each case gives facts as plain JSON."""

import json
import time

CONSOLE = "org.apache.kafka.tools.consumer.ConsoleShareConsumer"
VERIFIABLE = "org.apache.kafka.tools.VerifiableShareConsumer"


def accepted_records_are_done_with(world):
    topic, group = world.topic(), world.group()
    world.produce(topic, 10)
    world.start("a", group, topic)
    facts = [world.poll("a")]
    world.say("a", "accept", 0, 9)
    facts += [world.commit("a"), world.offsets(group, lag=0)]
    world.close("a")
    world.start("b", group, topic)
    facts.append(world.poll("b", seconds=2))
    world.produce(topic, 5)
    facts.append(world.poll("b"))
    world.close("b")
    # What nobody has spoken of is for the next.
    world.start("c", group, topic)
    facts.append(world.poll("c"))
    world.close("c")
    return facts


def a_member_says_what_it_thinks_of_each(world):
    topic, group = world.topic(), world.group()
    world.produce(topic, 10)
    world.start("a", group, topic)
    facts = [world.poll("a")]
    world.say("a", "accept", 0, 2)
    world.say("a", "release", 3, 5)
    world.say("a", "reject", 6, 9)
    facts += [world.commit("a"), world.poll("a")]
    world.say("a", "accept", 3, 5)
    facts += [world.commit("a"), world.poll("a", seconds=1), world.offsets(group, lag=0)]
    world.close("a")
    return facts


def implicit_acknowledgement(world):
    topic, group = world.topic(), world.group()
    world.produce(topic, 10, 10)
    world.start("a", group, topic, share_acknowledgement_mode="implicit", max_poll_records="10")
    facts = [world.poll("a", 20), world.poll("a", seconds=1)]
    world.close("a")
    return [*facts, world.offsets(group, lag=0)]


def a_record_is_delivered_only_so_often(world):
    topic, group = world.topic(), world.group(share_delivery_count_limit="2")
    world.produce(topic, 4)
    world.start("a", group, topic)
    facts = []
    for _ in range(2):
        facts.append(world.poll("a"))
        world.say("a", "release", 0, 3)
        facts.append(world.commit("a"))
    facts += [world.poll("a", seconds=1), world.offsets(group, lag=0)]
    world.close("a")
    return facts


def records_that_fail_come_with_fewer_others(world):
    topic, group = world.topic(), world.group(share_delivery_count_limit="5")
    world.produce(topic, 64)
    world.start("a", group, topic)
    facts = []
    for _ in range(5):
        facts.append(world.poll("a"))
        world.say("a", "release", 0, 63)
        world.commit("a")
    world.close("a")
    return facts


def a_lock_expires(world):
    topic, group = world.topic(), world.group(share_record_lock_duration_ms="4000")
    world.produce(topic, 6)
    world.start("a", group, topic)
    world.start("b", group, topic)
    facts = [world.poll("a"), world.poll("b")]
    world.say("a", "accept", 0, 5)
    facts.append(world.commit("a"))
    world.say("b", "accept", 0, 5)
    facts += [world.commit("b"), world.offsets(group, lag=0)]
    world.close("a")
    world.close("b")
    return facts


def a_lock_is_renewed(world):
    topic, group = world.topic(), world.group(share_record_lock_duration_ms="4000")
    world.produce(topic, 6)
    world.start("a", group, topic)
    facts = [world.poll("a")]
    for _ in range(3):
        time.sleep(2)
        world.say("a", "renew", 0, 5)
        # Renewed records come again with the next poll, without being delivered again.
        facts += [world.commit("a"), world.poll("a")]
    world.start("b", group, topic)
    facts.append(world.poll("b", seconds=1))
    world.say("a", "accept", 0, 5)
    facts += [world.commit("a"), world.offsets(group, lag=0)]
    world.close("a")
    world.close("b")
    return facts


def members_share_a_partition(world):
    topic, group = world.topic(), world.group()
    world.produce(topic, *[10] * 20)
    names, seen = ["a", "b", "c"], []
    for name in names:
        world.start(name, group, topic, max_poll_records="10")
    deadline = time.monotonic() + 40
    while len(seen) < 200 and time.monotonic() < deadline:
        for name in names:
            got = world.must(op="poll", name=f"{world.prefix}/{name}", ms=200, count=1)["records"]
            seen += got
            if got:
                world.say(name, "accept", 0, 199)
                world.commit(name)
    for name in names:
        world.close(name)
    return {
        "records": len(seen),
        "offsets": sorted(offset for _, offset, _ in seen) == list(range(200)),
        "left": {one.split()[-1] for one in world.offsets(group, lag=0).values()} == {"0"},
    }


def only_so_many_records_are_in_flight(world):
    topic, group = world.topic(), world.group(share_partition_max_record_locks="100")
    world.produce(topic, *[50] * 5)
    world.start("a", group, topic)
    world.start("b", group, topic)
    facts = [world.poll("a"), world.poll("b", seconds=1)]
    world.say("a", "accept", 0, 99)
    facts += [world.commit("a"), world.poll("b")]
    world.close("a")
    world.close("b")
    return facts


def exactly_as_many_records_as_asked_for(world):
    topic, group = world.topic(), world.group()
    world.produce(topic, 20)
    world.start("a", group, topic, share_acquire_mode="record_limit", max_poll_records="7")
    facts = []
    for first in (0, 7, 14):
        facts.append(world.poll("a"))
        world.say("a", "accept", first, first + 6)
        facts.append(world.commit("a"))
    world.close("a")
    return facts


def transactions(world):
    topic = world.topic()
    world.produce(topic, 3)
    world.produce(topic, 4, end="abort")
    world.produce(topic, 5, end="commit")
    facts = {}
    for level in ("read_committed", "read_uncommitted"):
        group = world.group(level, share_isolation_level=level)
        world.start(level, group, topic)
        got = []
        while records := world.poll(level, seconds=3):
            got += records
            world.say(level, "accept", 0, 99)
            world.commit(level)
        world.close(level)
        facts[level] = [got, world.offsets(group, lag=0)]
    return facts


def a_group_begins_where_its_config_says(world):
    topic, facts = world.topic(), {}
    world.produce(topic, 5)
    time.sleep(12)
    world.produce(topic, 5)
    for reset in ("by_duration:PT10S", "by_duration:PT1H", "earliest", "latest"):
        name = reset.replace(":", "-")
        group = world.group(name, share_auto_offset_reset=reset)
        world.start(name, group, topic)
        facts[reset] = world.poll(name, seconds=2 if reset == "latest" else 20)
    world.produce(topic, 2)
    facts["latest"] += world.poll("latest")
    for reset in facts:
        world.close(reset.replace(":", "-"))
    return facts


def several_partitions_and_topics(world):
    topics, group = [world.topic(3), world.topic(2)], world.group()
    for topic, partitions in zip(topics, (3, 2)):
        for partition in range(partitions):
            world.produce(topic, 4, partition=partition)
    world.start("a", group, *topics, share_acknowledgement_mode="implicit")
    world.start("b", group, *topics, share_acknowledgement_mode="implicit")
    total, deadline = 0, time.monotonic() + 30
    while total < 20 and time.monotonic() < deadline:
        for name in ("a", "b"):
            total += len(world.must(op="poll", name=f"{world.prefix}/{name}", ms=300, count=1)["records"])
    facts = [total, world.tool("share-groups", "--describe", "--group", group, "--state")]
    members = world.tool("share-groups", "--describe", "--group", group, "--members")
    facts.append(len(members))
    world.close("a")
    world.close("b")
    return [*facts, len(world.tool("share-groups", "--describe", "--group", group))]


def tools(world):
    topic, group = world.topic(2), world.group()
    world.produce(topic, 10)
    world.produce(topic, 10, partition=1)
    world.start("a", group, topic, share_acknowledgement_mode="implicit")
    facts = {"read": world.poll("a", 20)}

    def groups(*arguments):
        return world.tool("share-groups", *arguments)

    facts["listed"] = [line for line in groups("--list") if group in line]
    facts["listed with state"] = [line for line in groups("--list", "--state") if group in line]
    facts["among all"] = [line for line in world.tool("groups", "--list") if line.startswith(group + " ")]
    facts["members"] = groups("--describe", "--group", group, "--members", "--verbose")
    facts["with members"] = [
        groups("--delete", "--group", group),
        groups("--delete-offsets", "--group", group, "--topic", topic),
        groups("--reset-offsets", "--group", group, "--topic", topic, "--to-earliest", "--execute"),
    ]
    world.close("a")
    facts["offsets"] = groups("--describe", "--group", group, "--offsets", "--verbose")
    facts["planned"] = groups(
        "--reset-offsets", "--group", group, "--topic", topic, "--to-earliest", "--dry-run"
    )
    facts["reset"] = groups(
        "--reset-offsets", "--group", group, "--topic", topic, "--to-earliest", "--execute"
    )
    facts["after reset"] = groups("--describe", "--group", group)
    world.start("b", group, topic, share_acknowledgement_mode="implicit")
    facts["read again"] = world.poll("b", 20)
    world.close("b")
    facts["forgotten"] = groups("--delete-offsets", "--group", group, "--topic", topic)
    facts["after that"] = groups("--describe", "--group", group)
    facts["deleted"] = groups("--delete", "--group", group)
    facts["gone"] = groups("--describe", "--group", group)
    return facts


def console_share_consumer(world):
    topic, group = world.topic(), world.group()
    world.produce(topic, 5)
    outcome = world.program(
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
    facts = [outcome["exit"], outcome["stdout"].splitlines(), world.plain(outcome["stderr"])]
    rejecting = ("--topic", topic, "--group", world.group("r"), "--max-messages", 5, "--reject")
    return [*facts, world.program(CONSOLE, *rejecting)["exit"], world.offsets(group, lag=0)]


def verifiable_share_consumer(world):
    topic, facts = world.topic(), {}
    world.produce(topic, 50)
    for mode in ("auto", "sync", "async"):
        outcome = world.program(
            VERIFIABLE,
            "--topic",
            topic,
            "--group-id",
            f"{world.prefix}-{mode}",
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
        facts[mode] = [outcome["exit"], counts]
    return facts


CASES = [
    accepted_records_are_done_with,
    a_member_says_what_it_thinks_of_each,
    implicit_acknowledgement,
    a_record_is_delivered_only_so_often,
    records_that_fail_come_with_fewer_others,
    a_lock_expires,
    a_lock_is_renewed,
    members_share_a_partition,
    only_so_many_records_are_in_flight,
    exactly_as_many_records_as_asked_for,
    transactions,
    a_group_begins_where_its_config_says,
    several_partitions_and_topics,
    tools,
    console_share_consumer,
    verifiable_share_consumer,
]
