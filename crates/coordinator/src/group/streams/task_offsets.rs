//! The changelog offsets that members report for their tasks. The assignor uses them, and
//! StreamsGroupDescribe returns them. They are not written to the log. Source: Kafka `MemberTaskOffsets`.

use std::collections::BTreeSet;
use std::sync::Arc;

use ottla_metadata::api_error::ApiError;
use ottla_protocol::budget::Reservation;

use super::StreamsGroup;
use crate::memory::{Growth, MemoryBudget, STRING_SIZE};
use crate::messages::{StreamsDescribedTaskOffset, StreamsGroupHeartbeatRequest, StreamsTaskOffset};

/// The offsets that one member has last reported.
#[derive(Debug, Default)]
pub(super) struct MemberTaskOffsets {
    /// For each task, the sum of the changelog offsets up to which the member has its state.
    pub(super) offsets: OffsetList,
    /// For each task, the sum of the end offsets of its changelogs.
    pub(super) end_offsets: OffsetList,
}

/// Offsets in the order of subtopology and partition.
#[derive(Debug, Default)]
pub(super) struct OffsetList(Option<(Vec<StreamsDescribedTaskOffset>, Reservation)>);

impl OffsetList {
    pub(super) fn as_slice(&self) -> &[StreamsDescribedTaskOffset] {
        self.0.as_ref().map_or(&[], |(offsets, _)| offsets)
    }

    fn memory_size(&self) -> usize {
        self.0.as_ref().map_or(0, |(_, memory)| memory.amount())
    }

    /// Replaces the offsets. They are only hints, so a list that exceeds `budget` is dropped instead
    /// of failing the heartbeat.
    fn replace(&mut self, reported: &[StreamsTaskOffset], budget: &MemoryBudget) {
        self.0 = None;
        let size = reported.iter().map(|task| STRING_SIZE + 16 + task.subtopology_id.len()).sum();
        if budget.admits(size, Growth::New) {
            let offsets = reported.iter().map(|task| StreamsDescribedTaskOffset {
                subtopology_id: task.subtopology_id.clone(),
                partition: task.partition,
                offset: task.offset,
            });
            let mut offsets: Vec<_> = offsets.collect();
            offsets.sort_by(|a, b| (&a.subtopology_id, a.partition).cmp(&(&b.subtopology_id, b.partition)));
            self.0 = Some((offsets, budget.charge(size)));
        }
    }
}

impl MemberTaskOffsets {
    /// Returns the estimated bytes of both lists.
    pub(super) fn memory_size(&self) -> usize {
        self.offsets.memory_size() + self.end_offsets.memory_size()
    }
}

impl StreamsGroup {
    /// Stores the offsets in a heartbeat. A null list means that the offsets have not changed.
    pub(super) fn update_task_offsets(
        &mut self,
        member_id: &Arc<str>,
        request: &StreamsGroupHeartbeatRequest,
        budget: &MemoryBudget,
    ) {
        if let Some(reported) = &request.task_offsets {
            self.task_offsets.entry(Arc::clone(member_id)).or_default().offsets.replace(reported, budget);
        }
        if let Some(reported) = &request.task_end_offsets {
            self.task_offsets.entry(Arc::clone(member_id)).or_default().end_offsets.replace(reported, budget);
        }
    }
}

/// Errors: INVALID_REQUEST if a list of `request` contains a task twice.
pub(super) fn check(request: &StreamsGroupHeartbeatRequest) -> Result<(), ApiError> {
    for reported in [&request.task_offsets, &request.task_end_offsets].into_iter().flatten() {
        let mut seen = BTreeSet::new();
        if let Some(task) = reported.iter().find(|task| !seen.insert((&task.subtopology_id, task.partition)))
        {
            return Err(ApiError::invalid_request(format!(
                "Task offsets contain a duplicate entry for subtopology {:.200} and partition {}.",
                task.subtopology_id, task.partition
            )));
        }
    }
    Ok(())
}
