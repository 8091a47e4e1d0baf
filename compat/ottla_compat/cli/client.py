"""Runs one client: `python -m ottla_compat.cli.client ARGUMENTS`.

  NAME produce --broker HOST:PORT --topic T --file F --codec C [--acks A] [--idempotent]
  NAME consume --broker HOST:PORT --topic T --count N --out F
  install [NAME...]

Each line is one record of partition 0, and consuming starts at offset 0.
Names: java-console, java, kcat, confluent-kafka, kafka-python, franz-go, kafkajs.
Codecs: none, gzip, snappy, lz4, zstd.
"""

import argparse
import sys

from ottla_compat.lib import clients, paths


def main():
    arguments = sys.argv[1:]
    if arguments[:1] == ["install"]:
        for name in arguments[1:] or clients.NAMES:
            clients.install(name)
            print(f"{name}: installed")
        return 0
    if len(arguments) < 2 or arguments[0] not in clients.NAMES:
        print(__doc__, file=sys.stderr)
        return 2
    parser = argparse.ArgumentParser(usage=__doc__)
    parser.add_argument("action", choices=("produce", "consume"))
    for name in ("broker", "topic", "file", "out", "acks"):
        parser.add_argument(f"--{name}")
    parser.add_argument("--codec", choices=clients.CODECS, default="none")
    parser.add_argument("--count", type=int)
    parser.add_argument("--idempotent", action="store_true")
    options = vars(parser.parse_args(arguments[1:]))
    action, broker, topic = options.pop("action"), options.pop("broker"), options.pop("topic")
    wanted = ("file", "codec", "acks", "idempotent") if action == "produce" else ("count", "out")
    output = clients.execute(arguments[0], action, broker, topic, **{name: options[name] for name in wanted})
    if output:
        print(output, file=sys.stderr)
    return 1 if output else 0


if __name__ == "__main__":
    paths.main(main)
