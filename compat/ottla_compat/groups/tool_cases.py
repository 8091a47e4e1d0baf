"""Cases for every operation of kafka-consumer-groups.sh, on groups of both protocols.

Each case returns the tool's output, which is compared with its output on Apache Kafka.
"""

import datetime
import os
import tempfile
import time

from ottla_compat.groups.cases import case, group_of


class Tool:
    """Runs the tool on one group, and records its output under the name of each step."""

    def __init__(self, env, group):
        self.env, self.group, self.observed = env, group, {}

    def __call__(self, name, *arguments):
        output = self.env.tool("groups", arguments[0], "--group", self.group, *arguments[1:])
        self.observed[name] = [line for line in output if not line.startswith("at ")]

    def reset(self, name, *arguments):
        """Resets offsets with `--dry-run` and with `--execute`, and then describes the group."""
        self(f"{name}, dry", "--reset-offsets", *arguments, "--dry-run")
        self(name, "--reset-offsets", *arguments, "--execute")
        self(f"{name}, after", "--describe")


def read_all(env, topics, group, protocol, count):
    """Reads `count` records with one member, which then leaves the group."""
    env.start("reader", group, topics=topics, protocol=protocol)
    env.read(["reader"], count)
    env.close("reader")


def resets(env, protocol):
    topic, other, unread = env.topic(3, records=30), env.topic(2, records=10), env.topic(1, records=5)
    time.sleep(1.5)
    middle = datetime.datetime.now(datetime.UTC).strftime("%Y-%m-%dT%H:%M:%S.000")
    time.sleep(1.5)
    env.produce(topic, 30)
    group = group_of(env)
    read_all(env, [topic, other], group, protocol, 70)
    tool = Tool(env, group)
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
    # Export to a file and import it again.
    tool("set for the export", "--reset-offsets", "--all-topics", "--to-offset", "4", "--execute")
    exported = env.tools.call(
        "org.apache.kafka.tools.consumer.group.ConsumerGroupCommand",
        "--bootstrap-server",
        env.address,
        "--reset-offsets",
        "--group",
        group,
        "--all-topics",
        "--to-current",
        "--export",
    )
    tool.observed["export"] = env._normalize(exported["stdout"])
    tool("moved meanwhile", "--reset-offsets", "--all-topics", "--to-latest", "--execute")
    with tempfile.TemporaryDirectory() as directory:
        path = os.path.join(directory, "offsets.csv")
        with open(path, "w") as file:
            file.writelines(line + "\n" for line in exported["stdout"].splitlines() if line.count(",") >= 2)
        tool.reset("import", "--from-file", path)
    return tool.observed


@case
def tool_resets_offsets_of_classic_group(env):
    return resets(env, "classic")


@case
def tool_resets_offsets_of_consumer_group(env):
    return resets(env, "consumer")


def shows(env, protocol):
    topic, other = env.topic(4, records=40), env.topic(2, records=20)
    group = group_of(env)
    tool = Tool(env, group)
    env.start("a", group, topics=[topic, other], protocol=protocol)
    tool.observed["stable"] = env.stable(["a"], 6)
    env.read(["a"], 60)
    # The auto-commit interval is five seconds.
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
        tool.observed[f"list {name}"] = env.listed("groups", group, *more)
    tool.observed["list stable"] = len(env.listed("groups", group, "--state", "Stable"))
    tool.observed["list empty"] = len(env.listed("groups", group, "--state", "Empty"))
    tool.observed["list of the type"] = len(env.listed("groups", group, "--type", protocol))
    tool("reset while it runs", "--reset-offsets", "--topic", topic, "--to-earliest", "--execute")
    tool("delete while it runs", "--delete")
    tool("delete offsets while it runs", "--delete-offsets", "--topic", topic)
    env.produce(topic, 8)
    env.close("a")
    tool("describe without members", "--describe", "--members")
    tool("describe the state without members", "--describe", "--state")
    return tool.observed


@case
def the_tool_shows_a_classic_group(env):
    return shows(env, "classic")


@case
def the_tool_shows_a_consumer_group(env):
    return shows(env, "consumer")


@case
def tool_deletes_offsets_and_groups(env):
    topic, other = env.topic(2, records=10), env.topic(2, records=10)
    observed = {}
    for protocol in ("classic", "consumer"):
        group = group_of(env)
        read_all(env, [topic, other], group, protocol, 20)
        tool = Tool(env, group)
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
        observed[protocol] = tool.observed
    return observed
