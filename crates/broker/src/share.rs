//! Share groups on this broker: what members fetch and acknowledge, partition by partition.
//!
//! ```text
//! connection's shard                          partition's shard                      share coordinator's shard
//!   ShareFetch ─► session ─► Acknowledge ───►   share partition ─► written? ──────►    __share_group_state
//!                        └──► Read       ───►   reads the log, acquires                   (persister)
//!   one response           ◄── ReadDone, Acknowledged
//!   nothing yet? waits     ◄── News: records came, or somebody gave some back
//! ```
//! A shard speaks to itself as it does to others, only that its own messages wait in a queue here.
//! Source: Kafka `SharePartitionManager`, `DelayedShareFetch`.

use std::collections::VecDeque;
use std::sync::Arc;

use ottla_coordinator::share_partition::{Acknowledgement, Acquired};
use ottla_protocol::error::ErrorCode;
use ottla_protocol::time::{Monotonic, Now};
use ottla_protocol::types::{Offset, PartitionId};
use ottla_storage::log::Region;

use crate::api;
use crate::api::share::offsets::Listed;
use crate::purgatory::ParkedId;
use crate::request::ShardId;
use crate::shard::{Peer, Shard};
use partitions::SharePartitions;
use persister::Calls;
use reading::Reading;
use sessions::ShareSessions;

pub(crate) mod partitions;
pub(crate) mod persister;
pub(crate) mod reading;
mod remote;
pub(crate) mod sessions;
pub(crate) mod settings;

/// What a shard has of share groups.
pub(crate) struct ShareHost {
    /// The sessions of members on this shard's connections.
    pub sessions: ShareSessions,
    /// This shard's partitions as share groups work through them.
    pub partitions: SharePartitions,
    /// What share coordinators are asked.
    pub calls: Calls,
    /// What this shard says to itself.
    own: VecDeque<ShareMessage>,
}

/// What the shards of a broker say to each other about share groups.
pub(crate) enum ShareMessage {
    /// Read and acquire records.
    Read(Box<Reading>),
    /// What was acquired: partitions where there was nothing are left out.
    ReadDone {
        /// The fetch.
        waiter: ParkedId,
        /// What it got.
        given: Vec<Given>,
    },
    /// There may be something for a fetch that got nothing.
    News {
        /// The fetch.
        waiter: ParkedId,
    },
    /// Take what a member says of records.
    Acknowledge(Box<Acknowledge>),
    /// What a member said of a partition counts, or why not.
    Acknowledged {
        /// The request.
        waiter: ParkedId,
        /// The partition.
        partition: PartitionId,
        /// What is wrong.
        error: Option<Refused>,
    },
    /// A member has begun a session: whatever other one it has is over.
    SessionBegun(Member),
    /// A member's session has ended: what it holds is for others.
    SessionEnded(Member),
    /// What groups read is known: from the shard to itself.
    PartitionsListed {
        /// The request.
        waiter: ParkedId,
        /// By the group's place in the request.
        listed: Vec<Listed>,
    },
}

/// An error for a client, with the text that goes with it.
pub(crate) type Refused = (ErrorCode, String);

/// The error with its own text.
pub(crate) fn refused(error: ErrorCode) -> Refused {
    (error, error.message().to_owned())
}

/// What a fetch got of one partition.
pub(crate) struct Given {
    pub partition: PartitionId,
    pub error: Option<Refused>,
    /// Bytes that there are to read: all that is told if the fetch only looks.
    pub available: u64,
    pub acquired: Vec<Acquired>,
    pub region: Option<Region>,
}

/// What has become of the records from an offset to another, inclusive, by partition.
pub(crate) type Acknowledgements = Vec<(PartitionId, Vec<(Offset, Offset, Acknowledgement)>)>;

/// A member of a share group: what it is given is its own, whichever connection it speaks by.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Member {
    pub group: Arc<str>,
    pub id: Arc<str>,
}

/// What a member says of records.
pub(crate) struct Acknowledge {
    pub from: ShardId,
    pub waiter: ParkedId,
    pub member: Member,
    pub partitions: Acknowledgements,
}

impl ShareHost {
    pub fn new(sessions: ShareSessions) -> Self {
        Self {
            sessions,
            partitions: SharePartitions::default(),
            calls: Calls::default(),
            own: VecDeque::new(),
        }
    }

    /// When a lock may expire.
    pub fn next_deadline(&self) -> Monotonic {
        self.partitions.deadline
    }
}

impl Shard {
    /// Says something to a shard, be it this one.
    pub(crate) fn tell_share(&mut self, shard: ShardId, message: ShareMessage) {
        if shard == self.id {
            self.share.own.push_back(message);
        } else {
            self.tell(shard, Peer::Share(message));
        }
    }

    /// Takes what another shard, or this one, says.
    pub(crate) fn told_share(&mut self, message: ShareMessage, now: Now) {
        match message {
            ShareMessage::Read(reading) => reading::begin(self, *reading, now),
            ShareMessage::ReadDone { waiter, given } => api::share::fetch::given(self, waiter, given, now),
            ShareMessage::News { waiter } => api::share::fetch::news(self, waiter, now),
            ShareMessage::Acknowledge(said) => partitions::acknowledge(self, *said, now),
            ShareMessage::Acknowledged { waiter, partition, error } => {
                api::share::fetch::acknowledged(self, waiter, partition, error, now);
            }
            ShareMessage::SessionBegun(member) => self.share.sessions.forget(&member),
            ShareMessage::SessionEnded(member) => partitions::end_session(self, &member, now),
            ShareMessage::PartitionsListed { waiter, listed } => {
                api::share::offsets::partitions_listed(self, waiter, listed, now);
            }
        }
    }

    /// Takes the next thing that waits in this host. Returns whether there was any.
    pub(crate) fn take_share_news(&mut self, now: Now) -> bool {
        if let Some(call) = self.share.calls.pop_finished() {
            persister::finished(self, call, now);
            return true;
        }
        if let Some(message) = self.share.own.pop_front() {
            self.told_share(message, now);
            return true;
        }
        false
    }

    /// A member has begun a session on this shard: the end of its last one, wherever that was, means nothing any more.
    pub(crate) fn begin_share_session(&mut self, member: &Member) {
        for shard in self.others().collect::<Vec<_>>() {
            self.tell_share(shard, ShareMessage::SessionBegun(member.clone()));
        }
    }

    /// A member's session is over: every shard gives back what it holds.
    pub(crate) fn end_share_session(&mut self, member: &Member) {
        for shard in self.others().chain([self.id]).collect::<Vec<_>>() {
            self.tell_share(shard, ShareMessage::SessionEnded(member.clone()));
        }
    }
}
