"""The two ways to install Ottla: the archive of `cargo xtask dist`, and `cargo install`."""

import os
import re
import subprocess
import tarfile

import pytest

from ottla_compat.lib import broker, paths
from ottla_compat.packaging import archive

pytestmark = [pytest.mark.full, pytest.mark.ottla_only]

# This limit detects growth. It applies to the profiles `release` and `dist`.
SIZE_MAX = 42_000_000


def output(*command, **options):
    return subprocess.check_output(command, text=True, timeout=120, **options)


def check_binary(binary, directory, monkeypatch):
    """Checks that `binary` is stripped, and that it stores and returns a record."""
    assert ".symtab" not in output(paths.need("readelf"), "--sections", binary)
    monkeypatch.setenv("OTTLA_BIN", str(binary))
    with broker.Broker("ottla", directory / "broker", broker.free_port()) as node:
        output(binary, "topic", "create", "greetings", "-b", node.address)
        output(binary, "produce", "greetings", "-b", node.address, input="hello\n")
        assert output(binary, "consume", "greetings", "-b", node.address) == "hello\n"


def check_size(binary):
    size = os.path.getsize(binary)
    print(f"the binary has {size / 1e6:.1f} MB")
    assert size < SIZE_MAX
    sections = subprocess.check_output([paths.need("readelf"), "--wide", "--sections", binary], text=True)
    assert ".text" in sections and ".symtab" not in sections and ".debug_info" not in sections


def dead_links(directory):
    """Returns the relative links in the Markdown files below `directory` whose targets are missing."""
    return [
        f"{page.relative_to(directory)}: {link}"
        for page in directory.rglob("*.md")
        for link in re.findall(
            r'(?:\]\(|src=")([^)"#]+)', re.sub(r"(?s)```.*?```|`[^`]*`", "", page.read_text())
        )
        if ":" not in link and not (page.parent / link).exists()
    ]


def test_archive_is_a_complete_installation(tmp_path, monkeypatch):
    path = archive.build(tmp_path / "dist", "--binary", paths.ottla_binary())
    output("sha256sum", "--check", f"{path}.sha256", cwd=tmp_path / "dist")
    with tarfile.open(path) as tar:
        assert {(it.uid, it.gid, it.mode) for it in tar} == {(0, 0, 0o644), (0, 0, 0o755)}
    prefix = tmp_path / "prefix"
    prefix.mkdir()
    archive.install(path, prefix)
    binary = prefix / "bin/ottla"
    check_binary(binary, tmp_path, monkeypatch)

    # `man` derives its search path from PATH.
    page = output(paths.need("man"), "ottla-topic-create", env={"PATH": f"{prefix}/bin:/usr/bin:/bin"})
    assert "ottla topic create orders" in page
    for shell, script in (
        ("bash", "bash-completion/completions/ottla"),
        ("zsh", "zsh/site-functions/_ottla"),
        ("fish", "fish/vendor_completions.d/ottla.fish"),
    ):
        assert (prefix / "share" / script).read_text() == output(binary, "completion", shell)
    for name in ("lib/systemd/system/ottla.service", "share/doc/ottla/docs/guide/install.md"):
        assert (prefix / name).is_file()
    assert dead_links(prefix / "share/doc/ottla") == []
    assert "Apache License" in (prefix / "share/doc/ottla/LICENSE").read_text()
    licenses = (prefix / "share/doc/ottla/THIRD-PARTY-LICENSES").read_text()
    for expected in (r"^tokio v\S+: MIT$", "jemalloc/COPYING$", "zstd/LICENSE$", "^Mozilla Public License"):
        assert re.search(expected, licenses, re.MULTILINE), expected
    assert not re.search("^(proptest|ottla)", licenses, re.MULTILINE)


def test_release_archive_has_a_small_binary(tmp_path, monkeypatch):
    archive.install(archive.build(tmp_path / "dist"), tmp_path)
    check_binary(tmp_path / "bin/ottla", tmp_path, monkeypatch)
    check_size(tmp_path / "bin/ottla")


def test_cargo_install_gives_a_small_binary(tmp_path, monkeypatch):
    command = [paths.need("cargo"), "install", "--path", "crates/ottla", "--locked", "--root", tmp_path]
    subprocess.run(command, cwd=paths.ROOT, check=True)
    assert os.listdir(tmp_path / "bin") == ["ottla"]
    check_binary(tmp_path / "bin/ottla", tmp_path, monkeypatch)
    check_size(tmp_path / "bin/ottla")
