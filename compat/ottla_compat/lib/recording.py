"""Expected results, recorded from Apache Kafka in JSON files."""

import contextlib
import json


@contextlib.contextmanager
def expected_results(path, record):
    """Yields the dictionary in `path`. With `record`, writes the caller's changes back on exit."""
    with open(path, encoding="utf-8") as file:
        expected = json.load(file)
    yield expected
    if record:
        with open(path, "w", encoding="utf-8") as file:
            json.dump(expected, file, indent=1, sort_keys=True, ensure_ascii=False)
            file.write("\n")
