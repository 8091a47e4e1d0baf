//! Subscriptions by regular expression. They are resolved on another thread, and refreshed when topics are
//! created.
//! Source: Kafka `maybeUpdateRegularExpressions`, `handleRegularExpressionsResult`, `TopicRegexResolver`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ottla_metadata::api_error::ApiError;
use ottla_metadata::image::MetadataImage;
use ottla_metadata::pattern::{JOB_STEPS_MAX, Pattern};
use ottla_protocol::collect::CollectTree;

use super::super::coordinator::{GroupCoordinator, Shared};
use super::super::interface::{Effect, RequestContext, Requester};
use super::super::topics::TopicsView;
use super::change::OwnChange;
use super::change::ResolvedRegex;
use super::{Change, ConsumerGroup, Decision};
use crate::journal::DECISION_SIZE_MAX;
use crate::memory::{Growth, strings_size};
use crate::messages::ErrorCode;

/// Minimum interval between two resolutions of a group's expressions, in milliseconds.
const REFRESH_INTERVAL_MS_MIN: i64 = 10_000;
/// The version of a resolution that has exceeded a limit of its job, and so has no topics. It is stored, so
/// that a new coordinator rejects the subscription too. It is below every metadata offset, so Kafka resolves
/// the expression again.
const FAILED_VERSION: i64 = i64::MIN;

/// A job for another thread that resolves a group's regular expressions to topics.
#[derive(Clone, Debug, PartialEq)]
pub struct RegexJob {
    group: Arc<str>,
    regexes: Vec<Arc<str>>,
    image: Arc<MetadataImage>,
    started_ms: i64,
    requester: Option<Requester>,
}

/// The result of a [`RegexJob`].
#[derive(Clone, Debug, PartialEq)]
pub struct ResolvedRegexes {
    group: Arc<str>,
    resolved: BTreeMap<Arc<str>, Arc<ResolvedRegex>>,
    is_incomplete: bool,
}

impl ResolvedRegexes {
    /// Returns the group's id if an expression exceeded a limit of the job, and therefore matches no topic.
    #[must_use]
    pub fn incomplete_group(&self) -> Option<&str> {
        self.is_incomplete.then_some(&self.group)
    }
}

impl RegexJob {
    /// Returns the user whose request has started the job, if ACLs restrict it.
    #[must_use]
    pub fn user(&self) -> Option<&str> {
        self.requester.as_ref().map(|requester| &*requester.user)
    }

    /// Returns the client whose request has started the job, or `None` if it may describe every topic.
    #[must_use]
    pub fn requester(&self) -> Option<&Requester> {
        self.requester.as_ref()
    }

    /// Runs the job in O(topics × expressions). `is_visible` returns `true` if the requester may describe a
    /// topic.
    ///
    /// The expressions share the limits on steps and on the size of the result evenly, so an expensive one
    /// cannot starve the others.
    #[must_use]
    pub fn run(self, is_visible: impl Fn(&str) -> bool) -> ResolvedRegexes {
        let version = self.image.provenance.last_contained_offset.0;
        let mut is_incomplete = false;
        let resolved = self.regexes.iter().map(|regex| {
            let topics = self.matching_topics(regex, &is_visible);
            is_incomplete |= topics.is_none();
            let version = if topics.is_some() { version } else { FAILED_VERSION };
            let topics = topics.unwrap_or_default();
            (Arc::clone(regex), Arc::new(ResolvedRegex { topics, version, timestamp_ms: self.started_ms }))
        });
        let resolved = resolved.collect_map();
        ResolvedRegexes { group: self.group, resolved, is_incomplete }
    }

    /// Returns the visible topics that `regex` matches, or `None` if it is invalid or exceeds its share of a
    /// limit.
    fn matching_topics(&self, regex: &str, is_visible: impl Fn(&str) -> bool) -> Option<BTreeSet<String>> {
        // Only an expression that another implementation has accepted can be invalid here.
        let pattern = Pattern::new(regex).ok()?;
        let mut matcher = pattern.matcher(JOB_STEPS_MAX / self.regexes.len());

        let mut topics = BTreeSet::new();
        for name in self.image.topics.iter().map(|topic| &*topic.name) {
            if matcher.matches(name).ok()? && is_visible(name) {
                topics.insert(name.to_owned());
            }
        }

        (strings_size(&topics) <= DECISION_SIZE_MAX / self.regexes.len()).then_some(topics)
    }
}

/// The effect of a heartbeat on the member's regular expression.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RegexUpdate {
    Unchanged,
    /// The expression has changed and is not resolved yet.
    Updated,
    /// The expression has changed and needs no resolution.
    Resolved,
}

/// The time (in milliseconds since 1970) and metadata offset of the last resolution of a group's expressions.
#[derive(Clone, Copy)]
pub(super) struct LastRefresh {
    at_ms: i64,
    version: i64,
}

impl ConsumerGroup {
    /// Returns the time and metadata offset of the last resolution.
    pub(super) fn last_refresh(&self) -> LastRefresh {
        let last = self.regexes.values().next();
        last.map_or(LastRefresh { at_ms: i64::MIN, version: 0 }, |resolved| LastRefresh {
            at_ms: resolved.timestamp_ms,
            version: resolved.version,
        })
    }

    /// Checks that the last resolution of `regex`, if there is one, has found all of its topics.
    pub(super) fn check_resolution(&self, regex: &str) -> Result<(), ApiError> {
        if self.regexes.get(regex).is_none_or(|resolved| resolved.version != FAILED_VERSION) {
            return Ok(());
        }
        Err(ApiError::new(
            ErrorCode::INVALID_REGULAR_EXPRESSION,
            "SubscribedTopicRegex is too expensive to match against the topics of this cluster. Simplify it, \
             use fewer different expressions in the group, or subscribe by name.",
        ))
    }
}

impl Decision<'_> {
    /// Handles the change of a member's expression from `before` to `after`, once its metadata is written.
    /// Starts a [`RegexJob`] if the group's expressions need a refresh.
    pub(super) fn update_regex(
        &mut self,
        shared: &mut Shared,
        topics: &TopicsView,
        context: &RequestContext,
        last: LastRefresh,
        before: Option<&str>,
        after: Option<&str>,
    ) -> Result<RegexUpdate, ApiError> {
        let mut update = RegexUpdate::Unchanged;
        let mut is_due = false;
        if before != after {
            update = RegexUpdate::Updated;
            if let Some(before) = before
                && !self.group.subscribed_regexes.contains_key(before)
            {
                self.apply(Change::Own(OwnChange::Regex(before.into(), None)));
            }

            // The counts already include this member. The first subscriber of an expression has it validated
            // and resolved. A later one waits for that resolution, unless it already exists.
            match after {
                Some(after) if self.group.subscribed_regexes.get(after) == Some(&1) => {
                    Pattern::new(after).map_err(|error| invalid(after, error))?;
                    is_due = true;
                }
                Some(after) if !self.group.regexes.contains_key(after) => {}
                Some(_) | None => update = RegexUpdate::Resolved,
            }
        }

        // A group has one job at a time, and a minimum interval between them. A later heartbeat starts a job
        // that is skipped here.
        let now_ms = shared.now.wall.0;
        let group = &mut *self.group;
        if group.subscribed_regexes.is_empty()
            || group.is_resolving
            || now_ms <= last.at_ms.saturating_add(REFRESH_INTERVAL_MS_MIN)
        {
            return Ok(update);
        }

        // A refresh is also due if an expression is unresolved, topics were created, or the last one is old.
        is_due |= group.subscribed_regexes.len() != group.regexes.len()
            || last.version < topics.new_topics_at()
            || now_ms > last.at_ms.saturating_add(shared.config.consumer_groups.regex_refresh_interval_ms);

        if is_due {
            group.is_resolving = true;
            shared.push_effect(Effect::ResolveRegexes(RegexJob {
                group: Arc::clone(&group.id),
                regexes: group.subscribed_regexes.keys().map(|regex| regex.as_str().into()).collect(),
                image: Arc::clone(topics.image()),
                started_ms: now_ms,
                requester: context.requester.clone(),
            }));
        }
        Ok(update)
    }
}

fn invalid(regex: &str, error: &str) -> ApiError {
    ApiError::new(
        ErrorCode::INVALID_REGULAR_EXPRESSION,
        format!("SubscribedTopicRegex `{regex}` is not a valid regular expression: {error}."),
    )
}

impl GroupCoordinator {
    /// Writes the result of a [`RegexJob`].
    pub(in super::super) fn regexes_resolved(&mut self, found: ResolvedRegexes) {
        let Some(group) = self.groups.get_mut::<ConsumerGroup>(&found.group) else { return };
        group.is_resolving = false;

        // Each record may list thousands of topics, so each is a separate decision, which only has to fit a
        // batch by itself. The new group epoch is written with the last one. If that decision is lost, a
        // later heartbeat finds that the metadata hash has changed, and bumps the epoch.
        let mut resolved = found.resolved;
        resolved.retain(|regex, _| group.subscribed_regexes.contains_key(&**regex));

        let mut is_changed = false;
        loop {
            // Look the group up again in each pass, because `write_update` borrows the whole coordinator.
            let Some(group) = self.groups.get_mut::<ConsumerGroup>(&found.group) else { return };
            let mut decision = Decision::new(group);
            if let Some((regex, resolved)) = resolved.pop_first() {
                // The first resolution counts as a change even without topics: its members have not bumped
                // the epoch, and their target may have partitions of an earlier subscription (KAFKA-21409).
                let before = decision.group.regexes.get(&regex);
                let differs = before.is_none_or(|before| before.topics != resolved.topics);
                let change = Change::Own(OwnChange::Regex(regex, Some(resolved)));
                is_changed |=
                    decision.try_apply([change], &self.shared.memory, Growth::Existing).is_ok() && differs;
            }

            if resolved.is_empty() {
                decision.update_group_epoch(is_changed, &mut self.topics);
            }

            let update = decision.into_update(None);
            self.write_update(update);
            if resolved.is_empty() {
                break;
            }
        }
    }
}
