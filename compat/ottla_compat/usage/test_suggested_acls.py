"""The Streams and Connect examples run with only the ACLs of `ottla acl suggest`.

The examples have no options for a login. So each connects through a proxy that presents a user's certificate.
"""

import asyncio
import contextlib
import glob
import json
import os
import shlex
import shutil
import subprocess
import threading

import pytest

from ottla_compat.lib import acls, broker, clients, paths, pki

AUTHORIZER = {"authorizer.class.name": acls.STANDARD_AUTHORIZER, "super.users": "User:ANONYMOUS"}


class Node(broker.Broker):
    """A node with a plaintext listener for the operator, and one with TLS that advertises the proxy."""

    def __init__(self, directory, configs):
        super().__init__("ottla", directory, broker.free_port(), configs)
        self.tls_port = broker.free_port()
        self.proxy_port = self.tls_port + 1

        controller = f"127.0.0.1:{self.port + 1}"
        self.configs |= {
            "process.roles": "broker,controller",
            "node.id": 1,
            "log.dirs": self.data,
            "controller.quorum.voters": f"1@{controller}",
            "controller.listener.names": "CONTROLLER",
            "listeners": f"PLAINTEXT://{self.address},SSL://127.0.0.1:{self.tls_port},CONTROLLER://{controller}",
            "advertised.listeners": f"PLAINTEXT://{self.address},SSL://127.0.0.1:{self.proxy_port}",
            "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,SSL:SSL,CONTROLLER:PLAINTEXT",
            "ssl.keystore.type": "PEM",
            "ssl.keystore.location": pki.path("node.pem"),
            "ssl.truststore.type": "PEM",
            "ssl.truststore.location": pki.path("ca.crt"),
            "ssl.client.auth": "required",
        }

    def _ottla_command(self):
        configs = {**broker.MANY_SHARDS, **broker.ANY_DISK, **self.configs}
        options = [f"--set={key}={value}" for key, value in configs.items()]
        return [paths.ottla_binary(), "serve", *options], dict(os.environ)

    def run(self, *arguments):
        command = [paths.ottla_binary(), *arguments, "-b", self.address]
        return subprocess.run(command, check=True, stdout=subprocess.PIPE, text=True, timeout=60).stdout


@contextlib.contextmanager
def proxy(node, user):
    """Forwards plaintext connections to the TLS listener of `node`, with the certificate of `user`."""
    context = pki.client_context(user)

    async def copy(reader, writer):
        with contextlib.closing(writer), contextlib.suppress(OSError):
            while data := await reader.read(65536):
                writer.write(data)
                await writer.drain()

    async def forward(client_reader, client_writer):
        reader, writer = await asyncio.open_connection("127.0.0.1", node.tls_port, ssl=context)
        await asyncio.gather(copy(client_reader, writer), copy(reader, client_writer))

    async def serve():
        with contextlib.closing(await asyncio.start_server(forward, "127.0.0.1", node.proxy_port)):
            await asyncio.to_thread(stop.wait)

    stop = threading.Event()
    thread = threading.Thread(target=asyncio.run, args=[serve()])
    thread.start()
    try:
        yield f"127.0.0.1:{node.proxy_port}"
    finally:
        stop.set()
        thread.join()


def build(example):
    """Returns the jar of an example."""
    source = os.path.join(paths.ROOT, "examples", example)
    patterns = ("pom.xml", "config/*", "src/**/*.*")
    files = sorted(path for pattern in patterns for path in glob.glob(f"{source}/{pattern}", recursive=True))

    def package(directory):
        shutil.copytree(source, directory, dirs_exist_ok=True, ignore=shutil.ignore_patterns("target"))
        clients.run(paths.need("mvn"), "--quiet", "--batch-mode", "package", cwd=directory)

    return os.path.join(clients.once(f"{example}-jar", files, package), "target", f"{example}.jar")


def run_example(jar, node, user):
    """Runs an example, which checks its own result."""
    with proxy(node, user) as address:
        command = [paths.java(), "-Ddemo.suffix=test", "-jar", jar, "--bootstrap-server", address]
        subprocess.run(command, check=True, cwd=node.directory, timeout=600)


@pytest.mark.full
@pytest.mark.parametrize(
    ("example", "user", "arguments", "prefixes"),
    [
        # The second run has another process id in its transactional ids.
        ("stream-processing", "alice", [], {("TRANSACTIONAL_ID", "payment-join-test-")}),
        # Each run has a topic and a group with random names.
        ("log-aggregation", "mallory", ["--prefix", "logs-"], {("TOPIC", "logs-"), ("GROUP", "logs-")}),
    ],
    ids=["streams", "connect"],
)
def test_example_runs_with_only_the_suggested_acls(work_dir, example, user, arguments, prefixes):
    jar = build(example)
    with Node(os.path.join(work_dir, "open"), {}) as node:
        run_example(jar, node, user)
        script = node.run("acl", "suggest", *arguments)
    print(script)

    with Node(os.path.join(work_dir, "secured"), AUTHORIZER) as node:
        for line in script.splitlines():
            if not line.startswith("#"):
                node.run(*shlex.split(line)[1:])
        granted = json.loads(node.run("acl", "list", "--json"))

        run_example(jar, node, user)
    assert [line for line in node.output().splitlines() if "operation denied" in line] == []

    prefixed = [acl for acl in granted if acl["pattern_type"] == "PREFIXED"]
    on_cluster = {acl["operation"] for acl in granted if acl["resource_type"] == "CLUSTER"}
    assert {acl["principal"] for acl in granted} == {f"User:CN={user}"}
    assert {(acl["resource_type"], acl["resource_name"]) for acl in prefixed} == prefixes
    assert on_cluster <= {"DESCRIBE", "DESCRIBE_CONFIGS"}
