"""Parser of a Markdown page whose commands are tested.

Every fenced block needs a language. `sh` and `python` blocks run in order, and each command must exit with 0.
A `text` block is the output of the last command before it. Other languages must be in `INERT_LANGUAGES`.
Indented code blocks and unknown comments are errors, so that no command is skipped silently.

HTML comments, each on a line of its own, control the test. These apply to the next block:

  <!-- not run: build -->        Skips the block. The reasons are `build`, `test` and `container`, and each
                                 allows only the programs in `SKIPPED_PROGRAMS`.
  <!-- background: NAME -->      Starts each command, except for assignments, in a terminal of its own. Waits
                                 until each has printed a line that starts with `ready`.
  <!-- until: TEXT -->           The last command does not end by itself. Presses Ctrl-C once it prints TEXT.
  <!-- exit: 1 -->               The last command must exit with this code.
  <!-- retry -->                 Repeats the block until it passes, because the cluster needs a moment.
  <!-- varies: REGEX -->         On output: where the shown text matches, any other match is accepted too.
  <!-- not output -->            On a `text` block: it is a diagram or a quotation.

These take effect where they stand:

  <!-- on: node-1 node-2 -->     The following blocks run on these hosts, on all of them at the same time.
  <!-- stop: NAME -->            Presses Ctrl-C in the terminals of NAME. `NAME 3` selects the third one.
  <!-- do: ACTION ARGUMENT... -->  Calls an action of the test, such as a fault or a check of the records.

Each host has one shell, so variables, aliases and the directory persist. The lines of an output must appear
in the shown order, and other lines may come between them. Runs of spaces are equal, and `...` matches any
text.
"""

import dataclasses
import re
import subprocess

INERT_LANGUAGES = {
    "go",
    "ini",
    "java",
    "json",
    "mermaid",
    "promql",
    "properties",
    "rust",
    "sql",
    "toml",
    "xml",
    "yaml",
}
SKIPPED_PROGRAMS = {
    "build": {"cargo", "cd", "git"},
    "test": {"cargo", "mvn", "pytest"},
    "container": {"buildah", "docker", "helm", "kubectl", "podman"},
}
_OPTIONS = {
    "sh": {"not run", "background", "until", "exit", "retry"},
    "python": set(),
    "text": {"varies", "not output"},
}


class PageError(Exception):
    """A page breaks the convention."""


@dataclasses.dataclass
class Block:
    """Commands to run, with their options and the output that the page shows."""

    line: int
    commands: list[str]
    options: dict[str, str]
    output: list[re.Pattern] = dataclasses.field(default_factory=list)

    def missing_output(self, printed):
        """Returns the pattern of the first shown line that `printed` lacks, or `None`."""
        lines = (" ".join(line.split()) for line in printed.splitlines())
        return next((shown.pattern for shown in self.output if not any(map(shown.fullmatch, lines))), None)


@dataclasses.dataclass
class Directive:
    """An `on`, `stop` or `do` comment."""

    line: int
    name: str
    arguments: list[str]


def parse(text):
    """Returns the blocks and directives of a page, in order. Raises `PageError`."""
    steps, options, previous, is_in_list = [], {}, "", False
    lines = enumerate(text.splitlines(), 1)
    for number, line in lines:
        try:
            if fence := re.fullmatch(r"(\s*)(```+|~~~+)(.*)", line):
                _add_block(steps, number, fence[3].strip(), _body(lines, *fence.group(1, 2)), options)
                options = {}
            elif comment := re.fullmatch(r"\s*<!-- ([a-z ]+?)(?:: (.+))? -->", line):
                if comment[1] in ("on", "stop", "do"):
                    steps.append(Directive(number, comment[1], (comment[2] or "").split()))
                else:
                    options[comment[1]] = comment[2] or ""
            elif "<!--" in line or "```" in line or "<pre" in line:
                raise PageError("a comment or fence must be on a line of its own")
            elif line.strip() and options:
                raise PageError(f"no block follows {sorted(options)}")
            elif line.startswith(("    ", "\t")) and not previous.strip() and not is_in_list:
                raise PageError("use a fence instead of an indented block")
        except PageError as error:
            raise PageError(f"line {number}: {error}") from None
        if line[:1].strip():
            is_in_list = bool(re.match(r"([*-]|\d+\.) ", line))
        previous = line
    if options:
        raise PageError(f"no block follows {sorted(options)}")
    return steps


def section_lines(text: str, titles: list[str]) -> set[int]:
    """Returns the line numbers of the sections with these `## ` headings. Raises `PageError`."""
    lines_by_title: dict[str, set[int]] = {}
    title = ""
    for number, line in enumerate(text.splitlines(), 1):
        if line.startswith("## "):
            title = line.removeprefix("## ")
        lines_by_title.setdefault(title, set()).add(number)

    if missing := [title for title in titles if title not in lines_by_title]:
        raise PageError(f"the page has no section {missing}")
    return {number for title in titles for number in lines_by_title[title]}


def _body(lines, indent, fence):
    body = []
    for _, line in lines:
        if line.strip() == fence:
            return body
        body.append(line.removeprefix(indent))
    raise PageError("the fence is not closed")


def _add_block(steps, number, language, body, options):
    if language not in _OPTIONS and language not in INERT_LANGUAGES:
        raise PageError(f"the fence has the language {language!r}: use `sh` for commands, `text` for output")
    if unknown := set(options) - _OPTIONS.get(language, set()):
        raise PageError(f"{sorted(unknown)} does not apply to a `{language}` block")
    if language == "python":
        steps.append(Block(number, ["\n".join(["python3 - <<'PROGRAM'", *body, "PROGRAM"])], options))
    elif language == "sh":
        steps.append(Block(number, _commands(body), options))
        if "not run" in options:
            _check_skippable(steps[-1])
    elif language == "text" and "not output" not in options:
        block = steps[-1] if steps else None
        if not isinstance(block, Block) or block.output or "not run" in block.options:
            raise PageError("no command that runs precedes this output: mark it `not output`")
        block.output = [_pattern(line, options.get("varies")) for line in body if line.strip()]


def _commands(lines):
    """Splits lines into commands. A command ends at the first line at which bash finds it complete."""
    commands, pending = [], []
    for line in lines:
        if not pending and line.strip()[:1] in ("", "#"):
            continue
        pending.append(line)
        command = "\n".join(pending)
        parsed = subprocess.run(["bash", "-n"], input=command, capture_output=True, text=True)
        if not (line.endswith("\\") or parsed.returncode or parsed.stderr):
            commands.append(command)
            pending = []
    if pending or not commands:
        raise PageError("the block does not end with a complete command")
    return commands


def _check_skippable(block):
    reason = block.options["not run"]
    if reason not in SKIPPED_PROGRAMS:
        raise PageError(f"the reason must be one of {sorted(SKIPPED_PROGRAMS)}")
    for command in block.commands:
        for part in re.split(r"&&|\|\||;", re.sub(r"\s#.*", "", command)):
            if part.split()[0] not in SKIPPED_PROGRAMS[reason]:
                raise PageError(f"`{part.strip()}` is not a {reason} command, so it must run")


def _pattern(line, varies):
    line, pattern, end = " ".join(line.split()), "", 0
    for match in re.finditer(r"\.\.\." + (f"|{varies}" if varies else ""), line):
        pattern += re.escape(line[end : match.start()]) + (".*" if match[0] == "..." else f"(?:{varies})")
        end = match.end()
    return re.compile(pattern + re.escape(line[end:]))
