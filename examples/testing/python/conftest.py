"""A fixture that gives each test its own broker."""

import os
import subprocess

import pytest


@pytest.fixture
def bootstrap_servers():
    ottla = os.environ.get("OTTLA_BIN", "ottla")
    command = [ottla, "serve", "--ephemeral", "--topic", "orders:3", "--address-file", "-"]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as broker:
        address = broker.stdout.readline().strip()
        assert address, "the broker did not start; its error is on standard error"
        yield address
        broker.terminate()
