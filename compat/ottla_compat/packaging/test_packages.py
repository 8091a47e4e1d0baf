"""The wheel and the npm package of `cargo xtask dist`, each installed into an empty directory."""

import contextlib
import json
import os
import pathlib
import re
import signal
import subprocess
import sys
from dataclasses import dataclass

import pytest

from ottla_compat.lib import cluster, paths

pytestmark = [pytest.mark.full, pytest.mark.ottla_only]

ROOT = pathlib.Path(paths.ROOT)

# Programs that start a broker with the options in their argument, which are JSON, and print its address.
# After a line of input, they stop the broker and print its log. At the end of the input, they exit without
# stopping it.
PYTHON_DRIVER = """
import json, sys, ottla
broker = ottla.Broker(**json.loads(sys.argv[1]))
print(broker.bootstrap_servers, flush=True)
if sys.stdin.readline():
    broker.stop()
    broker.stop()
    print(broker.log())
"""
NODE_DRIVER = """
require("ottla").startBroker(JSON.parse(process.argv[1])).then((broker) => {
  console.log(broker.bootstrapServers);
  process.stdin.once("data", async () => {
    await broker.stop();
    await broker.stop();
    console.log(broker.log());
  });
});
"""


@dataclass
class Project:
    """A directory in which one of the packages is installed."""

    directory: pathlib.Path
    # The command that runs `PYTHON_DRIVER` or `NODE_DRIVER`, without its argument.
    driver: list
    # The command `ottla` that the package has installed.
    cli: pathlib.Path


def run(*command, **options):
    done = subprocess.run(command, capture_output=True, text=True, timeout=600, **options)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def guide_example(heading, language):
    """Returns the first code block in `language` after this heading of the guide."""
    page = (ROOT / "docs/guide/testing.md").read_text()
    return re.search(f"## {heading}\n.*?```{language}\n(.*?)```", page, re.DOTALL)[1]


@pytest.fixture(scope="module")
def dist(tmp_path_factory):
    directory = tmp_path_factory.mktemp("dist")
    command = [paths.need("cargo"), "xtask", "dist", "--output", directory, "--binary", paths.ottla_binary()]
    subprocess.run(command, cwd=ROOT, check=True)
    return directory


@pytest.fixture(scope="module")
def python_project(dist, tmp_path_factory):
    directory = tmp_path_factory.mktemp("python")
    programs = directory / ".venv/bin"
    (wheel,) = dist.glob("*.whl")

    run(sys.executable, "-m", "venv", directory / ".venv")
    run(programs / "pip", "install", wheel, "-r", ROOT / "examples/testing/python/requirements.txt")
    return Project(directory, driver=[programs / "python", "-c", PYTHON_DRIVER], cli=programs / "ottla")


@pytest.fixture(scope="module")
def node_project(dist, tmp_path_factory):
    directory = tmp_path_factory.mktemp("node")
    (package,) = dist.glob("ottla-npm-*.tgz")

    run(paths.need("npm"), "init", "--yes", cwd=directory)
    run(paths.need("npm"), "install", "--save-dev", "--no-audit", package, "kafkajs@2.2.4", cwd=directory)
    cli = directory / "node_modules/.bin/ottla"
    return Project(directory, driver=[paths.need("node"), "-e", NODE_DRIVER], cli=cli)


@pytest.fixture(params=["python_project", "node_project"])
def project(request):
    return request.getfixturevalue(request.param)


@contextlib.contextmanager
def start_driver(project, temporary_directory, **options):
    """Runs the project's driver in its own process group. Afterward, checks that nothing is left behind."""
    with subprocess.Popen(
        [*project.driver, json.dumps(options)],
        cwd=project.directory,
        env=os.environ | {"TMPDIR": str(temporary_directory), "OTTLA_LOG": "info"},
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        text=True,
        start_new_session=True,
    ) as driver:
        try:
            yield driver
        finally:
            driver.kill()

    assert cluster.wait(lambda: not processes_of(project)) is not None, processes_of(project)


def processes_of(project):
    """Returns the IDs of the project's brokers, and of the scripts that supervise them."""
    command = [paths.need("pgrep"), "--full", f"{project.directory}/.* serve --ephemeral"]
    return subprocess.run(command, capture_output=True, text=True).stdout.split()


def test_python_test_of_the_guide_gets_its_record_back(python_project):
    directory = python_project.directory
    (directory / "test_orders.py").write_text(guide_example("Python", "python"))

    output = run(directory / ".venv/bin/pytest", "--strict-markers", "-W", "error", cwd=directory)
    assert "1 passed" in output


def test_node_test_of_the_guide_gets_its_record_back(node_project):
    directory = node_project.directory
    (directory / "orders.test.mjs").write_text(guide_example("Node.js", "js"))

    output = run(paths.need("node"), "--test", "--test-reporter=tap", cwd=directory)
    assert "# pass 1\n" in output


def test_fixture_needs_no_marker(python_project):
    directory = python_project.directory
    (directory / "plain.py").write_text("def test(ottla_broker): assert ottla_broker.bootstrap_servers")

    assert "1 passed" in run(directory / ".venv/bin/pytest", "plain.py", cwd=directory)


def test_options_reach_the_broker_and_stop_removes_its_data(project, tmp_path):
    options = {"topics": {"orders": 3}, "configs": {"auto.create.topics.enable": False}}
    with start_driver(project, tmp_path, **options) as driver:
        address = driver.stdout.readline().strip()
        run(project.cli, "produce", "orders", "--partition", "2", "-b", address, input="hello\n")
        assert run(project.cli, "consume", "orders", "-b", address) == "hello\n"

        log, errors = driver.communicate("stop\n", timeout=60)
        assert driver.returncode == 0, errors
        assert "INFO" in log
        assert os.listdir(tmp_path) == []


@pytest.mark.parametrize("end", ["exit", "kill", "kill_group"])
def test_broker_does_not_outlive_the_test_process(project, tmp_path, end):
    with start_driver(project, tmp_path) as driver:
        assert driver.stdout.readline().startswith("127.0.0.1:")
        assert processes_of(project)

        if end == "exit":
            driver.stdin.close()
        elif end == "kill":
            driver.kill()
        else:
            os.killpg(driver.pid, signal.SIGKILL)
        driver.wait(timeout=60)

    assert os.listdir(tmp_path) == []


def test_failed_start_reports_the_error_of_the_broker(project, tmp_path):
    with start_driver(project, tmp_path, args=["--data-dir", "data"]) as driver:
        _, errors = driver.communicate(timeout=60)

    assert re.search(r"the Ottla broker did not start \(exit status \d+\)", errors), errors
    assert "cannot be combined with --data-dir" in errors


def test_stop_reports_a_broker_that_has_crashed(project, tmp_path):
    with start_driver(project, tmp_path) as driver:
        driver.stdout.readline()
        supervisor = run(paths.need("pgrep"), "--parent", str(driver.pid)).strip()
        broker = run(paths.need("pgrep"), "--parent", supervisor)
        os.kill(int(broker), signal.SIGKILL)

        _, errors = driver.communicate("stop\n", timeout=60)

    assert "the Ottla broker failed (exit status 137)" in errors
