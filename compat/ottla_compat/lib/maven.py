"""Artifacts from Maven's repository, downloaded into the cache."""

from pathlib import Path

from ottla_compat.lib import clients, paths


def dependencies(name: str, pom: Path) -> Path:
    """Returns the directory `name` of the cache, which has the runtime dependencies of `pom`."""

    def download(directory: str) -> None:
        options = ["--quiet", "--batch-mode", "--no-transfer-progress", "--file", str(pom)]
        goal = ["dependency:copy-dependencies", "-DincludeScope=runtime", f"-DoutputDirectory={directory}"]
        clients.run(paths.need("mvn"), *options, *goal)

    return Path(clients.once(name, [pom], download))
