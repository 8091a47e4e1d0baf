"""The poll loop of a group member, shared by both Python client libraries."""

import json
import select
import sys


def run_member(consumer, poll):
    """Polls until standard input is closed, and prints the assignment as JSON whenever it changes.

    Then leaves the group and prints the number of records that `poll` has read.
    """
    last, read = None, 0
    while not select.select([sys.stdin], [], [], 0)[0]:
        read += poll()
        assignment = sorted(f"{partition.topic}-{partition.partition}" for partition in consumer.assignment())
        if assignment != last:
            last = assignment
            print(json.dumps(assignment), flush=True)
    consumer.close()
    print(json.dumps({"read": read}), flush=True)
