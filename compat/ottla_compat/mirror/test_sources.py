"""Ottla mirrors Apache Kafka, is promoted, and hands its directories to Apache Kafka.

orders     has committed and aborted transactions, and a group that moves in the middle of it
balances   is compacted
first      has one record each of the source's first producers, whose ids the first ones of Ottla get too
drafts     has an open transaction, so it needs `--force`
"""

import contextlib
import json
import os
import struct
import subprocess

import pytest

from ottla_compat.lib import (
    broker,
    clients,
    cluster,
    javatools,
    paths,
    pki,
    wire,
    zookeeper,
    zookeeper_cluster,
)

HERE = os.path.dirname(os.path.abspath(__file__))
PASSWORD = "mirror-secret-1414"
SCRAM = "org.apache.kafka.common.security.scram.ScramLoginModule"
FIRST_PRODUCERS = 3
SOURCE_CONFIGS = {
    "offsets.topic.num.partitions": "2",
    "transaction.state.log.num.partitions": "2",
    "group.initial.rebalance.delay.ms": "0",
    "log.cleaner.backoff.ms": "200",
}
COMPACTED = "-c cleanup.policy=compact -c segment.ms=1 -c min.cleanable.dirty.ratio=0.01"


def write_properties(path, values):
    with open(path, "w") as file:
        file.writelines(f"{name}={value}\n" for name, value in values.items())
    return path


class Side:
    """A cluster, as its clients see it."""

    def __init__(self, java, path, properties):
        self.java, self.path = java, write_properties(path, properties)

    def client(self, command, *arguments):
        """Runs a command of `MirrorClient.java`. Returns the records that it prints."""
        print(command, self.path, *arguments, file=self.java.stdin, flush=True)
        line = self.java.stdout.readline()
        assert line, f"the Java client has ended in `{command}`"
        return [tuple(map(int, record.split(":"))) for record in line.split()]

    def ottla(self, line, code=0):
        command = [paths.ottla_binary(), *line.split(), "--command-config", self.path]
        done = subprocess.run(command, capture_output=True, text=True, timeout=120, stdin=subprocess.DEVNULL)
        assert done.returncode == code, f"{line}: {done.stdout}{done.stderr}"
        return done.stdout + done.stderr


@pytest.fixture
def java():
    source, libs = os.path.join(HERE, "MirrorClient.java"), paths.kafka_libs()
    classes = clients.once(
        "mirror-client",
        [source],
        lambda directory: clients.javac(f"{libs}/*", directory, source),
    )
    line = javatools.jvm()
    line[line.index("-cp") + 1] += f":{classes}"
    process = subprocess.Popen(
        [*line, "MirrorClient"], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
    )
    yield process
    process.kill()


@contextlib.contextmanager
def zookeeper_source(directory, version):
    """Yields the broker, and the client configs of its administrator and of the mirror."""
    with (
        zookeeper.Server(os.path.join(directory, "zookeeper")) as server,
        zookeeper_cluster.Cluster(directory, server.chroot(), version, configs=SOURCE_CONFIGS) as members,
    ):
        properties = {"bootstrap.servers": members.start_as("kafka").addresses}
        yield members.node, properties, properties


@contextlib.contextmanager
def secured_source(directory, _):
    """The same, with TLS and SCRAM. The mirror's user has only the rights that the guide lists."""
    port = broker.free_port()
    configs = broker.COMMON | SOURCE_CONFIGS
    configs |= {
        "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,SECURE:SASL_SSL",
        "sasl.enabled.mechanisms": "SCRAM-SHA-512",
        "listener.name.secure.scram-sha-512.sasl.jaas.config": f"{SCRAM} required;",
        "ssl.keystore.type": "PEM",
        "ssl.keystore.location": pki.path("node.pem"),
        "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        "super.users": "User:ANONYMOUS",
    }
    with cluster.Cluster(directory, [("kafka", cluster.BOTH_ROLES)], configs) as members:
        node = members.nodes[1]
        node.more_listeners = [f"SECURE://127.0.0.1:{port}"]
        node.format_options = ["--add-scram", f"SCRAM-SHA-512=[name=mirror,password={PASSWORD}]"]
        members.start()
        mirror = {
            "bootstrap.servers": f"127.0.0.1:{port}",
            "security.protocol": "SASL_SSL",
            "sasl.mechanism": "SCRAM-SHA-512",
            "sasl.jaas.config": f'{SCRAM} required username="mirror" password="{PASSWORD}";',
            "ssl.truststore.type": "PEM",
            "ssl.truststore.location": pki.path("ca.crt"),
        }
        yield node, {"bootstrap.servers": node.address}, mirror


def producer_ids(nodes, topic):
    """Returns the producer id of each batch of partition 0 that is no control batch."""
    ids = []
    for node in nodes:
        with wire.Connection(node.address) as connection:
            offset = 0
            while records := wire.fetch(connection, topic, 0, offset, wait_ms=0)[2]:
                offset, attributes, delta, producer_id = struct.unpack_from(">q13xhi16xq", records)
                ids += [] if attributes & 0x20 else [producer_id]
                offset += delta + 1
    return ids


def values(records):
    return sorted(value for *_, value in records)


def fill(source):
    for topic in ["first", "drafts", "orders --partitions 3", f"balances --partitions 1 {COMPACTED}"]:
        source.ottla(f"topic create {topic} --replication-factor 1")
    for number in range(FIRST_PRODUCERS):
        source.client("produce", "first", number, number + 1, 1)
    source.client("produce", "orders", 0, 300, 300)
    source.client("abort", "orders", 10_000, 10_100)
    source.client("commit", "orders", 300, 400)
    source.client("commit", "drafts", 0, 5)
    source.client("produce", "balances", 0, 500, 10)
    source.client("produce", "balances", 500, 510, 10)


@pytest.mark.parametrize(
    ("open_source", "version", "node_count"),
    [
        pytest.param(secured_source, "4.3", 1, id="4.3-scram-tls", marks=pytest.mark.compat),
        pytest.param(zookeeper_source, "2.8.2", 3, id="2.8", marks=pytest.mark.full),
        pytest.param(zookeeper_source, "2.4.1", 1, id="2.4", marks=pytest.mark.full),
    ],
)
@pytest.mark.ottla_only
def test_move_from_kafka(checks, work_dir, java, open_source, version, node_count):
    configs = SOURCE_CONFIGS | (broker.COMMON if node_count == 1 else {"min.insync.replicas": "2"})
    configs |= {"ottla.mirror.config.dir": work_dir}
    nodes = [("ottla", cluster.BOTH_ROLES)] * node_count
    with (
        open_source(os.path.join(work_dir, "source"), version) as (kafka, as_admin, as_mirror),
        cluster.Cluster(os.path.join(work_dir, "copy"), nodes, configs) as members,
    ):
        write_properties(os.path.join(work_dir, "prod.properties"), as_mirror)
        source = Side(java, os.path.join(work_dir, "source.client"), as_admin)
        copy = Side(java, os.path.join(work_dir, "copy.client"), {"bootstrap.servers": members.addresses})
        members.start()
        fill(source)
        if as_mirror is not as_admin:
            checks.expect(
                "`check` finds missing rights", "no topic matches" in copy.ottla("mirror check prod", 1)
            )
            source.ottla("acl add mirror --topic * --operation read --operation describe-configs")
            source.ottla("acl add mirror --group * --operation describe")
            source.ottla("acl add mirror --cluster --operation describe-configs")
            refusal = copy.ottla("mirror start prod --topic .*", 1)
            checks.expect("open copies of a secured source need a flag", "--acls=false" in refusal, refusal)
        is_compacted = cluster.wait(
            lambda: len(source.ottla("consume balances --from beginning").split()) < 100
        )
        checks.expect("the source is compacted", is_compacted)
        checks.expect("`check` lists the topics", "4 topics" in copy.ottla("mirror check prod"))
        copy.ottla(f"mirror start prod --topic .* --acls=false --replication-factor {node_count}")
        copy.ottla("mirror status prod --wait 60s")

        kafka.stop()
        if node_count > 1:
            members.nodes[1].kill()
        kafka.start()
        if node_count > 1:
            members.nodes[1].start()
        source.client("commit", "orders", 400, 500)
        source.client("abort", "orders", 10_100, 10_200)
        source.client("produce", "balances", 510, 900, 10)
        source.client("open", "drafts", 5, 10)
        consumed = source.client("consume", "orders", "billing", 230)
        orders = sorted(source.client("consume", "orders", "audit", -1))
        copy.ottla("mirror status prod --wait 60s")
        verified = json.loads(copy.ottla("mirror verify prod --json"))
        checks.expect(
            "`verify` compares every partition",
            [it["result"]["equal_count"] > 0 for it in verified] == [True] * 6,
            verified,
        )
        checks.expect(
            "the offsets are the same", sorted(copy.client("consume", "orders", "trial", -1)) == orders
        )
        latest = {value % 10: value for *_, value in copy.client("consume", "balances", "trial", -1)}
        checks.expect("each key has its last value", sorted(latest.values()) == list(range(890, 900)), latest)

        refusal = copy.ottla("mirror promote prod --yes --wait 1s --quiet-time 1s", 1)
        checks.expect(
            "an open transaction holds up the promotion", "transactions are open" in refusal, refusal
        )
        copy.ottla("mirror promote prod --topic drafts --force --yes")
        copy.ottla("mirror promote prod --yes --quiet-time 1s")
        for number in range(FIRST_PRODUCERS, 2 * FIRST_PRODUCERS):
            copy.client("produce", "first", number, number + 1, 1)
        ids = producer_ids(members.brokers, "first")
        checks.expect(
            "producer ids collide", bool(set(ids[:FIRST_PRODUCERS]) & set(ids[FIRST_PRODUCERS:])), ids
        )
        copy.client("commit", "orders", 500, 600)
        copy.client("commit", "drafts", 10, 15)
        consumed += copy.client("consume", "orders", "billing", -1)
        checks.expect("the group continues without a gap or a repeat", values(consumed) == list(range(600)))

        def check_records(kind):
            for topic, expected in [
                ("first", range(2 * FIRST_PRODUCERS)),
                ("orders", range(600)),
                ("drafts", [*range(5), *range(10, 15)]),
            ]:
                found = values(copy.client("consume", topic, f"{kind[0]}-{topic}", -1))
                checks.expect(f"{kind} has every record of {topic} once", found == list(expected), found)

        check_records("Ottla")
        kafka.kill()
        members.close()
        files = [os.path.join(top, name) for top, _, names in os.walk(members.directory) for name in names]
        found = subprocess.run(["grep", "-l", PASSWORD, *files], capture_output=True, text=True).stdout
        checks.expect_no_problem("no log or record has the password", found)
        for node in members.nodes.values():
            node.kind = "kafka"
        members.start()
        check_records("Apache Kafka")
