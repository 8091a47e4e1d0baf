"""Everything that kafka-consumer-groups.sh can do, on groups of both protocols. Each case gives what the tool says, to be
compared with what it says on the real Kafka."""

import datetime
import os
import tempfile
import time

from ottla_compat.groups.cases import case, group_of


class Tool:
    """The tool on one group, with what it said under the name of each step."""

    def __init__(self, world, group):
        self.world, self.group, self.facts = world, group, {}

    def __call__(self, name, *arguments):
        said = self.world.tool("groups", arguments[0], "--group", self.group, *arguments[1:])
        self.facts[name] = [line for line in said if not line.startswith("at ")]

    def reset(self, name, *arguments):
        """Dry, then in earnest; and what the group has then."""
        self(f"{name}, dry", "--reset-offsets", *arguments, "--dry-run")
        self(name, "--reset-offsets", *arguments, "--execute")
        self(f"{name}, after", "--describe")


def read_all(world, topics, group, protocol, count):
    """The group reads everything once and leaves."""
    world.start("reader", group, topics=topics, protocol=protocol)
    world.read(["reader"], count)
    world.close("reader")


def resets(world, protocol):
    topic, other, unread = world.topic(3, records=30), world.topic(2, records=10), world.topic(1, records=5)
    time.sleep(1.5)
    middle = datetime.datetime.now(datetime.UTC).strftime("%Y-%m-%dT%H:%M:%S.000")
    time.sleep(1.5)
    world.produce(topic, 30)
    group = group_of(world)
    read_all(world, [topic, other], group, protocol, 70)
    tool = Tool(world, group)
    tool.reset("earliest", "--all-topics", "--to-earliest")
    tool.reset("latest", "--topic", topic, "--to-latest")
    tool.reset("current", "--all-topics", "--to-current")
    tool.reset("offset", "--topic", f"{topic}:0,2", "--to-offset", "7")
    tool.reset("offset beyond the end", "--topic", f"{topic}:1", "--to-offset", "700")
    tool.reset("back", "--topic", topic, "--shift-by", "-3")
    tool.reset("back beyond the beginning", "--topic", topic, "--shift-by", "-300")
    tool.reset("on", "--topic", topic, "--topic", other, "--shift-by", "2")
    tool.reset("datetime", "--topic", topic, "--to-datetime", middle)
    tool.reset("datetime long ago", "--topic", topic, "--to-datetime", "2001-01-01T00:00:00.000")
    tool.reset("datetime to come", "--topic", topic, "--to-datetime", "2091-01-01T00:00:00.000")
    tool.reset("duration", "--topic", topic, "--by-duration", "P1000D")
    tool.reset("no duration", "--topic", topic, "--by-duration", "PT0S")
    tool.reset("a topic that was not read", "--topic", unread, "--to-earliest")
    tool.reset("current of a topic that was not read", "--topic", unread, "--to-current")
    tool("a bad datetime", "--reset-offsets", "--topic", topic, "--to-datetime", "soon")
    tool("an unknown topic", "--reset-offsets", "--topic", "no-such-topic", "--to-earliest")
    tool("an unknown partition", "--reset-offsets", "--topic", f"{topic}:9", "--to-earliest", "--execute")
    # Out to a file and back in.
    tool("set for the export", "--reset-offsets", "--all-topics", "--to-offset", "4", "--execute")
    exported = world.tools.call(
        "org.apache.kafka.tools.consumer.group.ConsumerGroupCommand",
        "--bootstrap-server",
        world.address,
        "--reset-offsets",
        "--group",
        group,
        "--all-topics",
        "--to-current",
        "--export",
    )
    tool.facts["export"] = world._plain(exported["stdout"])
    tool("moved meanwhile", "--reset-offsets", "--all-topics", "--to-latest", "--execute")
    with tempfile.TemporaryDirectory() as folder:
        path = os.path.join(folder, "offsets.csv")
        with open(path, "w") as file:
            file.writelines(line + "\n" for line in exported["stdout"].splitlines() if line.count(",") >= 2)
        tool.reset("import", "--from-file", path)
    return tool.facts


@case
def the_tool_resets_a_classic_group_in_every_way(world):
    return resets(world, "classic")


@case
def the_tool_resets_a_consumer_group_in_every_way(world):
    return resets(world, "consumer")


def shows(world, protocol):
    topic, other = world.topic(4, records=40), world.topic(2, records=20)
    group = group_of(world)
    tool = Tool(world, group)
    world.start("a", group, topics=[topic, other], protocol=protocol)
    tool.facts["settled"] = world.settled(["a"], 6)
    world.read(["a"], 60)
    # What was read is committed every five seconds.
    time.sleep(5.5)
    for name, *more in (
        ["plain"],
        ["offsets", "--offsets"],
        ["members", "--members"],
        ["members verbose", "--members", "--verbose"],
        ["state", "--state"],
        ["state verbose", "--state", "--verbose"],
        ["verbose", "--verbose"],
    ):
        tool(f"describe {name}", "--describe", *more)
    for name, more in (("state", ["--state"]), ("type", ["--type"]), ("both", ["--state", "--type"])):
        tool.facts[f"list {name}"] = world.listed("groups", group, *more)
    tool.facts["list stable"] = len(world.listed("groups", group, "--state", "Stable"))
    tool.facts["list empty"] = len(world.listed("groups", group, "--state", "Empty"))
    tool.facts["list of the type"] = len(world.listed("groups", group, "--type", protocol))
    tool("reset while it runs", "--reset-offsets", "--topic", topic, "--to-earliest", "--execute")
    tool("delete while it runs", "--delete")
    tool("delete offsets while it runs", "--delete-offsets", "--topic", topic)
    world.produce(topic, 8)
    world.close("a")
    tool("describe without members", "--describe", "--members")
    tool("describe the state without members", "--describe", "--state")
    return tool.facts


@case
def the_tool_shows_a_classic_group(world):
    return shows(world, "classic")


@case
def the_tool_shows_a_consumer_group(world):
    return shows(world, "consumer")


@case
def the_tool_deletes_offsets_and_groups(world):
    topic, other = world.topic(2, records=10), world.topic(2, records=10)
    facts = {}
    for protocol in ("classic", "consumer"):
        group = group_of(world)
        read_all(world, [topic, other], group, protocol, 20)
        tool = Tool(world, group)
        tool("delete offsets of a partition", "--delete-offsets", "--topic", f"{topic}:1")
        tool("after a partition", "--describe")
        tool("delete offsets of a topic", "--delete-offsets", "--topic", topic)
        tool("after a topic", "--describe")
        tool("delete offsets again", "--delete-offsets", "--topic", topic)
        tool("delete offsets of an unknown topic", "--delete-offsets", "--topic", "no-such-topic")
        tool("delete", "--delete")
        tool("delete again", "--delete")
        tool("delete offsets of no group", "--delete-offsets", "--topic", topic)
        tool("describe no group", "--describe")
        tool("reset no group", "--reset-offsets", "--topic", topic, "--to-latest", "--execute")
        tool("describe what was made", "--describe")
        tool("the state of what was made", "--describe", "--state")
        facts[protocol] = tool.facts
    return facts
