"""A Java producer and consumer that stay alive during a whole scenario (`SurvivingClients.java`)."""

import os
import subprocess

from ottla_compat.lib import clients, cluster, javatools, paths
from ottla_compat.zookeeper.client import TIMEOUT_S
from ottla_compat.zookeeper.topics import LIVE

PARTITIONS = 3


class Clients:
    def __init__(self, addresses, directory, recovery_strategy="rebootstrap"):
        source, libs = os.path.join(os.path.dirname(__file__), "SurvivingClients.java"), paths.kafka_libs()
        classes = clients.once(
            "surviving-clients",
            [source],
            lambda target: clients.javac(f"{libs}/*", target, source),
        )
        *jvm, class_path = javatools.jvm("-Xmx128m")
        command = [*jvm, f"{classes}:{class_path}", "SurvivingClients", addresses, LIVE, str(PARTITIONS)]
        command.append(recovery_strategy)
        self.path = os.path.join(directory, "surviving-clients")
        with open(self.path, "wb") as output, open(f"{self.path}.log", "wb") as log:
            self.process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=output, stderr=log)

    def _events(self, kind):
        with open(self.path) as file:
            return [line.split()[1:] for line in file if line.startswith(kind) and line.endswith("\n")]

    def _records(self, kind):
        return [tuple(map(int, event)) for event in self._events(kind)]

    def check_progress(self, checks, stage):
        """Checks that the consumer receives a newly acknowledged record from every partition."""
        earlier = set(self._records("acked"))

        def has_progress():
            return len({record[0] for record in set(self._records("consumed")) - earlier}) == PARTITIONS

        seconds = cluster.wait(has_progress, TIMEOUT_S)
        with open(f"{self.path}.log") as log:
            errors = self._events("failed") + [line for line in log if line.startswith("java.")][:3]
        checks.expect(f"{stage}: the producer and the consumer continue", seconds, errors)

    def finish(self, checks):
        """Stops the producer, and checks that the consumer has received exactly what was sent."""
        self.process.stdin.close()
        cluster.wait(lambda: self._events("sent") or self._events("failed"), TIMEOUT_S)
        acked = sorted(self._records("acked"))
        checks.expect_no_problem("no send and no poll failed", self._events("failed"))
        numbers = sorted(number for _, _, number in acked)
        checks.expect("every send is acknowledged", [[str(len(numbers))]] == self._events("sent"))
        in_order = [(number % PARTITIONS, number // PARTITIONS, number) for number in numbers]
        checks.expect("the log has each record once, in order", acked == sorted(in_order))
        # After a rebalance, the consumer repeats the records since its last commit.
        seconds = cluster.wait(lambda: set(self._records("consumed")) == set(acked), TIMEOUT_S)
        checks.expect("the consumer received exactly the acknowledged records", seconds)
        first_offsets = [record for record in self._records("consumed") if record[1] == 0]
        checks.expect("the consumer never lost its offsets", len(first_offsets) == PARTITIONS, first_offsets)

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.process.kill()
        self.process.wait()
