"""The programs of Kubernetes, and the chart."""

import functools
import json
import os
import subprocess

from ottla_compat.lib import conda, paths

CHART = os.path.join(paths.ROOT, "deploy", "helm", "ottla")
KUBERNETES_VERSION = "1.34.3"
PACKAGES = (
    f"kubernetes-server={KUBERNETES_VERSION}",
    f"kubernetes-client={KUBERNETES_VERSION}",
    "kubernetes-helm=4.2.0",
    "etcd=3.4.16",
)


@functools.cache
def directory():
    return conda.install(*PACKAGES)


def run(name, *arguments, stdin=""):
    """Runs a program, and returns the `CompletedProcess` with its output as text."""
    command = [os.path.join(directory(), name), *arguments]
    return subprocess.run(command, input=stdin, capture_output=True, text=True, timeout=400)


def helm(*arguments, values):
    """Runs a command of Helm that takes the chart as its last argument."""
    return run("helm", *arguments, CHART, "--values=-", stdin=json.dumps(values))


def output(done):
    """Returns the standard output of a process. Raises `RuntimeError` if it failed."""
    if done.returncode:
        raise RuntimeError(f"{' '.join(done.args)}: {done.stdout}{done.stderr}")
    return done.stdout
