//! Broker sessions: the last contact with each broker. This state is not stored in the metadata log.

use std::collections::BTreeMap;
use std::time::Duration;

use ottla_protocol::time::Monotonic;
use ottla_protocol::types::{BrokerId, Offset};

use crate::image::BrokerEpoch;

/// The session of one broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Session {
    epoch: BrokerEpoch,
    last_contact: Monotonic,
    /// The last metadata offset that the broker has replayed.
    metadata_offset: Offset,
    /// The metadata offset that all active brokers must reach before this broker may shut down.
    controlled_shutdown_offset: Option<Offset>,
}

/// Sessions by broker.
#[derive(Clone, Debug, Default)]
pub(super) struct Heartbeats {
    sessions: BTreeMap<BrokerId, Session>,
}

impl Heartbeats {
    /// Starts or renews a session. A new broker epoch resets the session's offsets.
    pub(super) fn register(&mut self, id: BrokerId, epoch: BrokerEpoch, now: Monotonic) {
        let session = self.sessions.entry(id).or_insert(Session {
            epoch,
            last_contact: now,
            metadata_offset: Offset::UNKNOWN,
            controlled_shutdown_offset: None,
        });

        if session.epoch != epoch {
            session.metadata_offset = Offset::UNKNOWN;
            session.controlled_shutdown_offset = None;
        }

        session.epoch = epoch;
        session.last_contact = now;
    }

    /// Records a heartbeat from a broker that has replayed the metadata log up to `metadata_offset`.
    pub(super) fn touch(
        &mut self,
        id: BrokerId,
        epoch: BrokerEpoch,
        metadata_offset: Offset,
        now: Monotonic,
    ) {
        self.register(id, epoch, now);
        if let Some(session) = self.sessions.get_mut(&id) {
            session.metadata_offset = metadata_offset;
        }
    }

    pub(super) fn remove(&mut self, id: BrokerId) {
        self.sessions.remove(&id);
    }

    /// Records that the broker may shut down once all other active brokers have reached `offset`. Only the
    /// first call in a session has an effect.
    pub(super) fn set_controlled_shutdown_offset(&mut self, id: BrokerId, offset: Offset) {
        if let Some(session) = self.sessions.get_mut(&id) {
            session.controlled_shutdown_offset.get_or_insert(offset);
        }
    }

    pub(super) fn controlled_shutdown_offset(&self, id: BrokerId) -> Option<Offset> {
        self.sessions.get(&id)?.controlled_shutdown_offset
    }

    /// Returns the metadata offset in the broker's last heartbeat.
    pub(super) fn metadata_offset(&self, id: BrokerId) -> Offset {
        self.sessions.get(&id).map_or(Offset::UNKNOWN, |session| session.metadata_offset)
    }

    /// Returns `true` if the last contact with this epoch of the broker was within `timeout`.
    pub(super) fn has_valid_session(
        &self,
        id: BrokerId,
        epoch: BrokerEpoch,
        timeout: Duration,
        now: Monotonic,
    ) -> bool {
        self.sessions
            .get(&id)
            .is_some_and(|session| session.epoch == epoch && now.since(session.last_contact) < timeout)
    }

    /// Returns the expiration time of the session, or `None` if this epoch of the broker has no session.
    pub(super) fn expires_at(
        &self,
        id: BrokerId,
        epoch: BrokerEpoch,
        timeout: Duration,
    ) -> Option<Monotonic> {
        let session = self.sessions.get(&id).filter(|session| session.epoch == epoch)?;
        Some(session.last_contact + timeout)
    }
}
