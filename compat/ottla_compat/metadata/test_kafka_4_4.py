"""The metadata features of Kafka 4.4.0: feature levels, UnregisterController, CIDR hosts, and the directory.

The expected responses are those of Apache Kafka 4.4.0, which `--kind kafka` verifies. Its storage tool writes
the bootstrap records to the first snapshot of the metadata log, and no longer to `bootstrap.checkpoint`.
"""

import json
import os
import struct
import subprocess

import pytest

from ottla_compat.acls import test_acls as acls
from ottla_compat.lib import broker, cluster, paths, wire
from ottla_compat.tiers import both_tiers, full_tier

VERSION = "4.4.0"
UPDATE_FEATURES, DESCRIBE_CLUSTER, REGISTER_CONTROLLER, UNREGISTER_CONTROLLER = 57, 60, 70, 94
UNSUPPORTED_VERSION, INVALID_REQUEST, INVALID_UPDATE_VERSION, CONTROLLER_ID_NOT_REGISTERED = 35, 42, 95, 136
UPGRADE, SAFE_DOWNGRADE, UNSAFE_DOWNGRADE = 1, 2, 3
METADATA, SHARE = "metadata.version", "share.version"
# The end of a structure without tagged fields.
TAGS = b"\0"
TIMEOUT_S = 60.0


def call(address, key, version, body):
    with wire.Connection(address, timeout=TIMEOUT_S) as connection:
        return connection.call(key, version, body + TAGS, flexible=True)


def compact_array(items):
    return wire.uvarint(len(items) + 1) + b"".join(item + TAGS for item in items)


def read_string(reader):
    length = reader.uvarint()
    return reader.take(length - 1).decode() if length else None


def read_array(reader, item):
    return [(item(reader), reader.uvarint())[0] for _ in range(reader.uvarint() - 1)]


def read_error(reader):
    """Reads the throttle time, and returns the error code and the message that follow it."""
    reader.i32()
    return reader.i16(), read_string(reader)


def features(address):
    """Returns `({name: highest supported level}, {name: finalized level})` from ApiVersions v4."""
    reader = call(address, wire.API_VERSIONS, 4, wire.compact_string("compat") + wire.compact_string("1"))
    reader.i16(), read_array(reader, lambda r: r.take(6)), reader.i32()
    fields = {reader.uvarint(): wire.Reader(reader.take(reader.uvarint())) for _ in range(reader.uvarint())}

    def ranges(tag):
        found = read_array(fields[tag], lambda r: (read_string(r), r.i16(), r.i16())) if tag in fields else []
        return {name: max(bounds) for name, *bounds in found}

    return ranges(0), ranges(2)


def levels(address):
    finalized = features(address)[1]
    return finalized.get(METADATA), finalized.get(SHARE)


def update(address, name, level, upgrade_type=UPGRADE):
    updates = compact_array([wire.compact_string(name) + struct.pack(">hb", level, upgrade_type)])
    return read_error(call(address, UPDATE_FEATURES, 2, struct.pack(">i", 60000) + updates + b"\0"))


def register(address, controller_id):
    """Registers a controller that does not exist, and that supports every level of two features."""
    listener = wire.compact_string("CONTROLLER") + wire.compact_string("127.0.0.1") + struct.pack(">Hh", 1, 0)
    ranges = [wire.compact_string(name) + struct.pack(">hh", 0, 1000) for name in (METADATA, SHARE)]
    body = struct.pack(">i", controller_id) + os.urandom(16) + b"\0"
    body += compact_array([listener]) + compact_array(ranges)
    assert read_error(call(address, REGISTER_CONTROLLER, 0, body))[0] == wire.NONE


def unregister(address, controller_id):
    return read_error(call(address, UNREGISTER_CONTROLLER, 0, struct.pack(">i", controller_id)))


def controllers(address):
    """Returns the IDs of the registered controllers, from DescribeCluster v1 on a controller listener."""
    reader = call(address, DESCRIBE_CLUSTER, 1, b"\0\2")
    read_error(reader), reader.i8(), read_string(reader), reader.i32()
    return sorted(read_array(reader, lambda r: (r.i32(), read_string(r), r.i32(), read_string(r))[0]))


def create_acl(address, host):
    return tuple(acls.send(address, *acls.create(acls.acl(host=host)))[0])


def new_cluster(directory, kind, release, size=1, is_dynamic=False):
    members = [(kind, cluster.BOTH_ROLES)] * size
    nodes = cluster.Cluster(directory, members, {**broker.COMMON, **acls.AUTHORIZER}, is_dynamic=is_dynamic)
    for node in nodes.nodes.values():
        node.version, node.release = VERSION, release
    return nodes


def eventually(probe, expected):
    """Asserts that `probe()` returns `expected` in time. Nodes apply committed records asynchronously."""
    assert cluster.wait(lambda: probe() == expected, TIMEOUT_S) is not None, f"{probe()}, not {expected}"


@pytest.mark.compat
@pytest.mark.full
def test_features_of_4_4_become_available_level_by_level(options, work_dir):
    with new_cluster(work_dir, options.kind, "4.3") as nodes:
        nodes.start()
        address, controller = nodes.nodes[1].address, nodes.nodes[1].controller_address
        supported = features(address)[0]
        assert (supported[METADATA], supported[SHARE]) == (33, 2)
        assert levels(address) == (30, 1)
        register(controller, 9)
        assert update(address, SHARE, 2)[0] == wire.NONE
        assert update(address, METADATA, 31)[0] == wire.NONE
        assert update(address, METADATA, 30, SAFE_DOWNGRADE)[0] == wire.NONE
        assert create_acl(address, "") == (INVALID_REQUEST, "Host pattern cannot be null or empty")
        assert create_acl(address, "10.0.0.0/8") == (
            UNSUPPORTED_VERSION,
            "CIDR-based ACL host patterns require metadata version 4.4-IV1 or higher.",
        )

        assert update(address, METADATA, 32)[0] == wire.NONE
        assert update(address, METADATA, 31, SAFE_DOWNGRADE)[0] == INVALID_UPDATE_VERSION
        for host in ("10.0.0.0/8", "2001:db8::/32"):
            assert create_acl(address, host)[0] == wire.NONE
        assert create_acl(address, "10.0.0.0/33") == (
            INVALID_REQUEST,
            "Invalid CIDR notation '10.0.0.0/33': Value [33] not in range [0,32]",
        )
        assert unregister(address, 9) == (
            UNSUPPORTED_VERSION,
            "The current MetadataVersion is too old to support controller unregistration.",
        )

        assert update(address, METADATA, 33)[0] == wire.NONE
        assert update(address, METADATA, 32, UNSAFE_DOWNGRADE)[0] == INVALID_UPDATE_VERSION
        assert update(address, METADATA, 34)[1].endswith("Local controller 1 only supports versions 7-33")
        eventually(lambda: levels(address), (33, 2))
        for listener in (address, controller):
            register(controller, 9)
            eventually(lambda: controllers(controller), [1, 9])
            assert [unregister(listener, controller_id) for controller_id in (1, 9, 9)] == [
                (INVALID_REQUEST, "Controller cannot unregister itself while it is active."),
                (wire.NONE, ""),
                (CONTROLLER_ID_NOT_REGISTERED, "Controller ID 9 is not currently registered."),
            ]
            eventually(lambda: controllers(controller), [1])


@pytest.mark.parametrize(
    ("formatter", "kinds", "is_dynamic"),
    [
        both_tiers("kafka", ["ottla", "kafka", "ottla"], False, id="formatted-by-kafka"),
        full_tier("kafka", ["kafka", "ottla", "kafka"], True, id="started-by-kafka"),
        full_tier("ottla", ["kafka", "ottla"], True, id="formatted-by-ottla"),
    ],
)
def test_directory_at_4_4_is_handed_over(formatter, kinds, is_dynamic, work_dir):
    """Each broker finds the levels, ACLs and registrations of its predecessor, and changes the last two."""
    with new_cluster(work_dir, formatter, "4.4", is_dynamic=is_dynamic) as nodes:
        node, hosts, registered = nodes.nodes[1], [], [1]
        node.format()

        def stored_hosts():
            return [entry[1] for found in acls.send(node.address, *acls.describe())[2] for entry in found[3]]

        for number, node.kind in enumerate(kinds, 10):
            node.start()
            assert levels(node.address) == (33, 2)
            eventually(stored_hosts, hosts)
            eventually(lambda: controllers(node.controller_address), registered)
            hosts.append(f"{number}.0.0.0/8")
            assert create_acl(node.address, hosts[-1])[0] == wire.NONE
            register(node.controller_address, number)
            for previous in registered[1:]:
                assert unregister(node.address, previous)[0] == wire.NONE
            registered[1:] = [number]
            node.stop()


@pytest.mark.full
def test_joining_controller_gets_levels_that_kafka_formatted(work_dir):
    """The first snapshot is never replicated, so the first leader must write its records to the log."""
    with new_cluster(work_dir, "kafka", "4.4", size=2, is_dynamic=True) as nodes:
        nodes.nodes[2].release = "4.3"
        for node in nodes.nodes.values():
            node.format()
            node.kind = "ottla"
        nodes.start()
        assert [levels(node.address) for node in nodes.brokers] == [(33, 2)] * 2


def ottla_cluster(address, *arguments):
    line = [paths.ottla_binary(), "cluster", "--bootstrap-server", address, *arguments]
    return subprocess.run(line, capture_output=True, text=True, timeout=2 * TIMEOUT_S)


@pytest.mark.compat
@pytest.mark.full
@pytest.mark.ottla_only
def test_release_version_on_existing_cluster_names_the_upgrade_command(work_dir):
    node = broker.Broker("ottla", work_dir, broker.free_port())

    def warnings():
        with open(os.path.join(work_dir, "stderr.log")) as log:
            return [line for line in log if "--release-version has no effect" in line]

    try:
        node.start().stop()
        node.release = "4.4"
        node.start()
        assert levels(node.address) == (30, 1)
        eventually(lambda: len(warnings()), 1)
        assert "`ottla cluster upgrade --release-version 4.4-IV2`" in warnings()[0]
        assert ottla_cluster(node.address, "upgrade", "--release-version", "4.4-IV2").stdout.splitlines() == [
            "upgraded metadata.version from 4.3-IV0 to 4.4-IV2",
            "upgraded share.version from 1 to 2",
        ]
        eventually(lambda: levels(node.address), (33, 2))
        shown = json.loads(ottla_cluster(node.address, "features", "--json").stdout)
        assert {"name": SHARE, "level": 2, "min_level": 0, "max_level": 2} in shown
        assert "newer than 4.3-IV0" in ottla_cluster(node.address, "upgrade", "-r", "4.3").stderr

        register(f"127.0.0.1:{node.port + 1}", 9)
        assert ottla_cluster(node.address, "remove", "9").stdout.startswith("node 9 is removed")
        assert unregister(node.address, 9)[0] == CONTROLLER_ID_NOT_REGISTERED
        node.stop()
        node.start().stop()
        assert len(warnings()) == 1
    finally:
        node.kill()
