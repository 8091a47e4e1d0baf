"""Runs a three-node cluster for `cargo xtask bench cluster`: cluster.py KIND DIR FIRST_PORT.

Once the cluster has formed, it prints one JSON line with the start-up time and each node's pid and
address. It stops the nodes when its standard input is closed.
"""

import json
import sys

from ottla_compat.lib import cluster, paths


def main():
    kind, directory, port = sys.argv[1:]
    members = [(kind, cluster.BOTH_ROLES)] * 3
    configs = {"min.insync.replicas": "2"}
    with cluster.Cluster(directory, members, configs, int(port), has_many_shards=False) as running:
        seconds = running.start()
        if seconds is None:
            sys.exit("timed out waiting for the nodes to form a cluster")
        nodes = [{"pid": node.pid, "address": node.address} for node in running.brokers]
        print(json.dumps({"ready_s": seconds, "nodes": nodes}), flush=True)
        sys.stdin.read()


if __name__ == "__main__":
    paths.main(main)
