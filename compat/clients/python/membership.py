"""What a consumer of any library does as a member of a group, until its standard input ends."""

import json
import select
import sys


def take_part(consumer, poll):
    """Prints what the consumer has, as JSON, whenever that changes; in the end leaves the group, and prints how many records `poll` has read."""
    last, read = None, 0
    while not select.select([sys.stdin], [], [], 0)[0]:
        read += poll()
        has = sorted(f"{partition.topic}-{partition.partition}" for partition in consumer.assignment())
        if has != last:
            last = has
            print(json.dumps(has), flush=True)
    consumer.close()
    print(json.dumps({"read": read}), flush=True)
