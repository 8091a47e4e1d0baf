"""The pauses of real producers when a node hangs, for the tests and the benchmark.

python -m ottla_compat.lib.hangs ADDRESSES PIDS controller|other PREFIX prints them as JSON, in milliseconds.
"""

import json
import os
import signal
import sys
import time

from ottla_compat.lib import cluster, history

PARTITIONS, RECORDS_PER_SECOND = 6, 300
# The class of each client, and its only configs that are not defaults.
CLIENTS = {
    "java": (history.JavaProducer, []),
    "librdkafka": (history.SteadyLibrdkafkaProducer, []),
    "idempotent": (history.SteadyLibrdkafkaProducer, ["enable.idempotence=true"]),
}
# Maximum time until every client has recovered. librdkafka's `socket.timeout.ms` is 60 s.
RECOVERY_S = 100


def measure(addresses, pids, victim, prefix, directory, names=tuple(CLIENTS)):
    """Stops the node `victim` until each client writes to all partitions of the topic `prefix + name`.

    `addresses` and `pids` are those of the nodes from 1 on. Returns the producers, which have ended, and the
    longest pause of each on the victim's partitions (`NAME_own`) and on the others (`NAME_others`), in
    seconds.
    """
    producers, own = {}, {}
    for name in names:
        history.create_topic(addresses[0], prefix + name, PARTITIONS, 3)
        kind, configs = CLIENTS[name]
        arguments = (",".join(addresses), prefix + name, PARTITIONS, RECORDS_PER_SECOND, directory, name)
        producers[name] = kind(*arguments, configs)
    for producer in producers.values():
        producer.wait_for_first()
    time.sleep(3)
    for name in names:
        found = cluster.partitions(addresses[0], prefix + name)
        own[name] = {index for index, (leader, _, _) in found.items() if leader == victim}
    began = time.time()
    os.kill(pids[victim - 1], signal.SIGSTOP)

    def has_recovered(producer):
        written = {it.partition for it in producer.results() if it.offset >= 0 and it.due > began + 0.5}
        return len(written) == PARTITIONS

    try:
        while not all(map(has_recovered, producers.values())) and time.time() < began + RECOVERY_S:
            time.sleep(2)
        ended = time.time()
    finally:
        os.kill(pids[victim - 1], signal.SIGCONT)
    pauses = {}
    for name, producer in producers.items():
        if problem := producer.end():
            raise RuntimeError(problem)
        results = producer.results()
        for index in range(PARTITIONS):
            gap, _ = history.gap([it for it in results if it.partition == index], began, ended)
            key = f"{name}_own" if index in own[name] else f"{name}_others"
            pauses[key] = max(gap, pauses.get(key, 0))
    return producers, pauses


def main():
    addresses, pids, role, prefix = sys.argv[1].split(","), sys.argv[2].split(","), *sys.argv[3:]
    found = []
    cluster.wait(lambda: found.append(cluster.describe_quorum(addresses[0])) or found[-1])
    victim = found[-1][0] if role == "controller" else found[-1][0] % len(addresses) + 1
    _, pauses = measure(addresses, list(map(int, pids)), victim, prefix, ".")
    print(json.dumps({key: round(seconds * 1000) for key, seconds in pauses.items()}))


if __name__ == "__main__":
    main()
