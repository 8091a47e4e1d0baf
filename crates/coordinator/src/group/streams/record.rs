//! Encoding of streams group records, in the versions that Kafka 4.3.1 writes.
//! Source: Kafka `StreamsCoordinatorRecordHelpers`, `GroupCoordinatorRecordSerde`.

use std::sync::Arc;

use ottla_protocol::collect::CollectTree;
use ottla_protocol::message::StoredRecord;
use ottla_protocol::wire::Reader;

use super::change::Change;
use super::member::{CurrentAssignment, MemberState};
use super::tasks::{ByKind, HeldTasks, TaskKind, Tasks};
use crate::host::Record;
use crate::messages::{
    StreamsCurrentTasks, StreamsGroupCurrentMemberAssignmentKey, StreamsGroupCurrentMemberAssignmentValue,
    StreamsGroupMemberMetadataKey, StreamsGroupMetadataKey, StreamsGroupTargetAssignmentMemberKey,
    StreamsGroupTargetAssignmentMemberValue, StreamsGroupTargetAssignmentMetadataKey,
    StreamsGroupTargetAssignmentMetadataValue, StreamsGroupTopologyKey, StreamsTargetTasks,
};
use crate::record::{Unreadable, read_key, read_value, record};

/// Encodes a change of `group`.
pub(super) fn to_record(group: &str, change: &Change) -> Record {
    let group_id = group.to_owned();
    match change {
        Change::Group(value) => record(&StreamsGroupMetadataKey { group_id }, value.as_deref()),
        Change::Topology(value) => record(&StreamsGroupTopologyKey { group_id }, value.as_deref()),
        Change::Member(member_id, value) => record(
            &StreamsGroupMemberMetadataKey { group_id, member_id: member_id.to_string() },
            value.as_deref(),
        ),
        Change::TargetEpoch(value) => {
            let value = value.map(|(assignment_epoch, assignment_timestamp)| {
                StreamsGroupTargetAssignmentMetadataValue { assignment_epoch, assignment_timestamp }
            });
            record(&StreamsGroupTargetAssignmentMetadataKey { group_id }, value.as_ref())
        }
        Change::Target(member_id, value) => record(
            &StreamsGroupTargetAssignmentMemberKey { group_id, member_id: member_id.to_string() },
            value.as_deref().map(target_value).as_ref(),
        ),
        Change::Current(member_id, value) => record(
            &StreamsGroupCurrentMemberAssignmentKey { group_id, member_id: member_id.to_string() },
            value.as_deref().map(current_value).as_ref(),
        ),
    }
}

fn target_value(tasks: &ByKind<Tasks>) -> StreamsGroupTargetAssignmentMemberValue {
    let tasks_of = |tasks: &Tasks| {
        let tasks = tasks.iter().map(|(subtopology_id, partitions)| StreamsTargetTasks {
            subtopology_id: subtopology_id.clone(),
            partitions: partitions.iter().copied().collect(),
        });
        tasks.collect()
    };
    StreamsGroupTargetAssignmentMemberValue {
        active_tasks: tasks_of(&tasks.active),
        standby_tasks: tasks_of(&tasks.standby),
        warmup_tasks: tasks_of(&tasks.warmup),
    }
}

fn target_tasks(value: StreamsGroupTargetAssignmentMemberValue) -> ByKind<Tasks> {
    let tasks_of = |tasks: Vec<StreamsTargetTasks>| {
        let tasks = tasks.into_iter().filter(|tasks| !tasks.partitions.is_empty());
        tasks.map(|tasks| (tasks.subtopology_id, tasks.partitions.into_iter().collect())).collect_map()
    };
    ByKind {
        active: tasks_of(value.active_tasks),
        standby: tasks_of(value.standby_tasks),
        warmup: tasks_of(value.warmup_tasks),
    }
}

fn current_value(current: &CurrentAssignment) -> StreamsGroupCurrentMemberAssignmentValue {
    let tasks_of = |tasks: &HeldTasks, kind: TaskKind| {
        let tasks = tasks.iter().map(|(subtopology_id, partitions)| StreamsCurrentTasks {
            subtopology_id: subtopology_id.clone(),
            partitions: partitions.keys().copied().collect(),
            // Tasks without epochs have an empty list, not null.
            assignment_epochs: Some(match kind {
                TaskKind::Active => partitions.values().copied().collect(),
                TaskKind::Standby | TaskKind::Warmup => Vec::new(),
            }),
        });
        tasks.collect()
    };

    let CurrentAssignment { assigned, pending_revocation: pending, .. } = current;
    StreamsGroupCurrentMemberAssignmentValue {
        member_epoch: current.member_epoch,
        previous_member_epoch: current.previous_member_epoch,
        state: current.state.value(),
        active_tasks: tasks_of(&assigned.active, TaskKind::Active),
        standby_tasks: tasks_of(&assigned.standby, TaskKind::Standby),
        warmup_tasks: tasks_of(&assigned.warmup, TaskKind::Warmup),
        active_tasks_pending_revocation: tasks_of(&pending.active, TaskKind::Active),
        standby_tasks_pending_revocation: tasks_of(&pending.standby, TaskKind::Standby),
        warmup_tasks_pending_revocation: tasks_of(&pending.warmup, TaskKind::Warmup),
    }
}

fn current_assignment(value: StreamsGroupCurrentMemberAssignmentValue) -> CurrentAssignment {
    // Kafka before 4.3 wrote no assignment epochs, so they default to the member epoch.
    let active = |tasks: Vec<StreamsCurrentTasks>| -> HeldTasks {
        let held = tasks.into_iter().filter(|tasks| !tasks.partitions.is_empty()).map(|tasks| {
            let epochs = tasks.assignment_epochs.unwrap_or_default();
            let epochs = epochs.into_iter().chain(std::iter::repeat(value.member_epoch));
            (tasks.subtopology_id, tasks.partitions.into_iter().zip(epochs).collect())
        });
        held.collect_map()
    };
    let passive = |tasks: Vec<StreamsCurrentTasks>| -> HeldTasks {
        let held = tasks.into_iter().filter(|tasks| !tasks.partitions.is_empty()).map(|tasks| {
            (tasks.subtopology_id, tasks.partitions.into_iter().map(|partition| (partition, 0)).collect())
        });
        held.collect_map()
    };

    CurrentAssignment {
        member_epoch: value.member_epoch,
        previous_member_epoch: value.previous_member_epoch,
        state: MemberState::from_value(value.state),
        assigned: ByKind {
            active: active(value.active_tasks),
            standby: passive(value.standby_tasks),
            warmup: passive(value.warmup_tasks),
        },
        pending_revocation: ByKind {
            active: active(value.active_tasks_pending_revocation),
            standby: passive(value.standby_tasks_pending_revocation),
            warmup: passive(value.warmup_tasks_pending_revocation),
        },
    }
}

/// Returns `true` if `record_type` belongs to streams groups.
pub(in super::super) fn is_streams_record(record_type: i16) -> bool {
    [
        StreamsGroupMetadataKey::RECORD_TYPE,
        StreamsGroupTopologyKey::RECORD_TYPE,
        StreamsGroupMemberMetadataKey::RECORD_TYPE,
        StreamsGroupTargetAssignmentMetadataKey::RECORD_TYPE,
        StreamsGroupTargetAssignmentMemberKey::RECORD_TYPE,
        StreamsGroupCurrentMemberAssignmentKey::RECORD_TYPE,
    ]
    .contains(&record_type)
}

/// Decodes a streams group record into its group id and change. `key` is positioned after the record type.
/// The caller has checked [`is_streams_record`], so the last arm matches the one remaining type.
pub(in super::super) fn decode(
    record_type: i16,
    key: &mut Reader<'_>,
    value: Option<&[u8]>,
) -> Result<(String, Change), Unreadable> {
    Ok(match record_type {
        StreamsGroupMetadataKey::RECORD_TYPE => {
            let key: StreamsGroupMetadataKey = read_key(key)?;
            (key.group_id, Change::Group(read_value(value)?.map(Arc::new)))
        }
        StreamsGroupTopologyKey::RECORD_TYPE => {
            let key: StreamsGroupTopologyKey = read_key(key)?;
            (key.group_id, Change::Topology(read_value(value)?.map(Arc::new)))
        }
        StreamsGroupMemberMetadataKey::RECORD_TYPE => {
            let key: StreamsGroupMemberMetadataKey = read_key(key)?;
            (key.group_id, Change::Member(key.member_id.into(), read_value(value)?.map(Arc::new)))
        }
        StreamsGroupTargetAssignmentMetadataKey::RECORD_TYPE => {
            let key: StreamsGroupTargetAssignmentMetadataKey = read_key(key)?;
            let value: Option<StreamsGroupTargetAssignmentMetadataValue> = read_value(value)?;
            let epoch = value.map(|value| (value.assignment_epoch, value.assignment_timestamp));
            (key.group_id, Change::TargetEpoch(epoch))
        }
        StreamsGroupTargetAssignmentMemberKey::RECORD_TYPE => {
            let key: StreamsGroupTargetAssignmentMemberKey = read_key(key)?;
            let target = read_value(value)?.map(target_tasks).map(Arc::new);
            (key.group_id, Change::Target(key.member_id.into(), target))
        }
        _ => {
            let key: StreamsGroupCurrentMemberAssignmentKey = read_key(key)?;
            let current = read_value(value)?.map(current_assignment).map(Arc::new);
            (key.group_id, Change::Current(key.member_id.into(), current))
        }
    })
}
