//! The identity of an expired certificate that a server has rejected.
//!
//! rustls derives its alert from the verifier's error, and sends `certificate_expired` only for an error
//! that has no room for a subject. It does not keep a rejected chain either. So the verifier passes the
//! certificate to [`process_handshake`] through a variable of the thread on which both run.

use std::cell::Cell;

use rustls::ServerConnection;
use rustls::pki_types::{CertificateDer, UnixTime};

use super::expiry::{self, Expiry};
use super::trust::TrustStore;

/// Maximum size in bytes of a reported subject, without the mark of its truncation.
const SUBJECT_SIZE_MAX: usize = 200;

thread_local! {
    static EXPIRED: Cell<Option<Expiry>> = const { Cell::new(None) };
}

/// The reason why a server has ended a handshake.
#[derive(Debug, thiserror::Error)]
#[error("{error}")]
pub struct Rejection {
    /// The error of rustls.
    pub error: rustls::Error,
    /// The expired certificate of the client's chain, if that is the reason. No signature has confirmed it,
    /// so its subject is truncated and escaped.
    pub expired: Option<Expiry>,
}

/// Processes the handshake messages that `session` has read.
///
/// Errors: the handshake has failed, and `session` has an alert to send.
pub fn process_handshake(session: &mut ServerConnection) -> Result<(), Rejection> {
    EXPIRED.set(None);
    session.process_new_packets().map(drop).map_err(|error| Rejection { error, expired: EXPIRED.take() })
}

/// Notes the first certificate of `chain` that has expired at `now`.
pub(super) fn note_expired(chain: &[CertificateDer<'_>], trust: &TrustStore, now: UnixTime) {
    // Formatting a name can take quadratic time, and this client is not authenticated.
    if !chain.first().is_some_and(|leaf| expiry::has_short_names(leaf)) {
        return;
    }

    let now = i64::try_from(now.as_secs()).unwrap_or(i64::MAX);
    let expired = expiry::of_path(chain, trust).into_iter().find(|expiry| expiry.not_after < now);
    EXPIRED.set(expired.map(|expiry| Expiry { subject: printable(&expiry.subject), ..expiry }));
}

fn printable(subject: &str) -> String {
    let escaped = subject.escape_debug().to_string();
    if escaped.len() <= SUBJECT_SIZE_MAX {
        return escaped;
    }
    format!("{}…", &escaped[..escaped.floor_char_boundary(SUBJECT_SIZE_MAX)])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn subject_is_escaped_and_bounded() {
        assert_eq!(printable("CN=a\n\u{1b}[2J\u{202e}"), r"CN=a\n\u{1b}[2J\u{202e}");
        assert_eq!(printable(&"é".repeat(1000)), "é".repeat(100) + "…");
    }
}
