//! The simulated network: partitions, delays, message loss and wire encoding.

use ottla_protocol::api::ApiKey;
use ottla_protocol::messages::Message;
use ottla_protocol::wire::Reader;
use ottla_replication::quorum::{Request, Response};

use super::options::Options;
use super::random::Random;

#[derive(Debug)]
pub struct Network {
    /// `blocked[from][to]` is `true` if messages in that direction are dropped.
    blocked: Vec<Vec<bool>>,
    /// Whether messages can be delayed, lost or duplicated. Cleared when the faults end.
    has_faults: bool,
}

/// The delay of each delivered copy of a message, in nanoseconds.
pub type Arrivals = Vec<u64>;

impl Network {
    pub fn new(nodes: usize) -> Self {
        Self { blocked: vec![vec![false; nodes]; nodes], has_faults: true }
    }

    pub fn is_blocked(&self, from: usize, to: usize) -> bool {
        self.blocked[from][to]
    }

    pub fn heal(&mut self) {
        self.blocked.iter_mut().flatten().for_each(|blocked| *blocked = false);
    }

    pub fn disable_faults(&mut self) {
        self.heal();
        self.has_faults = false;
    }

    /// Creates a random partition: isolates a node, splits the nodes in two, blocks one direction, or blocks
    /// one pair.
    pub fn partition(&mut self, random: &mut Random) {
        let nodes = self.blocked.len();
        let a = random.index(nodes);
        let b = random.index(nodes);
        match random.index(5) {
            0 => (0..nodes).for_each(|other| self.block_both(a, other)),
            1 => {
                let side: Vec<_> = (0..nodes).map(|_| random.chance(500)).collect();
                for from in 0..nodes {
                    for to in 0..nodes {
                        self.blocked[from][to] |= side[from] != side[to];
                    }
                }
            }
            2 => (0..nodes).for_each(|other| self.blocked[a][other] = true),
            3 => (0..nodes).for_each(|other| self.blocked[other][a] = true),
            _ => self.block_both(a, b),
        }
    }

    fn block_both(&mut self, a: usize, b: usize) {
        self.blocked[a][b] = true;
        self.blocked[b][a] = true;
    }

    /// Returns the delays of the copies of a message, or none if it is lost.
    pub fn arrivals(&self, (from, to): (usize, usize), options: &Options, random: &mut Random) -> Arrivals {
        if self.blocked[from][to] {
            return Vec::new();
        }
        let base = random.range(options.delay_max / 10, options.delay_max);
        if !self.has_faults {
            return vec![base];
        }
        if random.chance(options.lost_per_mille) {
            return Vec::new();
        }
        let late = if random.chance(options.straggler_per_mille) {
            random.range(0, options.straggler_delay)
        } else {
            0
        };
        let mut arrivals = vec![base + late];
        if random.chance(options.duplicated_per_mille) {
            arrivals.push(base + random.range(0, options.straggler_delay));
        }
        arrivals
    }
}

/// Returns the highest version of `api` that a node supports, or `None` if it does not support the API.
pub fn max_version(api: ApiKey, is_old: bool) -> Option<i16> {
    match (is_old, api) {
        (false, _) => Some(api.max_version()),
        (true, ApiKey::Vote | ApiKey::BeginQuorumEpoch | ApiKey::EndQuorumEpoch | ApiKey::FetchSnapshot) => {
            Some(0)
        }
        (true, ApiKey::Fetch) => Some(15),
        (true, ApiKey::UpdateRaftVoter | ApiKey::AddRaftVoter | ApiKey::RemoveRaftVoter) => None,
        (true, _) => Some(api.max_version()),
    }
}

fn round_trip<M: Message>(message: &M, version: i16) -> M {
    let bytes = message.to_vec(version);
    M::decode(&mut Reader::new(&bytes), version).expect("what was encoded can be decoded")
}

/// Encodes and decodes a request in `version`, which drops the fields that the version lacks.
pub fn request_over_wire(request: &Request, version: i16) -> Request {
    match request {
        Request::Vote(message) => round_trip(message, version).into(),
        Request::BeginQuorumEpoch(message) => round_trip(message, version).into(),
        Request::EndQuorumEpoch(message) => round_trip(message, version).into(),
        Request::Fetch(message) => round_trip(message, version).into(),
        Request::FetchSnapshot(message) => round_trip(message, version).into(),
        Request::DescribeQuorum(message) => round_trip(message, version).into(),
        Request::AddRaftVoter(message) => round_trip(message, version).into(),
        Request::RemoveRaftVoter(message) => round_trip(message, version).into(),
        Request::UpdateRaftVoter(message) => round_trip(message, version).into(),
        Request::ApiVersions(message) => round_trip(message, version).into(),
    }
}

/// Encodes and decodes a response in `version`, which drops the fields that the version lacks.
pub fn response_over_wire(response: &Response, version: i16) -> Response {
    match response {
        Response::Vote(message) => round_trip(message, version).into(),
        Response::BeginQuorumEpoch(message) => round_trip(message, version).into(),
        Response::EndQuorumEpoch(message) => round_trip(message, version).into(),
        Response::Fetch(message) => round_trip(message, version).into(),
        Response::FetchSnapshot(message) => round_trip(message, version).into(),
        Response::DescribeQuorum(message) => round_trip(message, version).into(),
        Response::AddRaftVoter(message) => round_trip(message, version).into(),
        Response::RemoveRaftVoter(message) => round_trip(message, version).into(),
        Response::UpdateRaftVoter(message) => round_trip(message, version).into(),
        Response::ApiVersions(message) => round_trip(message, version).into(),
    }
}
