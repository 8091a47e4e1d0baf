"""One scenario with all queue features, for Java and for librdkafka at once, while the leader is killed.

Each client prints one line for each event: `KIND NUMBER VALUE...`. Its topics start with its name:

  NAME.later, NAME.due   `sent NUMBER DUE_MS`, and `received NUMBER TIME_MS` with `read_committed`
  NAME.tasks             `task NUMBER DELIVERY_COUNT TIME_MS`. The key is the number modulo KEYS. Numbers
                         that end in 9 have expired, and multiples of 20 are released at their first delivery.
  NAME.counter           two writers increment it: `won COUNT`, `lost COUNT`, and in the end `counter COUNT`
"""

import collections
import os
import subprocess
import time

import pytest

from ottla_compat.lib import clients, cluster, javatools, paths

HERE = os.path.dirname(os.path.abspath(__file__))
RECORDS, KEYS, COUNTER_END, BACKOFF_MS = 300, 7, 60, 300
CONFIGS = {
    "min.insync.replicas": "2",
    "offsets.topic.num.partitions": "3",
    "transaction.state.log.num.partitions": "3",
    "share.coordinator.state.topic.num.partitions": "3",
    "group.share.min.record.lock.duration.ms": "1000",
    "group.share.heartbeat.interval.ms": "500",
    "group.share.min.heartbeat.interval.ms": "500",
}


def programs():
    source, libs = os.path.join(HERE, "QueueClient.java"), paths.kafka_libs()
    classes = clients.once(
        "queue-client",
        [source],
        lambda directory: clients.javac(f"{libs}/*", directory, source),
    )
    java = javatools.jvm()
    java[java.index("-cp") + 1] += f":{classes}"
    return {
        "java": [*java, "QueueClient"],
        "librdkafka": [clients.python(), os.path.join(HERE, "queue_client.py")],
    }


def ottla(members, line):
    command = [paths.ottla_binary(), *line.split(), "-b", members.addresses]
    done = subprocess.run(command, capture_output=True, text=True, timeout=60)
    assert done.returncode == 0, f"{line}: {done.stderr}"
    return done.stdout


def set_up(members, name):
    """Creates the topics of one client. Node 1 leads them all."""
    for topic, config in [
        ("due", f"-c ottla.delay.source={name}.later"),
        ("later", f"-c ottla.delay.target={name}.due"),
        ("tasks", ""),
        ("counter", "-c ottla.conditional.append.enable=true"),
    ]:
        ottla(members, f"topic create {name}.{topic} --replica-assignment 1:2:3 {config}")
    configs = [
        "ottla.share.ordering=key",
        "ottla.share.expired=drop",
        "share.release.backoff.mode=fixed",
        f"share.release.backoff.ms={BACKOFF_MS}",
        "share.auto.offset.reset=earliest",
        "share.record.lock.duration.ms=5000",
    ]
    ottla(members, f"group alter {name} --set {' --set '.join(configs)}")


def events_of(path):
    events = collections.defaultdict(list)
    with open(path) as file:
        for kind, *numbers in (line.split() for line in file if line.endswith("\n")):
            events[kind].append([int(it) if it.isdigit() else it for it in numbers])
    return events


def check(checks, name, events, killed_at):
    due, received = dict(events["sent"]), events["received"]
    checks.expect(
        f"{name}: each delayed record arrives once",
        sorted(it for it, _ in received) == list(range(RECORDS)),
        received,
    )
    checks.expect_no_problem(f"{name}: none is early", [(it, at) for it, at in received if at < due[it]])
    checks.expect(f"{name}: the kill was between two releases", received[0][1] < killed_at < received[-1][1])

    tasks, last, unordered, hasty, failed_at = events["task"], {}, [], [], {}
    for number, delivery_count, at in tasks:
        if number < last.get(number % KEYS, 0):
            unordered.append(number)
        last[number % KEYS] = number
        # A new leader delivers at once.
        if number in failed_at and at - failed_at[number] < BACKOFF_MS * 0.75 and at < killed_at:
            hasty.append(number)
        if delivery_count == 1 and number % 20 == 0:
            failed_at[number] = at
    live = {it for it in range(RECORDS) if it % 10 != 9}
    checks.expect(f"{name}: all tasks but the expired ones are delivered", {it[0] for it in tasks} == live)
    checks.expect_no_problem(f"{name}: each key's tasks are in order", unordered)
    retried = [it for it in tasks if it[1] > 1 and it[2] < killed_at]
    checks.expect(f"{name}: retries back off", retried and not hasty, (retried, hasty))
    checks.expect(f"{name}: the kill was between two tasks", tasks[0][2] < killed_at < tasks[-1][2])

    counts = list(range(1, COUNTER_END + 1))
    checks.expect(
        f"{name}: the counter has each value once",
        [it for (it,) in events["counter"]] == counts,
        events["counter"],
    )
    checks.expect(
        f"{name}: each race has one winner", sorted(it for (it,) in events["won"]) == counts, events["won"]
    )
    checks.expect(f"{name}: some have a loser", events["lost"])
    checks.expect(
        f"{name}: a malformed time is an invalid record",
        events["malformed"] == [["INVALID_RECORD"]],
        events["malformed"],
    )


@pytest.mark.compat
def test_queue_features_survive_a_kill_of_the_leader(options, checks, work_dir):
    if options.kind != "ottla":
        pytest.skip("Apache Kafka has none of these features")
    with cluster.Cluster(work_dir, [("ottla", cluster.BOTH_ROLES)] * 3, CONFIGS) as members:
        members.start()
        running = {}
        for name, program in programs().items():
            set_up(members, name)
            path = os.path.join(work_dir, f"{name}.events")
            with open(path, "w") as output, open(f"{path}.log", "w") as log:
                line = [*program, members.addresses, name, *map(str, (RECORDS, KEYS, COUNTER_END))]
                running[name] = subprocess.Popen(line, stdin=subprocess.PIPE, stdout=output, stderr=log), path

        def is_under_load(events):
            return events["received"] and events["won"] and any(it[1] > 1 for it in events["task"])

        try:
            assert cluster.wait(
                lambda: all(is_under_load(events_of(path)) for _, path in running.values()), 90
            )
            killed_at = time.time() * 1000
            members.nodes[1].kill()
            for process, _ in running.values():
                process.stdin.close()
            time.sleep(2)
            members.nodes[1].start()
            for name, (process, path) in running.items():
                with open(f"{path}.log") as log:
                    assert process.wait(150) == 0, log.read()[-3000:]
                check(checks, name, events_of(path), killed_at)
        finally:
            for process, _ in running.values():
                process.kill()

        status = ottla(members, "migrate status")
        listed = [
            "java.later is a delay topic",
            "group java has ottla.share.ordering",
            "ottla.conditional.append",
        ]
        checks.expect("`migrate status` lists the configs", all(it in status for it in listed), status)
        members.close()
        for node in members.nodes.values():
            node.kind = "kafka"
        members.start()
        for topic, count in [
            ("java.due", RECORDS),
            ("librdkafka.tasks", RECORDS),
            ("java.counter", COUNTER_END),
        ]:
            records = ottla(members, f"consume {topic} --from beginning --read-committed").splitlines()
            checks.expect(f"Apache Kafka serves {topic}", len(records) == count, len(records))
