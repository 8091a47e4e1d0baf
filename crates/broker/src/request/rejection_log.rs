//! The log of rejected requests, with the client, the API and the reason.
//!
//! A client retries a rejected request, often thousands of times. Each combination of client, API and error
//! is therefore logged once in an interval, and its repetitions are counted.

use std::cell::RefCell;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use ottla_metadata::image::ConfigResourceType;
use ottla_protocol::api::ApiKey;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::response::ResponseKind;
use ottla_protocol::time::Monotonic;

use super::RequestContext;

const INTERVAL: Duration = Duration::from_secs(10);
/// Maximum number of combinations that one shard logs in an [`INTERVAL`].
const ENTRIES_MAX: usize = 10;

/// The rejections of the current interval.
#[derive(Debug, Default)]
pub(crate) struct RejectionLog {
    ends_at: Monotonic,
    /// In a cell, because responses are built from a shared context.
    window: RefCell<Window>,
}

#[derive(Debug, Default)]
struct Window {
    /// The logged combinations, each with the number of its repetitions.
    entries: Vec<(Key, u64)>,
    /// Number of rejections beyond [`ENTRIES_MAX`] combinations.
    other_count: u64,
}

#[derive(Debug, PartialEq)]
struct Key {
    api: ApiKey,
    error: ErrorCode,
    address: IpAddr,
    client_id: Option<Arc<str>>,
}

/// The particulars of a rejection.
#[derive(Debug, Default)]
pub(crate) struct Cause {
    /// The name of the rejected partition.
    pub partition: Option<String>,
    /// The error message. The default is that of the error code.
    pub reason: Option<String>,
}

impl RejectionLog {
    /// Logs or counts a request that has failed with `error`. `cause` is called only to log it.
    pub fn record(&self, context: &RequestContext, error: ErrorCode, cause: impl FnOnce() -> Cause) {
        if is_routine(context.api_key, error) || !self.admit(context, error) {
            return;
        }

        let Cause { partition, reason } = cause();
        tracing::warn!(
            api = %context.api_key,
            %error,
            partition = partition.as_deref(),
            client_id = context.client_id.as_deref(),
            address = %context.client_address.to_canonical(),
            principal = context.principal.to_string(),
            reason = reason.as_deref().unwrap_or(error.message()),
            "request rejected"
        );
    }

    /// Like [`Self::record`], for the first unusual one among the error `codes` of `response`.
    pub fn record_response(&self, context: &RequestContext, response: &ResponseKind, codes: &[i16]) {
        if let Some(&code) = codes.iter().find(|code| !is_routine(context.api_key, ErrorCode(**code))) {
            let cause = || Cause { partition: None, reason: error_message(response, code) };
            self.record(context, ErrorCode(code), cause);
        }
    }

    /// Starts a new interval if the current one has ended, and logs the repetitions in it.
    pub fn tick(&mut self, now: Monotonic) {
        if self.ends_at <= now {
            self.ends_at = now + INTERVAL;
            self.window.take().log_counts();
        }
    }

    /// Counts a rejection. Returns `true` if it is the first of its combination in the interval, and the
    /// limit allows logging it.
    fn admit(&self, context: &RequestContext, error: ErrorCode) -> bool {
        let api = context.api_key;
        let address = context.client_address.to_canonical();
        let key = Key { api, error, address, client_id: context.client_id.clone() };

        let window = &mut *self.window.borrow_mut();
        if let Some((_, count)) = window.entries.iter_mut().find(|(known, _)| *known == key) {
            *count += 1;
        } else if window.entries.len() == ENTRIES_MAX {
            window.other_count += 1;
        } else {
            window.entries.push((key, 0));
            return true;
        }
        false
    }
}

impl Window {
    fn log_counts(self) {
        for (Key { api, error, address, client_id }, count) in self.entries {
            if count > 0 {
                let client_id = client_id.as_deref();
                tracing::warn!(%api, %error, client_id, %address, count, "request rejected repeatedly");
            }
        }
        if self.other_count > 0 {
            tracing::warn!(count = self.other_count, "requests of further clients were rejected");
        }
    }
}

/// Returns `true` for a result that clients handle themselves, or that has another log line.
fn is_routine(api: ApiKey, error: ErrorCode) -> bool {
    match error {
        ErrorCode::NONE
        | ErrorCode::NOT_LEADER_OR_FOLLOWER
        | ErrorCode::OFFSET_MOVED_TO_TIERED_STORAGE
        | ErrorCode::CONCURRENT_TRANSACTIONS
        | ErrorCode::DUPLICATE_SEQUENCE_NUMBER
        | ErrorCode::REBALANCE_IN_PROGRESS
        | ErrorCode::MEMBER_ID_REQUIRED
        | ErrorCode::STALE_MEMBER_EPOCH
        | ErrorCode::UNKNOWN_SUBSCRIPTION_ID
        // Applications and tools use these to find out what exists.
        | ErrorCode::TOPIC_ALREADY_EXISTS
        | ErrorCode::GROUP_ID_NOT_FOUND
        | ErrorCode::TRANSACTIONAL_ID_NOT_FOUND
        | ErrorCode::RESOURCE_NOT_FOUND
        | ErrorCode::SECURITY_DISABLED
        // Logins and the audit log have their own lines.
        | ErrorCode::SASL_AUTHENTICATION_FAILED
        | ErrorCode::TOPIC_AUTHORIZATION_FAILED
        | ErrorCode::GROUP_AUTHORIZATION_FAILED
        | ErrorCode::CLUSTER_AUTHORIZATION_FAILED => true,
        ErrorCode::OFFSET_OUT_OF_RANGE | ErrorCode::CORRUPT_MESSAGE => false,
        // A producer drops its records if the retries outlast its delivery timeout.
        error => error.is_retriable() && api != ApiKey::Produce,
    }
}

/// Returns the message of the first item that has failed with `code`, for the APIs whose messages explain
/// more than their codes.
fn error_message(response: &ResponseKind, code: i16) -> Option<String> {
    macro_rules! of_item {
        ($items:expr, $name:ident) => {{
            let item = $items.find(|item| item.error_code == code)?;
            Some(format!("{}: {}", item.$name, item.error_message.as_deref()?))
        }};
    }

    // A message about a broker config may quote a secret.
    let broker = ConfigResourceType::Broker.id();

    match response {
        ResponseKind::CreateTopics(body) => of_item!(body.topics.iter(), name),
        ResponseKind::CreatePartitions(body) => of_item!(body.results.iter(), name),
        ResponseKind::AlterConfigs(body) => {
            of_item!(body.responses.iter().filter(|resource| resource.resource_type != broker), resource_name)
        }
        ResponseKind::IncrementalAlterConfigs(body) => {
            of_item!(body.responses.iter().filter(|resource| resource.resource_type != broker), resource_name)
        }
        ResponseKind::ConsumerGroupHeartbeat(body) => body.error_message.clone(),
        ResponseKind::ShareGroupHeartbeat(body) => body.error_message.clone(),
        ResponseKind::StreamsGroupHeartbeat(body) => body.error_message.clone(),
        ResponseKind::UpdateFeatures(body) => body.error_message.clone(),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::security::Principal;

    #[test]
    fn each_client_is_logged_once_per_interval_up_to_a_limit() {
        let admit = |log: &RejectionLog, client: usize| {
            let context = RequestContext {
                api_key: ApiKey::Produce,
                api_version: 9,
                correlation_id: 0,
                client_id: Some(client.to_string().into()),
                client_address: std::net::Ipv4Addr::LOCALHOST.into(),
                listener: "".into(),
                principal: Principal::Anonymous,
                usage: None,
            };
            log.admit(&context, ErrorCode::MESSAGE_TOO_LARGE)
        };
        let mut log = RejectionLog::default();
        log.tick(Monotonic(0));
        assert_eq!((0..100).filter(|_| admit(&log, 0)).count(), 1);
        assert_eq!((1..100).filter(|client| admit(&log, *client)).count(), 9);
        log.tick(Monotonic(0) + INTERVAL / 2);
        assert_eq!((log.window.borrow().entries[0].1, log.window.borrow().other_count), (99, 90));
        log.tick(Monotonic(0) + INTERVAL);
        assert!(admit(&log, 0));
    }
}
