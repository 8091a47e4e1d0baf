"""The commands that prepare a change of access or of a topic, on a node that was started with `--secure`."""

import json
import os
import shlex
import subprocess

import pytest

from ottla_compat.lib import broker, clients, cluster, javatools, paths

pytestmark = pytest.mark.compat

PASSWORD = 'a "b" \\c=d;#é'
LIST_TOPICS = """
import sys
from confluent_kafka import Producer
configs = dict(line.split("=", 1) for line in sys.stdin.read().splitlines())
print(*Producer(configs).list_topics(timeout=30).topics)
"""


class Node(broker.Broker):
    def _ottla_command(self):
        command = [
            paths.ottla_binary(),
            "serve",
            "--secure",
            "--data-dir",
            self.data,
            "--listen",
            self.address,
        ]
        configs = {**broker.MANY_SHARDS, **broker.ANY_DISK}
        return command + [f"--set={key}={value}" for key, value in configs.items()], dict(os.environ)

    def _wait_ready(self, _deadline):
        assert cluster.wait(lambda: self.call("topic list").returncode == 0) is not None, self.output()

    def call(self, line, login="data/client.properties", text=""):
        command = [paths.ottla_binary(), *shlex.split(line), "--command-config", login]
        return subprocess.run(
            command, input=text, capture_output=True, text=True, cwd=self.directory, timeout=60
        )

    def run(self, line, **options):
        result = self.call(line, **options)
        assert result.returncode == 0, result.stderr
        return result


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    """A node on which `shop` has the rights of a producer to `orders`, and has written one record."""
    # The node also listens on the two ports after its own.
    port = broker.free_port()
    while (following := broker.free_port()) != port + 2:
        port = following

    directory = tmp_path_factory.mktemp("access")
    (directory / "password").write_text(PASSWORD, encoding="utf-8")
    with Node("ottla", directory, port) as node:
        node.run("topic create orders")
        node.run("user create shop --password-file password")
        node.run("acl add shop --producer --topic orders")
        (directory / "shop.properties").write_text(
            node.run("user config shop --password-file password").stdout
        )
        node.run("produce orders", login="shop.properties", text="apples\n")
        yield node
    node.remove()


def test_java_logs_in_with_the_printed_configuration(node):
    login = os.path.join(node.directory, "shop.properties")
    arguments = ["--bootstrap-server", node.address, "--command-config", login, "--list"]
    result = javatools.run_in_own_jvm("org.apache.kafka.tools.TopicCommand", *arguments)
    assert result["stdout"].split() == ["orders"], result


def test_librdkafka_logs_in_with_the_printed_configuration(node):
    printed = node.run(
        "user config shop --for librdkafka --password-file password --tls-ca data/ottla-ca.pem"
    )
    topics = subprocess.check_output([clients.python(), "-c", LIST_TOPICS], input=printed.stdout, text=True)
    assert topics.split() == ["orders"]


def test_acl_of_a_misspelled_user_gets_a_note(node):
    assert "Did you mean `shop`?" in node.run("acl add shpo --producer --topic orders --dry-run").stderr
    assert "note:" not in node.run("acl add shop --producer --topic orders --dry-run").stderr


def test_dry_runs_show_their_effects(node):
    altered = node.run("topic alter orders --set retention.ms=7 --partitions 9 --dry-run").stdout
    assert altered.splitlines()[1:] == ["  retention.ms: 604800000 (7 d) -> 7 ms", "  partitions: 1 -> 9"]

    deleted = node.run("topic delete orders --dry-run").stdout
    assert "orders has 74 B in 1 partition" in deleted
    assert "User:shop" in deleted


def test_suggestion_has_only_the_right_that_was_used(node):
    commands = json.loads(node.run("acl suggest --json").stdout)["commands"]
    assert commands == ["ottla acl add User:shop --operation write --topic orders"]


def test_unused_acls_are_listed_only_for_a_counted_period(node):
    line = "acl list --unused 5s --json"
    assert cluster.wait(lambda: node.call(line).returncode == 0) is not None
    node.run("produce orders", login="shop.properties", text="plums\n")

    assert [acl["operation"] for acl in json.loads(node.run(line).stdout)] == ["CREATE"]
    assert "it is unknown which ACLs are unused" in node.call("acl list --unused 30d").stderr
