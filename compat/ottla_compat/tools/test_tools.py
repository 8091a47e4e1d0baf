"""Kafka's command-line tools against a new broker, compared with their output on Apache Kafka."""

import difflib
import os
import re

import pytest

from ottla_compat.lib import broker, javatools
from ottla_compat.tools import cases, normalize

HERE = os.path.dirname(os.path.abspath(__file__))
EXPECTED = os.path.join(HERE, "expected")


def file_of(case):
    return os.path.join(EXPECTED, re.sub(r"[^a-z0-9]+", "-", case.name.lower()).strip("-") + ".txt")


class Runner:
    def __init__(self, session, tools, directory):
        self.session, self.tools = session, tools
        self.files = {"long": "x" * 250}
        for name, content in cases.FILES.items():
            self.files[name] = os.path.join(directory, name)
            with open(self.files[name], "w") as file:
                file.write(content)
        port = session.address.rsplit(":", 1)[1]
        self.replacements = [
            (session.broker.data, "<data>"),
            (directory, "<files>"),
            (session.address, "<broker>"),
            (f"localhost:{port}", "<broker>"),
            (f":{port}", ":<port>"),
            (f":{int(port) + 1}", ":<controller port>"),
            (port, "<port>"),
        ]

    def arguments(self, case):
        given = [re.sub(r"\{(\w+)\}", lambda m: self.files[m[1]], argument) for argument in case.arguments]
        server = ["--bootstrap-server", self.session.address]
        # kafka-cluster expects `--bootstrap-server` after its subcommand, and the other tools before it.
        if case.tool == "cluster":
            return given[:1] + server + given[1:]
        return server + given

    def run(self, case):
        main, arguments = cases.TOOLS[case.tool], self.arguments(case)
        if case.tool in cases.OWN_JVM:
            outcome = javatools.run_in_own_jvm(main, *arguments, timeout=case.timeout)
        else:
            outcome = self.tools.run(
                {"main": main, "args": arguments, "stdin": case.stdin, "timeout_ms": case.timeout * 1000}
            )
        return normalize.comparable(outcome, case.view, self.replacements)


def difference(case, output, kind):
    """Returns the unified diff between the recorded and the actual output, or an empty list."""
    try:
        with open(file_of(case)) as file:
            expected = file.read()
    except FileNotFoundError:
        return [f"nothing is recorded in {file_of(case)}"]
    return list(
        difflib.unified_diff(expected.splitlines(), output.splitlines(), "kafka", kind, lineterm="", n=2)
    )


@pytest.mark.compat
def test_tool_output_matches_kafka(options, tools, checks, tmp_path):
    """The cases form one scenario, because each one depends on the changes of the earlier ones."""
    assert not options.broker, "--broker is not supported: the cases need an empty broker"
    with broker.Session(options, "tools") as session:
        runner = Runner(session, tools, str(tmp_path))
        for case in cases.everything():
            output = runner.run(case)
            if options.record:
                with open(file_of(case), "w") as file:
                    file.write(output)
            diff = difference(case, output, options.kind)
            checks.expect(
                case.name, not diff, "\n      ".join([f"{case.tool} {' '.join(case.arguments)}", *diff])
            )
