"""Three nodes register and delete schemas at once, while the leader of `_schemas` is killed or paused."""

import collections
import http.client
import json
import random
import threading
import time

import pytest

from ottla_compat.lib import broker, cluster
from ottla_compat.schemas.registry import Registry

pytestmark = [pytest.mark.compat, pytest.mark.ottla_only]

CONFIGS = {"min.insync.replicas": "2"}
FAULTS = ["kill", "pause", "pause", "kill"]
# Number of registrations that must succeed before each fault, and during it.
PROGRESS = 60


class Writers:
    """Two threads for each node. Their schemas overlap, so that nodes race for the same ones."""

    def __init__(self, urls, seed):
        self.urls, self.is_running = urls, True
        # Each acknowledged (subject, version, id, number of the schema), and the stale reads after them.
        self.registered, self.stale = [], []
        self.threads = [
            threading.Thread(target=self.run, args=[url, random.Random(seed * 10 + index)])
            for index, url in enumerate(urls * 2)
        ]

    def run(self, url, choices):
        own, others = Registry(url), [Registry(other, timeout=0.5) for other in self.urls]
        while self.is_running:
            number = len(self.registered) + choices.randrange(4)
            is_temporary = choices.random() < 0.1
            number, subject = (
                (-choices.randrange(10**9), f"temporary{number}")
                if is_temporary
                else (number, f"s{choices.randrange(5)}")
            )
            try:
                status, body = own.call("POST", f"/subjects/{subject}/versions", {"schema": text_of(number)})
                if status != 200:
                    continue
                self.registered.append((subject, body["version"], body["id"], number))
                if is_temporary:
                    own.call("DELETE", f"/subjects/{subject}")
                    own.call("DELETE", f"/subjects/{subject}?permanent=true")
                elif choices.choice(others).call("GET", f"/schemas/ids/{body['id']}")[0] == 404:
                    self.stale.append(body["id"])
            except (OSError, http.client.HTTPException):
                time.sleep(0.05)

    def wait_for_progress(self):
        target = len(self.registered) + PROGRESS
        assert cluster.wait(lambda: len(self.registered) >= target, 90), "registrations have stopped"


def text_of(number):
    return json.dumps({"type": "string", "tag": str(number)}, separators=(",", ":"))


def test_ids_stay_unique_and_stable_under_kills_and_pauses(options, checks, work_dir):
    with cluster.Cluster(work_dir, [("ottla", cluster.BOTH_ROLES)] * 3, CONFIGS) as members:
        for node in members.nodes.values():
            node.configs["ottla.registry.listener"] = f"127.0.0.1:{broker.free_port()}"
        members.start()
        urls = [node.configs["ottla.registry.listener"] for node in members.nodes.values()]
        writers = Writers(urls, options.seed)
        try:
            for thread in writers.threads:
                thread.start()
            for fault in FAULTS:
                writers.wait_for_progress()
                address = members.nodes[1].address
                assert cluster.wait(lambda at=address: len(cluster.partitions(at, "_schemas")[0][2]) == 3, 60)
                leader = members.nodes[cluster.partitions(address, "_schemas")[0][0]]
                getattr(leader, fault)()
                writers.wait_for_progress()
                leader.start() if fault == "kill" else leader.resume()
            writers.wait_for_progress()
        finally:
            writers.is_running = False
            for thread in writers.threads:
                thread.join()

        numbers, ids = collections.defaultdict(set), collections.defaultdict(set)
        for _, _, schema_id, number in writers.registered:
            numbers[schema_id].add(number)
            ids[number].add(schema_id)
        print(f"{len(writers.registered)} registrations of {len(numbers)} ids")
        checks.expect_no_problem("no id has two schemas", [it for it in numbers.items() if len(it[1]) > 1])
        checks.expect_no_problem("no schema has two ids", [it for it in ids.items() if len(it[1]) > 1])
        checks.expect_no_problem("no node denies a registered id", writers.stale)
        expected = {(*it[:3], text_of(it[3])) for it in writers.registered if it[3] >= 0}
        for url in urls:
            _, listed = Registry(url).call("GET", "/schemas")
            stored = {(it["subject"], it["version"], it["id"], it["schema"]) for it in listed}
            checks.expect_no_problem(f"{url} has every acknowledged version", sorted(expected - stored))
