//! Notifications to the service manager that has started this process (systemd's `sd_notify`).
//!
//! The state is global, like `NOTIFY_SOCKET` itself. Nothing is sent before [`enable`], so an embedded broker
//! never reports on behalf of the program that contains it.

use std::sync::{Mutex, PoisonError};

use ottla_broker::node::status::NodeState;
use ottla_monitor::{Sources, probes};
use sd_notify::NotifyState;

/// The status that was sent last, or `None` if notifications are disabled.
static LAST_STATUS: Mutex<Option<String>> = Mutex::new(None);

const SERVING: &str = "serving";

/// Enables the notifications, if the process has a `NOTIFY_SOCKET`.
pub(crate) fn enable() {
    if std::env::var_os("NOTIFY_SOCKET").is_some() {
        *LAST_STATUS.lock().unwrap_or_else(PoisonError::into_inner) = Some(String::new());
        report_status("starting");
    }
}

/// Reports that the node serves clients, which completes `systemctl start`.
pub(crate) fn report_ready() {
    send(Some(NotifyState::Ready), SERVING);
}

/// Reports that a controlled shutdown has begun.
pub(crate) fn report_stopping() {
    send(Some(NotifyState::Stopping), "the node is shutting down");
}

/// Sets the line that `systemctl status` shows.
pub(crate) fn report_status(status: &str) {
    send(None, status);
}

/// Sets the status to the reason for which the node is not ready, if there is one.
pub(crate) fn report_readiness(sources: &Sources) {
    let node = sources.node_status();
    if node.state == NodeState::Starting && node.quorum.leader.is_none() {
        return report_status("waiting for a majority of the controllers");
    }
    report_status(probes::readiness(sources).reasons.first().map_or(SERVING, |reason| &reason.message));
}

/// Sends `event` and `status`, unless notifications are disabled, or they would only repeat the last status.
fn send(event: Option<NotifyState<'_>>, status: &str) {
    let mut last = LAST_STATUS.lock().unwrap_or_else(PoisonError::into_inner);
    let Some(previous) = last.as_deref() else { return };
    if event.is_none() && previous == status {
        return;
    }
    *last = Some(status.to_owned());

    // A status can quote another node, and a line break would start a new assignment.
    let line = status.replace(char::is_control, " ");
    let states: Vec<_> = event.into_iter().chain([NotifyState::Status(&line)]).collect();
    if let Err(error) = sd_notify::notify(&states) {
        tracing::warn!(%error, status, "failed to notify the service manager at NOTIFY_SOCKET");
    }
}
