"""Builds and unpacks the release archive."""

import subprocess

from ottla_compat.lib import paths


def build(directory, *options):
    """Runs `cargo xtask dist` with `options`. Returns the path of the archive in `directory`."""
    command = [paths.need("cargo"), "xtask", "dist", "--archive-only", "--output", directory, *options]
    return subprocess.check_output(command, cwd=paths.ROOT, text=True).strip()


def install(archive, prefix):
    """Unpacks the archive into `prefix`, with the command of docs/guide/install.md."""
    options = ["--strip-components=1", "--no-overwrite-dir"]
    subprocess.run(["tar", "-xzf", archive, "-C", prefix, *options], check=True)
