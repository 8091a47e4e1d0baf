"""A queue with delays, order and dead letters moves to another cluster and back, with Java's clients.

Each mirror runs under load. The clients stop for the promotion, and leave jobs that are pending, ready or
backing off. They print `sent NUMBER DUE_MS` and `done NUMBER TIME_MS`. A job's key is its number modulo KEYS.
Multiples of 3 are delayed, multiples of 25 are rejected, and one job in 20 fails at its first delivery.
"""

import collections
import contextlib
import pathlib
import subprocess

import pytest

from ottla_compat.combinations.sites import eventually
from ottla_compat.lib import clients, javatools, paths

SOURCE = str(pathlib.Path(__file__).with_name("QueueLoad.java"))
KEYS = 23


class Load:
    """The process of `QueueLoad.java`."""

    def __init__(self, directory):
        libs = f"{paths.kafka_libs()}/*"
        classes = clients.once("queue-load", [SOURCE], lambda into: clients.javac(libs, into, SOURCE))
        java = javatools.jvm()
        java[java.index("-cp") + 1] += f":{classes}"

        self.output = pathlib.Path(directory, "events")
        with self.output.open("w") as file:
            self.process = subprocess.Popen(
                [*java, "QueueLoad"], stdin=subprocess.PIPE, stdout=file, text=True
            )

    def events(self, kind):
        assert self.process.poll() is None, "a client has failed"
        complete_lines = self.output.read_text().split("\n")[:-1]
        return [tuple(map(int, line.split()[1:])) for line in complete_lines if line.startswith(kind)]

    def command(self, line):
        count = len(self.events("stopped"))
        print(line, file=self.process.stdin, flush=True)
        eventually(lambda: len(self.events("stopped")), count + 1)

    def wait_for_jobs(self, count):
        end = len(self.events("done")) + count
        eventually(lambda: len(self.events("done")) >= end, True)

    def unfinished(self):
        return dict(self.events("sent")).keys() - dict(self.events("done")).keys()

    def close(self):
        self.process.kill()
        self.process.wait()


def move(load, source, target, job_count):
    load.command(f"load {source.addresses}")
    load.wait_for_jobs(job_count)
    target.mirror(source)
    load.wait_for_jobs(job_count)

    load.command("stop")
    target.promote(source)
    assert load.unfinished(), "the queue was empty when it moved"
    source.run("topic delete jobs jobs.later dlq.jobs --yes")


@pytest.mark.ottla_only
@pytest.mark.parametrize(
    ("node_count", "job_count"),
    [pytest.param(1, 100, marks=pytest.mark.compat), pytest.param(3, 1000, marks=pytest.mark.full)],
)
def test_queue_moves_to_another_cluster_and_back(start_site, work_dir, checks, node_count, job_count):
    first = start_site("first", node_count=node_count)
    second = start_site("second", node_count=node_count)
    first.run("queue create jobs --partitions 3 --delay --ordered --backoff 500ms")

    with contextlib.closing(Load(work_dir)) as load:
        move(load, first, second, job_count)
        move(load, second, first, job_count)

        load.command(f"drain {first.addresses}")
        eventually(load.unfinished, set())
        load.command("stop")
        due = dict(load.events("sent"))
        done = load.events("done")

    counts = collections.Counter(number for number, _ in done)
    checks.expect_no_problem("no job is repeated", [number for number in counts if counts[number] > 1])
    checks.expect_no_problem("no job is early", [number for number, at in done if at < due[number]])

    logged = first.records("jobs")
    checks.expect("the topic has each job once", sorted(logged) == sorted(due))

    def by_key(numbers):
        return sorted(numbers, key=lambda number: number % KEYS)

    checks.expect("each key's jobs are in order", by_key(number for number, _ in done) == by_key(logged))
    eventually(lambda: sorted(first.records("dlq.jobs")), [number for number in due if number % 25 == 0])
