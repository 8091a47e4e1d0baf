//! The incremental fetch session with one broker (KIP-227). After the first request, only changes are sent.

use std::collections::BTreeMap;

use ottla_protocol::error::ErrorCode;
use ottla_protocol::types::{LeaderEpoch, Offset, TopicId, TopicPartition};

/// The fetch parameters of one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct FetchParams {
    pub(super) topic_id: TopicId,
    pub(super) offset: Offset,
    pub(super) leader_epoch: LeaderEpoch,
    pub(super) bytes_max: i32,
}

/// The session-dependent fields of the next Fetch request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct SessionRequest {
    pub(super) session_id: i32,
    pub(super) session_epoch: i32,
    /// New or changed partitions, or all partitions in a full fetch.
    pub(super) send: Vec<(TopicPartition, FetchParams)>,
    /// Partitions to remove from the session.
    pub(super) forget: Vec<(TopicPartition, TopicId)>,
}

/// The epoch that creates a new session.
const EPOCH_INITIAL: i32 = 0;
/// The epoch of a sessionless fetch.
const EPOCH_NONE: i32 = -1;

/// The client's view of its fetch session with one broker.
#[derive(Debug)]
pub(super) struct FetchSession {
    is_enabled: bool,
    /// The session id that the broker has assigned, or 0 if there is no session.
    id: i32,
    /// The epoch of the next request. [`EPOCH_INITIAL`] makes that request a full fetch.
    epoch: i32,
    /// The partitions in the broker's session, as of the last request.
    sent: BTreeMap<TopicPartition, FetchParams>,
    /// Number of full fetches so far, by which their partitions are rotated.
    full_fetch_count: usize,
}

impl FetchSession {
    pub(super) fn new(is_enabled: bool) -> Self {
        Self { is_enabled, id: 0, epoch: EPOCH_INITIAL, sent: BTreeMap::new(), full_fetch_count: 0 }
    }

    /// Builds the next request for `wanted`. [`Self::on_response`] or [`Self::on_failure`] must be called
    /// before the next call.
    pub(super) fn next(&mut self, wanted: BTreeMap<TopicPartition, FetchParams>) -> SessionRequest {
        if !self.is_enabled {
            let mut send: Vec<_> = wanted.into_iter().collect();
            self.rotate(&mut send);
            return SessionRequest { session_id: 0, session_epoch: EPOCH_NONE, send, forget: Vec::new() };
        }

        let is_full = self.epoch == EPOCH_INITIAL;

        // A recreated topic has a new id: forget the old id and send the new one.
        let is_known = |sent: Option<&FetchParams>, params: &FetchParams| {
            sent.is_some_and(|sent| sent.topic_id == params.topic_id)
        };
        let forget = if is_full {
            Vec::new()
        } else {
            let gone = self.sent.iter().filter(|(key, sent)| !is_known(wanted.get(key), sent));
            gone.map(|(key, sent)| (key.clone(), sent.topic_id)).collect()
        };

        let changed = wanted.iter().filter(|(key, params)| is_full || self.sent.get(key) != Some(params));
        let mut send: Vec<_> = changed.map(|(key, params)| (key.clone(), params.clone())).collect();
        if is_full {
            self.rotate(&mut send);
        }

        self.sent = wanted;
        SessionRequest { session_id: self.id, session_epoch: self.epoch, send, forget }
    }

    /// Rotates the partitions of a full fetch, so that each is the first in turn. Without a session, the
    /// broker fills its response in the order of the request.
    fn rotate(&mut self, partitions: &mut [(TopicPartition, FetchParams)]) {
        partitions.rotate_left(self.full_fetch_count % partitions.len().max(1));
        self.full_fetch_count = self.full_fetch_count.wrapping_add(1);
    }

    /// Handles the session id and top-level error code of a response.
    pub(super) fn on_response(&mut self, session_id: i32, code: ErrorCode) {
        if code == ErrorCode::FETCH_SESSION_ID_NOT_FOUND {
            return self.restart(0);
        }
        if code.is_error() {
            return self.on_failure();
        }

        // The broker has not created a session, or has closed it.
        if session_id == 0 {
            return self.restart(0);
        }

        // The epoch wraps to 1, because 0 would request a new session.
        self.id = session_id;
        self.epoch = if self.epoch == i32::MAX { 1 } else { self.epoch + 1 };
    }

    /// Handles a failed request. The next request is a full fetch, which also closes the old session.
    pub(super) fn on_failure(&mut self) {
        self.restart(self.id);
    }

    /// Makes the next request a full fetch, which closes the session `id` unless that is 0.
    fn restart(&mut self, id: i32) {
        self.id = id;
        self.epoch = EPOCH_INITIAL;
        self.sent.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ottla_protocol::types::Uuid;

    fn params(topic_id: u128, offset: i64) -> FetchParams {
        let topic_id = TopicId(Uuid::from_u128(topic_id));
        FetchParams { topic_id, offset: Offset(offset), leader_epoch: LeaderEpoch(0), bytes_max: 1 }
    }

    /// Builds a request for `wanted` (partition, topic id, offset). Returns the session id, the epoch, and
    /// the sent and forgotten partitions.
    fn next_request(
        session: &mut FetchSession,
        wanted: &[(i32, u128, i64)],
    ) -> (i32, i32, Vec<i32>, Vec<i32>) {
        let wanted =
            wanted.iter().map(|&(p, id, offset)| (TopicPartition::new("t", p), params(id, offset))).collect();
        let request = session.next(wanted);
        (
            request.session_id,
            request.session_epoch,
            request.send.iter().map(|(key, _)| key.partition).collect(),
            request.forget.iter().map(|(key, _)| key.partition).collect(),
        )
    }

    #[test]
    fn incremental_fetch_sends_only_changes() {
        let mut session = FetchSession::new(true);
        assert_eq!(next_request(&mut session, &[(0, 1, 0), (1, 1, 0)]), (0, 0, vec![0, 1], vec![]));
        session.on_response(7, ErrorCode::NONE);
        assert_eq!(next_request(&mut session, &[(0, 1, 5), (1, 1, 0)]), (7, 1, vec![0], vec![]));
        session.on_response(7, ErrorCode::NONE);
        assert_eq!(next_request(&mut session, &[(1, 1, 0), (2, 1, 0)]), (7, 2, vec![2], vec![0]));
        session.on_response(7, ErrorCode::NONE);
        assert_eq!(next_request(&mut session, &[(1, 9, 0), (2, 1, 0)]), (7, 3, vec![1], vec![1]));
    }

    #[test]
    fn fetches_stay_full_if_broker_creates_no_session() {
        let mut session = FetchSession::new(true);
        for _ in 0..2 {
            assert_eq!(next_request(&mut session, &[(0, 1, 0)]), (0, 0, vec![0], vec![]));
            session.on_response(0, ErrorCode::NONE);
        }
    }

    #[test]
    fn each_partition_is_first_in_turn_without_a_session() {
        for is_enabled in [false, true] {
            let mut session = FetchSession::new(is_enabled);
            let first = [(); 4].map(|()| {
                let (_, _, sent, _) = next_request(&mut session, &[(0, 1, 0), (1, 1, 0), (2, 1, 0)]);
                session.on_response(0, ErrorCode::NONE);
                sent[0]
            });
            assert_eq!(first, [0, 1, 2, 0]);
        }
    }

    #[test]
    fn evicted_session_is_recreated_and_failed_session_is_closed() {
        let mut session = FetchSession::new(true);
        next_request(&mut session, &[(0, 1, 0)]);
        session.on_response(7, ErrorCode::NONE);
        session.on_response(0, ErrorCode::FETCH_SESSION_ID_NOT_FOUND);
        assert_eq!(next_request(&mut session, &[(0, 1, 0)]), (0, 0, vec![0], vec![]));
        session.on_response(8, ErrorCode::NONE);
        session.on_failure();
        assert_eq!(next_request(&mut session, &[(0, 1, 0)]), (8, 0, vec![0], vec![]));
        session.on_response(9, ErrorCode::NONE);
        session.on_response(0, ErrorCode::INVALID_FETCH_SESSION_EPOCH);
        assert_eq!(next_request(&mut session, &[(0, 1, 0)]), (9, 0, vec![0], vec![]));
    }

    #[test]
    fn without_sessions_every_request_is_full() {
        let mut session = FetchSession::new(false);
        for _ in 0..2 {
            assert_eq!(next_request(&mut session, &[(0, 1, 0)]), (0, -1, vec![0], vec![]));
            session.on_response(0, ErrorCode::NONE);
        }
    }
}
