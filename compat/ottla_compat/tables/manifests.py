"""The comparison of a table's manifests with the contents of its data files."""

import math

from pyiceberg import conversions, types
from pyiceberg.utils import datetime as iceberg_time

from ottla_compat.tables.columns import EPOCH


def check_statistics(lake, topic):
    """Asserts that each data file has the size, the day, the counts and the bounds that its entry states."""
    table = lake.load(topic)
    sizes = lake.file_sizes(topic)
    files = lake.data_files(topic)

    for file in files:
        rows = lake.read_parquet(file.file_path).to_pylist()
        assert file.record_count == len(rows)
        assert file.file_size_in_bytes == sizes[file.file_path]

        if table.specs()[file.spec_id].fields:
            assert {_day(row["kafka_timestamp"]) for row in rows} == {file.partition[0]}

        for path, field, cells in _leaves(table.schema().as_struct(), rows):
            _check_column(file, field, cells, f"{path} in {file.file_path}")

    summary = table.current_snapshot().summary
    assert int(summary["total-data-files"]) == len(files)
    assert int(summary["total-records"]) == sum(file.record_count for file in files)
    assert int(summary["total-files-size"]) == sum(file.file_size_in_bytes for file in files)


def _leaves(struct, rows, prefix=""):
    """Yields the path, the field and the cells of each primitive column that is in no list and no map."""
    for field in struct.fields:
        cells = [row and row.get(field.name) for row in rows]
        if field.field_type.is_struct:
            yield from _leaves(field.field_type, cells, f"{prefix}{field.name}.")
        elif field.field_type.is_primitive:
            yield prefix + field.name, field, cells


def _check_column(file, field, cells, place):
    """A statistic may be missing, because readers then assume nothing. The tests of pruning need some."""
    values = [cell for cell in cells if cell is not None]
    ordered = [value for value in values if not (isinstance(value, float) and math.isnan(value))]

    counts = [
        ("values", file.value_counts, len(cells)),
        ("nulls", file.null_value_counts, len(cells) - len(values)),
        ("NaNs", file.nan_value_counts, len(values) - len(ordered)),
    ]
    for name, stated, actual in counts:
        count = (stated or {}).get(field.field_id, actual)
        assert count == actual, f"{place} has {actual} {name}, and not {count}"

    # Only the bounds of strings and bytes may be truncated.
    is_exact = not isinstance(field.field_type, types.StringType | types.BinaryType)
    for stated, extreme in [(file.lower_bounds, min), (file.upper_bounds, max)]:
        if field.field_id not in (stated or {}):
            continue

        assert ordered, f"{place} has a bound, but no values"
        bound = conversions.from_bytes(field.field_type, stated[field.field_id])
        actual = _as_bound(extreme(ordered), field.field_type)
        is_right = bound == actual if is_exact else extreme(bound, actual) == bound
        assert is_right, f"{place} has the {extreme.__name__} {actual!r}, and the bound {bound!r}"


def _as_bound(value, field_type):
    if isinstance(field_type, types.DateType):
        return iceberg_time.date_to_days(value)
    if isinstance(field_type, types.TimestampType | types.TimestamptzType):
        return iceberg_time.datetime_to_micros(value)
    return value


def _day(timestamp):
    return timestamp and (timestamp - EPOCH).days
