//! Tests of the selection of a log's remote segments.

use super::*;

fn remote_log(segments: &[RemoteSegment], entries: &[(i32, i64)], end: i64) -> RemoteLog {
    let segments: Vec<_> = segments.iter().cloned().map(Arc::new).collect();
    RemoteLog::new(&segments, &epochs(entries), Offset(end))
}

/// Returns the start offset of each range's segment, and the offsets that it provides.
fn ranges(log: &RemoteLog) -> Vec<(i64, Range<i64>)> {
    log.ranges().iter().map(|it| (it.segment.start_offset.0, it.offsets.start.0..it.offsets.end.0)).collect()
}

#[test]
fn overlapping_copies_count_each_offset_once() {
    let segments = [segment(5..20, &[(0, 5), (1, 12)]), segment(0..10, &[(0, 0)]), segment(6..9, &[(0, 6)])];
    let log = remote_log(&segments, &[(0, 0), (1, 12)], 30);
    assert_eq!(ranges(&log), [(0, 0..10), (5, 10..20)]);
    assert_eq!(
        (log.size(), log.end_offset(), log.copied_end(Offset(3))),
        (200, Some(Offset(20)), Offset(20))
    );
    assert_eq!([9, 10, 20].map(|offset| log.index_of(Offset(offset))), [Some(0), Some(1), None]);
}

#[test]
fn records_of_another_lineage_are_left_out() {
    let mut segments =
        vec![segment(0..10, &[(0, 0)]), segment(10..20, &[(0, 10), (1, 15)]), segment(20..30, &[(1, 20)])];
    let lineage = [(0, 0), (2, 13)];
    let log = remote_log(&segments, &lineage, 40);
    assert_eq!(ranges(&log), [(0, 0..10), (10, 10..13)]);
    // A new replica could not start at offset 13, so the local segment is still needed.
    assert_eq!(log.copied_end(Offset(0)), Offset(10));
    segments.push(segment(8..25, &[(0, 8), (2, 13)]));
    let log = remote_log(&segments, &lineage, 40);
    assert_eq!((ranges(&log), log.copied_end(Offset(0))), (vec![(0, 0..10), (8, 10..25)], Offset(25)));
}

#[test]
fn ranges_lie_between_log_start_and_log_end() {
    let segments = [segment(0..10, &[(0, 0)]), segment(10..20, &[(0, 10)]), segment(20..30, &[(0, 20)])];
    let log = remote_log(&segments, &[(0, 14)], 25);
    assert_eq!((ranges(&log), log.size()), (vec![(10, 14..20), (20, 20..25)], 110));
    assert_eq!(log.copied_end(Offset(14)), Offset(20));
}

#[test]
fn gap_ends_copied_offsets() {
    let log = remote_log(&[segment(0..10, &[(0, 0)]), segment(20..30, &[(0, 20)])], &[(0, 0)], 40);
    assert_eq!([0, 15, 20].map(|offset| log.copied_end(Offset(offset)).0), [10, 15, 30]);
    let gap = |(from, to)| log.first_gap(Offset(from)..Offset(to)).map(|offset| offset.0);
    assert_eq!([(0, 10), (0, 30), (12, 30), (20, 31)].map(gap), [None, Some(10), Some(12), Some(30)]);
}
