import os
import shutil
import subprocess

import pytest

from ottla_compat.lib import clients, paths

# The version from which an upgrade is supported (docs/reference/stability.md).
OLD_COMMIT = "7538d4ff"


@pytest.fixture(scope="session")
def old_binary():
    """The binary of `OLD_COMMIT`. It is built once from the git history, unless `$OTTLA_OLD_BIN` names it."""

    def build(directory):
        source = os.path.join(directory, "source")
        os.mkdir(source)
        tar = subprocess.check_output([paths.need("git"), "archive", OLD_COMMIT], cwd=paths.ROOT)
        clients.run("tar", "-x", "-C", source, input=tar)

        # The loads are light, and a release build would take most of the suite's time.
        options = ["--locked", "--package", "ottla", "--target-dir", "target"]
        clients.run(paths.need("cargo"), "build", *options, cwd=source)
        shutil.move(os.path.join(source, "target", "debug", "ottla"), directory)
        shutil.rmtree(source)

    prebuilt = os.environ.get("OTTLA_OLD_BIN")
    return prebuilt or os.path.join(clients.once(f"ottla-{OLD_COMMIT}", [], build), "ottla")
