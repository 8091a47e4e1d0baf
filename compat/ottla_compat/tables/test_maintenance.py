"""After many commits, a table has few manifests and snapshots, and no file that it does not use."""

import pytest

from ottla_compat.tables.lake import LAKE_KINDS
from ottla_compat.tables.manifests import check_statistics
from ottla_compat.tables.node import Record
from ottla_compat.tiers import compat_tier, full_tier

pytestmark = pytest.mark.ottla_only

SNAPSHOT_COUNT = 4
# Ten manifests of a similar size are merged.
MERGED_COUNT = 10


@pytest.mark.parametrize(
    ("lake_kind", "commit_count"),
    [
        compat_tier("s3", 26),
        compat_tier("catalog-directory", 26),
        *(full_tier(kind, 230) for kind in LAKE_KINDS),
    ],
)
def test_manifests_are_merged_and_snapshots_expire(lake_kind, commit_count, node_of):
    node = node_of(lake_kind)
    topic = f"aging-{commit_count}"
    configs = {"ottla.iceberg.snapshot.count": str(SNAPSHOT_COUNT), "ottla.iceberg.commit.interval.ms": "100"}
    node.create_table(topic, "bytes", configs=configs)

    for index in range(commit_count):
        node.append(topic, [Record(b"%d" % index)])
        node.wait_for_rows(topic, index + 1)

    table = node.lake.load(topic)
    snapshots = sorted(table.snapshots(), key=lambda snapshot: snapshot.sequence_number)
    assert len(snapshots) == SNAPSHOT_COUNT

    for row_count, snapshot in enumerate(snapshots, commit_count - SNAPSHOT_COUNT + 1):
        rows = node.lake.rows(topic, snapshot_id=snapshot.snapshot_id)
        assert [row["kafka_value"] for row in rows] == [b"%d" % index for index in range(row_count)]

    # Each decimal digit of the number of commits stands for one size of manifests.
    assert len(snapshots[-1].manifests(table.io)) < MERGED_COUNT * len(str(commit_count))
    check_statistics(node.lake, topic)

    # The writer deletes files after its commit.
    used = used_files(node.lake, topic)
    node.until(lambda: node.status(topic)["commit_count"] >= commit_count, "the last commit has ended")
    assert without_scheme(node.lake.file_sizes(topic)) == without_scheme(used)


def without_scheme(locations):
    """The catalog names its local metadata files by their paths, and not by URLs."""
    return {location.removeprefix("file://") for location in locations}


def used_files(lake, topic):
    """Returns the locations of all files that the table's metadata names."""
    table = lake.load(topic)
    used = {table.metadata_location, *(entry.metadata_file for entry in table.metadata.metadata_log)}
    if not lake.catalog:
        used.add(f"{lake.location(topic)}/metadata/version-hint.text")

    for snapshot in table.snapshots():
        used.add(snapshot.manifest_list)
        used.update(manifest.manifest_path for manifest in snapshot.manifests(table.io))

    return used | {file.file_path for file in lake.data_files(topic)}
