"""Clients that send to one topic, poll it and commit offsets, all at once, and note their histories for `anomalies`.

Kafka's Java client and librdkafka each play two roles. The plain ones read uncommitted records, too; the transactional ones read what
is committed, in transactions of which they abort one in four. The two of a role are one group, which is rebalanced now and then.
"""

import collections
import contextlib
import itertools
import os
import subprocess

from ottla_compat.lib import anomalies, clients, history

TOPIC, PARTITIONS = "history", 4
# The least that each client must get done in a minute of faults. Without faults it takes some 100 steps of 2.5 records.
PLAIN_A_MINUTE = {"acked": 20, "polled": 20, "offsets committed": 4, "offsets told": 16, "starts": 0}
TRANSACTIONAL_A_MINUTE = {**PLAIN_A_MINUTE, "transactions committed": 5, "transactions aborted": 0.5}
STALL_S_MAX = 120


class Workload:
    def __init__(self, addresses, folder):
        self.addresses, self.folder, self.processes, self.least = addresses, folder, {}, {}
        librdkafka = [clients.python(), os.path.join(clients.SOURCES, "python", "history_confluent.py")]
        for kind, program in (("java", history.java("HistoryClient")), ("librdkafka", librdkafka)):
            for role, least in (("plain", PLAIN_A_MINUTE), ("transactional", TRANSACTIONAL_A_MINUTE)):
                self._start(program, f"{kind}-{role}", role)
                self.least[f"{kind}-{role}"] = least

    def _start(self, program, name, role):
        line = [*program, self.addresses, TOPIC, str(PARTITIONS), name, role]
        with open(self._path(name), "wb") as events, open(f"{self._path(name)}.log", "wb") as log:
            self.processes[name] = subprocess.Popen(
                line, stdin=subprocess.PIPE, stdout=events, stderr=log, env=clients.python_environment()
            )

    def _path(self, name):
        return os.path.join(self.folder, f"history-{name}")

    def end(self, timeout=150.0):
        """Ends the clients, then reads the whole topic in both ways. What went wrong."""
        self._wait(timeout)
        for isolation in ("read_committed", "read_uncommitted"):
            self._start(history.java("HistoryClient"), isolation, isolation)
        self._wait(timeout)
        return [
            f"{name} ended with {process.returncode}"
            for name, process in self.processes.items()
            if process.returncode
        ]

    def _wait(self, timeout):
        for process in self.processes.values():
            process.stdin.close()
        for process in self.processes.values():
            with contextlib.suppress(subprocess.TimeoutExpired):
                process.wait(timeout)
        self.kill()

    def kill(self):
        for process in self.processes.values():
            process.kill()
            process.wait()

    def _lines(self, name):
        with open(self._path(name)) as file:
            yield from (line for line in file if line.endswith("\n"))

    def history(self):
        return anomalies.History({name: self._lines(name) for name in self.processes})

    def progress(self, began_ns, ended_ns):
        """For each client: (its name, {what it did between two moments: how often}, in what that falls short)."""
        minutes = (ended_ns - began_ns) / 60e9
        for name, least in self.least.items():
            events = [
                (int(time), event)
                for time, event, *_ in map(str.split, self._lines(name))
                if began_ns <= int(time) <= ended_ns
            ]
            done = _done(collections.Counter(event for _, event in events))
            lacks = [f"too few {what}" for what in least if done[what] < int(least[what] * minutes)]
            commits = [began_ns, *(time for time, event in events if event == "accepted"), ended_ns]
            stall_s = max(after - before for before, after in itertools.pairwise(commits)) / 1e9
            if stall_s > STALL_S_MAX:
                lacks.append(f"no offset committed for {stall_s:.0f} s")
            yield name, {what: done[what] for what in least}, lacks


def _done(events):
    """A client's first start may fall into the time of the faults, too."""
    return {
        "acked": events["acked"],
        "polled": events["polled"],
        "offsets committed": events["accepted"],
        "offsets told": events["told"],
        "transactions committed": events["committed"],
        "transactions aborted": events["begin"] - events["commit"],
        "starts": events["client"],
    }
