"""Runs the cases of `lib/environments.py` as processes. The `image` suite runs them in containers."""

import os
import re
import subprocess
import time

import pytest

from ottla_compat.lib import broker, environments, paths

pytestmark = [pytest.mark.compat, pytest.mark.ottla_only]


class Processes:
    """A launcher that moves the host names, ports and paths of the containers to this machine."""

    def __init__(self, directory):
        self.directory, self.ports, self.processes = directory, {}, {}

    def start(self, nodes):
        for node in nodes:
            root = os.path.join(self.directory, node.name)
            os.mkdir(root)
            for path, contents in node.contents().items():
                os.makedirs(os.path.dirname(root + path), exist_ok=True)
                with open(root + path, "wb") as file:
                    file.write(contents)
            environment = {name: self._moved(name, it, root) for name, it in node.environment.items()}
            environment |= {
                "KAFKA_LOG_DIRS": f"{root}/data",
                "KAFKA_OTTLA_SHARD_COUNT": broker.MANY_SHARDS["ottla.shard.count"],
                "OTTLA_HTTP_LISTEN": "",
            }
            if any(path.startswith(environments.BITNAMI_CONFIG) for path in node.files):
                environment["KAFKA_MOUNTED_CONF_DIR"] = root + environments.BITNAMI_CONFIG
            command = [paths.ottla_binary(), "config", "check"]
            check = subprocess.run(command, env=environment, capture_output=True, text=True)
            assert (check.returncode, check.stderr) == (0, "")
            assert "-secret" not in check.stdout and "PRIVATE KEY" not in check.stdout
            with open(f"{root}/output", "w") as output:
                process = subprocess.Popen(command[:1], env=environment, stdout=output, stderr=output)
            self.processes[node.name] = process
        deadline = time.monotonic() + environments.TIMEOUT_S
        for name, process in self.processes.items():
            while not re.search("^ready ", self.output(name), re.MULTILINE):
                assert process.poll() is None, f"{name} has exited"
                assert time.monotonic() < deadline, f"{name} is not ready"
                time.sleep(0.05)

    def address(self, port):
        return f"localhost:{self._port(port)}"

    def output(self, name):
        with open(os.path.join(self.directory, name, "output")) as file:
            return file.read()

    def _port(self, port):
        if port not in self.ports:
            self.ports[port] = broker.free_port()
        return self.ports[port]

    def _moved(self, name, value, root):
        if name.endswith(("_FILENAME", "_CREDENTIALS")):
            value = f"{environments.SECRETS}/{value}"
        for directory in (environments.SECRETS, environments.BITNAMI_CONFIG):
            value = value.replace(directory, root + directory)
        value = re.sub(r"\b(kafka|controller)-\d:", "localhost:", value)
        return re.sub(r":(\d{5})\b", lambda match: f":{self._port(int(match[1]))}", value)


@pytest.fixture
def launcher(work_dir):
    launcher = Processes(work_dir)
    yield launcher
    for name, process in launcher.processes.items():
        process.kill()
        process.wait()
        print(f"--- output of {name}\n{launcher.output(name)}")


@pytest.mark.parametrize("name", environments.CASES)
def test_variables_alone_start_cluster_that_serves_client(name, launcher):
    environments.verify(environments.CASES[name], launcher)
    for node in launcher.processes:
        assert "no effect" not in launcher.output(node) and "-secret" not in launcher.output(node)
