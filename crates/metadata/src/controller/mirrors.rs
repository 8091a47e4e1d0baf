//! The rules for changes of mirror topics (docs/design/copies.md#mirrors).
//!
//! A mirror topic that became writable without its reset batch would drop records as duplicates. So only the
//! nodes create mirror topics and end them, and a promotion cannot be taken back.

use ottla_protocol::collect::CollectTree;
use ottla_protocol::error::ErrorCode;

use super::configs::NewValues;
use super::{Controller, RequestContext};
use crate::api_error::ApiError;
use crate::config::followed::LINK_SCOPE;
use crate::config::mirrors::{
    EPOCH, EXCLUSIONS, FOLLOWED_KEYS, MIRROR_ID_PREFIX, MirrorSettings, MirrorState, NAME, PROTECTED, SOURCE,
    STATE, STOPPED, TOPIC_KEYS, synchronizer_epoch,
};
use crate::config::protection::DELETE_PROTECTION;
use crate::config::validate::is_true;
use crate::image::{ConfigMap, ConfigResource};

fn violation(reason: String) -> ApiError {
    ApiError::new(ErrorCode::POLICY_VIOLATION, reason)
}

impl Controller {
    /// Checks the changed `values` of the topic `name`, which may be new.
    pub(super) fn check_mirror_change(
        &self,
        name: &str,
        existing: &ConfigMap,
        values: &NewValues,
        context: &RequestContext<'_>,
    ) -> Result<(), ApiError> {
        let is_service = context.access.is_mirror_service();
        let Some((mirror, state)) = existing.get(NAME).zip(MirrorState::of(existing)) else {
            // The topic is no mirror topic. It can become one only when a running mirror creates it.
            let is_new = self.latest.topics.by_name(name).is_none();
            let is_started = |mirror| !MirrorSettings::of(&self.latest.configs, mirror).topics.is_empty();
            return match values.get(NAME).and_then(Option::as_deref) {
                Some(mirror) if is_service && is_new && is_started(mirror) => {
                    self.check_exclusions(mirror, values)
                }
                Some(_) => {
                    Err(violation(format!("Only a running mirror sets {NAME}: see `ottla mirror start`.")))
                }
                None if is_service => Err(violation(format!("The topic {name} is no mirror topic."))),
                None => Ok(()),
            };
        };

        if values.contains_key(NAME) || values.contains_key(SOURCE) {
            return Err(violation(format!(
                "{NAME} and {SOURCE} cannot be changed. To make the topic writable, run `ottla mirror promote \
                 {mirror} --topic {name}`."
            )));
        }

        if state == MirrorState::Stopping && values.contains_key(STATE) {
            return Err(violation(format!("The promotion of {name} has begun, and cannot be taken back.")));
        }

        if !is_service && let Some(key) = FOLLOWED_KEYS.into_iter().find(|key| values.contains_key(*key)) {
            return Err(violation(format!(
                "{key} of a mirror topic follows its source. To override it, run `ottla mirror start {mirror} \
                 --config {key}=VALUE`."
            )));
        }

        if TOPIC_KEYS.iter().any(|key| values.contains_key(*key)) && !context.access.may_control_mirrors() {
            let reason =
                "To change the state of a mirror topic, the user must be allowed to alter the cluster.";
            return Err(ApiError::new(ErrorCode::CLUSTER_AUTHORIZATION_FAILED, reason));
        }
        Ok(())
    }

    /// Checks the epoch that a synchronizer claims in the changed `values` of `group`, if it claims one.
    pub(super) fn check_epoch_claim(
        &self,
        group: &str,
        values: &NewValues,
        context: &RequestContext<'_>,
    ) -> Result<(), ApiError> {
        let Some(Some(claimed)) = values.get(EPOCH) else { return Ok(()) };
        let Some(mirror) = group.strip_prefix(MIRROR_ID_PREFIX) else { return Ok(()) };
        if !context.access.is_mirror_service() {
            return Ok(());
        }

        let configs = &self.latest.configs;
        if !configs.mirrors().contains(mirror) {
            return Err(violation(format!("The mirror {mirror} has ended.")));
        }
        // `None` is below every epoch, so a claim that is no number always fails.
        if claimed.parse::<i64>().ok() <= synchronizer_epoch(configs, mirror) {
            return Err(violation(format!("The mirror {mirror} has already reached the epoch {claimed}.")));
        }
        Ok(())
    }

    /// Checks that a new copy was selected under the current exclusions of `mirror`.
    fn check_exclusions(&self, mirror: &str, values: &NewValues) -> Result<(), ApiError> {
        let current = MirrorSettings::of(&self.latest.configs, mirror).exclusions_digest();
        if values.get(EXCLUSIONS).and_then(Option::as_deref) == current.as_deref() {
            return Ok(());
        }
        Err(violation(format!(
            "The exclusions of the mirror {mirror} have changed since it selected the topic."
        )))
    }

    /// Returns the changes that end a promotion, if `values` ask for that. Errors: the topic is not being
    /// promoted, or the sender is no node.
    pub(super) fn end_promotion(
        &self,
        resource: &ConfigResource,
        existing: &ConfigMap,
        values: &NewValues,
        context: &RequestContext<'_>,
    ) -> Result<Option<NewValues>, ApiError> {
        // The value of `STOPPED` is the id of the topic whose promotion ends.
        let Some(id) = values.get(STOPPED) else { return Ok(None) };
        let topic = self.latest.topics.by_name(&resource.name);
        if !context.access.is_mirror_service()
            || MirrorState::of(existing) != Some(MirrorState::Stopping)
            || topic.map(|topic| topic.id.to_string()) != *id
        {
            return Err(violation(format!("Only the nodes set {STOPPED}, at the end of a promotion.")));
        }

        let keys = TOPIC_KEYS.into_iter().filter(|key| existing.contains_key(*key));
        let mut changes: NewValues = keys.map(|key| (key.to_owned(), None)).collect_map();

        // A protected topic needs its own retention and cleanup policy. Both are among the `FOLLOWED_KEYS`.
        if existing.get(PROTECTED).is_some_and(|value| is_true(value)) {
            changes.insert(DELETE_PROTECTION.to_owned(), Some(true.to_string()));
        }

        // The links of the mirror still apply to the topic. Without any, it keeps no key that Kafka lacks.
        if let Some(mirror) = existing.get(NAME)
            && self.latest.configs.has_links_of(mirror)
        {
            changes.insert(LINK_SCOPE.to_owned(), Some(mirror.to_string()));
        }
        Ok(Some(changes))
    }

    /// Checks that partitions may be added to the topic `name`. A promotion waits only for those that exist
    /// when it begins.
    pub(super) fn check_mirror_growth(
        &self,
        name: &str,
        context: &RequestContext<'_>,
    ) -> Result<(), ApiError> {
        let state = MirrorState::of(&self.latest.configs.get_or_empty(&ConfigResource::topic(name)));
        match (state, context.access.is_mirror_service()) {
            (None, false) | (Some(MirrorState::Mirroring | MirrorState::Paused), true) => Ok(()),
            (None, true) => Err(violation(format!("The topic {name} is no mirror topic."))),
            (Some(_), _) => {
                Err(violation(format!("The mirror topic {name} has the partitions of its source.")))
            }
        }
    }
}
