"""The latency of a disk is attributed to the log directory that holds the file."""

import os
import re
import subprocess
import urllib.request

import pytest

from ottla_compat.lib import broker, paths

pytestmark = [pytest.mark.compat, pytest.mark.ottla_only]

WRITE_COUNT = re.compile(
    r'^ottla_disk_operation_duration_seconds_count\{log_directory="(.*)",operation="write"\} (\d+)$',
    re.MULTILINE,
)


def test_writes_to_a_relative_log_directory_are_timed(work_dir):
    http = f"127.0.0.1:{broker.free_port()}"
    configs = {"ottla.http.listener": http, "metadata.log.dir": os.path.join(work_dir, "metadata")}
    node = broker.Broker("ottla", work_dir, broker.free_port(), configs)
    node.data = os.path.relpath(node.data)

    node.start()
    try:
        for arguments in (["topic", "create", "orders"], ["produce", "orders"]):
            command = [paths.ottla_binary(), *arguments, "-b", node.address]
            subprocess.run(command, input=b"a\n", capture_output=True, timeout=60, check=True)
        with urllib.request.urlopen(f"http://{http}/metrics", timeout=60) as response:
            [(directory, count)] = WRITE_COUNT.findall(response.read().decode())
    finally:
        node.stop()

    assert int(count) > 0
    # The other metrics of a log directory have its absolute path too.
    assert directory == os.path.join(os.getcwd(), node.data)
