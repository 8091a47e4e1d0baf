//! The synchronizer epoch, which fences the requests of a mirror's former synchronizers
//! (docs/design/structure.md#synchronizer-epoch).

use std::fmt;

use ottla_protocol::error::ErrorCode;

use super::{EPOCH, MIRROR_CLIENT_ID, group_id};
use crate::image::{ConfigResource, ConfigsImage};

/// The client id of a synchronizer in its own cluster, written `ottla-mirror/NAME/EPOCH`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SynchronizerId<'a> {
    /// The mirror's name.
    pub mirror: &'a str,
    /// The epoch that the controller has granted to the synchronizer, and to no other.
    pub epoch: i64,
}

impl<'a> SynchronizerId<'a> {
    /// Parses a client id. Returns `None` for that of any other client.
    #[must_use]
    pub fn parse(client_id: &'a str) -> Option<Self> {
        let (mirror, epoch) = client_id.strip_prefix(MIRROR_CLIENT_ID)?.strip_prefix('/')?.split_once('/')?;
        Some(Self { mirror, epoch: epoch.parse().ok()? })
    }
}

impl fmt::Display for SynchronizerId<'_> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{MIRROR_CLIENT_ID}/{}/{}", self.mirror, self.epoch)
    }
}

/// Returns `true` for the client id of a mirror, with or without an epoch.
#[must_use]
pub fn is_mirror_client(client_id: &str) -> bool {
    client_id == MIRROR_CLIENT_ID || SynchronizerId::parse(client_id).is_some()
}

/// Returns the current epoch of `mirror`, or `None` before its first round and after its end.
#[must_use]
pub fn synchronizer_epoch(configs: &ConfigsImage, mirror: &str) -> Option<i64> {
    let configs = configs.get_or_empty(&ConfigResource::group(&group_id(mirror)));
    configs.get(EPOCH)?.trim().parse().ok()
}

/// Checks that a request with a [`SynchronizerId`] has the epoch that is in `configs`. Reads need the check
/// too: a response then proves that its sender refuses all earlier epochs.
///
/// Errors: `POLICY_VIOLATION` for an earlier epoch; the retriable `COORDINATOR_LOAD_IN_PROGRESS` for an
/// unknown one.
pub fn check_synchronizer(configs: &ConfigsImage, client_id: Option<&str>) -> Result<(), ErrorCode> {
    let Some(sender) = client_id.and_then(SynchronizerId::parse) else { return Ok(()) };
    match synchronizer_epoch(configs, sender.mirror) {
        Some(current) if sender.epoch == current => Ok(()),
        Some(current) if sender.epoch < current => Err(ErrorCode::POLICY_VIOLATION),
        _ => Err(ErrorCode::COORDINATOR_LOAD_IN_PROGRESS),
    }
}
