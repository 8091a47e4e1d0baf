"""Reading the audit log of a node."""

import json
import subprocess

from ottla_compat.console.node import TIMEOUT_S, until

TOPIC = "__ottla.audit"
ENABLED = {"ottla.audit.enable": "true"}


def attempt(node, *arguments):
    """Runs the command line, and returns the finished process, whatever its exit code."""
    return subprocess.run(node.command(*arguments), capture_output=True, text=True, timeout=TIMEOUT_S)


def events(node, *options):
    """Returns the events that `ottla audit` prints, earliest first."""
    return [json.loads(line) for line in node.run("audit", "--json", "--limit=10000", *options).splitlines()]


def wait_for_topic(node):
    until(lambda: attempt(node, "audit").returncode == 0, "the audit topic exists")


def wait_for_event(node, action, *options, count=1):
    """Waits until `count` events have `action` and match `options`. Returns the latest."""
    until(lambda: len(events(node, "--action", action, *options)) >= count, f"the log has {action} {options}")
    return events(node, "--action", action, *options)[-1]
