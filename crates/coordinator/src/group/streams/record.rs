//! Encoding of the values of streams groups, in the versions that Kafka 4.3.1 writes.
//! Source: Kafka `StreamsCoordinatorRecordHelpers`, `GroupCoordinatorRecordSerde`.

use std::sync::Arc;

use ottla_protocol::collect::CollectTree;
use ottla_protocol::message::StoredRecord;
use ottla_protocol::wire::Reader;

use super::super::modern::{Decoded, Records};
use super::StreamsGroup;
use super::change::{MemberMetadata, OwnChange};
use super::member::{CurrentAssignment, MemberState};
use super::tasks::{ByKind, HeldTasks, TaskKind, Tasks};
use crate::host::Record;
use crate::messages::{
    StreamsCurrentTasks, StreamsGroupCurrentMemberAssignmentKey, StreamsGroupCurrentMemberAssignmentValue,
    StreamsGroupMemberMetadataKey, StreamsGroupMetadataKey, StreamsGroupMetadataValue,
    StreamsGroupTargetAssignmentMemberKey, StreamsGroupTargetAssignmentMemberValue,
    StreamsGroupTargetAssignmentMetadataKey, StreamsGroupTopologyKey, StreamsTargetTasks,
};
use crate::record::{Unreadable, read_key, read_value, record};

impl Records for StreamsGroup {
    type Metadata = StreamsGroupMetadataValue;
    type MemberMetadata = MemberMetadata;
    type Target = ByKind<Tasks>;
    type Current = CurrentAssignment;
    type OwnChange = OwnChange;

    type MetadataKey = StreamsGroupMetadataKey;
    type MemberKey = StreamsGroupMemberMetadataKey;
    type TargetEpochKey = StreamsGroupTargetAssignmentMetadataKey;
    type TargetKey = StreamsGroupTargetAssignmentMemberKey;
    type CurrentKey = StreamsGroupCurrentMemberAssignmentKey;
    type TargetValue = StreamsGroupTargetAssignmentMemberValue;
    type CurrentValue = StreamsGroupCurrentMemberAssignmentValue;

    fn target_value(target: &Self::Target) -> Self::TargetValue {
        target_value(target)
    }

    fn target_from_value(value: Self::TargetValue) -> Self::Target {
        target_tasks(value)
    }

    fn current_value(current: &CurrentAssignment) -> Self::CurrentValue {
        current_value(current)
    }

    fn current_from_value(value: Self::CurrentValue) -> CurrentAssignment {
        current_assignment(value)
    }

    fn is_own_tombstone(change: &OwnChange) -> bool {
        matches!(change, OwnChange::Topology(None))
    }

    fn own_record(group_id: String, change: &OwnChange) -> Record {
        let OwnChange::Topology(value) = change;
        record(&StreamsGroupTopologyKey { group_id }, value.as_deref())
    }

    fn decode_own(
        record_type: i16,
        key: &mut Reader<'_>,
        value: Option<&[u8]>,
    ) -> Result<Option<Decoded<OwnChange>>, Unreadable> {
        if record_type != StreamsGroupTopologyKey::RECORD_TYPE {
            return Ok(None);
        }

        let key: StreamsGroupTopologyKey = read_key(key)?;
        Ok(Some((key.group_id, OwnChange::Topology(read_value(value)?.map(Arc::new)))))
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
