//! The proof that a planned promotion loses nothing (docs/design/storage.md#inventory).

use std::collections::BTreeMap;

use ottla_metadata::inventory::StateKind::{LogStartOffsets, Records};
use ottla_metadata::inventory::Verdicts;
use ottla_protocol::planted::{Bug, has_bug};
use ottla_protocol::types::Offset;

/// Maximum number of partitions that one remark names.
const LISTED_MAX: usize = 10;

/// One reading of a partition at the source.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SourceRange {
    /// The log start offset.
    pub start: Offset,
    /// The high watermark.
    pub end: Offset,
    /// The last stable offset.
    pub stable_end: Offset,
}

/// The state of a partition's copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CopyState {
    /// The copy does not exist yet, or no leader has reported its offsets.
    Unknown,
    /// The source's log does not continue the copy.
    Failed,
    /// An operator has paused the topic.
    Paused,
    /// The leader fetches from the source.
    Copying {
        /// The log start offset.
        start: Offset,
        /// The end of the records that are copied and committed.
        committed_end: Offset,
        /// `true` if the leader has found that the logs agree, and the copy has no open transaction.
        is_confirmed: bool,
    },
}

/// Records that a copy has deleted, and that are beyond the retention of its source too.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Expiry {
    /// The end offset (exclusive) of those records.
    pub end: Offset,
    /// A group of the source that has not read them all.
    pub unread_by: Option<String>,
}

/// The readings of one partition that the source or the copy has.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartitionEvidence {
    /// The name in remarks, such as `orders-0`.
    pub name: String,
    /// The source, some seconds before the synchronization.
    pub earlier: Option<SourceRange>,
    /// The source, after the synchronization.
    pub source: Option<SourceRange>,
    /// The copy. Its end must be read before the synchronization, which limits the groups' offsets to it.
    pub copy: CopyState,
    /// The expired records that the synchronization has found.
    pub expiry: Option<Expiry>,
    /// The fate of records that the source has deleted, if the copy has any.
    pub surplus: Surplus,
}

impl PartitionEvidence {
    /// Returns the log start offset that the copy must get before its promotion, if it starts earlier.
    #[must_use]
    pub fn required_start(&self) -> Option<Offset> {
        let CopyState::Copying { start, .. } = self.copy else { return None };
        let source_start = self.source?.start;
        (self.surplus == Surplus::Deleted && start < source_start).then_some(source_start)
    }
}

/// The fate of the records that a copy still has, and its source has deleted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Surplus {
    /// The promotion deletes them first.
    Deleted,
    /// The operator has chosen to keep them.
    Kept,
    /// The source may have deleted them by mistake, so they are an obstacle until the operator chooses.
    Undecided,
}

/// The operator's decision on copies that have deleted records which their source still has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LaterStart {
    /// Such a copy is an obstacle.
    Refused,
    /// Those records stay behind.
    Accepted,
}

/// Adds the verdicts on records and log start offsets to the `verdicts` of a synchronization of everything.
/// A planned promotion of `partitions` may begin if the result has no [obstacles](Verdicts::obstacles).
#[must_use]
pub fn judge(partitions: &[PartitionEvidence], mut verdicts: Verdicts, later_start: LaterStart) -> Verdicts {
    let mut by_cause = BTreeMap::<Cause, Vec<String>>::new();
    let mut are_starts_known = true;
    for partition in partitions {
        let mut mismatches = Vec::from_iter(compare_ends(partition));
        match (partition.source, partition.copy) {
            (Some(source), CopyState::Copying { start, .. }) => {
                mismatches.extend(compare_starts(source.start, start, partition))
            }
            _ => are_starts_known = false,
        }

        for Mismatch { cause, offsets } in mismatches {
            let label = match offsets {
                Some((start, end)) if cause == Cause::UndecidedSurplus => {
                    format!(
                        "{} (offsets {start} to {}, {} in all)",
                        partition.name,
                        end.0 - 1,
                        end.0 - start.0
                    )
                }
                Some((start, end)) => format!("{} (offsets {start} to {})", partition.name, end.0 - 1),
                None => partition.name.clone(),
            };
            let label = match partition.expiry.as_ref().and_then(|expiry| expiry.unread_by.as_ref()) {
                Some(group) if cause == Cause::StartsLater => format!("{label} for the group {group:.40}"),
                _ => label,
            };
            by_cause.entry(cause).or_default().push(label);
        }
    }

    for (cause, labels) in by_cause {
        add_remark(&mut verdicts, cause, &list(&labels), later_start);
    }
    verdicts.compared(Records);
    if are_starts_known {
        verdicts.compared(LogStartOffsets);
    }
    verdicts
}

/// A reason why a partition is not known to equal its source.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Cause {
    Failed,
    Paused,
    Unreported,
    ActiveProducer,
    OpenTransaction,
    Behind,
    Ahead,
    Unconfirmed,
    StartsLater,
    Expired,
    KeptSurplus,
    UndecidedSurplus,
}

struct Mismatch {
    cause: Cause,
    /// The start and the end of the offsets that only one side has. The range is not empty.
    offsets: Option<(Offset, Offset)>,
}

impl From<Cause> for Mismatch {
    fn from(cause: Cause) -> Self {
        Self { cause, offsets: None }
    }
}

fn compare_ends(partition: &PartitionEvidence) -> Option<Mismatch> {
    let (committed_end, is_confirmed) = match partition.copy {
        CopyState::Failed => return Some(Cause::Failed.into()),
        CopyState::Paused => return Some(Cause::Paused.into()),
        CopyState::Unknown => return Some(Cause::Unreported.into()),
        CopyState::Copying { committed_end, is_confirmed, .. } => (committed_end, is_confirmed),
    };
    let (Some(earlier), Some(source)) = (partition.earlier, partition.source) else {
        return Some(Cause::Unreported.into());
    };

    if earlier.end != source.end {
        Some(Cause::ActiveProducer.into())
    } else if source.stable_end < source.end {
        Some(Cause::OpenTransaction.into())
    } else if committed_end < source.end {
        Some(Mismatch { cause: Cause::Behind, offsets: Some((committed_end, source.end)) })
    } else if committed_end > source.end {
        Some(Mismatch { cause: Cause::Ahead, offsets: Some((source.end, committed_end)) })
    } else if !is_confirmed {
        // Equal ends prove nothing: a source that has lost records may have got as many others since.
        Some(Cause::Unconfirmed.into())
    } else {
        None
    }
}

fn compare_starts(source: Offset, copy: Offset, partition: &PartitionEvidence) -> Option<Mismatch> {
    if copy > source && !has_bug(Bug::PromotionIgnoresLogStart) {
        let expiry = partition.expiry.as_ref();
        let is_unneeded = expiry.is_some_and(|expiry| copy <= expiry.end && expiry.unread_by.is_none());
        let cause = if is_unneeded { Cause::Expired } else { Cause::StartsLater };
        Some(Mismatch { cause, offsets: Some((source, copy)) })
    } else if copy < source {
        let cause = match partition.surplus {
            Surplus::Deleted => return None,
            Surplus::Kept => Cause::KeptSurplus,
            Surplus::Undecided => Cause::UndecidedSurplus,
        };
        Some(Mismatch { cause, offsets: Some((copy, source)) })
    } else {
        None
    }
}

fn add_remark(verdicts: &mut Verdicts, cause: Cause, partitions: &str, later_start: LaterStart) {
    let text = |reason: &str| format!("{reason}: {partitions}");
    match cause {
        Cause::Failed => verdicts.differs(Records, text("partitions have failed")),
        Cause::Paused => verdicts.unknown(Records, text("partitions are paused until `ottla mirror resume`")),
        Cause::Unreported => verdicts.unknown(Records, text("partitions are new, or have no leader")),
        Cause::ActiveProducer => verdicts.differs(Records, text("producers still write to the source")),
        Cause::OpenTransaction => verdicts.differs(Records, text("transactions are open at the source")),
        Cause::Behind => verdicts.differs(Records, text("the copy is behind")),
        Cause::Ahead => verdicts.differs(Records, text("the source has fewer records than the copy")),
        Cause::Unconfirmed => verdicts.unknown(Records, text("the copy is not confirmed against the source")),
        Cause::StartsLater => {
            let loss = text("the copy has deleted records that the source still has, so consumers skip them");
            let remedy = "raise the copy's retention and delete the copy, so that the mirror makes a new one, or \
                          give them up with --accept-expired";
            match later_start {
                LaterStart::Refused => verdicts.differs(LogStartOffsets, format!("{loss}; {remedy}")),
                LaterStart::Accepted => verdicts.stays_behind(LogStartOffsets, loss),
            }
        }
        Cause::Expired => verdicts.stays_behind(
            LogStartOffsets,
            text("the copy has deleted expired records sooner than the source"),
        ),
        Cause::KeptSurplus => verdicts.stays_behind(
            LogStartOffsets,
            text("the copy keeps records that the source has deleted, so consumers may read them"),
        ),
        Cause::UndecidedSurplus => {
            let surplus =
                text("the source has deleted records that the copy's retention keeps, perhaps by mistake");
            let remedy = "choose `--deleted-records keep` or `--deleted-records delete`";
            verdicts.differs(LogStartOffsets, format!("{surplus}; {remedy}"));
        }
    }
}

fn list(labels: &[String]) -> String {
    if labels.len() <= LISTED_MAX {
        return labels.join(", ");
    }
    format!("{} and {} more", labels[..LISTED_MAX].join(", "), labels.len() - LISTED_MAX)
}

#[cfg(test)]
mod tests {
    use ottla_metadata::inventory::Verdict::{self, Agrees, Differs, StaysBehind, Unknown};

    use super::*;

    const SOURCE: SourceRange = SourceRange { start: Offset(10), end: Offset(20), stable_end: Offset(20) };

    fn partition(start: i64, end: i64) -> PartitionEvidence {
        let copy =
            CopyState::Copying { start: Offset(start), committed_end: Offset(end), is_confirmed: true };
        PartitionEvidence {
            name: "orders-0".to_owned(),
            earlier: Some(SOURCE),
            source: Some(SOURCE),
            copy,
            expiry: None,
            surplus: Surplus::Kept,
        }
    }

    /// Checks the verdicts on records and log start offsets, with a second partition that agrees.
    #[track_caller]
    fn check(evidence: PartitionEvidence, later_start: LaterStart, expected: [Verdict; 2]) {
        let verdicts = judge(&[evidence, partition(10, 20)], Verdicts::default(), later_start);
        assert_eq!([Records, LogStartOffsets].map(|kind| verdicts.verdict(kind)), expected);
    }

    #[test]
    fn copy_agrees_only_with_the_same_start_and_end() {
        check(partition(10, 20), LaterStart::Refused, [Agrees, Agrees]);
        check(partition(11, 20), LaterStart::Refused, [Agrees, Differs]);
        check(partition(9, 20), LaterStart::Refused, [Agrees, StaysBehind]);
        check(partition(10, 19), LaterStart::Refused, [Differs, Agrees]);
        check(partition(10, 21), LaterStart::Refused, [Differs, Agrees]);
    }

    #[test]
    fn records_that_the_source_has_expired_are_an_obstacle_only_if_a_group_needs_them() {
        for (end, group, verdict) in
            [(15, None, StaysBehind), (14, None, Differs), (15, Some("slow"), Differs)]
        {
            let expiry = Some(Expiry { end: Offset(end), unread_by: group.map(str::to_owned) });
            check(PartitionEvidence { expiry, ..partition(15, 20) }, LaterStart::Refused, [Agrees, verdict]);
        }
    }

    #[test]
    fn records_that_the_source_has_deleted_are_kept_only_by_choice() {
        for (surplus, verdict, required_start) in [
            (Surplus::Deleted, Agrees, Some(SOURCE.start)),
            (Surplus::Kept, StaysBehind, None),
            (Surplus::Undecided, Differs, None),
        ] {
            let evidence = PartitionEvidence { surplus, ..partition(9, 20) };
            assert_eq!(evidence.required_start(), required_start);
            check(evidence, LaterStart::Accepted, [Agrees, verdict]);
        }
    }

    #[test]
    fn accepted_start_excuses_no_lag() {
        check(partition(11, 19), LaterStart::Accepted, [Differs, StaysBehind]);
    }

    #[test]
    fn source_that_is_in_use_differs() {
        let earlier = Some(SourceRange { end: Offset(19), ..SOURCE });
        check(PartitionEvidence { earlier, ..partition(10, 20) }, LaterStart::Refused, [Differs, Agrees]);

        let source = Some(SourceRange { stable_end: Offset(19), ..SOURCE });
        check(PartitionEvidence { source, ..partition(10, 20) }, LaterStart::Refused, [Differs, Agrees]);
    }

    #[test]
    fn missing_evidence_is_no_agreement() {
        let unconfirmed =
            CopyState::Copying { start: SOURCE.start, committed_end: SOURCE.end, is_confirmed: false };
        for (copy, expected) in [
            (unconfirmed, [Unknown, Agrees]),
            (CopyState::Paused, [Unknown, Unknown]),
            (CopyState::Unknown, [Unknown, Unknown]),
            (CopyState::Failed, [Differs, Unknown]),
        ] {
            check(PartitionEvidence { copy, ..partition(10, 20) }, LaterStart::Accepted, expected);
        }
        check(
            PartitionEvidence { source: None, ..partition(10, 20) },
            LaterStart::Accepted,
            [Unknown, Unknown],
        );
    }
}
