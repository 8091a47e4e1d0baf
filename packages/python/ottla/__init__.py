"""A Kafka-compatible broker for tests: `ottla serve --ephemeral` as a child process."""

from __future__ import annotations

import contextlib
import os
import subprocess
import sys
import tempfile
from collections.abc import Mapping, Sequence
from pathlib import Path

__all__ = ["Broker", "BrokerError"]

_BINARY = Path(__file__).with_name("ottla")
_SUPERVISE = Path(__file__).with_name("supervise")


class BrokerError(Exception):
    """The failure of a broker, at its start or later. The message includes the broker's log."""


class Broker:
    """A running broker, with free ports and a temporary directory.

    It stops at the end of a `with` block, in `stop`, or at the latest when this process ends.
    """

    bootstrap_servers: str
    """The address for clients, such as `127.0.0.1:41873`."""

    def __init__(
        self,
        *,
        topics: Mapping[str, int] | None = None,
        configs: Mapping[str, object] | None = None,
        args: Sequence[str] = (),
    ) -> None:
        """Starts a broker, and returns when its topics accept records.

        `topics` are the topics to create, each with its number of partitions: `{"orders": 3}`.
        `configs` are broker configs: `{"auto.create.topics.enable": False}`.
        `args` are further arguments of `ottla serve`: `["--release-version", "4.4"]`.

        Raises `BrokerError` if the broker does not start.
        """
        command = [str(_BINARY), "serve", "--ephemeral", "--address-file", "-"]
        for name, partition_count in (topics or {}).items():
            command += ["--topic", f"{name}:{partition_count}"]
        for key, value in (configs or {}).items():
            command += ["--set", f"{key}={value}"]
        command += args

        # The log goes to a file, because a full pipe would block the broker.
        self._log_file = tempfile.TemporaryFile()
        self._final_log: str | None = None

        # In a session of its own, the broker survives a SIGKILL of the test's process group, and removes
        # its data.
        self._process = subprocess.Popen(
            ["/bin/sh", str(_SUPERVISE), *command],
            bufsize=0,
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=self._log_file,
            start_new_session=True,
        )

        try:
            self.bootstrap_servers = self._process.stdout.readline().decode().strip()
        except BaseException:
            # For example, Ctrl-C or the timeout of a test. The caller gets no object that it could stop.
            self._process.stdin.close()
            raise

        if not self.bootstrap_servers:
            status = self._terminate()
            raise BrokerError(f"the Ottla broker did not start (exit status {status}):\n{self.log()}")

    def log(self) -> str:
        """Returns the broker's log so far, or all of it after `stop`."""
        if self._final_log is not None:
            return self._final_log

        # The broker shares the position of `_log_file`, so the file is opened a second time.
        return Path(f"/proc/self/fd/{self._log_file.fileno()}").read_text("utf-8", "replace")

    def stop(self) -> None:
        """Stops the broker, and returns when its data is removed. Further calls do nothing.

        Raises `BrokerError` if the broker has failed.
        """
        if self._final_log is not None:
            return

        status = self._terminate()
        if status != 0:
            raise BrokerError(f"the Ottla broker failed (exit status {status}):\n{self.log()}")

    def __enter__(self) -> Broker:
        return self

    def __exit__(self, *exception: object) -> None:
        self.stop()

    def _terminate(self) -> int:
        """Ends the broker, keeps its log, and returns its exit status."""
        # Closing the pipe would not be enough, because a process that the test has forked keeps it open.
        with contextlib.suppress(BrokenPipeError):
            self._process.stdin.write(b"\n")
        self._process.stdin.close()
        status = self._process.wait()
        self._process.stdout.close()

        self._final_log = self.log()
        self._log_file.close()
        return status


def _run_binary() -> None:
    """Replaces this process with the binary. This is the command `ottla`."""
    os.execv(_BINARY, ["ottla", *sys.argv[1:]])
