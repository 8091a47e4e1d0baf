"""`deploy/systemd`: static checks of the unit, and the installation from the archive under a real systemd."""

import os
import re
import subprocess

import pytest

from ottla_compat.lib import cluster, paths
from ottla_compat.packaging import archive
from ottla_compat.packaging.machine import Machine

pytestmark = pytest.mark.ottla_only

UNIT = os.path.join(paths.ROOT, "deploy", "systemd", "ottla.service")
# The highest exposure that `systemd-analyze security` may report, from 0 to 100. A unit without hardening has
# 96.
EXPOSURE_MAX = 15


@pytest.mark.compat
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
def machine(release, tmp_path):
    """A machine on which the service is installed with the guide's commands, but not started."""
    with open(os.path.join(paths.ROOT, "docs", "guide", "install.md")) as file:
        commands = re.search(r"## Run it as a service.*?```sh\n(.*?)```", file.read(), re.DOTALL)[1]
    machine = Machine(tmp_path / "root")
    archive.install(release, machine.prefix)
    # A filtered system call kills the process, so that it cannot go unnoticed.
    overrides = "[Service]\nSystemCallErrorNumber=\nEnvironment=KAFKA_OTTLA_SHARD_COUNT=3\n"
    machine.write("etc/systemd/system/ottla.service.d/test.conf", overrides)
    with machine:
        machine.output(commands.replace("sudo ", ""))
        yield machine


def show(machine, name):
    return machine.output(f"systemctl show ottla --value --property {name}")


def wait_for(machine, name, expected):
    assert cluster.wait(lambda: expected in show(machine, name), 90) is not None, show(machine, name)


def check_round_trip(machine, options=""):
    machine.output(f"ottla topic create orders --partitions 3 {options}")
    machine.output(f"seq 1000 | ottla produce orders --compression zstd {options}")
    consumed = machine.output(f"ottla consume orders --group g --from beginning --count 1000 {options}")
    assert sorted(map(int, consumed.split())) == list(range(1, 1001))


def check_clean_stop(machine, restart_count=0):
    assert show(machine, "NRestarts") == str(restart_count)
    machine.output("systemctl stop ottla")
    assert (show(machine, "Result"), show(machine, "ExecMainStatus")) == ("success", "0")
    assert cluster.wait(lambda: "node stopped" in machine.output("journalctl -u ottla")) is not None


@pytest.mark.full
def test_service_serves_in_its_sandbox_and_restarts_after_a_crash(machine):
    machine.output("systemctl enable --now ottla")
    assert show(machine, "StatusText") == "serving"
    check_round_trip(machine)
    machine.output("ottla health; ottla diagnose")

    pid = show(machine, "MainPID")
    status = dict(line.split(":\t", 1) for line in machine.output(f"cat /proc/{pid}/status").splitlines())
    assert (status["Seccomp"], status["NoNewPrivs"], int(status["CapBnd"], 16)) == ("2", "1", 0)
    assert status["Uid"].split()[0] == machine.output("id -u ottla") != "0"
    inside = f"nsenter --mount --target {pid}"
    assert "Read-only file system" in machine.run(f"{inside} touch /etc/ottla/x").stdout
    machine.output(f"{inside} cat /proc/sys/kernel/random/boot_id")

    machine.output("systemctl kill --signal KILL --kill-who main ottla")
    wait_for(machine, "NRestarts", "1")
    wait_for(machine, "SubState", "running")
    assert machine.output("ottla consume orders | wc -l") == "1000"
    check_clean_stop(machine, restart_count=1)


@pytest.mark.full
def test_service_serves_tls_and_scram_in_its_sandbox(machine):
    command = "/usr/local/bin/ottla serve --config /etc/ottla/server.properties --secure"
    override = f"[Service]\nExecStart=\nExecStart={command}\n"
    machine.write("etc/systemd/system/ottla.service.d/secure.conf", override)
    machine.output("systemctl daemon-reload; systemctl start ottla")
    assert "security.protocol=SASL_SSL" in machine.output("cat /var/lib/ottla/client.properties")
    check_round_trip(machine, "--command-config /var/lib/ottla/client.properties")
    check_clean_stop(machine)


@pytest.mark.full
def test_start_of_the_first_seed_waits_for_the_others(machine):
    seeds = "localhost:9092,localhost:9192,localhost:9292"
    machine.output(f"echo OTTLA_JOIN={seeds} >> /etc/ottla/ottla.env")
    start = machine.spawn("systemctl start ottla")
    wait_for(machine, "StatusText", "waiting for the cluster: localhost:9192")
    assert (show(machine, "ActiveState"), show(machine, "TimeoutStartUSec")) == ("activating", "infinity")
    for port in (9192, 9292):
        serve = f"ottla serve --join {seeds} --listen localhost:{port} --data-dir /var/lib/{port}"
        machine.output(f"systemd-run --unit node-{port} {serve}")
    assert start.wait(120) == 0
    check_round_trip(machine)
    check_clean_stop(machine)
