"""Records the archive of a commit: `python3 -m ottla_compat.stored COMMIT BINARY`.

BINARY is a build of that commit. Record an archive once: it stands for the data that users have.
"""

import argparse
import os
import pathlib
import subprocess
import tempfile
import time

from ottla_compat.lib import paths
from ottla_compat.stored import archive
from ottla_compat.stored.kind import Nodes
from ottla_compat.stored.kinds import kinds_of


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("commit", choices=archive.COMMITS)
    parser.add_argument("binary", type=os.path.abspath)
    options = parser.parse_args()

    os.environ["OTTLA_PROFILE"] = "none"
    endings = pathlib.Path(tempfile.mkdtemp(prefix="ottla-recording-"))
    print(f"the logs of the nodes are in {endings}")

    nodes = Nodes(options.binary, options.commit, {}, str(endings))
    with archive.empty_place() as place:
        try:
            nodes.start()
            facts = {kind.__name__: kind(nodes).write() for kind in kinds_of(options.commit)}
            nodes.kill()
            subprocess.run(["cp", "--archive", place, endings / "killed"], check=True)

            nodes.start()
            nodes.stop()
            subprocess.run(["cp", "--archive", place, endings / "stopped"], check=True)
        finally:
            nodes.kill()

    archive.pack(options.commit, endings, archive.Recording(int(time.time()), facts))


if __name__ == "__main__":
    paths.main(main)
