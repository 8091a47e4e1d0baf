"""Follows each section of examples/first-programs.md in an empty directory, as a reader would.

A block after "Save this as `FILE`:" is written to that file, and a shell block is run. The only change is the
broker's address. The last command is the consumer, which is killed once it has printed the documented line.
"""

import contextlib
import os
import pathlib
import re
import signal
import subprocess

import pytest

from ottla_compat.lib import paths

pytestmark = [pytest.mark.full, pytest.mark.ottla_only]

PAGE = pathlib.Path(paths.ROOT, "examples", "first-programs.md")
BLOCK = re.compile(r"(?:Save this as\s`([^`]+)`:\n\n)?```(\w*)\n(.*?)```", re.DOTALL)
TOOLS = {"Java": "mvn", "Python": "python3", "Go": "go", "Rust": "cargo"}


@pytest.fixture
def address():
    command = [paths.ottla_binary(), "serve", "--ephemeral", "--address-file", "-"]
    # A consumer must find the topic that the page creates.
    command += ["--set", "auto.create.topics.enable=false"]
    command += ["--set", f"ottla.shard.count={os.environ.get('OTTLA_SHARDS', '3')}"]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as broker:
        yield broker.stdout.readline().strip()
        broker.terminate()


def script_of(text):
    for name, language, body in BLOCK.findall(text):
        assert name or language == "sh", f"this block is neither saved nor run:\n{body}"
        yield f"cat > {name} <<'END_OF_FILE'\n{body}END_OF_FILE\n" if name else body


@pytest.mark.parametrize("language", TOOLS)
def test_consumer_prints_the_produced_record(language, address, tmp_path):
    paths.need(TOOLS[language])
    introduction, *sections = PAGE.read_text().replace("localhost:9092", address).split("\n## ")
    [section] = [section for section in sections if section.startswith(f"{language}\n")]
    expected = re.search(r"The consumer prints `([^`]+)`", section)[1]
    ottla = f'ottla() {{ "{paths.ottla_binary()}" "$@" --bootstrap-server {address}; }}\n'
    script = ottla + "".join(script_of(introduction + section))
    # The new package must not wait for the lock of this workspace's target directory.
    environment = {key: value for key, value in os.environ.items() if not key.startswith("CARGO_TARGET")}
    with subprocess.Popen(
        ["bash", "-e", "-c", script],
        cwd=tmp_path,
        env=environment,
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        text=True,
        start_new_session=True,
    ) as shell:
        try:
            output = []
            for line in shell.stdout:
                output.append(line)
                # Maven leaves terminal escape codes at the start of the line.
                if line.rstrip().endswith(expected):
                    return
            pytest.fail(f"the commands ended without printing `{expected}`:\n{''.join(output)}")
        finally:
            with contextlib.suppress(ProcessLookupError):
                os.killpg(shell.pid, signal.SIGKILL)
