"""Runs the steps of a page in the shells of its hosts, and checks the results."""

import concurrent.futures
import os
import re
import time

from ottla_compat.guide import page
from ottla_compat.guide.shell import Terminal
from ottla_compat.lib import paths

RETRY_TIMEOUT_S = 90


class Runner:
    """`shells` maps host names to shells; the first is the default. `do` calls the methods of `actions`."""

    def __init__(self, checks, shells, actions=None):
        self.checks, self.shells, self.actions = checks, shells, actions
        self.hosts, self.terminals = list(shells)[:1], {}

    def run(self, path, sections=None, hosts=None, only=None, without=None):
        """Runs the page at `path` in the checkout. Stops at the first failure: later steps depend on it.

        `sections` selects numbered sections by their digits, and `hosts` replaces the hosts that they name.
        `only` and `without` select `## ` sections by their titles, for a page with several procedures.
        """
        with open(os.path.join(paths.ROOT, path)) as file:
            text = file.read()
        steps = page.parse(text)
        if only:
            selected = page.section_lines(text, only)
            steps = [step for step in steps if step.line in selected]
        if without:
            omitted = page.section_lines(text, without)
            steps = [step for step in steps if step.line not in omitted]

        for step in steps:
            where = f"{path}:{step.line}"
            if isinstance(step, page.Directive) and step.name == "on":
                self.hosts = hosts or step.arguments
            elif sections and _section(text, step.line) not in sections:
                continue
            elif isinstance(step, page.Directive):
                self._follow(where, step)
            elif "not run" not in step.options:
                self.run_block(where, step)

    def stop_all(self):
        for name in list(self.terminals):
            self._stop(name)

    def _follow(self, where, directive):
        if directive.name == "stop":
            self._stop(*directive.arguments)
        else:
            started = time.monotonic()
            getattr(self.actions, directive.arguments[0].replace("-", "_"))(*directive.arguments[1:])
            self.checks.expect(f"{where} ({' '.join(directive.arguments)})", time.monotonic() - started)

    def _stop(self, name, number=None):
        terminals = self.terminals[name]
        for key in [int(number)] if number else sorted(terminals, reverse=True):
            terminal = terminals.pop(key)
            code = terminal.interrupt()
            assert code == 0, f"`{terminal.command}` exited with {code}:\n{terminal.output()}"

    def run_block(self, where, block):
        """Runs a block on the current hosts. `where` names it in the results."""
        started = time.monotonic()
        with concurrent.futures.ThreadPoolExecutor() as pool:
            problems = list(pool.map(lambda host: self._run_in_shell(self.shells[host], block), self.hosts))
        for host, problem in zip(self.hosts, problems):
            assert not problem, f"{where} on {host}: {problem}"
        self.checks.expect(f"{where} {block.commands[-1].splitlines()[0]}", time.monotonic() - started)

    def _run_in_shell(self, shell, block):
        """Returns a description of the block's failure, or `None`."""
        if "background" in block.options:
            return self._start(shell, block)
        deadline = time.monotonic() + (RETRY_TIMEOUT_S if "retry" in block.options else 0)
        while (problem := _attempt(shell, block)) and time.monotonic() < deadline:
            time.sleep(0.3)
        return problem

    def _start(self, shell, block):
        started = []
        for command in block.commands:
            if re.fullmatch(r"(export )?\w+=\S*(\s+#.*)?", command):
                shell.check(command)
            else:
                started.append(Terminal(shell, command))
        terminals = self.terminals.setdefault(block.options["background"], {})
        terminals.update(enumerate(started, max(terminals, default=0) + 1))
        for terminal in started:
            if not terminal.wait_for(re.compile("^ready", re.MULTILINE)):
                return f"`{terminal.command}` did not become ready:\n{terminal.output()}"
        return _compare(block, started[-1].output())


def _section(text, line):
    """Returns the first character of the heading above `line`."""
    return re.findall(r"^##? (.)", "\n".join(text.splitlines()[:line]), re.MULTILINE)[-1]


def _attempt(shell, block):
    *first, last = block.commands
    for command in first:
        code, output = shell.run(command)
        if code != 0:
            return f"`{command}` exited with {code}:\n{output}"
    if text := block.options.get("until"):
        terminal = Terminal(shell, last)
        is_found = terminal.wait_for(re.compile(re.escape(text)))
        code, output = terminal.interrupt(), terminal.output()
        if not is_found or code not in (0, 130):
            return f"`{last}` did not print {text!r} and run until Ctrl-C (exit code {code}):\n{output}"
    else:
        code, output = shell.run(last)
        if code != int(block.options.get("exit", 0)):
            return f"`{last}` exited with {code}:\n{output}"
    return _compare(block, output)


def _compare(block, output):
    missing = block.missing_output(output)
    return missing and f"`{block.commands[-1]}` did not print /{missing}/:\n{output}"
