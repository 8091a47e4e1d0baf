"""A persistent bash session that runs one command at a time, or starts commands in the background."""

import os
import select
import shlex
import subprocess
import time

TIMEOUT_S = 120
_END = "\n--- end of command, with exit code "


class Shell:
    """The session of `command`, a command line that ends in a bash which reads from standard input."""

    def __init__(self, command, **options):
        self.process = subprocess.Popen(
            command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, **options
        )
        # Job control gives each background command its own process group, and does not mask its SIGINT.
        self.check("set -m -o pipefail; shopt -s expand_aliases")

    def run(self, command):
        """Returns the exit code and the output of a command. Raises `TimeoutError` if it does not end."""
        line = f"eval {shlex.quote(command)} </dev/null; printf '%s%d\\n' {shlex.quote(_END)} $?\n"
        self.process.stdin.write(line.encode())
        self.process.stdin.flush()
        received, deadline = b"", time.monotonic() + TIMEOUT_S
        while not (_END.encode() in received and received.partition(_END.encode())[2].endswith(b"\n")):
            if not select.select([self.process.stdout], [], [], max(0, deadline - time.monotonic()))[0]:
                raise TimeoutError(f"`{command}` did not end: {received.decode(errors='replace')}")
            chunk = os.read(self.process.stdout.fileno(), 1 << 16)
            if not chunk:
                raise RuntimeError(f"the shell exited in `{command}`: {received.decode(errors='replace')}")
            received += chunk
        output, _, code = received.decode(errors="replace").partition(_END)
        return int(code.split()[0]), output

    def check(self, command):
        """Returns the output of a command that must succeed."""
        code, output = self.run(command)
        assert code == 0, f"`{command}` exited with {code}: {output}"
        return output

    def close(self):
        self.process.kill()
        self.process.wait()
        self.process.stdin.close()
        self.process.stdout.close()


class Terminal:
    """A command that runs in the background of `shell`, with its output in a file."""

    def __init__(self, shell, command):
        self.shell, self.command = shell, command
        self.log = shell.check("mktemp").strip()
        self.pid = int(shell.check(f"(eval {shlex.quote(command)}) >{self.log} 2>&1 & echo $!").split()[-1])

    def output(self):
        return self.shell.check(f"cat {self.log}")

    def wait_for(self, pattern):
        """Waits until the output matches. Returns `False` if the command has ended or the time is up."""
        deadline = time.monotonic() + TIMEOUT_S
        while True:
            is_running = self.shell.run(f"kill -0 {self.pid}")[0] == 0
            if pattern.search(self.output()):
                return True
            if not is_running or time.monotonic() > deadline:
                return False
            time.sleep(0.1)

    def interrupt(self):
        """Presses Ctrl-C. Returns the exit code, or `None` if the command had ended already."""
        if self.shell.run(f"kill -INT -- -{self.pid}")[0]:
            return None
        return self.shell.run(f"wait {self.pid}")[0]
