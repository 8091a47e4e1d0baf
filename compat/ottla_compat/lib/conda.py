"""Programs from conda-forge, installed into the cache with micromamba."""

import hashlib
import os
import shutil
import subprocess
import sys

from . import paths


def install(*packages):
    """Returns the `bin` directory of an environment with `packages`, and creates it if necessary.

    Each package has the form `name=version`. The environment's name depends on all of them, so changing a
    version creates a new one. Raises `MissingDependency` if micromamba is missing or fails.
    """
    assert all("=" in package for package in packages), f"pin every version: {packages}"
    digest = hashlib.sha256(" ".join(sorted(packages)).encode()).hexdigest()[:8]
    name = f"conda-{packages[0].split('=')[0]}-{digest}"
    prefix = os.path.join(paths.CACHE, name)
    complete = os.path.join(prefix, ".complete")
    with paths.cache_lock(name):
        if not os.path.exists(complete):
            command = [paths.need("micromamba"), "create", "--yes", "--quiet", "--prefix", prefix]
            command += ["--override-channels", "--channel", "conda-forge", *packages]
            # An interrupted installation leaves a directory that micromamba does not accept.
            shutil.rmtree(prefix, ignore_errors=True)
            if subprocess.run(command, stdout=sys.stderr, check=False).returncode != 0:
                raise paths.MissingDependency(f"micromamba failed to install {' '.join(packages)}")
            open(complete, "w").close()
    return os.path.join(prefix, "bin")
