"""CreateAcls, DescribeAcls and DeleteAcls, compared with Apache Kafka's responses in `expected.json`.

The broker and the controller are separate nodes. Every request is sent to a cluster with an authorizer and to
one without. The client is a super user; the `security` suite tests enforcement.
"""

import json
import os
import struct
import tempfile

import pytest

from ottla_compat.lib import cluster, wire

HERE = os.path.dirname(os.path.abspath(__file__))
EXPECTED = os.path.join(HERE, "expected.json")
DESCRIBE, CREATE, DELETE = 29, 30, 31
AUTHORIZER = {
    "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "super.users": "User:ANONYMOUS",
}
UNKNOWN, ANY = 0, 1
TOPIC, GROUP, CLUSTER, USER = 2, 3, 4, 7
MATCH, LITERAL, PREFIXED = 2, 3, 4
ALL, READ, WRITE, TWO_PHASE_COMMIT = 2, 3, 4, 15
DENY, ALLOW = 2, 3


def acl(
    type=TOPIC,
    name="orders",
    pattern=LITERAL,
    principal="User:alice",
    host="*",
    operation=READ,
    permission=ALLOW,
):
    return (
        struct.pack(">b", type)
        + wire.string(name)
        + struct.pack(">b", pattern)
        + wire.string(principal)
        + wire.string(host)
        + struct.pack(">bb", operation, permission)
    )


def acl_filter(**fields):
    return acl(
        **{
            "type": ANY,
            "name": None,
            "pattern": ANY,
            "principal": None,
            "host": None,
            "operation": ANY,
            "permission": ANY,
            **fields,
        }
    )


def create(*acls):
    return CREATE, wire.array(acls)


def delete(*filters):
    return DELETE, wire.array(filters)


def describe(**fields):
    return DESCRIBE, acl_filter(**fields)


NUMBERS = {"type": USER, "pattern": PREFIXED, "operation": TWO_PHASE_COMMIT, "permission": ALLOW}
BEFORE_RESTART = {
    "create nothing": create(),
    "create one": create(acl()),
    "create it again, and another twice": create(acl(), acl(operation=WRITE), acl(operation=WRITE)),
    "create patterns": create(
        acl(name="*"),
        acl(name="ord", pattern=PREFIXED),
        acl(name="*", pattern=PREFIXED),
        acl(name="orders-eu", pattern=PREFIXED),
    ),
    "create of other kinds": create(
        acl(GROUP, principal="User:*", host="10.0.0.1", operation=ALL, permission=DENY),
        acl(CLUSTER, "kafka-cluster"),
        acl(**NUMBERS),
        acl(name="odd", principal=":", host="?"),
    ),
    "create, each rejected separately": create(
        acl(CLUSTER), acl(name=""), acl(principal="alice"), acl(name="good"), acl(CLUSTER, "")
    ),
    **{
        f"create with {field} {code}": create(acl(name="good"), acl(**{field: code}))
        for field, last in NUMBERS.items()
        for code in (UNKNOWN, ANY, last + 1, -1)
    },
    "create with a pattern that matches": create(acl(pattern=MATCH)),
    "create too many": create(*(acl(name=f"many-{number}") for number in range(10_001))),
    "describe all": describe(),
    **{
        f"describe {name} as pattern {pattern}": describe(name=name, pattern=pattern)
        for name in ("orders", "*", "ord", None)
        for pattern in (ANY, MATCH, LITERAL, PREFIXED)
    },
    "describe groups": describe(type=GROUP),
    "describe a principal": describe(principal="User:*"),
    "describe a host": describe(host="10.0.0.1"),
    "describe an operation": describe(operation=ALL),
    "describe denials": describe(permission=DENY),
    **{
        f"describe with {field} {code}": describe(**{field: code})
        for field, last in NUMBERS.items()
        for code in (UNKNOWN, last + 1)
    },
    **{
        f"delete with {field} {code}": delete(acl_filter(name="none"), acl_filter(**{field: code}))
        for field, last in NUMBERS.items()
        for code in (UNKNOWN, last + 1)
    },
    "delete nothing": delete(),
    "delete by filters that overlap": delete(
        acl_filter(type=TOPIC, name="orders", pattern=LITERAL),
        acl_filter(operation=WRITE),
        acl_filter(name="none"),
    ),
}
AFTER_RESTART = {
    "describe what is left": describe(),
    "create many": create(*(acl(name=f"many-{number}", host="many") for number in range(10_000))),
    "delete too many": delete(acl_filter()),
    "delete many": delete(acl_filter(host="many")),
    "delete what matches a name": delete(acl_filter(name="orders", pattern=MATCH)),
    "describe the rest": describe(),
}


def entry(reader):
    return [reader.string(), reader.string(), reader.i8(), reader.i8()]


def resource(reader):
    return [reader.i8(), reader.string(), reader.i8()]


def error(reader):
    return [reader.i16(), reader.string()]


def abbreviate(items):
    """Abbreviates a long list to its length and its first item."""
    return items if len(items) < 100 else [len(items), items[0]]


def send(address, key, body):
    """Sends a request. Returns the response, sorted so that it does not depend on hash order."""
    with wire.Connection(address, timeout=60.0) as connection:
        try:
            reader = connection.call(key, 1, body)
        except (wire.Closed, ConnectionResetError):
            return "closed"
    reader.i32()
    if key == CREATE:
        return abbreviate(reader.array(error))
    if key == DELETE:
        return reader.array(
            lambda r: [*error(r), abbreviate(sorted(r.array(lambda r: error(r) + resource(r) + entry(r))))]
        )
    return [*error(reader), sorted(reader.array(lambda r: [*resource(r), sorted(r.array(entry))]))]


def responses(kinds, configs):
    members = list(zip(kinds, ("controller", "broker")))
    with (
        tempfile.TemporaryDirectory(prefix="ottla-acls-") as directory,
        cluster.Cluster(directory, members, configs) as nodes,
    ):
        for requests in (BEFORE_RESTART, AFTER_RESTART):
            nodes.start()
            address, controller = nodes.addresses, nodes.controllers[0].controller_address
            for name, request in requests.items():
                if request[0] == DESCRIBE:
                    cluster.wait(lambda: send(address, *describe())[2] == send(controller, *describe())[2])
                yield name, send(address, *request)
            for node in nodes.brokers + nodes.controllers:
                node.stop()


@pytest.fixture(scope="module")
def expected(options):
    with open(EXPECTED) as file:
        expected = json.load(file)
    yield expected
    if options.record:
        lines = [f" {json.dumps(name)}: {json.dumps(response)}" for name, response in expected.items()]
        with open(EXPECTED, "w") as file:
            file.write("{\n" + ",\n".join(lines) + "\n}\n")


def compare(kinds, expected, checks, record=False):
    """Runs every request on a cluster of a controller and a broker of the given `kinds`."""
    for label, configs in (("with an authorizer", AUTHORIZER), ("without", {})):
        for name, response in responses(kinds, configs):
            name = f"{label}: {name}"
            if record:
                expected[name] = response
            checks.expect(name, response == expected.get(name), f"{response}, expected {expected.get(name)}")


@pytest.mark.compat
@pytest.mark.full
def test_responses_match_kafka(options, expected, checks):
    compare((options.kind, options.kind), expected, checks, options.record)


@pytest.mark.full
@pytest.mark.ottla_only
@pytest.mark.parametrize(("controller_kind", "broker_kind"), [("ottla", "kafka"), ("kafka", "ottla")])
def test_responses_match_kafka_in_mixed_cluster(controller_kind, broker_kind, expected, checks):
    compare((controller_kind, broker_kind), expected, checks)
