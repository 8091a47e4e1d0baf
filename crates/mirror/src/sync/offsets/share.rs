//! The reading and writing of a share group's progress.
//!
//! Only the share coordinator knows which records after the start offset are finished, and it responds only
//! to a user with ClusterAction. For other users, the progress is estimated from the start offset and the
//! lag.

use std::collections::BTreeMap;

use anyhow::Context;
use ottla_coordinator::share_state::StateWrite;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::marks::reach;
use ottla_protocol::planted::{Bug, has_bug};
use ottla_protocol::types::{LeaderEpoch, Offset, PartitionId};

use super::plan::Plan;
use super::progress::{ARCHIVING, ByPartition, Deliveries, Progress, Reading};
use crate::sync::cluster::{Cluster, ShareOffset};
use crate::sync::host::code_of;
use crate::sync::round::Round;

/// The errors of a cluster that does not reveal the states.
const HIDDEN: [ErrorCode; 2] = [ErrorCode::CLUSTER_AUTHORIZATION_FAILED, ErrorCode::UNSUPPORTED_VERSION];

const ESTIMATED: &str = "may have finished jobs that would run again here: let its workers reach a lag of 0, or \
                         give the source's user the operation ClusterAction on the cluster";
const UNWRITTEN_LETTERS: &str = "has dead letters that the source has not written yet: see its diagnosis";

/// Reads the progress of a share group in one cluster, exactly or as an estimate.
pub(super) async fn read(round: &Round<'_>, cluster: Cluster<'_>, group: &str) -> anyhow::Result<Reading> {
    let mut reading = Reading::default();
    let mut offsets = Vec::new();
    for (partition, offset) in cluster.share_offsets(group).await? {
        if round.ends.contains_key(&partition) {
            offsets.push((partition, offset));
        } else {
            reading.others.insert(partition);
        }
    }

    let summaries: Vec<_> = offsets.iter().map(|(_, offset)| *offset).collect();
    let mut states = match cluster.share_states(group, &summaries).await {
        Err(error) if code_of(&error).is_some_and(|code| HIDDEN.contains(&code)) => BTreeMap::new(),
        result => result?,
    };

    for (partition, offset) in offsets {
        let deliveries = match states.remove(&offset.id) {
            Some(state) if state.start_offset < Offset::ZERO => continue,
            Some(state) if has_bug(Bug::CopyStoredShareStart) => Deliveries::at(state.start_offset),
            Some(state) => Deliveries::new(state.start_offset, state.batches),
            None => {
                let end = round.ends[&partition];
                if !is_estimate_exact(offset, end) {
                    reading.caveat = Some(ESTIMATED);
                    if let Some(lag) = offset.lag {
                        reading.starts_max.insert(partition.clone(), Offset(end.0 - lag));
                    }
                }
                let Some(start) = estimated_start(offset, end) else {
                    reading.others.insert(partition);
                    continue;
                };
                Deliveries::at(start)
            }
        };

        if deliveries.batches.iter().any(|batch| batch.delivery_state == ARCHIVING) {
            reading.caveat = Some(UNWRITTEN_LETTERS);
        }
        reading.progress.insert(partition, Progress::Share(deliveries));
    }
    Ok(reading)
}

/// Returns an offset before which all records are finished. The copy has reached `end` before the source
/// reported `offset`, so a lag of 0 covers all records of the copy.
fn estimated_start(offset: ShareOffset, end: Offset) -> Option<Offset> {
    offset.start.map(|start| if offset.lag == Some(0) { end } else { start })
}

/// Returns `true` if no record after the [`estimated_start`] is finished, given that the source ends at
/// `end`.
fn is_estimate_exact(offset: ShareOffset, end: Offset) -> bool {
    let record_count = end.0 - offset.start.unwrap_or(Offset::ZERO).0;
    record_count <= 0 || offset.lag.is_some_and(|lag| lag == 0 || lag >= record_count)
}

/// Performs the removals and writes of `plan` on a group whose progress is `local`.
pub(super) async fn write(
    round: &Round<'_>,
    group: &str,
    plan: &Plan,
    local: &ByPartition,
) -> anyhow::Result<()> {
    reach("a mirror writes the state of a share group");
    // A write only adds progress, so a late one undoes nothing. A reset is used only where it is needed: for
    // a new partition, or after a rewind.
    let mut resets = BTreeMap::new();
    let mut writes = BTreeMap::new();
    for (partition, progress) in &plan.writes {
        let Progress::Share(wanted) = progress else { unreachable!("a group has one kind of progress") };
        if !matches!(plan.remaining(local, partition), Some(Progress::Share(known)) if known.leads_to(wanted))
        {
            resets.insert(partition.clone(), wanted.start);
        }

        let copy = round.image.topics.by_name(&partition.topic).context("the copy is deleted")?;
        let write = StateWrite {
            state_epoch: -1,
            leader_epoch: LeaderEpoch::UNKNOWN,
            start_offset: wanted.start,
            delivery_complete_count: i32::try_from(wanted.finished_count()).unwrap_or(i32::MAX),
            batches: wanted.batches.clone(),
        };
        writes.insert(PartitionId { topic_id: copy.id, partition: partition.partition }, write);
    }

    round.local.delete_share_offsets(group, &plan.removals).await?;
    round.local.alter_share_offsets(group, &resets).await?;
    round.local.write_share_states(group, &writes).await
}

#[cfg(test)]
mod tests {
    use ottla_protocol::types::TopicId;

    use super::*;

    #[test]
    fn lag_proves_the_progress_only_if_all_or_none_of_the_later_records_are_finished() {
        let estimate = |start: Option<i64>, lag| {
            let id = PartitionId { topic_id: TopicId::ZERO, partition: 0 };
            let offset = ShareOffset { id, start: start.map(Offset), lag, leader_epoch: LeaderEpoch(0) };
            (estimated_start(offset, Offset(20)).map(|start| start.0), is_estimate_exact(offset, Offset(20)))
        };
        assert_eq!(estimate(Some(5), Some(0)), (Some(20), true));
        assert_eq!(estimate(Some(5), Some(15)), (Some(5), true));
        assert_eq!(estimate(Some(5), Some(3)), (Some(5), false));
        assert_eq!(estimate(Some(5), None), (Some(5), false));
        assert_eq!(estimate(None, None), (None, false));
    }
}
