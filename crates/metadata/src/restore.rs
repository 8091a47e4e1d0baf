//! The part of a CreateTopics request with which `ottla restore` recreates a topic of a lost cluster.

use std::fmt;
use std::str::FromStr;

use ottla_protocol::types::{LeaderEpoch, ProducerId, TopicId};

/// The broker config that allows a restore.
pub const RESTORE_ENABLE: &str = "ottla.remote.storage.restore.enable";

/// The identity of a restored topic. Its text is the value of the config [`Self::KEY`] in CreateTopics, which
/// the controller never stores.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RestoredTopic {
    /// The topic's id in the old cluster, which is part of the keys of its remote segments.
    pub id: TopicId,
    /// The first leader epoch of all its partitions. Positive, and above every epoch of the old cluster.
    pub leader_epoch: LeaderEpoch,
    /// A lower bound of the producer ids that the cluster allocates from now on.
    pub next_producer_id: ProducerId,
}

impl RestoredTopic {
    /// The name of the config.
    pub const KEY: &str = "ottla.restore";
}

impl fmt::Display for RestoredTopic {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{},{},{}", self.id, self.leader_epoch, self.next_producer_id)
    }
}

impl FromStr for RestoredTopic {
    type Err = String;

    /// Errors: the text is malformed, the id is one that Kafka reserves, or a number leaves less than half of
    /// its range for the future.
    fn from_str(text: &str) -> Result<Self, String> {
        let parse = || {
            let [id, epoch, producer_id] = *text.splitn(4, ',').collect::<Vec<_>>() else { return None };
            Some(Self {
                id: TopicId(id.parse().ok()?),
                leader_epoch: LeaderEpoch(epoch.parse().ok()?),
                next_producer_id: ProducerId(producer_id.parse().ok()?),
            })
        };

        let is_valid = |topic: &Self| {
            topic.id.0.as_u128() >= 100
                && (1..i32::MAX / 2).contains(&topic.leader_epoch.0)
                && (0..i64::MAX / 2).contains(&topic.next_producer_id.0)
        };

        parse().filter(is_valid).ok_or_else(|| {
            format!("Invalid value for {}: expected a topic id, a leader epoch and a producer id.", Self::KEY)
        })
    }
}
