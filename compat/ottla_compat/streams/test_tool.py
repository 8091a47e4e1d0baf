"""kafka-streams-groups.sh on a running and a stopped word count, compared with its output on Apache Kafka."""

import difflib
import os
import re
import time

import pytest

from ottla_compat.lib import broker, paths, recording, wire
from ottla_compat.streams import apps

HERE = os.path.dirname(os.path.abspath(__file__))
EXPECTED = os.path.join(HERE, "expected-tool.json")
MAIN = "org.apache.kafka.tools.streams.StreamsGroupCommand"
GROUP = ["--group", "word-count"]
LINES, WORDS = 30, 4

RUNNING = {
    "list": ["--list"],
    "list with states": ["--list", "--state"],
    "list stable": ["--list", "--state", "stable"],
    "list empty": ["--list", "--state", "empty"],
    "describe": ["--describe", *GROUP],
    "describe offsets verbose": ["--describe", *GROUP, "--offsets", "--verbose"],
    "describe state": ["--describe", *GROUP, "--state"],
    "describe state verbose": ["--describe", *GROUP, "--state", "--verbose"],
    "describe members": ["--describe", *GROUP, "--members"],
    "describe members verbose": ["--describe", *GROUP, "--members", "--verbose"],
    "describe an unknown group": ["--describe", "--group", "absent"],
    "reset while it runs": ["--reset-offsets", *GROUP, "--all-input-topics", "--to-earliest", "--execute"],
    "delete while it runs": ["--delete", *GROUP],
    "delete offsets while it runs": ["--delete-offsets", *GROUP, "--all-input-topics"],
}
STOPPED = {
    "describe afterwards": ["--describe", *GROUP],
    "describe members afterwards": ["--describe", *GROUP, "--members"],
    "describe state afterwards": ["--describe", *GROUP, "--state"],
    "reset, dry": ["--reset-offsets", *GROUP, "--all-input-topics", "--to-earliest", "--dry-run"],
    "reset": ["--reset-offsets", *GROUP, "--input-topic", "lines", "--to-offset", "3", "--execute"],
    "describe after the reset": ["--describe", *GROUP],
    "delete offsets": ["--delete-offsets", *GROUP, "--input-topic", "lines"],
    "describe after offsets were deleted": ["--describe", *GROUP],
    "reset and delete internal topics": [
        "--reset-offsets",
        *GROUP,
        "--all-input-topics",
        "--to-earliest",
        "--execute",
        "--delete-all-internal-topics",
    ],
    "delete": ["--delete", *GROUP],
    "list at the end": ["--list"],
}


def normalize(text, address):
    """Returns the sorted lines of `text`, with the values that differ between runs masked."""
    text = text.replace(address, "<broker>")
    text = re.sub(r"[\w.-]*[0-9a-f]{8}-[0-9a-f]{4}-[0-9a-f]{4}-[0-9a-f]{4}-[0-9a-f]{12}[\w-]*", "<id>", text)
    text = re.sub(r"/?127\.0\.0\.1(:\d+)?", "<host>", text)
    text = re.sub(r"\[\d{4}-\d\d-\d\d [\d:,]+\] ", "", text)
    # Offsets include transaction markers, whose number depends on timing.
    text = re.sub(r"^(word-count +\S+ +\d+ +)\d+ +\d+ +\d+", r"\1<offsets>", text, flags=re.M)
    # The assignment of tasks to members is not deterministic.
    text = re.sub(r"\b\d+:\[[\d,]+\](; ?)?", "<tasks>", text)
    lines = [masked(" ".join(line.split())) for line in text.splitlines()]
    return sorted(line for line in lines if line and not line.startswith(("WARN", "INFO", "at ")))


def masked(line):
    """Masks member IDs and epochs, which depend on timing."""
    line = re.sub(r"(?<![\w.-])[\w-]{22}(?![\w-])", "<member>", line)
    line = re.sub(r"\bStable \d+ \d+ ", "Stable <epochs> ", line)
    return re.sub(
        r"^word-count \d+ 0 <member> streams \d+", "word-count <epoch> 0 <member> streams <epoch>", line
    )


def wait_until_stable(tools, address, timeout_s=90):
    """Waits until the group is stable and the application has processed all input."""
    deadline, output = time.monotonic() + timeout_s, ""
    while time.monotonic() < deadline:
        output = tools.call(MAIN, "--bootstrap-server", address, "--describe", *GROUP, "--state")["stdout"]
        with wire.Connection(address) as connection:
            ends = [
                wire.list_offset(connection, "counts", partition, wire.LATEST)[1] for partition in range(2)
            ]
        if "Stable" in output and sum(ends) >= LINES * WORDS:
            time.sleep(1)
            return
        time.sleep(0.3)
    raise TimeoutError(f"the group did not become stable: {output}")


@pytest.mark.compat
def test_streams_groups_tool_matches_kafka(options, tools, checks):
    apps.class_path()
    outputs = {}
    with broker.Session(options, "streams-tool", apps.BROKER_CONFIGS) as session:
        with wire.Connection(session.address, timeout=60) as connection:
            for topic in ("lines", "counts"):
                wire.create_topic(connection, topic, 2)
        for topic in ("lines", "counts"):
            wire.wait_for_leaders(session.address, topic)
        with wire.Connection(session.address) as connection:
            for partition in range(2):
                wire.produce(connection, "lines", partition, wire.batch([b"a b c d"] * (LINES // 2)))

        def run_cases(cases):
            for name, arguments in cases.items():
                outcome = tools.call(MAIN, "--bootstrap-server", session.address, *arguments)
                outputs[name] = normalize(outcome["stdout"] + outcome["stderr"], session.address)

        app = apps.App(
            "WordCount", "streams", session.address, os.path.join(session.directory or paths.CACHE, "app")
        )
        os.makedirs(os.path.dirname(app.log), exist_ok=True)
        app.start()
        try:
            wait_until_stable(tools, session.address)
            run_cases(RUNNING)
            app.stop()
            run_cases(STOPPED)
        finally:
            if app.process.poll() is None:
                app.kill()
    with recording.expected_results(EXPECTED, options.record) as expected:
        if options.record:
            expected.clear()
            expected.update(outputs)
        for name, lines in outputs.items():
            diff = difflib.unified_diff(
                expected.get(name, []), lines, "kafka", options.kind, lineterm="", n=1
            )
            checks.expect(name, lines == expected.get(name), "\n".join(diff))
