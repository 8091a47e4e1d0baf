"""Runs Kafka's tests in several JVMs (`java/Worker.java`), each of which runs one test at a time."""

import concurrent.futures
import dataclasses
import itertools
import json
import os
import pathlib
import queue
import subprocess
import tempfile
import threading
import time
from collections.abc import Callable, Iterator

from ottla_compat.kafka_tests import install
from ottla_compat.kafka_tests.install import KafkaTest
from ottla_compat.lib import broker, paths

# The tests mostly wait, so this many fit on two cores.
WORKER_COUNT = 4
# Maximum number of tests of one class that a worker takes at once. They share the setup of the class.
BATCH_SIZE = 25
# JUnit interrupts a test after five minutes. One that ignores this ends with its JVM.
KILL_TIMEOUT_S = 7 * 60

# Each worker has its own ports, so the tests can use fixed ones. Its nodes end with it, and so do their
# files, which are in memory.
UNSHARE = ["unshare", "--net", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc"]
ENTER = 'ip link set lo up && mount -t tmpfs tmpfs "$0" && cd "$0" && exec "$@"'


@dataclasses.dataclass(frozen=True)
class Result:
    """The outcome of one run of a test."""

    test: KafkaTest
    # The stack trace, or `None` if the test passed.
    failure: str | None
    # The nodes that exited by themselves, or did not shut down.
    crashes: list[str]
    # The directory with the nodes' logs, unless the test passed.
    logs: str | None
    duration_s: float


def run(
    tests: list[KafkaTest],
    directory: pathlib.Path,
    report: Callable[[Result], None],
    worker_count: int = WORKER_COUNT,
) -> None:
    """Runs `tests`, and calls `report` with each result, from one thread at a time.

    The logs of the JVMs, and those of the nodes of each failed test, are written below `directory`.
    """
    command = install.java_command()
    reporting = threading.Lock()
    batches = queue.SimpleQueue[list[KafkaTest]]()
    for batch in _batches(tests):
        batches.put(batch)

    def work() -> None:
        worker = None
        try:
            while batch := _take(batches):
                if worker is None or not worker.is_alive():
                    worker = _Worker(command, directory)
                for result in worker.run(batch):
                    with reporting:
                        report(result)
        finally:
            if worker:
                worker.kill()

    with concurrent.futures.ThreadPoolExecutor(worker_count) as pool:
        for future in [pool.submit(work) for _ in range(worker_count)]:
            future.result()


def _batches(tests: list[KafkaTest]) -> Iterator[list[KafkaTest]]:
    for _, group in itertools.groupby(tests, key=lambda test: test.class_name):
        of_class = list(group)
        for start in range(0, len(of_class), BATCH_SIZE):
            yield of_class[start : start + BATCH_SIZE]


def _take(batches: queue.SimpleQueue[list[KafkaTest]]) -> list[KafkaTest] | None:
    try:
        return batches.get_nowait()
    except queue.Empty:
        return None


class _Worker:
    """One JVM, in namespaces of its own. Requires root."""

    def __init__(self, java_command: list[str], directory: pathlib.Path) -> None:
        paths.need("ip")
        self.directory = pathlib.Path(tempfile.mkdtemp(prefix="worker-", dir=directory))
        scratch = self.directory / "tmp"
        scratch.mkdir()

        properties = [
            f"-Djava.io.tmpdir={scratch}",
            f"-Dottla.binary={os.path.abspath(paths.ottla_binary())}",
            f"-Dottla.shards={broker.MANY_SHARDS['ottla.shard.count']}",
        ]
        java = [*java_command, *properties, "adapter.Worker", str(self.directory)]
        with open(self.directory / "jvm.log", "w") as log:
            self.process = subprocess.Popen(
                [*UNSHARE, "sh", "-c", ENTER, str(scratch), *java],
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                stderr=log,
                text=True,
            )

    def is_alive(self) -> bool:
        return self.process.poll() is None

    def kill(self) -> None:
        self.process.kill()
        self.process.wait()

    def run(self, batch: list[KafkaTest]) -> Iterator[Result]:
        """Yields exactly one result for each test."""
        assert self.process.stdin
        print(json.dumps([test.id for test in batch]), file=self.process.stdin, flush=True)

        pending = {test.id: test for test in batch}
        started = time.monotonic()
        while line := self._read_line():
            report = json.loads(line)
            duration_s = time.monotonic() - started
            started = time.monotonic()

            # If the setup of a class fails, that is the result of all its tests.
            for id in [id for id in pending if f"{id}/".startswith(f"{report['id']}/")]:
                yield Result(
                    pending.pop(id), report["failure"], report["crashes"], report["logs"], duration_s
                )

        for test in pending.values():
            yield Result(test, "the JVM reported no result", [], str(self.directory), 0)

    def _read_line(self) -> str:
        """Returns the next report. It is empty at the end of a batch, and if the JVM has ended."""
        assert self.process.stdout
        watchdog = threading.Timer(KILL_TIMEOUT_S, self.process.kill)
        watchdog.start()
        line: str = self.process.stdout.readline()
        watchdog.cancel()

        if not line:
            self.kill()
        return line.strip()
