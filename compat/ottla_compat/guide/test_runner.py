"""The runner rejects pages that break the convention, and fails on commands that do not behave as shown."""

import pytest

from ottla_compat.guide import page
from ottla_compat.guide.runner import Runner
from ottla_compat.guide.shell import Shell
from ottla_compat.lib.checks import Checks

pytestmark = pytest.mark.compat


@pytest.mark.parametrize(
    "text, error",
    [
        ("```\nottla serve\n```", "language ''"),
        ("```bash\nottla serve\n```", "language 'bash'"),
        ("Run:\n\n    ottla serve", "indented block"),
        ("> ```sh\n> ottla serve\n> ```", "line of its own"),
        ("<!-- not run: slow -->\n```sh\ncargo build\n```", "the reason must be"),
        ("<!-- not run: build -->\n```sh\ncargo build && ottla serve\n```", "not a build command"),
        ("<!-- skip -->\n```sh\ntrue\n```", "does not apply"),
        ("<!-- retry -->\nText.\n```sh\ntrue\n```", "no block follows"),
        ("```text\nready\n```", "no command that runs"),
        ("```sh\necho 'open\n```", "complete command"),
    ],
)
def test_page_that_breaks_the_convention_is_rejected(text, error):
    with pytest.raises(page.PageError, match=error):
        page.parse(text)


@pytest.mark.parametrize(
    "text, error",
    [
        ("```sh\nfalse\ntrue\n```", "`false` exited with 1"),
        ("```sh\nfalse | cat\n```", "exited with 1"),
        ("<!-- exit: 1 -->\n```sh\ntrue\n```", "exited with 0"),
        ("```sh\necho a; echo b\n```\n```text\nb\na\n```", "did not print /a/"),
        ("```sh\necho id x\n```\n<!-- varies: \\d+ -->\n```text\nid 7\n```", "did not print"),
        ("<!-- background: node -->\n```sh\necho failed\n```", "did not become ready"),
        ("<!-- until: b -->\n```sh\necho a\n```", "did not print 'b'"),
    ],
)
def test_command_that_differs_from_the_page_fails(tmp_path, text, error):
    (tmp_path / "page.md").write_text(text)
    shell = Shell(["bash"], env={"PATH": "/usr/bin:/bin", "TMPDIR": str(tmp_path)})
    with pytest.raises(AssertionError, match=error):
        Runner(Checks(), {"localhost": shell}).run(tmp_path / "page.md")
    shell.close()


@pytest.mark.parametrize(
    "selection, expected",
    [({}, "intro a a1 b"), ({"only": ["A"]}, "a a1"), ({"without": ["A"]}, "intro b")],
)
def test_sections_are_selected_by_title(tmp_path, selection, expected):
    headings = {"intro": "# Page", "a": "## A", "a1": "### Part of A", "b": "## B"}
    text = "".join(f"{heading}\n```sh\necho {name} >> ran\n```\n" for name, heading in headings.items())
    (tmp_path / "page.md").write_text(text)
    shell = Shell(["bash"], cwd=tmp_path, env={"PATH": "/usr/bin:/bin", "TMPDIR": str(tmp_path)})
    Runner(Checks(), {"localhost": shell}).run(tmp_path / "page.md", **selection)
    shell.close()
    assert (tmp_path / "ran").read_text().split() == expected.split()


def test_selection_of_a_missing_section_is_rejected():
    with pytest.raises(page.PageError, match="no section"):
        page.section_lines("# Page\n## A\n", ["B"])
