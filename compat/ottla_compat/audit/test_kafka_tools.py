"""Two SCRAM users change a cluster with Kafka's tools, and each undoes the changes of the other.

The broker is not a controller, so it forwards every change of the metadata.
"""

import collections
import json
import pathlib
import shlex
import subprocess

import pytest

from ottla_compat.audit import log
from ottla_compat.console.node import CONFIGS, TIMEOUT_S, Node, until
from ottla_compat.lib import acls, broker, clients, cluster, javatools, paths, wire
from ottla_compat.tools.cases import TOOLS

pytestmark = [pytest.mark.compat, pytest.mark.ottla_only]

PLANTED = "planted-secret"
SCRAM_MODULE = "org.apache.kafka.common.security.scram.ScramLoginModule"
NODE_CONFIGS = {
    **CONFIGS,
    **log.ENABLED,
    **broker.NO_USAGE_HISTORY,
    "authorizer.class.name": acls.STANDARD_AUTHORIZER,
    "super.users": "User:ANONYMOUS",
    "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,USERS:SASL_PLAINTEXT",
    "sasl.enabled.mechanisms": "SCRAM-SHA-256",
    "listener.name.users.scram-sha-256.sasl.jaas.config": f"{SCRAM_MODULE} required;",
    "offsets.topic.replication.factor": "1",
}

# Each row has the user, the tool with its arguments, and the action and the resource of the only event.
REVERSIBLE = [
    (
        "alice",
        "configs --alter --topic orders --add-config retention.ms=86400000,min.cleanable.dirty.ratio=.25",
        "topic.alter",
        "orders",
    ),
    (
        "bob",
        "configs --alter --topic orders --add-config retention.ms=3600000 --delete-config segment.ms",
        "topic.alter",
        "orders",
    ),
    ("alice", "configs --alter --broker 2 --add-config log.cleaner.backoff.ms=5000", "config.alter", "2"),
    ("bob", "configs --alter --broker-defaults --add-config message.max.bytes=2000000", "config.alter", ""),
    (
        "alice",
        "configs --alter --group billing --add-config consumer.session.timeout.ms=50000",
        "config.alter",
        "billing",
    ),
    ("bob", "client-metrics --alter --name apps --interval 20000", "config.alter", "apps"),
    (
        "alice",
        "configs --alter --user carol --add-config producer_byte_rate=1024 "
        "--delete-config request_percentage",
        "quota.alter",
        "user=carol",
    ),
    (
        "bob",
        "configs --alter --user carol --client-defaults --add-config consumer_byte_rate=2048",
        "quota.alter",
        "client-id=<default>,user=carol",
    ),
    (
        "alice",
        "acls --add --deny-principal User:carol --operation Write --topic ord "
        "--resource-pattern-type prefixed",
        "acl.create",
        "DENY User:carol from * WRITE on Topic:PREFIXED:ord",
    ),
    (
        "bob",
        "acls --remove --force --allow-principal User:carol --operation Read --topic orders",
        "acl.delete",
        "ALLOW User:carol from * READ on Topic:LITERAL:orders",
    ),
    # The group has no offset in partition 1, so the undo must delete that one.
    (
        "alice",
        "groups --reset-offsets --execute --group billing --topic orders --to-earliest",
        "offsets.reset",
        "billing",
    ),
    ("bob", "groups --delete-offsets --group shipping --topic orders", "offsets.delete", "shipping"),
    ("alice", "groups --delete --group reports", "group.delete", "reports"),
]
# The last column is a part of the reason why there is no undo.
IRREVERSIBLE = [
    (
        "alice",
        "topics --create --topic drafts --partitions 1",
        "topic.create",
        "drafts",
        "ottla topic delete",
    ),
    (
        "bob",
        "topics --alter --topic drafts --partitions 2",
        "topic.add-partitions",
        "drafts",
        "cannot be removed",
    ),
    (
        "alice",
        "delete-records --offset-json-file {offsets}",
        "records.delete",
        "orders",
        "deleted on all replicas",
    ),
    (
        "bob",
        f"configs --alter --user carol --add-config SCRAM-SHA-512=[password={PLANTED}]",
        "user.alter",
        "carol",
        "passwords are not recorded",
    ),
    (
        "alice",
        f"configs --alter --broker 2 --add-config listener.name.users.ssl.key.password={PLANTED}",
        "config.alter",
        "2",
        "is a secret",
    ),
    ("bob", "features downgrade --feature share.version=0", "feature.update", "", "downgrade"),
]
DESCRIPTIONS = [
    "configs --describe --topic orders",
    "configs --describe --broker 2",
    "configs --describe --broker-defaults",
    "configs --describe --group billing",
    "configs --describe --client-metrics apps",
    "configs --describe --user carol",
    "configs --describe --user carol --client-defaults",
    "acls --list",
    "groups --describe --group billing --group shipping --group reports",
]
ASSIGNED_CONSUMER = """
import sys
from confluent_kafka import Consumer, TopicPartition
consumer = Consumer({"bootstrap.servers": sys.argv[1], "group.id": "assigned", "enable.auto.commit": False})
consumer.assign([TopicPartition("orders", 0, 0)])
for _ in range(3):
    consumer.commit(consumer.poll(60), asynchronous=False)
consumer.close()
"""


class Users:
    """The clients of the listener with SCRAM. `node` is the same broker, as a super user sees it."""

    def __init__(self, node, address, tools):
        self.node = node
        self.address = address
        self.tools = tools

    def options(self, user, password=None):
        path = pathlib.Path(self.node.directory, f"{user}.properties")
        login = f'username="{user}" password="{password or f"{PLANTED}-of-{user}"}"'
        path.write_text(
            "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=SCRAM-SHA-256\n"
            f"sasl.jaas.config={SCRAM_MODULE} required {login};\n"
        )
        return ["--bootstrap-server", self.address, "--command-config", str(path)]

    def kafka(self, user, line):
        """Runs one of Kafka's tools, and returns its output."""
        tool, *arguments = shlex.split(line)
        done = self.tools.call(TOOLS[tool], *self.options(user), *arguments)
        assert (done["exit"], done["timed_out"]) == (0, False), (line, done)
        return done["stdout"]

    def ottla(self, user, *arguments, password=None):
        command = [paths.ottla_binary(), *arguments, *self.options(user, password)]
        return subprocess.run(command, capture_output=True, text=True, timeout=TIMEOUT_S)

    def descriptions(self):
        """Returns the words of each description. The tools print sets in no fixed order."""
        return {line: sorted(self.kafka("alice", line).split()) for line in DESCRIPTIONS}

    def changes(self):
        """Returns the successful events of alice and bob."""
        events = log.events(self.node)
        events = [event for event in events if event["principal"] in ("User:alice", "User:bob")]
        return [event for event in events if event["outcome"] == "success"]


@pytest.fixture
def users(work_dir):
    members = [("ottla", "controller"), ("ottla", "broker")]
    with cluster.Cluster(work_dir, members, NODE_CONFIGS) as nodes, javatools.Tools() as tools:
        address = f"127.0.0.1:{broker.free_port()}"
        nodes.nodes[2].more_listeners = [f"USERS://{address}"]
        assert nodes.start() is not None

        node = Node.attach(nodes.nodes[2])
        log.wait_for_topic(node)
        populate(node)
        yield Users(node, address, tools)


def populate(node):
    for user in ("alice", "bob", "carol"):
        command = node.command("user", "create", user)
        subprocess.run(command, input=f"{PLANTED}-of-{user}", text=True, check=True, timeout=TIMEOUT_S)
    for user in ("alice", "bob"):
        node.run("acl", "add", user, "--operation=all", "--topic=*", "--group=*", "--cluster")
    node.run("acl", "add", "carol", "--operation=read", "--topic=orders")
    node.run("quota", "set", "--user=carol", "--request-percentage=12.5")

    node.create_topic("orders", 2, [("segment.ms", "7200000")])
    node.produce("orders", [("key", "value")] * 5)
    node.commit(["billing", "shipping", "reports"], "orders", 3)


def make_changes(checks, users, rows):
    """Runs the tools of `rows`, checks that each has one event with its author, and returns these events."""
    known = {event["id"] for event in users.changes()}
    for user, line, *_ in rows:
        users.kafka(user, line.format(offsets=pathlib.Path(users.node.directory, "offsets.json")))

    def new_events():
        return [event for event in users.changes() if event["id"] not in known]

    cluster.wait(lambda: len(new_events()) >= len(rows), TIMEOUT_S)
    events = new_events()
    found = [(event["principal"], event["action"], event["resource"]["name"]) for event in events]
    expected = [(f"User:{user}", action, name) for user, _, action, name, *_ in rows]
    checks.expect("each change has one event with its author", sorted(found) == sorted(expected), found)

    senders = {(event["address"], event["client_id"].split("-")[0]) for event in events}
    checks.expect(
        "events have the client, not the broker", senders == {("127.0.0.1", "adminclient")}, senders
    )
    return events


def check_undo(checks, users):
    before = users.descriptions()
    events = make_changes(checks, users, REVERSIBLE)
    changed = users.descriptions()
    unchanged = [line for line in DESCRIPTIONS if changed[line] == before[line]]
    checks.expect("the descriptions show the changes", not unchanged, unchanged)

    first = events[0]
    retention = {"key": "retention.ms", "before": None, "after": "86400000"}
    checks.expect("an event has the values before and after", retention in first["changes"], first)
    refused = users.ottla("bob", "undo", first["id"])
    message = "retention.ms is 3600000 instead of 86400000"
    checks.expect("an undo refuses after a later change", message in refused.stderr, refused)
    planned = users.ottla("bob", "undo", first["id"], "--force", "--dry-run")
    checks.expect("a dry run shows the change", "retention.ms: 3600000 -> (none)" in planned.stdout, planned)

    users.node.run("acl", "add", "carol", "--operation=read", f"--topic={log.TOPIC}")
    hidden = users.ottla("carol", "audit")
    checks.expect("READ alone does not show the log", "DESCRIBE on the cluster" in hidden.stderr, hidden)
    describe = [
        "carol",
        "--operation=describe",
        "--operation=describe-configs",
        "--cluster",
        "--topic=orders",
    ]
    users.node.run("acl", "add", *describe)
    until(lambda: users.ottla("carol", "audit").returncode == 0, "carol may read the log")
    denied = users.ottla("carol", "undo", events[1]["id"])
    is_denied = "alter the configs" in denied.stderr and "AUTHORIZATION_FAILED" in denied.stderr
    checks.expect("an undo has the caller's rights", is_denied, denied)
    users.node.run("acl", "remove", "carol", "--operation=read", f"--topic={log.TOPIC}")
    users.node.run("acl", "remove", *describe)
    checks.expect("refusals and dry runs change nothing", users.descriptions() == changed)

    for event in reversed(events):
        other = "bob" if event["principal"] == "User:alice" else "alice"
        done = users.ottla(other, "undo", event["id"])
        checks.expect(f"{other} undoes {event['action']} {event['id']}", done.returncode == 0, done)
    cluster.wait(lambda: users.descriptions() == before, TIMEOUT_S)
    after = users.descriptions()
    differences = {line: (before[line], after[line]) for line in before if before[line] != after[line]}
    checks.expect("the descriptions equal those from before", not differences, differences)

    repeated = users.ottla("bob", "undo", first["id"])
    checks.expect("a second undo is refused", "already has its previous values" in repeated.stderr, repeated)

    # The undo of the reset has two requests.
    until(lambda: len(users.changes()) >= 2 * len(events) + 1, "every undo has an event")
    authors = collections.Counter(event["client_id"].split("-")[0] for event in users.changes())
    checks.expect("each undo is an event", authors == {"adminclient": 13, "ottla": 14}, authors)


def check_irreversible_changes(checks, users):
    offsets = {"version": 1, "partitions": [{"topic": "orders", "partition": 0, "offset": 1}]}
    pathlib.Path(users.node.directory, "offsets.json").write_text(json.dumps(offsets))
    reasons = {action: reason for _, _, action, _, reason in IRREVERSIBLE}

    for event in make_changes(checks, users, IRREVERSIBLE):
        done = users.ottla("alice", "undo", event["id"], "--force")
        is_explained = done.returncode == 1 and reasons[event["action"]] in done.stderr
        checks.expect(f"the undo of {event['action']} is refused with a reason", is_explained, done)


def check_records(checks, node, tools):
    """Checks the records as Kafka's console consumer reads them."""
    with node.connect() as connection:
        record_count = sum(wire.fetch(connection, log.TOPIC, partition, 0)[1] for partition in (0, 1))
    options = ["--bootstrap-server", node.address, "--topic", log.TOPIC, "--from-beginning"]
    lines = tools.call(TOOLS["consume"], *options, "--max-messages", record_count)["stdout"].splitlines()

    # A record without a value is a checkpoint.
    envelopes = [json.loads(line) for line in lines if line.startswith("{")]

    checks.expect("the topic has all events", len(envelopes) >= len(REVERSIBLE) * 2, len(envelopes))
    required = {"specversion", "id", "source", "type"}
    checks.expect("each is a CloudEvent", all(required <= envelope.keys() for envelope in envelopes))
    checks.expect("the ids are unique", len({envelope["id"] for envelope in envelopes}) == len(envelopes))
    checks.expect("no event has a password", PLANTED not in json.dumps(envelopes))
    checks.expect("the node's log has no password", PLANTED not in node.output())


def test_changes_have_their_authors_and_are_undone(checks, users):
    node = users.node
    consumer = [clients.python(), "-c", ASSIGNED_CONSUMER, node.address]
    subprocess.run(consumer, check=True, timeout=TIMEOUT_S, env=clients.python_environment())
    users.ottla("carol", "topic", "list", password=f"{PLANTED}-wrong")

    downgrade = ["downgrade", "--feature", "share.version=0"]
    done = users.tools.call(TOOLS["features"], *users.options("carol"), *downgrade)
    is_denied = done["exit"] != 0 and "authoriz" in (done["stdout"] + done["stderr"]).lower()
    checks.expect("a feature update is forwarded with the client's rights", is_denied, done)

    check_undo(checks, users)
    check_irreversible_changes(checks, users)

    login = log.wait_for_event(node, "login", "carol")
    checks.expect("a failed login is an event", login["outcome"] == "failure", login)
    denial = log.wait_for_event(node, "authorize", "--principal=carol", "--topic=orders")
    checks.expect("a denial is an event", denial["outcome"] == "denied", denial)

    # Later events of the same broker have arrived, so those of the consumer would have too.
    of_consumer = [event for event in log.events(node, "--group=assigned") if event["action"] != "acl.create"]
    checks.expect("a consumer with assign() causes no event", of_consumer == [], of_consumer)
    checks.expect("the log has no gap", log.events(node, "--action=gap") == [])
    check_records(checks, node, users.tools)
