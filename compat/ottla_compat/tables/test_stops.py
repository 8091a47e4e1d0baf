"""A table stops if it or its topic has gone back in time, and continues as the operator decides."""

import os
import shutil

import pytest

from ottla_compat.tables.node import Node, Record, committed_records

pytestmark = [pytest.mark.compat, pytest.mark.ottla_only]


def append(node, topic, *values):
    for value in values:
        node.append(topic, [Record(value.encode())])


def table_contents(node, topic):
    """Returns the offset and the value of each row."""
    return sorted((row["kafka_offset"], row["kafka_value"].decode()) for row in node.lake.rows(topic))


def check_stop(node, topic, cause, contents):
    stop = node.wait_for_state(topic, "stopped")["stop"]
    assert stop["cause"] == cause
    assert table_contents(node, topic) == contents


@pytest.mark.parametrize(
    ("choice", "resumed"),
    [("reread", [(0, "kept"), (1, "undone"), (2, "new")]), ("skip", [(0, "kept"), (2, "new")])],
    ids=["reread", "skip"],
)
def test_rollback_stops_the_table(choice, resumed, node_of):
    node = node_of("catalog-directory")
    topic = f"rollback-{choice}"
    node.create_table(topic, "bytes")

    append(node, topic, "kept")
    node.wait_for_rows(topic, 1)
    snapshot_id = node.lake.load(topic).current_snapshot().snapshot_id
    append(node, topic, "undone")
    node.wait_for_rows(topic, 2)

    node.lake.load(topic).manage_snapshots().rollback_to_snapshot(snapshot_id).commit()
    append(node, topic, "new")
    check_stop(node, topic, "rolled-back", [(0, "kept")])

    node.run("table", "resume", topic, f"--{choice}")
    node.wait_for_rows(topic, len(resumed))
    assert table_contents(node, topic) == resumed

    # The decision stays in the topic's config, but must not apply to the next rollback.
    node.lake.load(topic).manage_snapshots().rollback_to_snapshot(snapshot_id).commit()
    append(node, topic, "newer")
    check_stop(node, topic, "rolled-back", [(0, "kept")])


def test_older_copy_of_the_data_stops_the_table(new_lake, work_dir):
    # One log stays shorter than its table. The others grow beyond it before their tables start again.
    topics = ["shorter", "regrown-reread", "regrown-skip"]
    before = [(0, "kept"), (1, "lost"), (2, "lost")]

    with Node(work_dir, new_lake("directory")) as node:
        for topic in topics:
            node.create_table(topic, "bytes")
            append(node, topic, "kept")
            node.wait_for_rows(topic, 1)
            node.run("table", "stop", topic)

        node.stop()
        shutil.copytree(node.data, f"{work_dir}/backup")
        node.start()

        for topic in topics:
            node.run("table", "start", topic, "--mode=bytes")
            append(node, topic, "lost", "lost")
            node.wait_for_rows(topic, len(before))

        node.stop()
        shutil.rmtree(node.data)
        shutil.move(f"{work_dir}/backup", node.data)
        node.start()

        for topic in topics:
            if topic != "shorter":
                append(node, topic, "new", "new", "new")
            node.run("topic", "alter", topic, "--set=ottla.iceberg.mode=bytes")
            check_stop(node, topic, "truncated", before)

        node.run("table", "resume", "regrown-skip", "--skip")
        node.wait_for_rows("regrown-skip", len(before) + 1)
        assert table_contents(node, "regrown-skip") == [*before, (3, "new")]

        # Rereading may repeat a row, but must not miss one.
        node.run("table", "resume", "regrown-reread", "--reread")
        node.until(
            lambda: (3, "new") in table_contents(node, "regrown-reread"), "the table has the last record"
        )
        assert set(table_contents(node, "regrown-reread")) == {*before, (1, "new"), (2, "new"), (3, "new")}


def test_missing_table_is_created_again_only_on_request(new_lake, work_dir):
    with Node(work_dir, new_lake("directory")) as node:
        node.create_table("lost", "json")
        append(node, "lost", "1")
        node.wait_for_rows("lost", 1)

        # Only the topic's memo tells the next writer of the table, and of its mode.
        node.run("table", "stop", "lost")
        node.stop()
        shutil.rmtree(node.lake.location("lost").removeprefix("file://"))
        node.start()
        node.run("topic", "alter", "lost", "--set=ottla.iceberg.mode=json")

        assert node.wait_for_state("lost", "stopped")["stop"]["cause"] == "missing"
        assert node.lake.row_count("lost") == 0
        node.run("table", "resume", "lost", "--reread")
        node.wait_for_rows("lost", 1)
        node.until(lambda: "missing=" not in node.run("topic", "describe", "lost"), "the decision is gone")

        node.run("table", "stop", "lost")
        node.run("table", "start", "lost")
        assert node.status("lost")["mode"] == "json"


def test_table_that_has_lost_its_older_files_fails_until_they_are_back(node_of):
    node = node_of("directory")
    node.create_table("damaged", "bytes")
    for count, value in enumerate(["first", "second"], 1):
        append(node, "damaged", value)
        node.wait_for_rows("damaged", count)

    # A deletion of the directory that overlaps a commit leaves only the files of that commit.
    table = node.lake.load("damaged")
    oldest = table.current_snapshot().manifests(table.io)[-1].manifest_path.removeprefix("file://")
    os.rename(oldest, f"{oldest}.away")
    append(node, "damaged", "third")

    assert "has lost its manifest" in node.wait_for_state("damaged", "failing")["failure"]["error"]

    os.rename(f"{oldest}.away", oldest)
    node.wait_for_rows("damaged", 3)
    assert table_contents(node, "damaged") == [(0, "first"), (1, "second"), (2, "third")]


def test_stop_after_a_backup_outlasts_its_evidence(new_lake, work_dir):
    with Node(work_dir, new_lake("directory")) as node:
        for topic in ("emptied", "shrunk"):
            node.create_table(topic, "bytes")

        node.stop()
        shutil.copytree(node.data, f"{work_dir}/backup")
        node.start()

        append(node, "emptied", "lost", "lost")
        node.run("topic", "alter", "shrunk", "--partitions=2")
        node.append("shrunk", [Record(b"lost")], partition=1)
        node.wait_for_rows("emptied", 2)
        node.wait_for_rows("shrunk", 1)

        node.stop()
        shutil.rmtree(node.data)
        shutil.move(f"{work_dir}/backup", node.data)
        node.start()

        check_stop(node, "shrunk", "truncated", [(0, "lost")])
        node.run("table", "resume", "shrunk", "--skip")
        node.wait_for_state("shrunk", "running")

        # The log then starts exactly at the table's position, so no batch is left to compare.
        check_stop(node, "emptied", "truncated", [(0, "lost"), (1, "lost")])
        node.run("table", "stop", "emptied")
        append(node, "emptied", "new", "new", "new")
        node.run("topic", "delete-records", "emptied:0", "--before-offset=2", "--yes")

        node.stop()
        node.start()
        node.run("topic", "alter", "emptied", "--set=ottla.iceberg.mode=bytes")
        check_stop(node, "emptied", "truncated", [(0, "lost"), (1, "lost")])


def test_one_decision_rereads_all_records_of_all_truncated_partitions(new_lake, work_dir):
    partitions = range(3)
    with Node(work_dir, new_lake("directory"), {"ottla.iceberg.memory.max.bytes": str(8 << 20)}) as node:
        node.create_table("many", "bytes", len(partitions))

        node.stop()
        shutil.copytree(node.data, f"{work_dir}/backup")
        node.start()

        for partition in partitions:
            node.append("many", [Record(b"lost")], partition)
        append(node, "many", "lost", "lost")
        node.wait_for_rows("many", 5)

        node.stop()
        shutil.rmtree(node.data)
        shutil.move(f"{work_dir}/backup", node.data)
        node.start()
        node.wait_for_state("many", "stopped")

        # Each batch fills a fetch. They have the epoch of the lost ones, which ends with the restart.
        for partition in partitions:
            node.append("many", [Record(os.urandom(600_000))], partition)
        node.stop()
        node.start()
        append(node, "many", "new", "new", "new")

        node.wait_for_state("many", "stopped")
        node.run("table", "resume", "many", "--reread")

        records = committed_records(node.address, "many")
        node.wait_for_rows("many", 5 + len(records))
        rows = node.lake.rows("many")
        new_values = [row["kafka_value"] for row in rows if row["kafka_value"] != b"lost"]
        assert new_values == [record.value for record in records]
