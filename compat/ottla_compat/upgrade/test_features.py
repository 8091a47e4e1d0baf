"""The state of Ottla's own features across an upgrade and a rollback.

docs/reference/stability.md states what a rollback keeps and what it loses.
"""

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
def test_queues_continue_in_both_directions(start_old_site, old_binary, is_killed):
    site = start_old_site("main", node_count=3)
    application = Application(site)

    with application.unfinished():
        restart(site, NEW, is_killed)
    with application.unfinished():
        restart(site, old_binary)
    with application.unfinished():
        restart(site, NEW, is_killed)


def test_schemas_keep_their_ids(start_old_site, old_binary):
    site = start_old_site("main")
    ids = {"long": register(site, "long", '"long"')}

    for binary, name in [(NEW, "int"), (old_binary, "string"), (NEW, "bytes")]:
        restart(site, binary)
        ids[name] = register(site, name, f'"{name}"')
        assert {name: register(site, name, f'"{name}"') for name in ids} == ids

    assert len(set(ids.values())) == len(ids)


def test_mirror_continues_and_is_promoted(start_old_site, old_binary):
    source = start_old_site("source")
    standby = start_old_site("standby")
    source.run("topic create orders --partitions 1")
    source.run("produce orders", [0])
    standby.mirror(source)
    eventually(lambda: standby.records("orders"), [0])

    for number, binary in enumerate([NEW, old_binary, NEW], start=1):
        restart(standby, binary)
        source.run("produce orders", [number])
        eventually(lambda: standby.records("orders"), list(range(number + 1)))
        standby.refuses("produce orders", "mirror", [9])

    standby.promote(source)
    standby.run("produce orders", [4])
    assert standby.records("orders") == [0, 1, 2, 3, 4]


def test_rollback_ignores_the_trash_and_protection(start_old_site, old_binary):
    configs = {"ottla.audit.enable": "true", "ottla.trash.retention.ms": "3600000"}
    site = start_old_site("main", configs=configs)
    for topic in ("deleted", "protected"):
        site.run(f"topic create {topic} --partitions 1")
        site.run(f"produce {topic}", [1])

    restart(site, NEW)
    site.run("topic delete deleted --yes")
    site.run("topic alter protected --set ottla.delete.protection=true --yes")
    site.refuses("topic delete protected --yes", "protected")
    eventually(lambda: "deleted" in site.run("audit"), True)

    restart(site, old_binary)
    assert site.records("protected") == [1]
    site.run("topic delete protected --yes")

    # The old build has kept the files in the trash, but its own deletion is final.
    restart(site, NEW)
    assert "protected" not in site.run("trash list")
    site.run("trash restore deleted")
    assert site.records("deleted") == [1]
    eventually(lambda: "deleted" in site.run("audit"), True)
