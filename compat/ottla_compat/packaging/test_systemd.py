"""`deploy/systemd`: static checks of the unit, and the installation from the archive under a real systemd."""

import os
import re
import shlex
import subprocess

import pytest

from ottla_compat.lib import cluster, hosts, paths
from ottla_compat.packaging import archive

pytestmark = pytest.mark.ottla_only

UNIT = os.path.join(paths.ROOT, "deploy", "systemd", "ottla.service")
# The highest exposure that `systemd-analyze security` may report, from 0 to 100. A unit without hardening has
# 96.
EXPOSURE_MAX = 20


@pytest.mark.full
def test_unit_is_valid_and_hardened(tmp_path):
    unit = tmp_path / "ottla.service"
    with open(UNIT) as file:
        unit.write_text(file.read().replace("/usr/local/bin/ottla", paths.ottla_binary()))
    analyze = paths.need("systemd-analyze")
    done = subprocess.run([analyze, "verify", "--man=no", unit], capture_output=True, text=True)
    # An unknown key or an invalid value is only a warning.
    assert done.returncode == 0 and "ottla" not in done.stderr, done.stderr
    command = [analyze, "security", "--offline=true", f"--threshold={EXPOSURE_MAX}", unit]
    done = subprocess.run(command, capture_output=True, text=True)
    assert done.returncode == 0, done.stdout + done.stderr


@pytest.fixture(scope="module")
def release(tmp_path_factory):
    return archive.build(tmp_path_factory.mktemp("dist"), "--binary", paths.ottla_binary())


@pytest.fixture
def host(release):
    """A host on which the service is installed with the guide's commands, but not started."""
    with open(os.path.join(paths.ROOT, "docs", "guide", "install.md")) as file:
        commands = re.search(r"## Run it as a service.*?```sh\n(.*?)```", file.read(), re.DOTALL)[1]
    with hosts.Network() as network:
        host = network.add("node-1", "10.0.0.1")
        archive.install(release, host.path("/usr/local"))
        output(host, commands)
        # A filtered system call kills the process, so that it cannot go unnoticed.
        override(host, "test", "SystemCallErrorNumber=", "Environment=KAFKA_OTTLA_SHARD_COUNT=3")
        yield host


def output(host, script):
    done = host.run(script)
    assert done.returncode == 0, f"{script}\n{done.stdout}\n{host.run('journalctl -n 30 -u ottla').stdout}"
    return done.stdout.strip()


def override(host, name, *lines):
    directory = "/etc/systemd/system/ottla.service.d"
    text = shlex.quote("\n".join(["[Service]", *lines]))
    output(host, f"mkdir -p {directory}; echo {text} > {directory}/{name}.conf; systemctl daemon-reload")


def show(host, name):
    return output(host, f"systemctl show ottla --value --property {name}")


def wait_for(host, name, expected):
    assert cluster.wait(lambda: expected in show(host, name), 90) is not None, show(host, name)


def check_round_trip(host, options=""):
    output(host, f"ottla topic create orders --partitions 3 {options}")
    output(host, f"seq 1000 | ottla produce orders --compression zstd {options}")
    consumed = output(host, f"ottla consume orders --group g --count 1000 {options}")
    assert sorted(map(int, consumed.split())) == list(range(1, 1001))


def check_clean_stop(host, restart_count=0):
    assert show(host, "NRestarts") == str(restart_count)
    output(host, "systemctl stop ottla")
    assert (show(host, "Result"), show(host, "ExecMainStatus")) == ("success", "0")
    assert cluster.wait(lambda: "node stopped" in output(host, "journalctl -u ottla")) is not None


@pytest.mark.full
def test_service_serves_in_its_sandbox_and_restarts_after_a_crash(host):
    output(host, "systemctl enable --now ottla")
    assert show(host, "StatusText") == "serving"
    check_round_trip(host)
    output(host, "ottla health; ottla diagnose")
    # This needs a schema worker, which sets its own limits inside the sandbox.
    output(host, "echo '{}' | ottla schema register a-value - --type json")

    pid = show(host, "MainPID")
    status = dict(line.split(":\t", 1) for line in output(host, f"cat /proc/{pid}/status").splitlines())
    assert (status["Seccomp"], status["NoNewPrivs"], int(status["CapBnd"], 16)) == ("2", "1", 0)
    assert status["Uid"].split()[0] == output(host, "id -u ottla") != "0"
    inside = f"nsenter --mount --target {pid}"
    assert "Read-only file system" in host.run(f"{inside} touch /etc/ottla/x").stdout
    output(host, f"{inside} cat /proc/sys/kernel/random/boot_id")

    output(host, "systemctl kill --signal KILL --kill-who main ottla")
    wait_for(host, "NRestarts", "1")
    wait_for(host, "SubState", "running")
    assert output(host, "ottla consume orders | wc -l") == "1000"
    check_clean_stop(host, restart_count=1)


@pytest.mark.full
def test_service_serves_tls_and_scram_in_its_sandbox(host):
    command = "/usr/local/bin/ottla serve --config /etc/ottla/server.properties --secure"
    override(host, "secure", "ExecStart=", f"ExecStart={command}")
    output(host, "systemctl start ottla")
    assert "security.protocol=SASL_SSL" in output(host, "cat /var/lib/ottla/client.properties")
    check_round_trip(host, "--command-config /var/lib/ottla/client.properties")
    check_clean_stop(host)


@pytest.mark.full
def test_start_of_the_first_seed_waits_for_the_others(host):
    seeds = "localhost:9092,localhost:9192,localhost:9292"
    output(host, f"echo OTTLA_JOIN={seeds} >> /etc/ottla/ottla.env")
    start = subprocess.Popen([*host.login(), "-c", "sudo systemctl start ottla"])
    wait_for(host, "StatusText", "waiting for the cluster: localhost:9192")
    assert (show(host, "ActiveState"), show(host, "TimeoutStartUSec")) == ("activating", "infinity")
    for port in (9192, 9292):
        serve = f"ottla serve --join {seeds} --listen localhost:{port} --data-dir /var/lib/{port}"
        output(host, f"systemd-run --no-block --service-type=notify --unit node-{port} {serve}")
    assert start.wait(120) == 0
    # A topic with the default replication factor can be created only after all seeds have registered.
    output(host, "systemctl start node-9192 node-9292")
    check_round_trip(host)
    check_clean_stop(host)
