"""Runs `scenario` in a child process, because it moves its process into new namespaces."""

import re
import subprocess
import sys

import pytest

from ottla_compat.cluster_faults import scenario
from ottla_compat.lib import clients


@pytest.mark.full
def test_cluster_survives_faults(scenario_arguments, checks):
    command = [sys.executable, "-u", "-m", scenario.__name__, "--minutes", "30", *scenario_arguments]
    process = subprocess.Popen(command, stdout=subprocess.PIPE, text=True, env=clients.python_environment())
    try:
        for line in process.stdout:
            print(line, end="", flush=True)
            if line.startswith("FAIL"):
                checks.failures.append(line.strip())
            elif summary := re.fullmatch(r"(\d+) passed, \d+ failed\n", line):
                checks.passed = int(summary[1])
        assert process.wait() == 0, checks.failures
    finally:
        process.kill()
