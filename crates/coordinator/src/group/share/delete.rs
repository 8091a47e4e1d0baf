//! DeleteGroups for share groups, whose state must first be deleted from the share coordinator.
//! Source: Kafka `GroupCoordinatorService.deleteGroups`, `shareGroupBuildPartitionDeleteRequest`.

use std::collections::BTreeMap;
use std::sync::Arc;

use ottla_protocol::collect::CollectTree;

use super::super::coordinator::GroupCoordinator;
use super::super::interface::RequestContext;
use super::change::OwnChange;
use super::change::{Change, StatePartitions};
use super::jobs::{JobCompletion, PendingJob};
use super::{Decision, Partitions, ShareGroup, ShareOperation};
use crate::host::RequestToken;
use crate::messages::ErrorCode;

/// A DeleteGroups request that waits for the share coordinator.
#[derive(Debug)]
pub(in super::super) struct Deletion {
    pub(in super::super) token: RequestToken,
    pub(in super::super) context: RequestContext,
    /// All groups of the request.
    pub(in super::super) groups: Vec<String>,
    /// Share groups whose state could not be deleted.
    errors: BTreeMap<String, ErrorCode>,
    /// Number of groups whose result from the share coordinator is outstanding.
    missing: usize,
}

/// The pending DeleteGroups requests.
#[derive(Debug, Default)]
pub(in super::super) struct Deletions {
    next_id: u64,
    pending: BTreeMap<u64, Deletion>,
}

impl Deletions {
    /// Removes and returns all pending requests, when the coordinator unloads.
    pub(in super::super) fn drain(&mut self) -> Vec<Deletion> {
        std::mem::take(&mut self.pending).into_values().collect()
    }
}

impl GroupCoordinator {
    /// Returns `true` if the share coordinator may have state of `group`.
    pub(in super::super) fn has_share_state(&self, group: &ShareGroup) -> bool {
        group.state_partitions.as_deref().is_some_and(|state| !self.stored(state).is_empty())
    }

    /// Starts deleting the state of the empty share groups among `group_ids`. Returns `true` if any has
    /// state; the groups are then deleted after their state.
    pub(in super::super) fn delete_share_states(
        &mut self,
        token: RequestToken,
        context: &RequestContext,
        group_ids: &[String],
    ) -> bool {
        let mut with_state = Vec::new();
        for group_id in group_ids {
            let Some(group) = self.groups.get::<ShareGroup>(group_id) else { continue };
            if !group.is_empty() {
                continue;
            }

            let state = group.state_partitions.as_deref();
            let partitions = state.map(|state| self.stored(state)).unwrap_or_default();
            if !partitions.is_empty() {
                with_state.push((Arc::clone(&group.id), partitions));
            }
        }
        if with_state.is_empty() {
            return false;
        }

        let deletion = self.share.deletions.next_id;
        self.share.deletions.next_id += 1;
        let pending = Deletion {
            token,
            context: context.clone(),
            groups: group_ids.to_vec(),
            errors: BTreeMap::new(),
            missing: with_state.len(),
        };
        self.share.deletions.pending.insert(deletion, pending);

        // Mark the topics as deleting before their state is deleted. If the deletion is interrupted, the
        // record still names the topics whose state another attempt must delete.
        for (id, partitions) in with_state {
            let Some(group) = self.groups.get_mut::<ShareGroup>(&id) else { continue };
            let names = group.state_partitions();
            let name = |topic| {
                let known = names.initialized.get(topic).or_else(|| names.initializing.get(topic));
                let known = known.map(|topic| topic.name.clone());
                known.or_else(|| names.deleting.get(topic).cloned()).unwrap_or_default()
            };
            let deleting = partitions.keys().map(|topic| (*topic, name(topic))).collect_map();
            let state = StatePartitions { deleting, ..StatePartitions::default() };

            let mut decision = Decision::new(group);
            decision.apply(Change::Own(OwnChange::StatePartitions(Some(Arc::new(state)))));
            let mut update = decision.into_update(None);
            update.follow_up = Some(PendingJob {
                operation: ShareOperation::Delete { partitions },
                completion: JobCompletion::GroupDeletion(deletion),
            });
            self.write_update(update);
        }
        true
    }

    /// Returns all partitions for which the share coordinator may have state.
    fn stored(&self, state: &StatePartitions) -> Partitions {
        let mut partitions = Partitions::new();
        for (id, topic) in state.initialized.iter().chain(&state.initializing) {
            partitions.entry(*id).or_default().extend(&topic.partitions);
        }

        // The record has no partitions for a topic that is being deleted, so any of them may have state.
        for id in state.deleting.keys() {
            if let Some(topic) = self.topics.image().topics.by_id(*id) {
                partitions.entry(*id).or_default().extend(topic.partitions.keys());
            }
        }

        partitions.retain(|_, partitions| !partitions.is_empty());
        partitions
    }

    /// Handles the result of deleting the state of one group.
    pub(super) fn share_state_deleted(&mut self, deletion: u64, group: &Arc<str>, error: ErrorCode) {
        let Some(pending) = self.share.deletions.pending.get_mut(&deletion) else { return };
        if error != ErrorCode::NONE {
            pending.errors.insert(group.to_string(), error);
        }

        pending.missing -= 1;
        if pending.missing == 0
            && let Some(done) = self.share.deletions.pending.remove(&deletion)
        {
            self.delete_groups_now(done.token, &done.context, &done.groups, &done.errors);
        }
    }

    /// Fails all groups of a request, because the record that marks one group's state as deleting failed.
    pub(super) fn fail_deletion(&mut self, deletion: u64, error: ErrorCode) {
        if let Some(done) = self.share.deletions.pending.remove(&deletion) {
            let error = super::super::error::from_append(error);
            let errors = done.groups.iter().map(|group| (group.clone(), error)).collect_map();
            self.delete_groups_now(done.token, &done.context, &done.groups, &errors);
        }
    }
}
