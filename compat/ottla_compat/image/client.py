"""A client on the containers' host: the `ottla` command of the binary under test."""

import subprocess

from ottla_compat.image.containers import TIMEOUT_S
from ottla_compat.lib import paths


def ottla(*arguments, input=""):
    """Runs `ottla`, which must succeed, and returns its output."""
    command = [paths.ottla_binary(), *arguments]
    return output(subprocess.run(command, input=input, capture_output=True, text=True, timeout=TIMEOUT_S))


def output(done):
    """Returns the output of a `CompletedProcess`, which must have succeeded."""
    assert done.returncode == 0, f"{done.args}: {done.stdout}{done.stderr}"
    return done.stdout


def write(bootstrap, *options):
    ottla("produce", "greetings", "-b", bootstrap, *options, input="hello\n")


def assert_readable(bootstrap, start="--from=beginning"):
    """Checks that the record of `write` can be read."""
    assert ottla("consume", "greetings", "-b", bootstrap, start, "--count=1") == "hello\n"


def assert_serves(bootstrap):
    """Checks that a record can be written, and read by a consumer group."""
    write(bootstrap)
    assert_readable(bootstrap, start="--group=readers")
