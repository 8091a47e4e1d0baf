//! A simulated node: a replica's state machine, its disk, its clocks and its host's state.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use ottla_protocol::time::{Monotonic, Now, Timestamp};
use ottla_protocol::types::{BrokerId, DirectoryId, LeaderEpoch, Offset, Uuid};
use ottla_replication::quorum::{
    ControlRecord, CorrelationId, OffsetAndEpoch, Quorum, ReplicaKey, RequestId, Voter, VoterEndpoint,
};

use super::disk::Disk;

pub const LISTENER: &str = "CONTROLLER";
/// Port of the first simulated node.
const FIRST_PORT: u16 = 1000;

/// The origin of a request that awaits its response.
#[derive(Clone, Copy, Debug)]
pub struct Origin {
    /// Index and incarnation of the sending node, or `None` for an administrator.
    pub from: Option<(usize, u64)>,
    pub correlation_id: CorrelationId,
    pub version: i16,
    /// The epoch and the candidate, if this is a Vote request that is not a pre-vote.
    pub vote: Option<(LeaderEpoch, ReplicaKey)>,
}

#[derive(Debug)]
pub struct Node {
    pub index: usize,
    pub directory: u128,
    pub has_lost_disk: bool,
    pub is_controller: bool,
    /// Whether the node supports only old API versions.
    pub is_old: bool,
    pub machine: Option<Quorum>,
    pub disk: Disk,
    /// Number of crashes so far. Events of an earlier incarnation are dropped.
    pub incarnation: u64,
    /// Rate of the node's monotonic clock, in thousandths of the true rate.
    pub clock_rate: u64,
    pub wall_offset: i64,
    pub paused_until: u64,
    /// The true time of the next scheduled wake-up.
    pub wake_at: u64,
    /// For a leader that has a successor: the time since which that is so, or the end of its last pause if
    /// later.
    pub deposed_at: u64,
    pub is_syncing: bool,
    /// The time at which the last pending election state becomes durable. Writes complete in order.
    pub persisted_at: u64,
    pub requests: BTreeMap<RequestId, Origin>,
    pub last_request: u64,
    pub to_append: VecDeque<(LeaderEpoch, Vec<ControlRecord>)>,
    pub fetching: Option<(OffsetAndEpoch, Vec<u8>)>,
    pub applied: Offset,
    /// The epoch that this incarnation leads, according to its last `ChangeRole` effect.
    pub leads: Option<LeaderEpoch>,
}

impl Node {
    pub fn new(index: usize, is_controller: bool, is_old: bool, clock_rate: u64) -> Self {
        Self {
            index,
            directory: 1000 + index as u128,
            has_lost_disk: false,
            is_controller,
            is_old,
            machine: None,
            disk: Disk::default(),
            incarnation: 0,
            clock_rate,
            wall_offset: 0,
            paused_until: 0,
            wake_at: u64::MAX,
            deposed_at: 0,
            is_syncing: false,
            persisted_at: 0,
            requests: BTreeMap::new(),
            last_request: 0,
            to_append: VecDeque::new(),
            fetching: None,
            applied: Offset::ZERO,
            leads: None,
        }
    }

    pub fn id(&self) -> BrokerId {
        BrokerId(self.index as i32 + 1)
    }

    pub fn key(&self) -> ReplicaKey {
        let directory_id = DirectoryId(Uuid::from_u128(self.directory));
        ReplicaKey { id: self.id(), directory_id: Some(directory_id) }
    }

    pub fn voter(&self) -> Voter {
        let endpoint = VoterEndpoint {
            listener: LISTENER.into(),
            host: "localhost".into(),
            port: FIRST_PORT + self.index as u16,
        };
        Voter { key: self.key(), endpoints: vec![endpoint], kraft_versions: (0, 1) }
    }

    /// Returns the index of the node that listens on `port`.
    pub fn at_port(port: u16) -> usize {
        usize::from(port - FIRST_PORT)
    }

    /// Returns the reading of this node's clocks at `true_time`.
    pub fn clock(&self, true_time: u64) -> Now {
        Now {
            wall: Timestamp(1_700_000_000_000 + true_time as i64 / 1_000_000 + self.wall_offset),
            mono: Monotonic(true_time / 1000 * self.clock_rate),
        }
    }

    /// Returns the true time at which this node's clock reaches `deadline`.
    pub fn true_time(&self, deadline: Monotonic) -> u64 {
        if deadline == Monotonic::NEVER { u64::MAX } else { (deadline.0 / self.clock_rate + 1) * 1000 }
    }

    pub fn end_incarnation(&mut self) {
        self.machine = None;
        self.incarnation += 1;
        self.is_syncing = false;
        self.persisted_at = 0;
        self.requests.clear();
        self.to_append.clear();
        self.fetching = None;
        self.applied = Offset::ZERO;
        self.leads = None;
        self.wake_at = u64::MAX;
    }

    /// Reads complete batches starting at `from`, up to `max_bytes` but at least one.
    pub fn read_records(&self, from: Offset, max_bytes: i32) -> Bytes {
        let mut bytes = Vec::new();
        for batch in self.disk.log.from(from) {
            if !bytes.is_empty() && bytes.len() + batch.bytes.len() > max_bytes as usize {
                break;
            }
            bytes.extend_from_slice(&batch.bytes);
        }
        bytes.into()
    }
}
