"""Kafka's own command line tools against a fresh broker; what they print is compared with what they print on the real one.

  compat/tools/run                           against Ottla; differences as unified diffs
  compat/tools/run --kind kafka              against the real Apache Kafka (should find no difference)
  compat/tools/run --kind kafka --record     writes expected/ anew
  compat/tools/run --area topics,configs     only these areas (the cases build on one another: areas before may be needed)

Ends with `N passed, N failed`.
"""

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
    def __init__(self, session, tools, folder):
        self.session, self.tools = session, tools
        self.files = {"long": "x" * 250}
        for name, content in cases.FILES.items():
            self.files[name] = os.path.join(folder, name)
            with open(self.files[name], "w") as file:
                file.write(content)
        port = session.address.rsplit(":", 1)[1]
        self.replacements = [
            (session.broker.data, "<data>"),
            (folder, "<files>"),
            (session.address, "<broker>"),
            (f"localhost:{port}", "<broker>"),
            (f":{port}", ":<port>"),
            (f":{int(port) + 1}", ":<controller port>"),
            (port, "<port>"),
        ]

    def arguments(self, case):
        given = [re.sub(r"\{(\w+)\}", lambda m: self.files[m[1]], argument) for argument in case.arguments]
        server = ["--bootstrap-server", self.session.address]
        # Tools with sub-commands take the server behind them or before them.
        if case.tool == "cluster":
            return given[:1] + server + given[1:]
        return server + given

    def run(self, case):
        main, arguments = cases.TOOLS[case.tool], self.arguments(case)
        if case.tool in cases.ALONE:
            outcome = javatools.alone(main, *arguments, timeout=case.timeout)
        else:
            outcome = self.tools.run(
                {"main": main, "args": arguments, "stdin": case.stdin, "timeout_ms": case.timeout * 1000}
            )
        return normalize.comparable(outcome, case.view, self.replacements)


def difference(case, said, kind):
    """The unified diff between what was recorded and what was said; empty when they agree."""
    try:
        with open(file_of(case)) as file:
            expected = file.read()
    except FileNotFoundError:
        return [f"nothing is recorded in {file_of(case)}"]
    if case.view == "apis":
        # Not every API is served yet, but those that are must be served in Kafka's versions.
        wanted = set(expected.splitlines())
        return [f"+{line}" for line in said.splitlines() if line not in wanted]
    return list(
        difflib.unified_diff(expected.splitlines(), said.splitlines(), "kafka", kind, lineterm="", n=2)
    )


@pytest.mark.compat
def test_tool_output_matches_kafka(options, tools, checks, tmp_path):
    """The cases form one scenario, because each one depends on the changes of the earlier ones."""
    assert not options.broker, "--broker is not supported: the cases need an empty broker"
    with broker.Session(options, "tools") as session:
        runner = Runner(session, tools, str(tmp_path))
        for case in cases.everything():
            said = runner.run(case)
            if options.record:
                with open(file_of(case), "w") as file:
                    file.write(said)
            diff = difference(case, said, options.kind)
            checks.expect(
                case.name, not diff, "\n      ".join([f"{case.tool} {' '.join(case.arguments)}", *diff])
            )
