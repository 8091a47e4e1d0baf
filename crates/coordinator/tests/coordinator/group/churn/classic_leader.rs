//! The leader of a classic group: it assigns the partitions, and watches the topics for changes.
//! Source: Kafka 4.4 `ConsumerCoordinator.onLeaderElected`, `CooperativeStickyAssignor`.

use std::collections::BTreeSet;

use bytes::Bytes;
use ottla_protocol::message::Message;
use ottla_protocol::messages::consumer_protocol_assignment::{ConsumerProtocolAssignment, TopicPartition};
use ottla_protocol::messages::consumer_protocol_subscription::ConsumerProtocolSubscription;
use ottla_protocol::messages::join_group_response::JoinGroupResponse;
use ottla_protocol::messages::sync_group_request::SyncGroupRequestAssignment;

use super::catalog::{Metadata, Partition, Partitions, TOPICS, indexes_by, topic_index};
use super::dice::Dice;

pub const COOPERATIVE_STICKY: &str = "cooperative-sticky";
/// The version of subscriptions and assignments that Java writes.
const VERSION: i16 = 3;

pub fn encode(message: &impl Message) -> Bytes {
    [VERSION.to_be_bytes().to_vec(), message.to_vec(VERSION)].concat().into()
}

/// Decodes a subscription or an assignment. Errors: it is empty or malformed, for which Java throws.
pub fn decode<M: Message>(bytes: &[u8]) -> Result<M, String> {
    let Some((version, body)) = bytes.split_first_chunk() else {
        return Err("an assignment or subscription without any bytes".to_owned());
    };
    M::from_bytes(body, i16::from_be_bytes(*version)).map_err(|error| format!("undecodable bytes: {error}"))
}

/// The members and topics that the leader knew when it was elected.
pub struct Leadership {
    members: Vec<(String, ConsumerProtocolSubscription)>,
    topics: BTreeSet<usize>,
    metadata: Metadata,
}

impl Leadership {
    pub fn new(response: &JoinGroupResponse, metadata: &Metadata) -> Result<Self, String> {
        let mut members = Vec::new();
        let mut topics = BTreeSet::new();
        for member in &response.members {
            let subscription: ConsumerProtocolSubscription = decode(&member.metadata)?;
            topics.extend(subscription.topics.iter().map(|name| topic_index(name)));
            members.push((member.member_id.clone(), subscription));
        }
        Ok(Self { members, topics, metadata: *metadata })
    }

    /// Returns `true` if a topic of the group has another number of partitions than at the election.
    pub fn is_outdated(&self, metadata: &Metadata) -> bool {
        self.topics.iter().any(|topic| self.metadata.counts[*topic] != metadata.counts[*topic])
    }

    pub fn assign(&self, assignor: &str, dice: &mut Dice) -> Vec<SyncGroupRequestAssignment> {
        let mut assigned = vec![Partitions::new(); self.members.len()];

        // A generation that hands out revoked partitions seldom moves more, so the rebalances come to an end.
        let mut partitions = self.topics.iter().flat_map(|topic| self.metadata.partitions(*topic));
        let are_all_owned = partitions.all(|partition| !self.owners(partition).is_empty());
        let moved_percent = if are_all_owned || dice.chance(20) { 40 } else { 0 };

        for topic in &self.topics {
            let is_subscriber =
                |member: &usize| self.members[*member].1.topics.iter().any(|name| name == TOPICS[*topic]);
            let subscribers: Vec<usize> = (0..self.members.len()).filter(is_subscriber).collect();

            for partition in self.metadata.partitions(*topic) {
                let owners = if assignor == COOPERATIVE_STICKY { self.owners(partition) } else { Vec::new() };
                let next_owner = match owners[..] {
                    [] => Some(dice.pick(&subscribers)),
                    [owner] if subscribers.contains(&owner) && !dice.chance(moved_percent) => Some(owner),
                    // A partition that moves has no owner for one generation, in which it is revoked.
                    _ => None,
                };
                if let Some(member) = next_owner {
                    assigned[member].insert(partition);
                }
            }
        }

        let assignments = self.members.iter().zip(&assigned).map(|((member_id, _), partitions)| {
            SyncGroupRequestAssignment {
                member_id: member_id.clone(),
                assignment: encode_assignment(partitions),
            }
        });
        assignments.collect()
    }

    /// Returns the members that claim `partition`. A claim from a newer generation overrides the others.
    fn owners(&self, partition: Partition) -> Vec<usize> {
        let has_claim = |member: &usize| {
            let mut owned = self.members[*member].1.owned_partitions.iter();
            owned.any(|owned| {
                owned.topic == TOPICS[partition.topic] && owned.partitions.contains(&partition.index)
            })
        };
        let generation = |member: &usize| self.members[*member].1.generation_id;

        let mut owners: Vec<usize> = (0..self.members.len()).filter(has_claim).collect();
        let newest = owners.iter().map(generation).max();
        owners.retain(|member| Some(generation(member)) == newest);
        owners
    }
}

fn encode_assignment(partitions: &Partitions) -> Bytes {
    let topics = indexes_by(partitions, |partition| TOPICS[partition.topic]).into_iter();
    let topics = topics.map(|(topic, partitions)| TopicPartition { topic: topic.to_owned(), partitions });
    encode(&ConsumerProtocolAssignment { assigned_partitions: topics.collect(), ..Default::default() })
}
