"""Every client produces a text corpus with every codec, and every client must read back the same SHA-256.

Each combination of producer, codec and consumer counts as one case. The long form runs all of them; in the
short form, two clients read each topic. A missing client is a failure.
"""

import os
import queue
import tempfile
import threading
import time

import pytest

from ottla_compat.lib import broker, clients, corpus, javatools, paths, wire
from ottla_compat.tiers import compat_tier, full_tier

# Number of topics that are processed at the same time.
WORKERS = 2


class Matrix:
    def __init__(self, address, megabytes, consumers):
        self.address, self.consumers = address, consumers
        self.path, self.count, self.digest = corpus.make(megabytes)
        self.results, self.lock = {}, threading.Lock()
        self.units = queue.Queue()

    def plan(self):
        """Returns `(producer, codec, consumers)` per topic. Subsets rotate, so each consumer reads each
        codec.
        """
        names, units = clients.NAMES, []
        for row, producer in enumerate(names):
            for column, codec in enumerate(clients.CODECS):
                readers = names
                if self.consumers is not None:
                    start = row + column + 1
                    readers = [names[(start + i * 3) % len(names)] for i in range(self.consumers)]
                units.append((producer, codec, list(dict.fromkeys(readers))))
        return units

    def run(self):
        units = self.plan()
        for unit in units:
            self.units.put(unit)
        workers = [threading.Thread(target=self.work, daemon=True) for _ in range(WORKERS)]
        for worker in workers:
            worker.start()
        for worker in workers:
            worker.join()
        return units

    def work(self):
        with javatools.Tools() as tools:
            while True:
                try:
                    producer, codec, readers = self.units.get_nowait()
                except queue.Empty:
                    return
                try:
                    self.one_topic(tools, producer, codec, readers)
                except Exception as error:
                    for reader in readers:
                        self.results.setdefault(
                            (producer, codec, reader), (f"{type(error).__name__}: {error}", 0)
                        )

    def one_topic(self, tools, producer, codec, readers):
        topic = f"text-{producer}-{codec}-{os.getpid()}"
        with wire.Connection(self.address, timeout=60) as connection:
            error, message = wire.create_topic(connection, topic)
            if error:
                raise RuntimeError(f"{topic} was not created: error {error} {message or ''}")
        wire.wait_for_leaders(self.address, topic)
        # Half of the codecs go through the idempotent producer.
        idempotent = clients.CODECS.index(codec) % 2 == 1
        began = time.monotonic()
        output = self.client(
            tools, producer, "produce", topic, file=self.path, codec=codec, idempotent=idempotent
        )
        produced = time.monotonic() - began
        for reader in readers:
            outcome, began = output and f"produce: {output}", time.monotonic()
            if not output:
                outcome = self.consume(tools, reader, topic)
            with self.lock:
                self.results[producer, codec, reader] = (outcome, time.monotonic() - began)
        with self.lock:
            times = " ".join(f"{reader} {self.results[producer, codec, reader][1]:.1f}" for reader in readers)
            print(f"{producer} {codec}: produced in {produced:.1f} s; read by {times}", flush=True)
        with wire.Connection(self.address, timeout=60) as connection:
            wire.delete_topic(connection, topic)

    def consume(self, tools, reader, topic):
        with tempfile.NamedTemporaryFile(dir=paths.CACHE, prefix="read-") as file:
            output = self.client(tools, reader, "consume", topic, count=self.count, out=file.name)
            if output:
                return output
            digest = corpus.sha256(file.name)
            return None if digest == self.digest else f"SHA-256 differs: {digest}"

    def client(self, tools, name, action, topic, **options):
        if not name.startswith("java"):
            return clients.execute(name, action, self.address, topic, **options)
        job = clients.java_job(name, action, self.address, topic, **options)
        outcome = tools.run({**job, "timeout_ms": 600_000})
        if outcome["timed_out"] or outcome["exit"]:
            return outcome["stderr"].strip()[-500:] or f"exit code {outcome['exit']}"
        return None


def table(matrix, units):
    names = clients.NAMES
    width = max(map(len, names)) + 8
    print("\n" + "producer, codec".ljust(width) + " ".join(names))
    for producer, codec, _ in units:
        cells = []
        for name in names:
            outcome = matrix.results.get((producer, codec, name))
            cells.append(("-" if outcome is None else "FAIL" if outcome[0] else "ok").ljust(len(name)))
        print(f"{producer} {codec}".ljust(width) + " ".join(cells).rstrip())


@pytest.mark.parametrize(
    ("megabytes", "consumers"),
    [compat_tier(0.5, 2, id="0.5MB"), full_tier(2, None, id="2MB"), full_tier(100, 2, id="100MB")],
)
def test_text_round_trips_between_clients(megabytes, consumers, options, checks):
    """`consumers` is the number of clients that read each topic, or `None` for all of them."""
    for name in clients.NAMES:
        clients.install(name)
    with broker.Session(options, "text-matrix") as session:
        matrix = Matrix(session.address, megabytes, consumers)
        print(
            f"text: {os.path.getsize(matrix.path)} bytes, {matrix.count} lines, SHA-256 {matrix.digest}",
            flush=True,
        )
        units = matrix.run()
    table(matrix, units)
    for producer, codec, readers in units:
        for reader in readers:
            problem, _ = matrix.results.get((producer, codec, reader), ("did not run", 0))
            checks.expect_no_problem(f"{producer} {codec} -> {reader}", problem)
