"""Start, stop, kill or ask about one broker of either kind.

  compat/lib/broker start KIND DIR PORT [key=value…]   format if new, start, wait for the first answered Metadata
  compat/lib/broker stop DIR                           SIGTERM, wait
  compat/lib/broker kill DIR                           SIGKILL, wait
  compat/lib/broker status DIR                         process id, memory, CPU seconds

KIND is ottla or kafka. Both listen on 127.0.0.1:PORT; the real Kafka's controller also takes PORT+1.
"""

import sys

from ottla_compat.lib import broker, paths


def main():
    arguments = sys.argv[1:]
    if len(arguments) >= 4 and arguments[0] == "start":
        _, kind, folder, port, *settings = arguments
        it = broker.Broker(
            kind, folder, int(port), dict(s.split("=", 1) for s in settings), has_many_shards=False
        )
        try:
            it.start()
        except broker.StartFailed as failed:
            print(failed, file=sys.stderr)
            return 1
        print(f"pid={it.pid} address={it.address} ready_s={it.ready_seconds:.4f}")
        return 0
    if len(arguments) == 2 and arguments[0] in ("stop", "kill", "status"):
        it = broker.Broker("ottla", arguments[1], 0)
        if it.pid is None:
            print(f"no broker runs on {arguments[1]}", file=sys.stderr)
            return 1
        if arguments[0] == "status":
            print(
                f"pid={it.pid} rss_kib={it.rss_kib()} rss_peak_kib={it.rss_peak_kib()} cpu_s={it.cpu_seconds():.2f}"
            )
        else:
            print(f"seconds={getattr(it, arguments[0])():.4f}")
        return 0
    print(__doc__, file=sys.stderr)
    return 2


if __name__ == "__main__":
    paths.main(main)
