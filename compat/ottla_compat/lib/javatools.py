"""Runs Kafka's command-line tools sequentially in one JVM (`java/ToolDriver.java`)."""

import json
import subprocess

from ottla_compat.lib import clients, paths


def jvm(heap="-Xmx512m", fully_compiled=False):
    """Returns a JVM command line without the main class. `fully_compiled` enables C2, for long runs."""
    return [
        paths.java(),
        heap,
        f"-XX:TieredStopAtLevel={4 if fully_compiled else 1}",
        "-XX:+UseSerialGC",
        "-Dfile.encoding=UTF-8",
        "-Duser.timezone=UTC",
        "-Duser.language=en",
        f"-Dlog4j2.configurationFile={paths.COMPAT}/kafka/log4j2-tools.properties",
        "-cp",
        f"{clients.java_classes()}:{paths.kafka_libs()}/*",
    ]


def run_in_own_jvm(main, *arguments, timeout=60, fully_compiled=False):
    """Runs a tool that exits the JVM in a process of its own. Returns the same result as `Tools.run`."""
    line = [*jvm(fully_compiled=fully_compiled), main, *map(str, arguments)]
    try:
        done = subprocess.run(
            line, capture_output=True, text=True, encoding="utf-8", timeout=timeout, stdin=subprocess.DEVNULL
        )
    except subprocess.TimeoutExpired as late:
        output = [(part or b"").decode() for part in (late.stdout, late.stderr)]
        return {"exit": 0, "stdout": output[0], "stderr": output[1], "timed_out": True}
    return {"exit": done.returncode, "stdout": done.stdout, "stderr": done.stderr, "timed_out": False}


class Tools:
    def __init__(self, heap="-Xmx512m"):
        self.process = subprocess.Popen(
            [*jvm(heap), "ToolDriver"],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            text=True,
            encoding="utf-8",
        )

    def run(self, job):
        """Runs a job `{"main", "args", ...}`. Returns `{"exit", "stdout", "stderr", "timed_out"}`."""
        self.process.stdin.write(json.dumps(job) + "\n")
        self.process.stdin.flush()
        line = self.process.stdout.readline()
        if not line:
            raise RuntimeError(f"the tools' JVM exited with {self.process.wait()} in {job['main']}")
        return json.loads(line)

    def call(self, main, *arguments, **more):
        return self.run({"main": main, "args": [str(a) for a in arguments], **more})

    def close(self):
        self.process.stdin.close()
        self.process.wait(30)

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.close()
