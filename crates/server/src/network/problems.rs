//! The classification of closed connections for the monitor's table of problems.

use std::sync::Arc;
use std::time::Duration;

use ottla_broker::security::Principal;
use ottla_monitor::connections::Peer;
use ottla_monitor::usage::reported_client_id;
use ottla_protocol::time::Monotonic;
use ottla_reports::report::ConnectionProblemKind as Kind;

use super::admission::Admitted;
use super::connection::Mailbox;

/// Lifetime below which a connection counts towards churn.
const SHORT_LIFETIME: Duration = Duration::from_secs(10);

/// Records the problem of a connection that has closed, if it had one.
pub(crate) fn on_closed(mailbox: &Mailbox, admitted: &Admitted, now: Monotonic) {
    let state = mailbox.state.borrow();
    let mut peer = admitted.peer();
    peer.client_id = reported_client_id(state.client_id());
    if *state.principal() != Principal::Anonymous {
        peer.user = state.principal().name().into();
    }

    if let Some(attempt) = state.login_attempt()
        && let Some(reason) = attempt.failure
    {
        peer.user = attempt.user.unwrap_or(peer.user);
        admitted.record_problem(Kind::FailedLogins, peer, &reason);
        return;
    }

    if let Some(size_field) = mailbox.counters.invalid_size_field.get() {
        admitted.record_problem(Kind::InvalidFrames, peer, &explain_size_field(size_field));
        return;
    }

    // Ottla's own commands do not count as churn. Each run opens a few short connections, and a script that
    // polls `ottla diagnose` would otherwise cause a finding itself.
    let is_own_tool = state.software().name() == "ottla-client" && peer.client_id.starts_with("ottla");
    if now.since(mailbox.counters.opened_at) < SHORT_LIFETIME && !is_own_tool {
        let peer = Peer { client_id: without_number(&peer.client_id), ..peer };
        let reason = format!("the connection was closed within {} s", SHORT_LIFETIME.as_secs());
        admitted.record_problem(Kind::ConnectionChurn, peer, &reason);
    }
}

/// Returns the likely reason why a frame starts with these bytes, which are not an acceptable size.
fn explain_size_field(field: [u8; 4]) -> String {
    match &field {
        [22, 3, ..] => "it uses TLS on a listener without TLS".to_owned(),
        b"GET " | b"POST" | b"PUT " | b"HEAD" | b"PRI " => "it uses HTTP on a Kafka listener".to_owned(),
        _ => format!("its request of {} bytes is too large", u32::from_be_bytes(field)),
    }
}

/// Replaces the number that libraries append to the id of each new client: `producer-17` becomes
/// `producer-*`.
fn without_number(client_id: &Arc<str>) -> Arc<str> {
    match client_id.rsplit_once('-') {
        Some((stem, number)) if number.parse::<u64>().is_ok() => format!("{stem}-*").into(),
        _ => Arc::clone(client_id),
    }
}
