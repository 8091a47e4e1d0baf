"""Apache Kafka opens a directory with a topic in the trash and a restored one, and keeps the trash."""

import subprocess

import pytest

from ottla_compat.lib import broker, cluster, paths

pytestmark = [pytest.mark.compat, pytest.mark.full]

CONFIGS = {
    "ottla.audit.enable": "true",
    "ottla.trash.retention.ms": "86400000",
    "log.cleaner.dedupe.buffer.size": "10485760",
}


def ottla(node, line, text=""):
    command = [paths.ottla_binary(), *line.split(), "-b", node.address]
    done = subprocess.run(command, input=text, capture_output=True, text=True, timeout=120)
    assert done.returncode == 0, f"ottla {line}\n{done.stdout}{done.stderr}"
    return done.stdout


def records(node, topic, count):
    return ottla(node, f"consume {topic} --from beginning --count {count}").split()


def test_kafka_serves_a_restored_topic_and_keeps_the_trash(work_dir):
    port = broker.free_port()

    node = broker.Broker("ottla", work_dir, port, CONFIGS).start()
    try:
        for topic in ("restored", "trashed"):
            ottla(node, f"topic create {topic} --partitions 1")
            ottla(node, f"produce {topic}", "first\nsecond\n")
            ottla(node, f"topic delete {topic}")
        ottla(node, "trash restore restored")
        ottla(node, "produce restored", "third\n")
    finally:
        node.stop()

    node = broker.Broker("kafka", work_dir, port, CONFIGS).start()
    try:
        assert cluster.wait(lambda: "restored" in ottla(node, "topic list -q").split(), 60) is not None
        assert "trashed" not in ottla(node, "topic list -q").split()
        assert records(node, "restored", 3) == ["first", "second", "third"]

        # Without a trash, `--purge` is an ordinary deletion.
        ottla(node, "topic delete restored --purge")
    finally:
        node.stop()

    node = broker.Broker("ottla", work_dir, port, CONFIGS).start()
    try:
        assert "restored" not in ottla(node, "trash list")
        ottla(node, "trash restore trashed")
        assert records(node, "trashed", 2) == ["first", "second"]
    finally:
        node.kill()
