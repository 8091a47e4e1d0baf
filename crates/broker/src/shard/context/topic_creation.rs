//! Automatic creation of topics: those that clients request, internal topics, and the topics of streams
//! groups.
//!
//! Source: Kafka `DefaultAutoTopicCreationManager`.

use std::collections::BTreeMap;
use std::time::Duration;

use ottla_metadata::topic_name;
use ottla_metadata::topic_name::{CONSUMER_OFFSETS, SHARE_GROUP_STATE, TRANSACTION_STATE};
use ottla_protocol::budget::{Budget, Reservation, Tenant};
use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::create_topics_request::{CreatableTopic, CreateTopicsRequest};
use ottla_protocol::messages::create_topics_response::CreateTopicsResponse;
use ottla_protocol::time::Monotonic;

use super::ShardContext;
use crate::config::internal_topics;
use crate::log_throttle::LogThrottle;
use crate::request::RequestContext;
use crate::shard::rpc::outbound::{Creation, OutboundRequestKind};

/// Maximum number of creations in flight.
const CREATIONS_MAX: usize = 100;
/// Maximum number of cached failures.
const FAILURES_MAX: usize = 1_000;

/// The creations in flight, and a cache of recent failures.
#[derive(Default)]
pub(crate) struct TopicCreation {
    in_flight: BTreeMap<String, Reservation>,
    /// The budget that counts the entries of `in_flight` by tenant.
    slots: Budget,
    /// Expiry and error message, by topic name.
    failures: BTreeMap<String, (Monotonic, String)>,
    /// One for each internal topic, and one for all other topics.
    failure_logs: [LogThrottle; 5],
}

impl TopicCreation {
    /// Returns the error message of a recent failure to create `topic`.
    pub fn failure(&self, topic: &str) -> Option<&str> {
        self.failures.get(topic).map(|(_, failure)| failure.as_str())
    }

    /// Returns the time at which the next cached failure expires.
    pub fn next_deadline(&self) -> Monotonic {
        self.failures.values().map(|(until, _)| *until).min().unwrap_or(Monotonic::NEVER)
    }

    pub fn expire_failures(&mut self, now: Monotonic) {
        self.failures.retain(|_, (until, _)| *until > now);
    }

    /// Handles the controller's response. `TOPIC_ALREADY_EXISTS` counts as success.
    pub fn on_response(
        &mut self,
        creation: Creation,
        response: Option<CreateTopicsResponse>,
        now: Monotonic,
    ) {
        self.in_flight.remove(&creation.topic);
        let result = response.and_then(|response| response.topics.into_iter().next());
        let error = result.as_ref().map_or(ErrorCode::REQUEST_TIMED_OUT, |topic| topic.error_code.into());
        if matches!(error, ErrorCode::NONE | ErrorCode::TOPIC_ALREADY_EXISTS) {
            return;
        }

        // A failure is cached only if the controller has responded.
        let ttl = if result.is_some() { creation.failure_ttl } else { None };
        let message = result.and_then(|result| result.error_message).filter(|text| !text.is_empty());
        let message = message.unwrap_or_else(|| error.message().to_owned());
        self.log_failure(&creation.topic, error, &message, now);

        let Some(ttl) = ttl else { return };
        self.expire_failures(now);
        if self.failures.len() < FAILURES_MAX {
            self.failures.insert(creation.topic, (now + ttl, message));
        }
    }

    /// Logs a failed creation. Its client sees only a retriable error, and so appears to hang.
    fn log_failure(&mut self, topic: &str, error: ErrorCode, reason: &str, now: Monotonic) {
        // Each internal topic has a rate limit of its own, so that failures of other topics cannot hide its
        // line.
        let [offsets, transactions, share_states, remote, others] = &mut self.failure_logs;
        let (log, users, key) = match topic {
            CONSUMER_OFFSETS => (offsets, "groups", "offsets.topic.replication.factor"),
            TRANSACTION_STATE => {
                (transactions, "transactional producers", "transaction.state.log.replication.factor")
            }
            SHARE_GROUP_STATE => {
                (share_states, "share groups", "share.coordinator.state.topic.replication.factor")
            }
            topic_name::REMOTE_LOG_METADATA => (
                remote,
                "copies to remote storage",
                "rlmm.config.remote.log.metadata.topic.replication.factor",
            ),
            _ => {
                if let Some(suppressed) = others.allow(now) {
                    tracing::warn!(topic, %error, reason, suppressed, "cannot create a topic automatically");
                }
                return;
            }
        };

        let Some(suppressed) = log.allow(now) else { return };
        let remedy = match error {
            ErrorCode::INVALID_REPLICATION_FACTOR => Some(format!("start more brokers, or lower {key}")),
            ErrorCode::REQUEST_TIMED_OUT => Some("check that a majority of the controllers runs".to_owned()),
            _ => None,
        };
        tracing::warn!(
            topic,
            %error,
            reason,
            remedy,
            suppressed,
            "cannot create an internal topic: all {users} hang until it exists"
        );
    }
}

impl ShardContext {
    /// Requests the creation of a topic with the configured defaults, or with those of an internal topic.
    pub fn create_missing_topic(&mut self, name: &str) {
        self.create_missing_topic_as(None, name);
    }

    /// Like [`Self::create_missing_topic`], with the permissions and the quota of `client`, if there is one.
    pub fn create_missing_topic_as(&mut self, client: Option<&RequestContext>, name: &str) {
        if self.creation_slot(client, name).is_none() {
            return;
        }

        let mut topic = match name {
            CONSUMER_OFFSETS => internal_topics::consumer_offsets(&self.config),
            TRANSACTION_STATE => internal_topics::transaction_state(&self.config),
            SHARE_GROUP_STATE => internal_topics::share_group_state(&self.config),
            topic_name::REMOTE_LOG_METADATA => internal_topics::remote_log_metadata(&self.config),
            _ => internal_topics::auto_created(name, &self.config),
        };

        // With the replication factor -1, the controller chooses it.
        let internal = topic_name::INTERNAL_TOPICS.iter().position(|internal| *internal == name);
        if internal.is_some_and(|index| self.config.topics.has_automatic_replication_factor[index]) {
            topic.replication_factor = -1;
        }

        self.create_topic(client, topic, None);
    }

    /// Requests the creation of `topic`, as `client` or else as this node. A failure is cached for
    /// `failure_ttl`.
    pub fn create_topic(
        &mut self,
        client: Option<&RequestContext>,
        topic: CreatableTopic,
        failure_ttl: Option<Duration>,
    ) {
        let Some(slot) = self.creation_slot(client, &topic.name) else { return };
        self.topic_creation.in_flight.insert(topic.name.clone(), slot);

        let kind = OutboundRequestKind::CreateTopic(Creation { topic: topic.name.clone(), failure_ttl });
        let timeout_ms =
            i32::try_from(self.config.inter_node.request_timeout.as_millis()).unwrap_or(i32::MAX);
        let request =
            CreateTopicsRequest { topics: vec![topic], timeout_ms, ..CreateTopicsRequest::default() };
        self.rpc.send_to_controller_as(client, &request, kind);
    }

    /// Reserves a slot for the creation of the topic `name`. Returns `None` if its creation is already in
    /// flight, or too many others are. The client retries then.
    fn creation_slot(&self, client: Option<&RequestContext>, name: &str) -> Option<Reservation> {
        let TopicCreation { in_flight, slots, .. } = &self.topic_creation;
        let tenant = client.map_or(Tenant::Cluster, |client| self.tenant(client));
        let slot = slots.of(&tenant).try_reserve(1, CREATIONS_MAX)?;
        if in_flight.contains_key(name) { None } else { Some(slot) }
    }
}
