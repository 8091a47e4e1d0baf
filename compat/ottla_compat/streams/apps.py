"""The Kafka Streams programs of this folder: built once, run as processes."""

import os
import shutil
import subprocess

from ottla_compat.lib import clients, paths

HERE = os.path.dirname(os.path.abspath(__file__))
SOURCES = [
    os.path.join(HERE, name)
    for name in ("pom.xml", "java/Program.java", "java/WordCount.java", "java/Join.java")
]

# Sessions and heartbeats of streams groups are the broker's to set.
SETTINGS = {
    "group.streams.min.session.timeout.ms": "2000",
    "group.streams.session.timeout.ms": "6000",
    "group.streams.min.heartbeat.interval.ms": "500",
    "group.streams.heartbeat.interval.ms": "500",
    "group.streams.initial.rebalance.delay.ms": "500",
}


def class_path():
    """The class path of the programs and what they need."""

    def build(folder):
        libs = os.path.join(folder, "libs")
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
        )
        clients.run(paths.need("javac"), "-cp", f"{libs}/*", "-d", folder, *SOURCES[1:])

    folder = clients.once("streams", SOURCES, build)
    return f"{folder}:{folder}/libs/*"


class App:
    """One program, a process of its own."""

    def __init__(self, program, protocol, address, folder):
        self.state = os.path.join(folder, "state")
        self.log = os.path.join(folder, "app.log")
        self.line = [
            paths.java(),
            "-Xmx512m",
            "-XX:TieredStopAtLevel=1",
            "-XX:+UseSerialGC",
            f"-Dlog4j2.configurationFile={paths.COMPAT}/kafka/log4j2-tools.properties",
            "-cp",
            class_path(),
            program,
            address,
            self.state,
            protocol,
        ]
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
