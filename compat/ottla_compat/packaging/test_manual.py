"""`ottla completion` in real shells, and the pages of `ottla man` as `man` displays them."""

import os
import pty
import re
import select
import subprocess

import pytest

from ottla_compat.lib import paths

pytestmark = [pytest.mark.full, pytest.mark.ottla_only]

# Keystrokes, and the arguments to which the shell must complete them.
COMPLETIONS = {
    "top\tcre\t--if-n\t": "topic create --if-not-exists",
    "serve --log-f\tj\t": "serve --log-format json",
    "group delete-o\t--js\t": "group delete-offsets --json",
}
# The options of an interactive shell without startup files, and the command that loads the completions.
SHELLS = {
    "bash": (["--norc", "-i"], "source <(ottla completion bash)"),
    "zsh": (["-f", "-i"], "autoload compinit; compinit -D -u; source <(ottla completion zsh)"),
}


def run(*command, **options):
    """Returns the standard output of a command that must succeed without a warning."""
    done = subprocess.run(command, capture_output=True, text=True, timeout=120, **options)
    assert (done.returncode, done.stderr) == (0, ""), command
    return done.stdout


@pytest.fixture
def environment(tmp_path):
    """An environment in which `ottla` is the binary under test."""
    (tmp_path / "ottla").symlink_to(paths.ottla_binary())
    return {"PATH": f"{tmp_path}:{os.environ['PATH']}", "HOME": str(tmp_path), "TERM": "dumb"}


@pytest.mark.parametrize("shell", SHELLS)
def test_tab_completes_commands_options_and_values(shell, environment, tmp_path):
    options, load = SHELLS[shell]
    terminal, its_end = pty.openpty()
    streams = {"stdin": its_end, "stdout": its_end, "stderr": its_end}
    command = [paths.need("setsid"), "--ctty", paths.need(shell), *options]
    process = subprocess.Popen(command, env=environment, cwd=tmp_path, **streams)
    os.close(its_end)

    def enter(keys):
        """Types a line that calls `ottla`, and returns the arguments of that call."""
        os.write(terminal, f"{keys}\n".encode())
        screen = ""
        while not (found := re.search(r"<<([-=\w ]*)>>.*PROMPT2", screen, re.DOTALL)):
            assert select.select([terminal], [], [], 60)[0], f"no call after {keys!r}:\n{screen}"
            screen += os.read(terminal, 4096).decode(errors="replace")
        return found[1].replace("=", " ")

    try:
        enter(f'{load}; PS1=PROMPT$((1+1)); ottla() {{ echo "<<$*>>"; }}; ottla')
        assert {keys: enter(f"ottla {keys}") for keys in COMPLETIONS} == COMPLETIONS
    finally:
        process.kill()
        process.wait()
        os.close(terminal)


def test_fish_completes_commands_and_options(environment):
    lines = ("ottla top", "ottla topic cre", "ottla topic create --if-n")
    script = "ottla completion fish | source; " + "; ".join(f"complete -C '{line}'" for line in lines)
    output = run(paths.need("fish"), "--no-config", "-c", script, env=environment)
    assert [line.split("\t")[0] for line in output.splitlines()] == ["topic", "create", "--if-not-exists"]


def help_texts(*words):
    """Yields the page name and the help text of a command, and of every command below it."""
    text = run(paths.ottla_binary(), *words, "--help")
    yield "-".join(["ottla", *words]), text
    listing = text.partition("\nCommands:\n")[2].partition("\n\n")[0]
    for name in re.findall(r"^  ([a-z][-a-z]*)", listing, re.MULTILINE):
        if name != "help":
            yield from help_texts(*words, name)


def test_every_command_has_a_man_page_with_its_options_and_examples(tmp_path):
    run(paths.ottla_binary(), "man", tmp_path / "man1")
    texts = dict(help_texts())
    assert "Examples:" in texts["ottla-topic-create"]
    assert {path.stem for path in (tmp_path / "man1").iterdir()} == set(texts)
    environment = {"PATH": os.environ["PATH"], "MANPATH": str(tmp_path), "MANWIDTH": "130", "LC_ALL": "C"}
    for name, text in texts.items():
        page = run(paths.need("man"), "--warnings", name, env=environment)
        lines = [line.strip() for line in page.splitlines()]
        for option in re.findall(r"^ {2,6}(?:-\w, )?(--[-a-z]+)", text, re.MULTILINE):
            assert option in page, f"{name} lacks {option}"
        for example in re.findall(r"^  (.*\bottla .*)", text.partition("Examples:\n")[2], re.MULTILINE):
            # `--help` wraps long lines.
            assert any(line.startswith(example.strip()) for line in lines), f"{name} lacks `{example}`"


def test_unwritable_directory_is_reported():
    done = subprocess.run([paths.ottla_binary(), "man", "/dev/null/man"], capture_output=True, text=True)
    assert done.returncode == 1
    assert "cannot write the man pages to /dev/null/man" in done.stderr
