"""The monitored service of the demo. It is idle, except that it misbehaves between two lines on stdin.

It exits when stdin is closed, so it cannot outlive its parent.
"""

import sys
import threading
import time

LEAK_MIB = 320
CHUNK_MIB = 16


def misbehave(stop):
    """Keeps one core busy, and leaks memory up to `LEAK_MIB`, until the event `stop` is set."""
    leaked = []
    while not stop.is_set():
        if len(leaked) * CHUNK_MIB < LEAK_MIB:
            # Pages only become resident when they are written.
            leaked.append(b"x" * (CHUNK_MIB << 20))
        busy_until = time.monotonic() + 0.2
        while time.monotonic() < busy_until:
            pass


if __name__ == "__main__":
    stop = threading.Event()
    if sys.stdin.readline():
        threading.Thread(target=misbehave, args=[stop]).start()
        sys.stdin.readline()
        stop.set()
        sys.stdin.read()
