"""Concurrent clients that send, poll and commit offsets on one topic, and log histories for `anomalies`.

Kafka's Java client and librdkafka each run in two roles. Plain clients use read_uncommitted. Transactional
clients use read_committed and abort one transaction in four. The two clients of a role form one group, which
rebalances occasionally.
"""

import collections
import contextlib
import itertools
import os
import subprocess

from ottla_compat.lib import anomalies, clients, history

TOPIC, PARTITIONS = "history", 4
# Minimum progress of each client per minute of faults. Without faults, a client performs about 100 steps of
# 2.5 records per minute.
PLAIN_A_MINUTE = {"acked": 20, "polled": 20, "offsets committed": 4, "offsets fetched": 16, "starts": 0}
TRANSACTIONAL_A_MINUTE = {**PLAIN_A_MINUTE, "transactions committed": 5, "transactions aborted": 0.5}
STALL_S_MAX = 120


class Workload:
    def __init__(self, addresses, directory):
        self.addresses, self.directory, self.processes, self.minimums = addresses, directory, {}, {}
        librdkafka = [clients.python(), os.path.join(clients.SOURCES, "python", "history_confluent.py")]
        for kind, program in (("java", history.java("HistoryClient")), ("librdkafka", librdkafka)):
            for role, minimums in (("plain", PLAIN_A_MINUTE), ("transactional", TRANSACTIONAL_A_MINUTE)):
                self._start(program, f"{kind}-{role}", role)
                self.minimums[f"{kind}-{role}"] = minimums

    def _start(self, program, name, role):
        line = [*program, self.addresses, TOPIC, str(PARTITIONS), name, role]
        with open(self._path(name), "wb") as events, open(f"{self._path(name)}.log", "wb") as log:
            self.processes[name] = subprocess.Popen(
                line, stdin=subprocess.PIPE, stdout=events, stderr=log, env=clients.python_environment()
            )

    def _path(self, name):
        return os.path.join(self.directory, f"history-{name}")

    def end(self, timeout=150.0):
        """Stops the clients, then reads the whole topic at both isolation levels. Returns the problems."""
        self._wait(timeout)
        for isolation in ("read_committed", "read_uncommitted"):
            self._start(history.java("HistoryClient"), isolation, isolation)
        self._wait(timeout)
        return [
            f"{name} exited with {process.returncode}"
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
        """Yields `(name, {operation: count}, missed minimums)` for each client in the given interval."""
        minutes = (ended_ns - began_ns) / 60e9
        for name, minimums in self.minimums.items():
            events = [
                (int(time), event)
                for time, event, *_ in map(str.split, self._lines(name))
                if began_ns <= int(time) <= ended_ns
            ]
            done = _done(collections.Counter(event for _, event in events))
            missed = [f"too few {what}" for what in minimums if done[what] < int(minimums[what] * minutes)]
            commits = [began_ns, *(time for time, event in events if event == "accepted"), ended_ns]
            stall_s = max(after - before for before, after in itertools.pairwise(commits)) / 1e9
            if stall_s > STALL_S_MAX:
                missed.append(f"no offset committed for {stall_s:.0f} s")
            yield name, {what: done[what] for what in minimums}, missed


def _done(events):
    """Counts operations. `starts` includes a client's first start if that falls into the interval."""
    return {
        "acked": events["acked"],
        "polled": events["polled"],
        "offsets committed": events["accepted"],
        "offsets fetched": events["fetched"],
        "transactions committed": events["committed"],
        "transactions aborted": events["begin"] - events["commit"],
        "starts": events["client"],
    }
