"""The interface of a kind of state, and the nodes that hold all kinds."""

import abc
from typing import Any

from ottla_compat.stored.archive import COMMITS, PLACE
from ottla_compat.stored.node import BUCKET, Node, knows


class Nodes:
    """Two clusters of one node. `main` has the state. `source` is the other end of its mirrors."""

    def __init__(self, binary: str, commit: str | None, clock: dict[str, str], logs: str) -> None:
        self.main = Node("main", binary, commit, clock, logs)
        self.source = Node("source", binary, commit, clock, logs)
        if knows(commit, "26152741"):
            self.main.configs["ottla.remote.storage.url"] = BUCKET

    def start(self) -> None:
        for name in ("bucket", "mirrors"):
            (PLACE / name).mkdir(parents=True, exist_ok=True)
        for node in (self.main, self.source):
            settings = f"bootstrap.servers={node.address}\nmirror.refresh.interval.ms=300\n"
            (PLACE / f"mirrors/{node.name}.properties").write_text(settings)

        self.source.start()
        self.main.start()

    def stop(self) -> None:
        self.main.stop()
        self.source.stop()

    def kill(self) -> None:
        self.main.kill()
        self.source.kill()


class Kind(abc.ABC):
    """One or more rows of the inventory (docs/reference/state.md)."""

    # The first commit that has stored this kind.
    since = COMMITS[0]

    def __init__(self, nodes: Nodes) -> None:
        self.node = nodes.main
        self.source = nodes.source

    @abc.abstractmethod
    def write(self) -> Any:
        """Creates the state. Returns the values that `check` needs, as JSON."""

    @abc.abstractmethod
    def check(self, facts: Any) -> None:
        """Asserts that the state is whole, and that it can be continued."""


def same(actual: Any, expected: Any) -> None:
    assert actual == expected, f"{actual} instead of {expected}"
