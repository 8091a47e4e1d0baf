"""Runs the tests that match the patterns, and prints each failure, also if it is a known one."""

import argparse
import pathlib
import tempfile

from ottla_compat.kafka_tests import install, workers
from ottla_compat.lib import paths


def main() -> int:
    parser = argparse.ArgumentParser(prog="python3 -m ottla_compat.kafka_tests", description=__doc__)
    parser.add_argument("patterns", nargs="+", metavar="PATTERN", help="a test's name; * is any text")
    parser.add_argument("--list", action="store_true", help="print the names instead of running the tests")
    options = parser.parse_args()

    tests = install.select(options.patterns)
    if not tests:
        parser.error("no test matches")
    if options.list:
        print("\n".join(test.name for test in tests))
        return 0

    failed = []

    def report(result: workers.Result) -> None:
        if result.failure is None and not result.crashes:
            print(f"ok    {result.test.name} ({result.duration_s:.1f} s)", flush=True)
        else:
            failed.append(result.test)
            print(f"FAIL  {result.test.name}", *result.crashes, result.failure or "", sep="\n")
            print(f"logs: {result.logs}", flush=True)

    workers.run(tests, pathlib.Path(tempfile.mkdtemp(prefix="ottla-kafka-tests-")), report)
    return 1 if failed else 0


paths.main(main)
