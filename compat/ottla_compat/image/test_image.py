"""The image's entry point, its users, its defaults, and its stand-ins for Kafka's tools."""

import os
import re
import signal

import pytest

from ottla_compat.image import client
from ottla_compat.image.containers import wait
from ottla_compat.lib import broker, netns

pytestmark = [pytest.mark.full, pytest.mark.ottla_only]

PORTS = {9092: 9092}
BOOTSTRAP = "localhost:9092"
DEFAULT_CLUSTER_ID = "5L6g3nShT-eMCtK--X86sw"
CONFIGS = {
    "process.roles": "broker,controller",
    "node.id": "1",
    "controller.quorum.voters": "1@localhost:9093",
    "controller.listener.names": "CONTROLLER",
    "listeners": "PLAINTEXT://:9092,CONTROLLER://:9093",
    "advertised.listeners": "PLAINTEXT://localhost:9092",
}


def variables(prefix="KAFKA_"):
    return {prefix + key.upper().replace(".", "_"): value for key, value in CONFIGS.items()}


def cluster_id(container):
    return client.output(container.exec("kafka-cluster", "cluster-id", "-b", BOOTSTRAP)).split()[2]


@pytest.mark.parametrize("user", [None, "1001", "1000690000:0"])
@pytest.mark.compat
def test_image_without_options_serves_the_host_and_stops_cleanly(host, user):
    container = host.create("ottla", PORTS, user=user).start().wait_until_healthy()
    client.assert_serves(BOOTSTRAP)
    assert client.output(container.exec("id", "-u")).strip() == (user or "1000").split(":")[0]
    # This needs a schema worker.
    register = "echo '{}' | ottla schema register a-value - --type json"
    assert "registered" in client.output(container.exec("sh", "-c", register))
    assert container.stop() == 0
    assert "node stopped" in container.logs()


def test_arguments_select_a_command_of_ottla_or_another_program(host):
    host.create("ottla", environment={"OTTLA_ADVERTISE": "ottla"}).start().wait_until_healthy()
    assert host.run("topic", "create", "orders", "-b", "ottla:9092")[0] == 0
    assert "orders" in host.run("ottla", "topic", "list", "-b", "ottla:9092")[1]
    assert host.run("--version") == (0, client.ottla("--version"))
    assert host.run("sh", "-c", "test -s /etc/ssl/certs/ca-certificates.crt && exit 7") == (7, "")
    assert "Apache License" in host.run("cat", "/usr/local/share/doc/ottla/LICENSE")[1]
    assert "rustls" in host.run("head", "-n500", "/usr/local/share/doc/ottla/THIRD-PARTY-LICENSES")[1]
    code, output = host.run("topc")
    assert (code, "topic" in output) == (2, True)


def test_sigterm_ends_a_node_that_waits_for_its_seeds(host):
    container = host.create("ottla", command=["serve", "--join=ottla:9092,10.5.0.1:1"]).start()
    assert container.wait_for_log("waiting for the cluster").stop() in (0, 128 + signal.SIGTERM)


def test_health_checks_and_topic_setup_of_compose_files_work(host):
    container = host.create("kafka", environment=variables()).start().wait_until_healthy()
    server = f"--bootstrap-server {BOOTSTRAP}"
    create = f"kafka-topics {server} --create --if-not-exists --topic orders --partitions 2"
    for line, expected in {
        f"kafka-topics.sh --list {server}": "",
        f"{create} --replication-factor 1 --config retention.ms=1000 && {create}": "",
        f"/opt/kafka/bin/kafka-topics.sh {server} --list | grep -x orders": "orders",
        f"/kafka/bin/kafka-topics.sh {server} --list": "orders",
        f"/opt/bitnami/kafka/bin/kafka-topics.sh {server} --topic orders --describe": "retention.ms",
        f"kafka-broker-api-versions --bootstrap-server={BOOTSTRAP}": "Produce(0)",
        f"cub kafka-ready -b {BOOTSTRAP} 1 20": "",
        f"kafka-get-offsets.sh {server} --topic orders": "orders:1:0",
        f"kafka-metadata-quorum.sh {server} describe --status": "1",
        f"kafka-cluster cluster-id {server}": f"Cluster ID: {DEFAULT_CLUSTER_ID}\n",
        "nc -z localhost 9092": "",
        "</dev/tcp/localhost/9092": "",
    }.items():
        assert expected in client.output(container.exec("sh", "-c", line)), line
    done = container.exec("zookeeper-server-start", "zookeeper.properties")
    assert (done.returncode, "KRaft" in done.stderr) == (2, True)


@pytest.mark.compat
def test_quick_start_of_kafka_prints_what_it_prints_with_kafka(host):
    environment = {"KAFKA_CREATE_TOPICS": "declared:2:1:compact"}
    container = host.create("kafka", environment=environment).start().wait_until_healthy()

    def run(line, input=""):
        line = f"cd /opt/kafka; bin/{line} --topic quickstart-events --bootstrap-server {BOOTSTRAP}"
        return client.output(container.exec("sh", "-c", line, input=input))

    events = "This is my first event\nThis is my second event\n"
    assert run("kafka-topics.sh --create") == "Created topic quickstart-events.\n"
    assert re.fullmatch(
        r"Topic: quickstart-events\tTopicId: [\w-]{22}\tPartitionCount: 1\tReplicationFactor: 1"
        r"\tConfigs: \S*\n"
        r"\tTopic: quickstart-events\tPartition: 0\tLeader: 1\tReplicas: 1\tIsr: 1\tElr: \tLastKnownElr: \n",
        run("kafka-topics.sh --describe"),
    )
    assert run("kafka-console-producer.sh", events) == ""
    assert run("kafka-console-consumer.sh --from-beginning --max-messages 2") == events
    declared = container.exec("kafka-topics", "-b", BOOTSTRAP, "--describe", "--topic", "declared")
    assert re.search("PartitionCount: 2.*cleanup.policy=compact", client.output(declared))


@pytest.mark.parametrize(
    "line",
    [
        "echo num.partitions=3 >/opt/bitnami/kafka/config/server.properties && /entrypoint.sh /run.sh",
        "cd /opt/bitnami/scripts/kafka && ./setup.sh && exec ./entrypoint.sh ./run.sh",
        "kafka-server-start.sh /dev/null --override num.partitions=3",
        "for _ in 1 2; do kafka-storage format --ignore-formatted -t $(kafka-storage random-uuid)"
        " -c /dev/null || exit; done; /etc/confluent/docker/run",
    ],
    ids=["bitnami-links", "bitnami-scripts", "override", "format-twice"],
)
def test_start_command_of_another_image_works(host, line):
    host.create(
        "kafka", PORTS, environment=variables(), command=["sh", "-c", line]
    ).start().wait_until_healthy()


def test_health_checks_of_compose_files_fail_without_a_broker(host):
    lines = ["kafka-topics --list", "kafka-broker-api-versions", "kafka-cluster cluster-id"]
    options = ["-b", BOOTSTRAP, "--command-property", "default.api.timeout.ms=1000"]
    checks = [host.create(f"check-{i}", command=[*it.split(), *options]) for i, it in enumerate(lines)]
    for check in [it.start() for it in checks]:
        wait("the check ends", lambda: check.process.poll() is not None)
        assert (check.process.returncode, BOOTSTRAP in check.logs()) == (1, True)


# The mount point of the volume, the data directory in it, the owner, and the prefix of the variables.
VOLUMES = {
    "confluent": ("/var/lib/kafka/data", "", 1000, "KAFKA_"),
    "apache-3": ("/tmp/kraft-combined-logs", "", 1000, "KAFKA_"),
    "apache-4": ("/tmp/kafka-logs", "", 1000, "KAFKA_"),
    "bitnami": ("/bitnami", "kafka/data", 1001, "KAFKA_CFG_"),
}


@pytest.fixture(scope="module")
def kafka_data(tmp_path_factory):
    """A log directory of Apache Kafka with one record. Its cluster id is not the image's default."""
    node = broker.Broker("kafka", tmp_path_factory.mktemp("kafka"), broker.free_port()).start()
    try:
        client.write(node.address)
    finally:
        node.stop()
    return node.data


def volume_with(host, data, name, directory, owner):
    volume = host.volume(name)
    netns.run("mkdir", "-p", os.path.join(volume, directory))
    netns.run("cp", "-r", f"{data}/.", os.path.join(volume, directory))
    netns.run("chown", "-R", f"{owner}:0", volume)
    return volume


@pytest.mark.parametrize("kind", VOLUMES)
def test_volume_of_a_kafka_image_is_taken_over(kafka_data, host, kind):
    point, directory, owner, prefix = VOLUMES[kind]
    mounts = {point: volume_with(host, kafka_data, "old", directory, owner)}
    container = host.create("kafka", PORTS, environment=variables(prefix), mounts=mounts, user=str(owner))
    assert cluster_id(container.start().wait_until_healthy()) == broker.CLUSTER_ID
    client.assert_readable(BOOTSTRAP)


@pytest.mark.parametrize("kind", VOLUMES)
def test_new_volume_receives_the_data(host, kind):
    point, directory, _, prefix = VOLUMES[kind]
    mounts = {point: host.volume("new")}
    host.create("kafka", environment=variables(prefix), mounts=mounts).start().wait_until_healthy()
    assert os.path.exists(os.path.join(host.volume("new"), directory, "meta.properties"))


def test_volume_of_another_user_is_rejected_with_the_remedy(kafka_data, host):
    volume = volume_with(host, kafka_data, "old", "kafka/data", 1001)
    # As in Bitnami's image, root owns the directory, and group 0 may write to it.
    netns.run("chown", "0", f"{volume}/kafka/data")
    netns.run("chmod", "775", f"{volume}/kafka/data")
    code, output = host.run(environment=variables("KAFKA_CFG_"), mounts={"/bitnami": volume})
    assert (code, 'user: "1001"' in output) == (1, True)


def test_two_volumes_with_data_are_rejected_unless_one_is_selected(kafka_data, host):
    points = ["/var/lib/kafka/data", "/tmp/kafka-logs"]
    mounts = {point: volume_with(host, kafka_data, i, "", 1000) for i, point in enumerate(points)}
    code, output = host.run(environment=variables(), mounts=mounts)
    assert (code, [point in output for point in points]) == (1, [True, True])
    selected = variables() | {"KAFKA_LOG_DIRS": points[1]}
    host.create("kafka", environment=selected, mounts=mounts).start().wait_until_healthy()


@pytest.mark.parametrize("directory", ["/mnt/shared/config", "/bitnami/kafka/config"])
def test_mounted_file_is_read_and_variables_override_it(host, directory):
    configs = CONFIGS | {"num.partitions": "4", "advertised.listeners": "PLAINTEXT://wrong:1"}
    os.mkdir(host.volume("config"))
    with open(os.path.join(host.volume("config"), "server.properties"), "w") as file:
        file.writelines(f"{key}={value}\n" for key, value in configs.items())
    environment = {"KAFKA_ADVERTISED_LISTENERS": CONFIGS["advertised.listeners"]}
    container = host.create(
        "kafka", PORTS, environment=environment, mounts={directory: host.volume("config")}
    )
    container.start().wait_until_healthy()
    client.write(BOOTSTRAP)
    assert '"partitions":4' in client.ottla("topic", "list", "--json", "-b", BOOTSTRAP)
