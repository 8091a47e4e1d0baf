"""Starts, stops, kills or inspects one broker: `python -m ottla_compat.cli.broker COMMAND`.

  start KIND DIR PORT [key=value...]   format if new, start, and wait for a Metadata response
  stop DIR                             send SIGTERM and wait
  kill DIR                             send SIGKILL and wait
  status DIR                           print the process ID, memory and CPU time

KIND is ottla or kafka. The broker listens on 127.0.0.1:PORT, and its controller on PORT+1.
"""

import sys

from ottla_compat.lib import broker, paths


def main():
    arguments = sys.argv[1:]
    if len(arguments) >= 4 and arguments[0] == "start":
        _, kind, directory, port, *configs = arguments
        node = broker.Broker(
            kind, directory, int(port), dict(s.split("=", 1) for s in configs), has_many_shards=False
        )
        try:
            node.start()
        except broker.StartFailed as failed:
            print(failed, file=sys.stderr)
            return 1
        print(f"pid={node.pid} address={node.address} ready_s={node.ready_seconds:.4f}")
        return 0
    if len(arguments) == 2 and arguments[0] in ("stop", "kill", "status"):
        node = broker.Broker("ottla", arguments[1], 0)
        if node.pid is None:
            print(f"no broker runs on {arguments[1]}", file=sys.stderr)
            return 1
        if arguments[0] == "status":
            print(
                f"pid={node.pid} rss_kib={node.rss_kib()} rss_peak_kib={node.rss_peak_kib()} "
                f"cpu_s={node.cpu_seconds():.2f}"
            )
        else:
            print(f"seconds={getattr(node, arguments[0])():.4f}")
        return 0
    print(__doc__, file=sys.stderr)
    return 2


if __name__ == "__main__":
    paths.main(main)
