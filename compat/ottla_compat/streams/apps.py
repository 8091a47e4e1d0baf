"""Builds the Kafka Streams applications in `java/`, and runs them as child processes."""

import os
import shutil
import subprocess

from ottla_compat.lib import clients, paths

HERE = os.path.dirname(os.path.abspath(__file__))
SOURCES = [
    os.path.join(HERE, name)
    for name in ("pom.xml", "java/Program.java", "java/WordCount.java", "java/Join.java", "java/Enrich.java")
]

# The broker sets the session timeout and heartbeat interval of streams groups.
BROKER_CONFIGS = {
    "group.streams.min.session.timeout.ms": "2000",
    "group.streams.session.timeout.ms": "6000",
    "group.streams.min.heartbeat.interval.ms": "500",
    "group.streams.heartbeat.interval.ms": "500",
    "group.streams.initial.rebalance.delay.ms": "500",
}


def class_path(version=None):
    """Builds the applications for Kafka Streams `version` (by default 4.3.1). Returns their class path."""

    def build(directory):
        libs = os.path.join(directory, "libs")
        clients.run(
            paths.need("mvn"),
            "--quiet",
            "--batch-mode",
            "--no-transfer-progress",
            "--file",
            SOURCES[0],
            "dependency:copy-dependencies",
            "-DincludeScope=runtime",
            f"-DoutputDirectory={libs}",
            *([f"-Dkafka.version={version}"] if version else []),
        )
        clients.javac(f"{libs}/*", directory, *SOURCES[1:])

    directory = clients.once(f"streams-{version}" if version else "streams", SOURCES, build)
    return f"{directory}:{directory}/libs/*"


def jvm(classes):
    """Returns a JVM command line with the class path `classes`, without the main class."""
    return [
        paths.java(),
        "-Xmx512m",
        "-XX:TieredStopAtLevel=1",
        "-XX:+UseSerialGC",
        f"-Dlog4j2.configurationFile={paths.COMPAT}/kafka/log4j2-tools.properties",
        "-cp",
        classes,
    ]


class App:
    """One application in a child process."""

    def __init__(self, program, protocol, address, directory, version=None):
        self.state = os.path.join(directory, "state")
        self.log = os.path.join(directory, "app.log")
        self.line = [*jvm(class_path(version)), program, address, self.state, protocol]
        self.starts, self.process = 0, None

    def start(self):
        self.starts += 1
        with open(self.log, "ab") as log:
            self.process = subprocess.Popen(self.line, stdout=log, stderr=log, stdin=subprocess.DEVNULL)

    def kill(self):
        self.process.kill()
        self.process.wait()

    def stop(self):
        self.process.terminate()
        self.process.wait(60)

    def lose_state(self):
        shutil.rmtree(self.state, ignore_errors=True)
