"""The tools in Ottla's binary beside Kafka's own: the same standard output, and the same exit code."""

import argparse
import contextlib
import difflib
import os
import re
import shlex
import subprocess

import pytest

from ottla_compat.lib import broker, cluster, paths
from ottla_compat.tools import cases, normalize
from ottla_compat.tools.test_tools import Runner, file_of

pytestmark = [pytest.mark.compat, pytest.mark.ottla_only]

NAMES = {
    "acls": "kafka-acls",
    "api-versions": "kafka-broker-api-versions",
    "cluster": "kafka-cluster",
    "configs": "kafka-configs",
    "consume": "kafka-console-consumer",
    "groups": "kafka-consumer-groups",
    "offsets": "kafka-get-offsets",
    "produce": "kafka-console-producer",
    "quorum": "kafka-metadata-quorum",
    "topics": "kafka-topics",
}
# Kafka's tools print the lines of these in the order of a hash table.
UNORDERED = re.compile(
    r"topics .*--describe(?!.*--topic \w+( |$))|configs .*--entity-type (topics|groups)$|acls|groups"
)
UNSUPPORTED = ["offsets: earliest pending upload"]
AUTHORIZER = {
    "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "super.users": "User:ANONYMOUS",
}
SERIALIZATION = "org.apache.kafka.common.serialization"

# The group `live` has a member. Text after `<` is the standard input.
SCENARIO = rf"""
topics --list
topics --create --topic t --partitions 3 --config retention.ms=9000000 --config segment.bytes=2000000
topics --create --topic a-rather-long-topic-name
topics --describe --topic t
topics --list --topic nothing
topics --delete --topic zzz.*
produce --topic t --property parse.key=true --property key.separator=, < a,1\nb,2,3\nlast,\n
produce --topic a-rather-long-topic-name --property parse.key=true --property ignore.error=true < abcd\tabcdefgh\r\nodd
consume --topic a-rather-long-topic-name --from-beginning --max-messages 1 --property print.key=true --property "key.separator= - " --key-deserializer {SERIALIZATION}.IntegerDeserializer --value-deserializer {SERIALIZATION}.DoubleDeserializer --group numbers
consume --topic a-rather-long-topic-name --partition 0 --offset 0 --max-messages 2 --value-deserializer {SERIALIZATION}.LongDeserializer
consume --topic a-rather-long-topic-name --partition 0 --offset 0 --max-messages 2 --value-deserializer {SERIALIZATION}.LongDeserializer --skip-message-on-error
consume --topic a-rather-long-topic-name --from-beginning --max-messages 2 --consumer-property group.id=idle-group-with-a-long-name
offsets --topic t --partitions 0,2
topics -create -topic spread -partitions 2 stray
produce --topic spread --producer-property partitioner.class=org.apache.kafka.clients.producer.RoundRobinPartitioner < 1\n2
offsets --topic spread
live
groups --list
groups --list --state --type
groups --list --state stable
groups --list --state bad
groups --describe --group live
groups --describe --group live --verbose
groups --describe --group live --members
groups --describe --group live --members --verbose
groups --describe --group live --state
groups --describe --group idle-group-with-a-long-name --state
groups --describe --group idle-group-with-a-long-name --members
groups --describe --all-groups
groups --describe --group absent --group live
groups --reset-offsets --group live --all-topics --to-earliest --execute
groups --reset-offsets --group new --topic t --topic a-rather-long-topic-name --to-offset 9
groups --reset-offsets --group new --topic t --to-earliest --export
groups --reset-offsets --group new --all-topics --to-earliest --dry-run
groups --reset-offsets --group new --topic t --shift-by 1 --dry-run
groups --reset-offsets --group new --topic t:7 --to-latest --dry-run
groups --reset-offsets --group numbers --all-topics --to-datetime 2020-01-01T00:00:00.000 --execute
groups --reset-offsets --group numbers --all-topics --by-duration PT1H
groups --reset-offsets --group idle-group-with-a-long-name --all-topics --shift-by -1 --execute
groups --describe --group idle-group-with-a-long-name
groups --reset-offsets --group numbers --all-topics --to-datetime 2020-01-01T00:00:00.000+0100
groups --delete --all-groups --state Stable
groups --delete-offsets --all-groups --topic t
groups --delete-offsets --group live --topic t:0
groups --delete-offsets --group absent --topic t:0
groups --delete-offsets --group numbers --topic t --topic a-rather-long-topic-name
groups --delete --group live --group idle-group-with-a-long-name
acls --add --allow-principal User:a --producer --idempotent --topic t --transactional-id x
acls --add --allow-principal User:a --operation Read --operation DescribeConfigs --topic t
acls --add --allow-principal User:a --operation Write --topic t
acls --add --allow-principal User:c --consumer --topic p --group g --resource-pattern-type prefixed
acls --add --deny-principal User:b --deny-host 10.0.0.1 --cluster
acls --list
acls --list --principal User:a
acls --list --topic prices --resource-pattern-type match
acls --list --topic none
acls --list --topic t --topic none --list
acls --remove --topic t --allow-principal User:a --operation Read --force
acls --list --topic t
acls --remove --topic t --force
acls --list
configs --alter --user u --client c --add-config producer_byte_rate=20000000,request_percentage=5.5
configs --alter --user-defaults --add-config producer_byte_rate=100
configs --alter --entity-type users --entity-default --entity-type clients --entity-name d --add-config producer_byte_rate=7
configs --alter --ip 10.0.0.1 --add-config connection_creation_rate=5
configs --describe --entity-type users
configs --describe --user u --client c
configs --describe --user-defaults --client d
configs --describe --entity-type ips
configs --alter --user u --delete-config consumer_byte_rate
configs --alter --group g --add-config consumer.session.timeout.ms=50000
configs --describe --group absent
configs --describe --entity-type groups
configs --describe --entity-type client-metrics --entity-name x
configs --describe --broker 7
configs --alter --entity-type topics --entity-name t --entity-name spread --add-config retention.ms=1
configs --describe --topic nowhere --all
configs --describe --topic t --all
configs --alter --broker-logger 1 --add-config root=INFO
configs --describe --broker-logger 1
cluster cluster-id
quorum describe --status
"""


class BuiltIn:
    """Runs the jobs of `javatools.Tools` with Ottla's binary."""

    def run(self, job):
        (name,) = (NAMES[tool] for tool, main in cases.TOOLS.items() if main == job["main"])
        command = [paths.ottla_binary(), name, *job["args"]]
        done = subprocess.run(command, input=job["stdin"].encode(), capture_output=True, timeout=60)
        stdout, stderr = done.stdout.decode(), done.stderr.decode()
        return {"exit": done.returncode, "stdout": stdout, "stderr": stderr, "timed_out": False}


def differences(line, of_kafka, of_ottla):
    # Kafka's tool exits with 0 after a reset has failed.
    if "--reset-offsets" in line and "\nError: " in of_kafka:
        of_kafka = of_kafka.replace("exit 0", "exit 1", 1)
    texts = [text.split("\n") for text in (of_kafka, of_ottla)]
    if UNORDERED.match(line):
        texts = [sorted(it.removeprefix(" ") for it in text) for text in texts]
    return list(difflib.unified_diff(*texts, "kafka", "ottla", lineterm="", n=1))


def test_output_is_that_recorded_with_kafka(options, checks, tmp_path):
    with broker.Session(options, "built-in") as session:
        runner = Runner(session, BuiltIn(), str(tmp_path))
        for case in cases.everything():
            if case.area == "perf":
                break
            if case.tool not in NAMES or case.name in UNSUPPORTED:
                continue
            output, line = runner.run(case), f"{case.tool} {' '.join(case.arguments)}"
            with open(file_of(case)) as file:
                expected = file.read()
            # Kafka's tool exits with 0 after it has lost a record, or cannot consume.
            if "ERROR Error when sending message" in expected or "Invalid topics: [" in expected:
                expected = expected.replace("exit 0", "exit 1", 1)
            diff = differences(line, *(it.split("stderr:\n")[0] for it in (expected, output)))
            # No tool here deletes the records that those cases miss.
            if case.area != "delete-records":
                checks.expect(case.name, not diff, "\n      ".join([line, *diff]))


def test_output_is_that_of_the_real_tool(options, tools, checks):
    with contextlib.ExitStack() as stack:
        options = argparse.Namespace(**vars(options) | {"port": None})
        sessions = [
            stack.enter_context(broker.Session(options, name, AUTHORIZER)) for name in ("real", "own")
        ]
        for line in SCENARIO.strip().splitlines():
            if line == "live":
                for session in sessions:
                    stack.callback(start_member(session.address).kill)
                continue
            outputs = [
                exact_output(runner, it.address, line) for runner, it in zip((tools, BuiltIn()), sessions)
            ]
            diff = differences(line, *outputs)
            checks.expect(line, not diff, "\n      ".join(map(repr, diff)))
        # The real tool prints its own limits as the usable versions.
        real, own = (exact_output(it, sessions[0].address, "api-versions") for it in (tools, BuiltIn()))
        real, own = (
            re.findall(r"^\S.*|^\t(?!UNKNOWN)\w+\(\d+\): [\d to]+\[", it, re.M) for it in (real, own)
        )
        checks.expect("api-versions", len(real) > 70 and set(real) <= set(own), str(set(real) - set(own)))


def exact_output(runner, address, line):
    """Returns the exit code and the standard output, with its white space."""
    command, _, stdin = line.partition(" < ")
    tool, *arguments = shlex.split(command)
    position = int(tool == "cluster")
    arguments[position:position] = ["--bootstrap-server", f"PLAINTEXT://{address}"]
    stdin = stdin.encode().decode("unicode_escape")
    done = runner.run({"main": cases.TOOLS[tool], "args": arguments, "stdin": stdin, "timeout_ms": 60_000})
    output = re.sub(r"[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}", "<member>", done["stdout"])
    output = re.sub(r"127\.0\.0\.1:\d+", "<address>", output)
    # Scripts with the old spellings were written for releases that print no such line.
    output = re.sub(r"(?m)^.* is deprecated and will be removed .*\n", "", output)
    for pattern, new in normalize.MASKS:
        output = pattern.sub(new, output)
    return f"exit {done['exit']}\n{output}"


def start_member(address):
    server = ("--bootstrap-server", address)
    command = [
        paths.ottla_binary(),
        "kafka-console-consumer",
        *server,
        "--include",
        "t|a-.*",
        "--group",
        "live",
    ]
    member = subprocess.Popen(command, stdout=subprocess.DEVNULL)
    assert (
        cluster.wait(lambda: "Stable" in exact_output(BuiltIn(), address, "groups --list --state"))
        is not None
    )
    return member


def run(*arguments, **options):
    return subprocess.run(arguments, capture_output=True, text=True, timeout=60, **options)


def test_name_of_the_program_selects_the_tool_and_errors_name_the_equivalent(tmp_path):
    for name, option, hint in [
        ("kafka-topics.sh", "--topic-id", "`ottla topic`"),
        ("kafka-topics", "--zookeeper", "--bootstrap-server"),
        ("kafka-console-consumer.sh", "--enable-systest-events", "`ottla consume`"),
    ]:
        os.symlink(paths.ottla_binary(), tmp_path / name)
        done = run(tmp_path / name, option, "x")
        assert (done.returncode, option in done.stderr, hint in done.stderr) == (1, True, True), done.stderr


def test_exported_offsets_are_restored_only_to_their_groups(options, tmp_path):
    with broker.Session(options, "plans") as session:

        def groups(line):
            return exact_output(BuiltIn(), session.address, f"groups --reset-offsets {line}")

        exact_output(BuiltIn(), session.address, r"produce --topic t < 1\n2\n3")
        for group, offset in (("a", 1), ("b", 2)):
            groups(f"--group {group} --topic t --to-offset {offset} --execute")
        export = "--all-groups --all-topics --to-current --export"
        assert groups(export).split() == ["exit", "0", "a,t,0,1", "b,t,0,2"]
        for content, expected in (("t,0,3", ["a,t,0,1", "b,t,0,2"]), ("b,t,0,0", ["a,t,0,1", "b,t,0,0"])):
            (tmp_path / "plan").write_text(content)
            groups(f"--all-groups --from-file {tmp_path}/plan --execute")
            assert groups(export).split()[2:] == expected


def test_tools_wait_for_a_broker_that_is_starting(options):
    session = broker.Session(options, "late")
    server = ("--bootstrap-server", session.address)
    commands = [
        ("kafka-topics", *server, "--create", "--topic", "t"),
        ("cub", "kafka-ready", *server, "1", "60"),
    ]
    waiting = [subprocess.Popen([paths.ottla_binary(), *it], stderr=subprocess.PIPE) for it in commands]
    assert all(b"retrying" in process.stderr.readline() for process in waiting)
    assert run(paths.ottla_binary(), "kafka-broker-api-versions", *server).returncode == 1
    with session:
        assert [process.wait(60) for process in waiting] == [0, 0]
        assert (
            run(paths.ottla_binary(), "cub", "kafka-ready", "-b", session.address, "2", "1").returncode == 1
        )
