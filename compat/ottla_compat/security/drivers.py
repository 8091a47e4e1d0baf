"""Kafka's Java client, librdkafka and franz-go as long-running processes with one interface.

Each job creates a new client, and is one JSON line with the fields of `DEFAULTS` and an `action`:

  list_topics    returns the names of all visible topics
  create_topic   returns "ok"
  produce        sends `value` `count` times without retries, or in a transaction; returns "ok" or "throttled"
  consume        reads `count` committed records in `group` and commits the offset; returns their values

A failed job returns the name of Kafka's error code, or "TLS_FAILED".
"""

import json
import os
import subprocess

from ottla_compat.lib import clients, javatools, paths

NAMES = ("java", "librdkafka", "franz-go")
JAVA_SOURCE = os.path.join(os.path.dirname(os.path.abspath(__file__)), "java", "SecurityDriver.java")
DEFAULTS = {
    **dict.fromkeys(("address", "ca", "certificate", "mechanism", "username", "password", "jwt")),
    **dict.fromkeys(("topic", "group", "transactional_id")),
    "is_token": False,
    "client_id": "security",
    "value": "hello",
    "count": 1,
    "pause_ms": 0,
}


class Driver:
    def __init__(self, name):
        self.name = name
        self.process = subprocess.Popen(
            _command(name), stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
        )

    def run(self, action, login, **fields):
        """Runs a job with the fields of `login` (see `Server.client_login`). Returns its result."""
        self.process.stdin.write(json.dumps({**DEFAULTS, "action": action, **login, **fields}) + "\n")
        self.process.stdin.flush()
        line = self.process.stdout.readline()
        if not line:
            raise RuntimeError(f"{self.name} exited with {self.process.wait()}")
        return json.loads(line)

    def close(self):
        self.process.stdin.close()
        self.process.wait(30)


def _command(name):
    if name == "librdkafka":
        return [clients.python(), os.path.join(clients.SOURCES, "python", "security_confluent.py")]
    if name == "franz-go":
        return [clients.go_client(), "security"]
    libs = paths.kafka_libs()
    classes = clients.once(
        "security-driver",
        [JAVA_SOURCE],
        lambda directory: clients.javac(f"{libs}/*", directory, JAVA_SOURCE),
    )
    *options, class_path = javatools.jvm("-Xmx256m")
    return [*options, f"{classes}:{class_path}", "SecurityDriver"]
