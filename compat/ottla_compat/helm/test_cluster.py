"""Runs `scenario` in a child process, because it moves its process into new namespaces."""

import contextlib
import os
import re
import signal
import subprocess

import pytest

from ottla_compat.lib import clients
from ottla_compat.tiers import compat_tier, full_tier


@pytest.mark.ottla_only
@pytest.mark.parametrize("arguments", [compat_tier([], id="short"), full_tier(["--full"], id="long")])
def test_release_runs_on_a_real_control_plane(arguments, work_dir, checks):
    command = [clients.python(), "-u", "-m", "ottla_compat.helm.scenario", work_dir, *arguments]
    environment = clients.python_environment()
    process = subprocess.Popen(command, stdout=subprocess.PIPE, text=True, env=environment, process_group=0)
    try:
        for line in process.stdout:
            print(line, end="", flush=True)
            if line.startswith("FAIL"):
                checks.failures.append(line.strip())
            elif summary := re.fullmatch(r"(\d+) passed, \d+ failed\n", line):
                checks.passed = int(summary[1])
        assert process.wait() == 0, checks.failures
    finally:
        with contextlib.suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)
