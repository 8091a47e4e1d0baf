"""The archives in `archives/`, one for each commit.

An archive has the same state twice: in `killed/` after a SIGKILL, and in `stopped/` after one more start
and a clean stop. `facts.json` has the time of the recording, and the values that the cluster has chosen.
"""

import contextlib
import dataclasses
import fcntl
import json
import pathlib
import shutil
import subprocess
import tempfile
from collections.abc import Iterator
from typing import Any

# Oldest first.
COMMITS = ("e1ff8993", "26152741", "7538d4ff", "178a0a60")
ENDINGS = ("killed", "stopped")
# Iceberg's metadata has absolute paths, so the files are recorded and opened in the same place.
PLACE = pathlib.Path("/tmp/ottla-stored-data")


@dataclasses.dataclass(frozen=True)
class Recording:
    """The contents of `facts.json`."""

    ended_at_s: int
    # The result of each kind's `write`, by the name of the kind.
    facts: dict[str, Any]


@contextlib.contextmanager
def empty_place() -> Iterator[pathlib.Path]:
    """Yields `PLACE`, which does not exist, and which no other test run uses meanwhile."""
    with open(PLACE.with_suffix(".lock"), "a") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        shutil.rmtree(PLACE, ignore_errors=True)
        yield PLACE


def pack(commit: str, endings: pathlib.Path, recording: Recording) -> None:
    """Writes the archive of `commit`. `endings` has a directory for each of `ENDINGS`."""
    (endings / "facts.json").write_text(json.dumps(dataclasses.asdict(recording), indent=1))
    options = ["--sparse", "--xz", "--sort=name", "--owner=0", "--group=0", "--numeric-owner"]
    subprocess.run(["tar", "-cf", _path(commit), *options, "facts.json", *ENDINGS], cwd=endings, check=True)


def unpack(commit: str, ending: str) -> Recording:
    """Puts one ending of the archive of `commit` at `PLACE`."""
    with tempfile.TemporaryDirectory(dir=PLACE.parent) as directory:
        command = ["tar", "-xf", str(_path(commit)), "--no-same-owner", "facts.json", ending]
        subprocess.run(command, cwd=directory, check=True)
        pathlib.Path(directory, ending).rename(PLACE)
        return Recording(**json.loads(pathlib.Path(directory, "facts.json").read_text()))


def _path(commit: str) -> pathlib.Path:
    return pathlib.Path(__file__).parent.resolve() / "archives" / f"{commit}.tar.xz"
