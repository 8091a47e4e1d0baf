//! Share sessions: the partitions that a member fetches on its connection.
//!
//! A member has one session per broker, bound to a connection. When that closes, the member's records are
//! released. A member that opens a new session, on any connection, keeps its records, and closing the
//! previous connection then has no effect. Source: KIP-932; Kafka `ShareSessionCache`,
//! `SharePartitionManager.newContext`.

use std::collections::BTreeMap;

use ottla_protocol::budget::{Budget, Reservation, Tenant};
use ottla_protocol::collect::CollectTree;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::types::PartitionId;

use crate::budget::BrokerBudgets;
use crate::request::ConnectionId;
use crate::shard::rpc::share::{AcquiredPartition, Member};

/// `ShareSessionEpoch` of a request that opens a session.
pub(crate) const INITIAL_EPOCH: i32 = 0;
/// `ShareSessionEpoch` of a request that closes one.
pub(crate) const FINAL_EPOCH: i32 = -1;
/// Maximum number of partitions in a session.
const PARTITIONS_MAX: usize = 100_000;
/// Bytes of a session's list and set for one partition.
const BYTES_PER_PARTITION: usize = 96;

/// The condition on which the next response lists a partition.
/// Source: Kafka `CachedSharePartition.maybeUpdateResponseData`.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Listing {
    /// The partition is new to the session, or its last result was an error.
    Always,
    /// The partition is listed only if it has records, an error or acknowledgements.
    IfNotEmpty,
}

struct Session {
    /// The epoch that the next request must carry.
    epoch: i32,
    connection: ConnectionId,
    /// The partitions, in the order in which the next fetch reads them.
    partitions: Vec<PartitionId>,
    /// The same partitions, for lookups.
    known: BTreeMap<PartitionId, Listing>,
    memory: Reservation,
    _slot: Reservation,
}

/// The sessions of the members on one shard's connections. Their number and size count against budgets that
/// all shards share.
pub(crate) struct ShareSessions {
    sessions: BTreeMap<Member, Session>,
    bytes_max: usize,
    slots: Budget,
    bytes: Budget,
}

/// The session part of a ShareFetch.
pub(crate) struct SessionRequest {
    pub member: Member,
    pub epoch: i32,
    pub connection: ConnectionId,
    /// The tenant to which a new session is charged.
    pub tenant: Tenant,
    /// Partitions to add to the session.
    pub added: Vec<PartitionId>,
    /// Partitions to remove from the session.
    pub forgotten: Vec<PartitionId>,
    /// Set if the request has acknowledgements.
    pub has_acknowledgements: bool,
}

impl ShareSessions {
    /// Creates an empty cache. The broker's sessions may take `bytes_max` bytes in total.
    pub fn new(bytes_max: usize, budgets: &BrokerBudgets) -> Self {
        let slots = budgets.share_sessions.clone();
        let bytes = budgets.session_bytes.clone();
        Self { sessions: BTreeMap::new(), bytes_max, slots, bytes }
    }

    /// Opens, updates or closes the session of a ShareFetch. Returns the partitions to fetch: none if the
    /// request closes the session.
    ///
    /// Errors: `SHARE_SESSION_NOT_FOUND`, `INVALID_SHARE_SESSION_EPOCH`, `INVALID_REQUEST` for
    /// acknowledgements before there is a session, `SHARE_SESSION_LIMIT_REACHED` if the broker has
    /// `sessions_max` already, or no memory for this one. The member's previous session is then gone too.
    pub fn fetch(
        &mut self,
        request: SessionRequest,
        sessions_max: usize,
    ) -> Result<Vec<PartitionId>, ErrorCode> {
        if request.epoch == FINAL_EPOCH {
            return self.close(&request.member, request.connection).map(|()| Vec::new());
        }

        // An incremental request changes the partitions of the existing session.
        if request.epoch != INITIAL_EPOCH {
            let bytes_max = self.bytes_max;
            let session = self.at_epoch(&request.member, request.connection, request.epoch)?;
            session.add(request.added);
            session.forget(request.forgotten);
            if !session.reserve(&request.member, bytes_max) {
                // The session has grown beyond the budget. The client opens a new session after this error.
                // Until then an empty entry remains, so that closing the connection still releases the
                // member's records.
                session.forget(session.partitions.clone());
                session.epoch = INITIAL_EPOCH;
                session.reserve(&request.member, bytes_max);
                return Err(ErrorCode::SHARE_SESSION_NOT_FOUND);
            }
            return Ok(session.partitions.clone());
        }

        // The initial request replaces the member's previous session, if there is one.
        if request.has_acknowledgements {
            return Err(ErrorCode::INVALID_REQUEST);
        }
        self.sessions.remove(&request.member);

        let slot = self
            .slots
            .of(&request.tenant)
            .try_reserve(1, sessions_max)
            .ok_or(ErrorCode::SHARE_SESSION_LIMIT_REACHED)?;
        let mut session = Session {
            epoch: INITIAL_EPOCH + 1,
            connection: request.connection,
            partitions: Vec::new(),
            known: BTreeMap::new(),
            memory: self.bytes.of(&request.tenant).reserve(0),
            _slot: slot,
        };
        session.add(request.added);
        if !session.reserve(&request.member, self.bytes_max) {
            return Err(ErrorCode::SHARE_SESSION_LIMIT_REACHED);
        }

        let partitions = session.partitions.clone();
        self.sessions.insert(request.member, session);
        Ok(partitions)
    }

    /// Updates the member's session with the `results` of a fetch that has read the partitions in the order
    /// `read`. Returns the partitions that the response must list even without a result.
    pub fn complete_fetch(
        &mut self,
        member: &Member,
        read: &[PartitionId],
        results: &[AcquiredPartition],
    ) -> Vec<PartitionId> {
        let Some(session) = self.sessions.get_mut(member) else { return Vec::new() };
        session.end_turns(read, results);
        session.update_listings(read, results)
    }

    /// Returns `true` if the member has a session on this shard.
    pub fn contains(&self, member: &Member) -> bool {
        self.sessions.contains_key(member)
    }

    /// Advances or closes the session of a ShareAcknowledge.
    ///
    /// Errors: `SHARE_SESSION_NOT_FOUND`, `INVALID_SHARE_SESSION_EPOCH`.
    pub fn acknowledge(
        &mut self,
        member: &Member,
        connection: ConnectionId,
        epoch: i32,
    ) -> Result<(), ErrorCode> {
        match epoch {
            INITIAL_EPOCH => Err(ErrorCode::INVALID_SHARE_SESSION_EPOCH),
            FINAL_EPOCH => self.close(member, connection),
            _ => self.at_epoch(member, connection, epoch).map(drop),
        }
    }

    /// Returns the member's session and increments its epoch, if `epoch` is the expected one.
    fn at_epoch(
        &mut self,
        member: &Member,
        connection: ConnectionId,
        epoch: i32,
    ) -> Result<&mut Session, ErrorCode> {
        let session = self.session_on(member, connection)?;
        if session.epoch != epoch {
            return Err(ErrorCode::INVALID_SHARE_SESSION_EPOCH);
        }
        session.epoch = epoch.checked_add(1).unwrap_or(INITIAL_EPOCH + 1);
        Ok(session)
    }

    fn close(&mut self, member: &Member, connection: ConnectionId) -> Result<(), ErrorCode> {
        self.session_on(member, connection)?;
        self.sessions.remove(member);
        Ok(())
    }

    /// Returns the member's session if it is bound to `connection`. So a late request on the member's
    /// previous connection neither advances nor closes the new session.
    fn session_on(&mut self, member: &Member, connection: ConnectionId) -> Result<&mut Session, ErrorCode> {
        let session = self.sessions.get_mut(member).filter(|session| session.connection == connection);
        session.ok_or(ErrorCode::SHARE_SESSION_NOT_FOUND)
    }

    /// Removes the session of a member that has opened a new one on another shard.
    pub fn forget(&mut self, member: &Member) {
        self.sessions.remove(member);
    }

    /// Removes sessions of the largest user while a budget is above its limit, and returns their members.
    pub fn evict(&mut self, sessions_max: usize) -> Vec<Member> {
        let mut members = Vec::new();
        for (budget, limit) in [(&self.slots, sessions_max), (&self.bytes, self.bytes_max)] {
            let Some(tenant) = budget.yielding(limit) else { continue };
            let is_evicted =
                |session: &Session| budget.used() > limit && *session.memory.budget().tenant() == tenant;
            members.extend(
                self.sessions.extract_if(.., |_, session| is_evicted(session)).map(|(member, _)| member),
            );
        }
        members
    }

    /// Removes the sessions of a closed connection, and returns their members.
    pub fn disconnected(&mut self, connection: ConnectionId) -> Vec<Member> {
        let closed = self.sessions.extract_if(.., |_, session| session.connection == connection);
        closed.map(|(member, _)| member).collect()
    }
}

impl Session {
    /// Resizes the reservation to the session's size. Returns `false` if the budget is exhausted.
    fn reserve(&mut self, member: &Member, bytes_max: usize) -> bool {
        self.partitions.shrink_to(2 * self.partitions.len());
        self.memory.try_resize(member.group.len() + self.partitions.len() * BYTES_PER_PARTITION, bytes_max)
    }

    fn add(&mut self, partitions: Vec<PartitionId>) {
        for added in partitions {
            if self.partitions.len() < PARTITIONS_MAX && !self.known.contains_key(&added) {
                self.known.insert(added, Listing::Always);
                self.partitions.push(added);
            }
        }
        debug_assert_eq!(self.partitions.len(), self.known.len(), "both have the same partitions");
    }

    fn forget(&mut self, partitions: Vec<PartitionId>) {
        for partition in partitions {
            self.known.remove(&partition);
        }
        self.partitions.retain(|partition| self.known.contains_key(partition));
        debug_assert_eq!(self.partitions.len(), self.known.len(), "both have the same partitions");
    }

    /// Moves the partitions that have had their turn to the end: the first one with acquired records, and
    /// those that were read before it. Each of them could have taken all of `max_records`.
    ///
    /// So every partition has a turn within as many fetches as there are partitions, and partitions with a
    /// backlog alternate, however many idle ones lie between them. Source: KAFKA-21344.
    fn end_turns(&mut self, read: &[PartitionId], results: &[AcquiredPartition]) {
        let Some(first) = results.iter().find(|result| !result.acquired.is_empty()) else { return };
        let idle = read.iter().copied().take_while(|id| *id != first.partition);
        let ended = idle.chain([first.partition]).collect_set();

        let moved: Vec<PartitionId> = self.partitions.extract_if(.., |id| ended.contains(id)).collect();
        self.partitions.extend(moved);
    }

    /// Returns the partitions among `read` that must be listed even without a result, and records
    /// which ones the next response must list.
    fn update_listings(&mut self, read: &[PartitionId], results: &[AcquiredPartition]) -> Vec<PartitionId> {
        let mut listed = Vec::new();
        for id in read {
            if let Some(listing @ Listing::Always) = self.known.get_mut(id) {
                *listing = Listing::IfNotEmpty;
                listed.push(*id);
            }
        }

        for failed in results.iter().filter(|result| result.error.is_some()) {
            if let Some(listing) = self.known.get_mut(&failed.partition) {
                *listing = Listing::Always;
            }
        }
        listed
    }
}

#[cfg(test)]
mod tests {
    use ottla_protocol::types::{TopicId, Uuid};

    use super::*;

    fn partition(index: i32) -> PartitionId {
        PartitionId { topic_id: TopicId(Uuid::from_u128(1)), partition: index }
    }

    fn member(id: &str) -> Member {
        Member { group: "g".into(), id: id.into() }
    }

    fn request(id: &str, epoch: i32, added: &[i32]) -> SessionRequest {
        SessionRequest {
            member: member(id),
            epoch,
            connection: ConnectionId(1),
            tenant: Tenant::Unknown,
            added: added.iter().map(|index| partition(*index)).collect(),
            forgotten: Vec::new(),
            has_acknowledgements: false,
        }
    }

    fn fetch(sessions: &mut ShareSessions, request: SessionRequest) -> Result<Vec<i32>, ErrorCode> {
        let partitions = sessions.fetch(request, 2)?;
        Ok(partitions.iter().map(|partition| partition.partition).collect())
    }

    #[test]
    fn session_keeps_partitions_between_requests() {
        let mut sessions = ShareSessions::new(1 << 20, &BrokerBudgets::default());
        assert_eq!(fetch(&mut sessions, request("m", 0, &[0, 1, 0])), Ok(vec![0, 1]));
        assert_eq!(fetch(&mut sessions, request("m", 1, &[2])), Ok(vec![0, 1, 2]));
        let forgets = SessionRequest { forgotten: vec![partition(1)], ..request("m", 2, &[]) };
        assert_eq!(fetch(&mut sessions, forgets), Ok(vec![0, 2]));
        assert_eq!(fetch(&mut sessions, request("m", 2, &[])), Err(ErrorCode::INVALID_SHARE_SESSION_EPOCH));
        assert_eq!(fetch(&mut sessions, request("x", 1, &[])), Err(ErrorCode::SHARE_SESSION_NOT_FOUND));
    }

    #[test]
    fn acknowledge_advances_session_epoch() {
        let mut sessions = ShareSessions::new(1 << 20, &BrokerBudgets::default());
        fetch(&mut sessions, request("m", 0, &[0])).unwrap();
        let begins = sessions.acknowledge(&member("m"), ConnectionId(1), 0);
        assert_eq!(begins, Err(ErrorCode::INVALID_SHARE_SESSION_EPOCH));
        assert_eq!(sessions.acknowledge(&member("m"), ConnectionId(1), 1), Ok(()));
        assert_eq!(fetch(&mut sessions, request("m", 2, &[])), Ok(vec![0]));
        let early = SessionRequest { has_acknowledgements: true, ..request("m", 0, &[0]) };
        assert_eq!(fetch(&mut sessions, early), Err(ErrorCode::INVALID_REQUEST));
    }

    #[test]
    fn session_is_bound_to_connection_that_opened_it_last() {
        let mut sessions = ShareSessions::new(1 << 20, &BrokerBudgets::default());
        fetch(&mut sessions, request("m", 0, &[0])).unwrap();
        let again = SessionRequest { connection: ConnectionId(2), ..request("m", 0, &[0]) };
        fetch(&mut sessions, again).unwrap();
        assert_eq!(sessions.disconnected(ConnectionId(1)), []);
        assert_eq!(sessions.disconnected(ConnectionId(2)), [member("m")]);
        fetch(&mut sessions, request("m", 0, &[0])).unwrap();
        sessions.forget(&member("m"));
        assert_eq!(sessions.disconnected(ConnectionId(1)), [], "the session moved to another shard");
    }

    #[test]
    fn session_beyond_limit_is_rejected() {
        let mut sessions = ShareSessions::new(1 << 20, &BrokerBudgets::default());
        fetch(&mut sessions, request("a", 0, &[0])).unwrap();
        fetch(&mut sessions, request("b", 0, &[0])).unwrap();
        let full = fetch(&mut sessions, request("c", 0, &[0]));
        assert_eq!(full, Err(ErrorCode::SHARE_SESSION_LIMIT_REACHED));
        assert_eq!(fetch(&mut sessions, request("a", FINAL_EPOCH, &[])), Ok(vec![]));
        assert!(fetch(&mut sessions, request("c", 0, &[0])).is_ok());
    }

    #[test]
    fn shards_share_limits_on_number_and_size() {
        let budgets = BrokerBudgets::default();
        let [mut first, mut second] = [(); 2].map(|()| ShareSessions::new(4 * BYTES_PER_PARTITION, &budgets));
        let full = Err(ErrorCode::SHARE_SESSION_LIMIT_REACHED);
        fetch(&mut first, request("a", 0, &[0, 1])).unwrap();
        assert_eq!(fetch(&mut second, request("b", 0, &[0, 1])), full, "too large");
        fetch(&mut second, request("b", 0, &[0])).unwrap();
        assert_eq!(fetch(&mut second, request("c", 0, &[])), full, "too many");
        assert_eq!(fetch(&mut second, request("b", 1, &[1])), Err(ErrorCode::SHARE_SESSION_NOT_FOUND));
        assert_eq!(fetch(&mut second, request("b", 0, &[1])), Ok(vec![1]));
    }
}
