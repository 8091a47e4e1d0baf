//! The consuming side of a group member: it reads from the committed offsets and commits its positions.

use std::collections::BTreeMap;

use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::offset_commit_request::{
    OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use ottla_protocol::messages::offset_commit_response::OffsetCommitResponse;

use super::auditor::committed_offset;
use super::fetch::{Isolation, fetch};
use crate::client::{Client, CoordinatorType};
use crate::history::{ClientContext, TopicPartition};
use crate::kernel::SECOND;

/// The identity with which a member commits offsets.
#[derive(Clone, Debug)]
pub struct Membership {
    /// The id of the group in which the member commits.
    pub group: &'static str,
    /// The id that the coordinator knows the member by.
    pub member_id: String,
    /// The generation or member epoch.
    pub generation: i32,
}

/// A member's position in a partition.
#[derive(Clone, Copy, Debug)]
struct Position {
    /// The next offset to read.
    next: i64,
    /// Leader epoch of the last record. The next owner must fetch from a leader that has this epoch
    /// (KIP-320).
    leader_epoch: i32,
    /// The committed offset.
    committed: i64,
}

/// The assigned partitions of a member, with their positions.
pub struct Consumer {
    context: ClientContext,
    positions: BTreeMap<TopicPartition, Position>,
}

impl Consumer {
    /// Creates a consumer without partitions.
    pub fn new(context: &ClientContext) -> Self {
        Self { context: context.clone(), positions: BTreeMap::new() }
    }

    /// Returns the assigned partitions.
    pub fn topic_partitions(&self) -> impl Iterator<Item = &TopicPartition> {
        self.positions.keys()
    }

    /// Removes a partition from the assignment.
    pub fn revoke(&mut self, topic_partition: &TopicPartition) {
        self.positions.remove(topic_partition);
    }

    /// Adds a partition to the assignment, starting at its committed offset.
    pub async fn assign(&mut self, client: &mut Client, group: &str, topic_partition: &TopicPartition) {
        let sent_at = client.sim.now();
        let committed = committed_offset(client, group, topic_partition).await;
        self.context.history().fetch_committed(group, topic_partition, committed, sent_at);

        let committed = committed.max(0);
        self.positions
            .insert(topic_partition.clone(), Position { next: committed, leader_epoch: -1, committed });
    }

    /// Fetches once from a random assigned partition.
    pub async fn read(&mut self, client: &mut Client, group: &str) {
        let Some(topic_partition) =
            self.positions.keys().nth(client.sim.index(self.positions.len().max(1))).cloned()
        else {
            return client.backoff().await;
        };

        let from = self.positions[&topic_partition].next;
        match fetch(client, &topic_partition, from, Isolation::Committed).await {
            Ok(Some(fetched)) => {
                let mut history = self.context.history();

                // A crash may replace the records above the last acknowledged one, so they are ignored.
                let end = history.durable_end(&topic_partition);
                for read in fetched.records.iter().take_while(|read| read.offset < end) {
                    history.read(&topic_partition, read.offset, read.value);
                    history.process(group, &topic_partition, read.offset);
                    if let Some(position) = self.positions.get_mut(&topic_partition) {
                        position.next = read.offset + 1;
                        position.leader_epoch = read.leader_epoch;
                    }
                }
            }
            Ok(None) => client.backoff().await,
            Err(error) => {
                let detail = format!("{topic_partition:?} at {from}: {}", error.name());
                self.context.history().fail("committed offsets can be read from", detail);
            }
        }
    }

    /// Reads, stalls, and then commits. By then other members may own the partitions and have advanced
    /// further. Errors: the coordinator's non-retriable error.
    pub async fn stall(&mut self, client: &mut Client, membership: &Membership) -> Result<(), ErrorCode> {
        self.read(client, membership.group).await;
        client.sim.log(|| format!("{} stalls", client.name));
        client.sim.think(SECOND, 25 * SECOND).await;
        self.commit(client, membership).await
    }

    /// Commits the position of each partition. Errors: the coordinator's non-retriable error.
    pub async fn commit(&mut self, client: &mut Client, membership: &Membership) -> Result<(), ErrorCode> {
        let changed = self.positions.iter().filter(|(_, position)| position.next > position.committed);
        let changed: Vec<_> =
            changed.map(|(topic_partition, position)| (topic_partition.clone(), *position)).collect();

        for (topic_partition, Position { next, leader_epoch, .. }) in changed {
            let (topic_id, _) = client.leader(&topic_partition.0, topic_partition.1).await;
            let partition = OffsetCommitRequestPartition {
                partition_index: topic_partition.1,
                committed_offset: next,
                committed_leader_epoch: leader_epoch,
                ..Default::default()
            };
            let topic = OffsetCommitRequestTopic {
                name: topic_partition.0.clone(),
                topic_id,
                partitions: vec![partition],
            };
            let request = OffsetCommitRequest {
                group_id: membership.group.to_owned(),
                generation_id_or_member_epoch: membership.generation,
                member_id: membership.member_id.clone(),
                retention_time_ms: -1,
                topics: vec![topic],
                ..Default::default()
            };

            let code = |response: &OffsetCommitResponse| {
                let topic = response.topics.first();
                topic.and_then(|topic| topic.partitions.first()).map_or(-1, |partition| partition.error_code)
            };
            let sent_at = client.sim.now();
            match client.call_coordinator(CoordinatorType::Group, membership.group, &request, code).await {
                Ok((_, ErrorCode::NONE)) => {
                    self.context.history().commit(
                        membership.group,
                        &topic_partition,
                        next,
                        (sent_at, client.sim.now()),
                    );
                    if let Some(position) = self.positions.get_mut(&topic_partition) {
                        position.committed = next;
                    }
                }
                Ok((_, error)) if !error.is_retriable() => return Err(error),
                _ => {}
            }
        }
        Ok(())
    }
}
