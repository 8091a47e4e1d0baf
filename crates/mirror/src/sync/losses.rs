//! The records that the copies lack before their ends, for a planned promotion (docs/decisions/0076).

use ottla_metadata::inventory::StateKind;

use super::round::Round;
use crate::state::FailureKind;

/// Names the failures that an operator has skipped. The ends of such a copy do not show them.
pub(super) fn report_skipped(round: &mut Round<'_>) {
    for (id, (state, _)) in &round.states {
        let Some(copy) = round.image.topics.by_id(id.topic_id) else { continue };
        for (kind, offset) in &state.skipped {
            let loss = match kind {
                FailureKind::Gap => "lacks records that were never copied",
                FailureKind::Tombstones => "may have keys that the source has deleted",
                _ => "may have other records than the source",
            };
            let text =
                format!("{}-{} {loss}: --skip-gap was used at offset {offset}", copy.name, id.partition);
            round.report.verdicts.stays_behind(StateKind::Records, text);
        }
    }
}
