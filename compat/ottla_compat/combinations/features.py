"""An application that uses each queue feature on a topic of its own. Its records are increasing numbers.

due        is the target of the delay topic `due.later`
tasks      is a queue with per-key order, expiry, a backoff and dead letters
accounts   has conditional appends
jobs       is a queue whose dead letters are sent back

A round has two halves. `begin` leaves work unfinished in each feature. `finish` checks that this work
continues, and that the finished work is not repeated. A test acts between them.
"""

import contextlib
import itertools
import json

from ottla_compat.combinations.sites import eventually

TOPICS = ["due", "tasks", "accounts", "jobs"]
DEAD_LETTER_TOPICS = ["dlq.tasks", "dlq.jobs"]
ALL_TOPICS = [*TOPICS, *DEAD_LETTER_TOPICS, "due.later"]


class Application:
    """`produce_options` and `padding`, a number of blanks after the value, apply to every record."""

    def __init__(self, site):
        self.site = site
        self.produce_options = ""
        self.padding = 0
        self.delay_ms = 4000
        self.sequence = itertools.count(1)
        self.create()

    def create(self):
        self.site.run("queue delay due")
        self.site.run("queue create tasks --partitions 1 --ordered --backoff 1s --expired dead-letter")
        self.site.run("topic create accounts --partitions 1 -c ottla.conditional.append.enable=true")
        self.site.run("queue create jobs --partitions 1")

    def alter(self, topics, options):
        for topic in topics:
            self.site.run(f"topic alter {topic} --yes {options}")

    def send(self, topic, key, numbers, header):
        line = f"produce {topic} --key {key} --header {header} --linger 20ms {self.produce_options}"
        self.site.run(line, [str(number) + " " * self.padding for number in numbers])

    def produce(self, topic, header="trace=1", key=None, count=1):
        """Returns the numbers of the new records. The default key is the first of them."""
        numbers = [next(self.sequence) for _ in range(count)]
        self.send(topic, key or numbers[0], numbers, header)
        return numbers

    def work(self, queue, expected, verdict=""):
        line = f"consume {queue} --share-group {queue} --count {len(expected)} --idle-timeout 40s {verdict}"
        delivered = self.site.numbers(line)
        assert delivered == expected, f"{queue} delivered {delivered} instead of {expected}"

    def begin(self):
        self.begin_order()
        self.begin_condition()
        self.begin_redrive()
        self.begin_delay()

    def finish(self):
        self.finish_order()
        self.finish_condition()
        self.finish_redrive()
        self.finish_delay()

    @contextlib.contextmanager
    def unfinished(self):
        self.begin()
        yield
        self.finish()

    def run_round(self):
        self.begin()
        self.finish()

    def begin_delay(self):
        self.delayed = self.produce("due.later", "ottla-delay-ms=0")
        self.finish_delay()
        self.delayed += self.produce("due.later", f"ottla-delay-ms={self.delay_ms}")

    def finish_delay(self):
        eventually(lambda: set(self.delayed) - set(self.site.records("due")), set())
        released = self.site.records("due")
        assert len(released) == len(set(released)), f"a record was released again: {released}"

    def begin_order(self):
        self.work("tasks", self.produce("tasks"))
        self.expired = self.produce("tasks", "ottla-expires-at=1")
        self.ordered = self.produce("tasks", count=2)

    def finish_order(self):
        # Without the order, the second task would overtake the first during its backoff.
        self.work("tasks", self.ordered[:1], "--release")
        self.work("tasks", self.ordered)
        eventually(lambda: self.site.records("dlq.tasks").count(self.expired[0]), 1)

    def begin_condition(self):
        [self.account] = self.produce("accounts")

    def finish_condition(self):
        lines = self.site.run("consume accounts --from beginning --read-committed --json").splitlines()
        [record] = [it for it in map(json.loads, lines) if it["key"] == str(self.account)]
        produce = f"produce accounts --key {self.account} -p {record['partition']} {self.produce_options}"
        offset = record["offset"]

        self.site.refuses(f"{produce} -H ottla-key-unchanged-since={offset}", "ottla-key-unchanged", [0])
        condition = f"-H ottla-key-unchanged-since={self.end_of('accounts', record['partition'])}"
        self.site.run(f"{produce} {condition}", [0])
        self.site.refuses(f"{produce} {condition}", "ottla-key-unchanged", [0])

    def end_of(self, topic, partition=0):
        [described] = json.loads(self.site.run(f"topic describe {topic} --json"))
        return described["partitions"][partition]["latest_offset"]

    def begin_redrive(self):
        self.reject_job()
        self.finish_redrive()
        self.reject_job()

    def reject_job(self):
        self.rejected = self.produce("jobs")
        self.work("jobs", self.rejected, "--reject")
        eventually(lambda: self.site.dead_letter_count("jobs"), 1)

    def finish_redrive(self):
        result = json.loads(self.site.run("queue redrive jobs --json"))
        assert result["sent"] == 1, result
        self.work("jobs", self.rejected)
