"""The steps of `.ci/release` that need neither GitHub nor a container engine."""

import json
import os
import pathlib
import shutil
import subprocess
import tarfile
import tomllib

import pytest

from ottla_compat.helm import programs
from ottla_compat.lib import paths

pytestmark = [pytest.mark.full, pytest.mark.ottla_only]

ROOT = pathlib.Path(paths.ROOT)
VERSION = tomllib.loads((ROOT / "Cargo.toml").read_text())["workspace"]["package"]["version"]


def release(*arguments, root=ROOT, **variables):
    command = [root / ".ci/release", *arguments]
    environment = os.environ | {name: str(value) for name, value in variables.items()}
    return subprocess.run(command, env=environment, capture_output=True, text=True, timeout=600)


def copy_script(root, version):
    shutil.copytree(ROOT / ".ci", root / ".ci")
    manifest = (ROOT / "Cargo.toml").read_text().replace(f'version = "{VERSION}"', f'version = "{version}"')
    (root / "Cargo.toml").write_text(manifest)


@pytest.mark.compat
@pytest.mark.parametrize(
    ("tag", "chart", "app", "date", "error"),
    [
        ("v1.2.3", "1.2.3", "1.2.3", "2027-01-31", ""),
        ("v1.2.4", "1.2.3", "1.2.3", "2027-01-31", "Cargo.toml has the version 1.2.3"),
        ("v1.2.3+a", "1.2.3", "1.2.3", "2027-01-31", "is not a tag like"),
        ("v1.2.3", "1.2.2", "1.2.3", "2027-01-31", "set version"),
        ("v1.2.3", "1.2.3", "1.2.2", "2027-01-31", "set appVersion"),
        ("v1.2.3", "1.2.3", "1.2.3", "unreleased", "CHANGELOG.md needs"),
    ],
)
def test_tag_is_accepted_only_if_all_versions_match(tmp_path, tag, chart, app, date, error):
    copy_script(tmp_path, "1.2.3")
    (tmp_path / "CHANGELOG.md").write_text(f"# Changelog\n\n## 1.2.3 ({date})\n")
    (tmp_path / "deploy/helm/ottla").mkdir(parents=True)
    (tmp_path / "deploy/helm/ottla/Chart.yaml").write_text(f'version: {chart}\nappVersion: "{app}"\n')
    done = release("verify", tag, root=tmp_path)
    assert (done.returncode, error in done.stderr) == (1 if error else 0, True), done.stderr


@pytest.mark.compat
@pytest.mark.parametrize(
    ("version", "expected"),
    [("1.10.0", "true"), ("1.10.1", "true"), ("1.9.1", "false"), ("2.0.0-rc.1", "false")],
)
def test_only_the_highest_release_is_the_latest(tmp_path, version, expected):
    copy_script(tmp_path, version)
    git = [paths.need("git"), "-C", tmp_path, "-c", "user.name=test", "-c", "user.email=test@example.com"]
    for line in ("init", "commit --allow-empty -m first", "tag v1.9.0", "tag v1.10.0", "tag v2.0.0-rc.1"):
        subprocess.run([*git, *line.split()], check=True, capture_output=True)
    assert release("is-latest", root=tmp_path).stdout == f"{expected}\n"


def test_packaged_chart_uses_the_published_image(tmp_path):
    search_path = f"{programs.directory()}:{os.environ['PATH']}"
    done = release("chart", PATH=search_path, OTTLA_RELEASE_DIR=tmp_path, GITHUB_REPOSITORY="Owner/Name")
    assert done.returncode == 0, done.stdout + done.stderr
    values = programs.run("helm", "show", "values", tmp_path / f"ottla-{VERSION}.tgz").stdout
    assert "repository: ghcr.io/owner/name\n" in values
    assert "No image is published" not in values


def test_archive_and_packages_steps_try_the_binary(tmp_path):
    done = release("archive", "--binary", paths.ottla_binary(), OTTLA_RELEASE_DIR=tmp_path)
    assert done.returncode == 0, done.stdout + done.stderr

    machine = os.uname().machine
    name = f"ottla-{VERSION}-{machine}-linux.tar.gz"
    npm_package = tmp_path / f"ottla-npm-{VERSION}-{machine}.tgz"
    (wheel,) = tmp_path.glob("*.whl")
    assert set(os.listdir(tmp_path)) == {name, f"{name}.sha256", npm_package.name, wheel.name}

    # The packages of the other architecture are missing at first, and then replaced by stand-ins.
    done = release("packages", OTTLA_RELEASE_DIR=tmp_path, GITHUB_REPOSITORY="Owner/Name")
    assert done.returncode != 0
    other = "aarch64" if machine == "x86_64" else "x86_64"
    (tmp_path / wheel.name.replace(machine, other)).touch()
    with tarfile.open(tmp_path / npm_package.name.replace(machine, other), "w:gz") as tar:
        tar.add(ROOT / "LICENSE", f"package/bin/{other}/ottla")

    done = release("packages", OTTLA_RELEASE_DIR=tmp_path, GITHUB_REPOSITORY="Owner/Name")
    assert done.returncode == 0, done.stdout + done.stderr
    assert len(os.listdir(tmp_path / "pypi")) == 2
    with tarfile.open(tmp_path / f"npm/ottla-{VERSION}.tgz") as tar:
        assert {"package/bin/x86_64/ottla", "package/bin/aarch64/ottla"} <= set(tar.getnames())
        manifest = json.load(tar.extractfile("package/package.json"))
    assert manifest["repository"]["url"].endswith("/Owner/Name.git")
