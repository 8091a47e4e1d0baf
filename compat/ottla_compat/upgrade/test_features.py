"""The features of Ottla continue after all nodes have restarted with the new binary."""

import contextlib
import json

import pytest

from ottla_compat.combinations.features import Application
from ottla_compat.combinations.sites import Site, eventually

pytestmark = [pytest.mark.full, pytest.mark.ottla_only]

# The binary under test.
NEW = None


@pytest.fixture
def start_old_site(old_binary, work_dir):
    with contextlib.ExitStack() as stack:

        def start(name, **options):
            site = Site(work_dir, name, **options)
            stack.callback(site.kill)
            restart(site, old_binary)
            return site

        yield start


def restart(site, binary, is_killed=False):
    """Stops all nodes, and starts them with `binary`. The site's commands stay those of the new binary."""
    if is_killed:
        site.kill()
    else:
        site.close()

    for node in site.nodes.values():
        node.binary = binary
    assert site.start() is not None


def register(site, subject, schema):
    """Returns the id of `schema`."""
    return json.loads(site.run(f"schema register {subject} - --type avro --json", [schema]))["id"]


@pytest.mark.parametrize("is_killed", [False, True], ids=["stopped", "killed"])
def test_queues_continue(start_old_site, is_killed):
    site = start_old_site("main", node_count=3)
    application = Application(site)

    with application.unfinished():
        restart(site, NEW, is_killed)


def test_schemas_keep_their_ids(start_old_site):
    site = start_old_site("main")
    old_id = register(site, "long", '"long"')

    restart(site, NEW)
    assert register(site, "int", '"int"') != old_id
    assert register(site, "long", '"long"') == old_id


def test_mirror_continues_and_is_promoted(start_old_site):
    source = start_old_site("source")
    standby = start_old_site("standby")
    source.run("topic create orders --partitions 1")
    source.run("produce orders", [0])
    standby.mirror(source)
    eventually(lambda: standby.records("orders"), [0])

    restart(standby, NEW)
    source.run("produce orders", [1])
    eventually(lambda: standby.records("orders"), [0, 1])
    standby.refuses("produce orders", "mirror", [9])

    standby.promote(source)
    standby.run("produce orders", [2])
    assert standby.records("orders") == [0, 1, 2]
