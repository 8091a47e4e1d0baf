//! The quota of the writes that a service makes for a user (docs/design/security.md#flows).

use ottla_broker::quota::service::ServiceQuota;
use ottla_monitor::Sources;

/// Returns the current quota of the service `client_id` for `user`, or `None` if there is no limit.
pub(crate) fn find(sources: &Sources, user: &str, client_id: &str) -> Option<ServiceQuota> {
    let windows = sources.config.quotas.client_windows;
    sources.budgets.service_writes.quota(&sources.image().client_quotas, windows, user, client_id)
}
