"""What an earlier commit has stored opens whole (docs/reference/stability.md)."""

import traceback

import pytest

from ottla_compat.combinations.sites import eventually
from ottla_compat.lib import paths
from ottla_compat.stored import archive, logs
from ottla_compat.stored.kind import Nodes
from ottla_compat.stored.kinds import kinds_of
from ottla_compat.stored.node import BUCKET, Node, clock_at

pytestmark = [pytest.mark.compat, pytest.mark.ottla_only]

# The nodes run at this time after the recording, so that nothing has expired. One delayed record is due.
DOWNTIME_S = 300
# The steps of CHANGELOG.md that apply to an archive.
UPGRADE_STEPS = {
    "7538d4ff": [
        "topic alter due.later --set ottla.delay.target=due",
        "group alter jobs --set errors.deadletterqueue.topic.name=dlq.jobs",
    ]
}


@pytest.mark.parametrize("ending", archive.ENDINGS)
@pytest.mark.parametrize("commit", archive.COMMITS)
def test_directory_opens_with_every_kind_of_state(commit, ending, checks, work_dir):
    with archive.empty_place():
        recording = archive.unpack(commit, ending)
        nodes = Nodes(paths.ottla_binary(), None, clock_at(recording.ended_at_s + DOWNTIME_S), work_dir)
        try:
            nodes.start()

            # The unpacked directory is a copy, so the services wait for this step (docs/guide/backups.md).
            if logs.RemoteSegments in kinds_of(commit):
                nodes.main.run("remote claim --yes")
            for step in UPGRADE_STEPS.get(commit, []):
                nodes.main.run(step)

            for kind in reversed(kinds_of(commit)):
                problem = None
                try:
                    kind(nodes).check(recording.facts[kind.__name__])
                except AssertionError:
                    problem = traceback.format_exc()
                checks.expect_no_problem(f"{commit}, {ending}: {kind.__name__}", problem)
        finally:
            nodes.kill()

    errors = [line for line in nodes.main.output().splitlines() if " ERROR " in line]
    errors = [line for line in errors if "ottla remote list" not in line]
    checks.expect_no_problem(f"{commit}, {ending}: the node logs no error", "\n".join(errors))


@pytest.mark.parametrize("commit", [it for it in archive.COMMITS if logs.RemoteSegments in kinds_of(it)])
def test_bucket_restores_a_cluster(commit, work_dir):
    with archive.empty_place():
        recording = archive.unpack(commit, "killed")
        node = Node(
            "restored", paths.ottla_binary(), None, clock_at(recording.ended_at_s + DOWNTIME_S), work_dir
        )
        node.configs |= {"ottla.remote.storage.url": BUCKET, "ottla.remote.storage.restore.enable": "true"}
        with node:
            node.run(f"restore {BUCKET}")

            # The last record was still in the active segment.
            eventually(lambda: node.values("history")[:2], logs.RemoteSegments.VALUES[:2])
            assert "123456789" in node.run("topic describe configured --json")
            assert "shop.closed" in node.run("acl list")
