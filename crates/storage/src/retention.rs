//! Retention policy: a pure function that selects the segments to delete.
//!
//! Three rules apply to the oldest segment in order: log start offset, size and time. Deletion stops at the
//! first segment that all of them retain. Only segments entirely below the high watermark are deleted.
//! Source: Kafka `UnifiedLog.deleteOldSegments`.

use ottla_protocol::time::Timestamp;
use ottla_protocol::types::Offset;

/// Reason for deleting a segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RetentionReason {
    /// The segment is below the log start offset.
    LogStartOffset,
    /// `retention.bytes`.
    Size,
    /// `retention.ms`.
    Time,
}

/// The properties of a segment that retention depends on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Candidate {
    /// Base offset of the next segment, or the log end offset.
    pub end_offset: Offset,
    /// This is the active segment.
    pub is_active: bool,
    /// Size of its batches, in bytes.
    pub size: u32,
    /// Total size of the segments after it, in bytes.
    pub later_size: u64,
}

/// Inputs of the retention policy.
#[derive(Clone, Copy, Debug)]
pub struct Rules {
    /// First readable offset.
    pub log_start_offset: Offset,
    /// Offset below which every record is on every in-sync replica.
    pub high_watermark: Offset,
    /// `retention.ms`.
    pub retention_ms: Option<i64>,
    /// `retention.bytes`.
    pub retention_bytes: Option<u64>,
    /// `cleanup.policy` includes `delete`.
    pub deletes_by_age_and_size: bool,
    /// The current time, if it is trusted. Otherwise nothing is deleted by time.
    pub now: Option<Timestamp>,
}

impl Rules {
    /// Returns the reason to delete `segment`, the oldest of its log, or `None` if it is retained.
    /// `largest_timestamp` may read the disk, and is called only if the age decides.
    ///
    /// Errors: that of `largest_timestamp`.
    pub fn reason<E>(
        &self,
        segment: &Candidate,
        largest_timestamp: impl FnOnce() -> Result<Timestamp, E>,
    ) -> Result<Option<RetentionReason>, E> {
        // Deleting an empty active segment would only replace it by another one.
        if (segment.is_active && segment.size == 0) || segment.end_offset > self.high_watermark {
            return Ok(None);
        }

        if !segment.is_active && segment.end_offset <= self.log_start_offset {
            return Ok(Some(RetentionReason::LogStartOffset));
        }

        if !self.deletes_by_age_and_size {
            return Ok(None);
        }
        if self.retention_bytes.is_some_and(|retention_bytes| segment.later_size >= retention_bytes) {
            return Ok(Some(RetentionReason::Size));
        }

        let Some(retention_ms) = self.retention_ms else { return Ok(None) };
        let Some(now) = self.now else { return Ok(None) };
        let age_ms = now.0.saturating_sub(largest_timestamp()?.0);
        Ok((age_ms > retention_ms).then_some(RetentionReason::Time))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Four segments of 10 records and 100 bytes, the last of them active. Their largest timestamps are 10,
    /// 20, 30 and 40.
    fn segments() -> Vec<Candidate> {
        let segment = |index: i64| Candidate {
            end_offset: Offset(index * 10 + 10),
            is_active: index == 3,
            size: 100,
            later_size: 300 - 100 * index as u64,
        };
        (0..4).map(segment).collect()
    }

    const RULES: Rules = Rules {
        log_start_offset: Offset(0),
        high_watermark: Offset(40),
        retention_ms: None,
        retention_bytes: None,
        deletes_by_age_and_size: true,
        now: Some(Timestamp(100)),
    };

    fn select(segments: &[Candidate], rules: &Rules) -> Vec<RetentionReason> {
        let reason = |it: &Candidate| rules.reason(it, || Ok::<_, ()>(Timestamp(it.end_offset.0))).unwrap();
        segments.iter().map_while(reason).collect()
    }

    fn check(rules: &Rules, expected: &[RetentionReason]) {
        assert_eq!(select(&segments(), rules), expected, "{rules:?}");
    }

    #[test]
    fn segments_below_log_start_are_deleted() {
        use RetentionReason::LogStartOffset;
        check(&RULES, &[]);
        check(&Rules { log_start_offset: Offset(9), ..RULES }, &[]);
        check(&Rules { log_start_offset: Offset(10), ..RULES }, &[LogStartOffset]);
        check(&Rules { log_start_offset: Offset(25), ..RULES }, &[LogStartOffset; 2]);
        check(&Rules { log_start_offset: Offset(40), ..RULES }, &[LogStartOffset; 3]);
        check(
            &Rules { log_start_offset: Offset(25), deletes_by_age_and_size: false, ..RULES },
            &[LogStartOffset; 2],
        );
    }

    #[test]
    fn oldest_segments_are_deleted_down_to_retention_bytes() {
        use RetentionReason::Size;
        check(&Rules { retention_bytes: Some(301), ..RULES }, &[]);
        check(&Rules { retention_bytes: Some(300), ..RULES }, &[Size]);
        check(&Rules { retention_bytes: Some(199), ..RULES }, &[Size; 2]);
        check(&Rules { retention_bytes: Some(0), ..RULES }, &[Size; 4]);
        check(&Rules { retention_bytes: Some(1000), ..RULES }, &[]);
        check(&Rules { retention_bytes: Some(0), deletes_by_age_and_size: false, ..RULES }, &[]);
    }

    #[test]
    fn segments_older_than_retention_ms_are_deleted() {
        use RetentionReason::Time;
        check(&Rules { retention_ms: Some(90), ..RULES }, &[]);
        check(&Rules { retention_ms: Some(89), ..RULES }, &[Time]);
        check(&Rules { retention_ms: Some(75), ..RULES }, &[Time; 2]);
        check(&Rules { retention_ms: Some(0), ..RULES }, &[Time; 4]);
        check(&Rules { retention_ms: Some(0), now: Some(Timestamp(15)), ..RULES }, &[Time]);
    }

    #[test]
    fn only_size_applies_without_a_trusted_time() {
        let rules = Rules { retention_ms: Some(0), retention_bytes: Some(300), now: None, ..RULES };
        check(&rules, &[RetentionReason::Size]);
    }

    #[test]
    fn segments_reaching_high_watermark_are_retained() {
        use RetentionReason::Time;
        check(&Rules { retention_ms: Some(0), high_watermark: Offset(25), ..RULES }, &[Time; 2]);
        check(&Rules { retention_ms: Some(0), high_watermark: Offset(0), ..RULES }, &[]);
    }

    #[test]
    fn empty_active_segment_is_retained() {
        let mut segments = segments();
        segments[3].size = 0;
        let rules = Rules { retention_ms: Some(0), ..RULES };
        assert_eq!(select(&segments, &rules), [RetentionReason::Time; 3]);
    }

    #[test]
    fn each_pass_continues_after_previous_pass() {
        use RetentionReason::{LogStartOffset, Size, Time};
        let rules = Rules {
            log_start_offset: Offset(10),
            retention_bytes: Some(200),
            retention_ms: Some(65),
            ..RULES
        };
        check(&rules, &[LogStartOffset, Size, Time]);
    }
}
