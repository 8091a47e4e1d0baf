//! The copies in which progress may follow: those whose leader has confirmed the source's current log.
//!
//! After a restore or an unclean election, the source has other records at the copy's offsets. A group that
//! has read those would skip the copy's records. Only a partition that is being fetched notices that.

use std::time::Duration;

use ottla_metadata::config::mirrors::{ATTEMPT, MirrorState};
use ottla_metadata::image::{ConfigResource, TopicImage};
use ottla_metadata::inventory::StateKind;
use ottla_protocol::time::Monotonic;
use ottla_protocol::types::{PartitionId, TopicPartition};

use super::cluster::Position;
use super::round::{Extent, Round};
use crate::state::Confirmation;

/// Time after which a missing confirmation is reported. Each new copy and each new leader needs a moment.
const CONFIRMATION_TIMEOUT: Duration = Duration::from_secs(5);

/// The part of the copies in which progress follows in one round.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Coverage {
    All,
    /// Some copies are expected to be confirmed in a moment.
    Pending,
    /// Some are paused or have failed, or the report has a remark on them.
    Partial,
}

/// The state of one partition's copy, as far as it decides whether progress follows.
enum Standing {
    Confirmed,
    Unconfirmed,
    /// It is paused, or has failed.
    Halted,
}

/// Fills [`Round::ends`]. `unconfirmed_since` is the time since which every round has lacked a confirmation.
pub(super) async fn read(round: &mut Round<'_>, unconfirmed_since: &mut Option<Monotonic>) -> Coverage {
    let mut confirmed = Vec::new();
    let mut unconfirmed = None;
    let mut halted = None;

    for name in &round.copies {
        let Some(MirrorState::Mirroring | MirrorState::Paused) = round.state_of(name) else { continue };
        let Some(copy) = round.image.topics.by_name(name) else { continue };
        for index in copy.partitions.keys() {
            let partition = TopicPartition::new(copy.name.clone(), *index);
            match standing(round, copy, &partition) {
                Standing::Confirmed => confirmed.push(partition),
                Standing::Unconfirmed => unconfirmed = Some(partition),
                Standing::Halted => halted = Some(partition),
            }
        }
    }

    let verdicts = &mut round.report.verdicts;
    for (partition, result) in round.local.list_offsets(&confirmed, Position::End).await {
        match result {
            Ok(end) => _ = round.ends.insert(partition, end),
            Err(error) => {
                verdicts.unknown(StateKind::GroupOffsets, error.context("some offsets do not follow"))
            }
        }
    }

    if round.extent == Extent::Everything
        && let Some(partition) = &halted
    {
        let text =
            format!("offsets do not follow in copies that are paused or have failed, such as {partition}");
        verdicts.stays_behind(StateKind::GroupOffsets, text);
    }

    let Some(partition) = unconfirmed else {
        *unconfirmed_since = None;
        let has_all = halted.is_none() && round.ends.len() == confirmed.len();
        return if has_all { Coverage::All } else { Coverage::Partial };
    };

    let now = round.host.now().mono;
    let waited = now.since(*unconfirmed_since.get_or_insert(now));
    if round.extent == Extent::Changes && waited < CONFIRMATION_TIMEOUT {
        return Coverage::Pending;
    }
    let text = format!(
        "offsets do not follow in copies that are not confirmed against the source, such as {partition}"
    );
    verdicts.unknown(StateKind::GroupOffsets, text);
    Coverage::Partial
}

fn standing(round: &Round<'_>, copy: &TopicImage, partition: &TopicPartition) -> Standing {
    // If the round lacks the topic, the source has replaced or lost it.
    if round.topics.binary_search_by(|topic| topic.name.cmp(&copy.name)).is_err() {
        return Standing::Halted;
    }

    let id = PartitionId { topic_id: copy.id, partition: partition.partition };
    let Some((state, _)) = round.states.get(&id) else { return Standing::Unconfirmed };
    let configs = round.image.configs.get_or_empty(&ConfigResource::topic(&copy.name));
    let attempt = configs.get(ATTEMPT).and_then(|text| text.trim().parse().ok()).unwrap_or(0);
    let has_failed = state.failure.as_ref().is_some_and(|failure| failure.attempt >= attempt);
    if has_failed || MirrorState::of(&configs) == Some(MirrorState::Paused) {
        return Standing::Halted;
    }

    let Some((_, source_epoch)) = round.metadata.log_identity(partition) else {
        return Standing::Unconfirmed;
    };
    let leader_epoch = copy.partitions[&id.partition].leader_epoch;
    let current = Confirmation { source_epoch: source_epoch.0, leader_epoch: leader_epoch.0, attempt };
    if state.confirmation == Some(current) { Standing::Confirmed } else { Standing::Unconfirmed }
}
