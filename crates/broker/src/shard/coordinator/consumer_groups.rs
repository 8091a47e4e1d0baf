//! Support for consumer and share groups: their configs, metadata updates, regex jobs and share state jobs.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use ottla_coordinator::group::{
    ConsumerGroupConfig, GroupTime, Input, MigrationPolicy, RegexJob, ResolvedRegexes, ShareGroupConfig,
    ShareJobToken,
};
use ottla_metadata::config::{Bounded, BrokerConfig};
use ottla_metadata::delta::MetadataChanges;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::time::Now;
use ottla_protocol::types::{PartitionId, TopicId};

use super::{CoordinatorRuntime, streams_groups};
use crate::shard::context::ShardContext;
use crate::shard::job::Job;
use crate::shard::rpc::ShardEffect;

/// The config of consumer groups.
pub(super) fn config(config: &BrokerConfig) -> ConsumerGroupConfig {
    let consumer_groups = &config.consumer_groups;
    ConsumerGroupConfig {
        session_timeout: GroupTime {
            default_ms: consumer_groups.session_timeout_ms,
            min_ms: consumer_groups.session_timeout_ms_min,
            max_ms: consumer_groups.session_timeout_ms_max,
        },
        heartbeat_interval: GroupTime {
            default_ms: consumer_groups.heartbeat_interval_ms,
            min_ms: consumer_groups.heartbeat_interval_ms_min,
            max_ms: consumer_groups.heartbeat_interval_ms_max,
        },
        assignment_interval: GroupTime {
            default_ms: consumer_groups.assignment_interval_ms,
            min_ms: consumer_groups.assignment_interval_ms_min,
            max_ms: consumer_groups.assignment_interval_ms_max,
        },
        size_max: usize::try_from(consumer_groups.size_max).unwrap_or(usize::MAX),
        assignors: consumer_groups.assignors.clone(),
        migration_policy: MigrationPolicy::from_name(&consumer_groups.migration_policy).unwrap_or_default(),
        regex_refresh_interval_ms: i64::from(consumer_groups.regex_refresh_interval_ms),
    }
}

/// The config of share groups.
pub(super) fn share_config(config: &BrokerConfig) -> ShareGroupConfig {
    let groups = &config.share_groups;
    let time = |time: Bounded| GroupTime { default_ms: time.default, min_ms: time.min, max_ms: time.max };
    ShareGroupConfig {
        session_timeout: time(groups.session_timeout_ms),
        heartbeat_interval: time(groups.heartbeat_interval_ms),
        assignment_interval: time(groups.assignment_interval_ms),
        size_max: usize::try_from(groups.size_max).unwrap_or(usize::MAX),
        initialize_retry_interval_ms: groups.initialize_retry_interval_ms.into(),
    }
}

impl CoordinatorRuntime {
    /// Passes a new metadata image to the group coordinators: groups may need a new assignment.
    pub(super) fn update_group_metadata(&mut self, cx: &ShardContext, changes: &MetadataChanges, now: Now) {
        let concerns_groups =
            !changes.topics.is_empty() || !changes.deleted_topics.is_empty() || !changes.configs.is_empty();
        if !concerns_groups || self.groups.is_empty() {
            return;
        }
        // Some group configs are dynamic.
        let configs = changes.has_broker_configs().then(|| {
            let streams = Box::new(streams_groups::config(&cx.config));
            (Box::new(config(&cx.config)), streams, Box::new(share_config(&cx.config)))
        });
        let changes = Arc::new(changes.clone());
        for coordinator in self.groups.coordinators() {
            if let Some((consumer, streams, share)) = &configs {
                coordinator.handle(Input::ConsumerGroupConfig(consumer.clone()), now);
                coordinator.handle(Input::StreamsGroupConfig(streams.clone()), now);
                coordinator.handle(Input::ShareGroupConfig(share.clone()), now);
            }
            let (image, changes) = (Arc::clone(&cx.image), Some(Arc::clone(&changes)));
            coordinator.handle(Input::Metadata { image, changes }, now);
        }
    }

    /// Runs one regex job at a time, so that expensive expressions cannot occupy all job threads.
    pub(super) fn resolve_regexes(
        &mut self,
        cx: &mut ShardContext,
        partition: PartitionId,
        regexes: RegexJob,
    ) {
        match &mut self.regex_jobs {
            Some(waiting) => waiting.push_back((partition, regexes)),
            None => {
                self.regex_jobs = Some(VecDeque::new());
                Self::run_regex_job(cx, partition, regexes);
            }
        }
    }

    fn run_regex_job(cx: &mut ShardContext, partition: PartitionId, regexes: RegexJob) {
        cx.rpc.push(ShardEffect::Run(Job::ResolveRegexes { partition, regexes: Box::new(regexes) }));
    }

    /// Passes the result of a share state job to the group coordinator that started it.
    pub(crate) fn on_share_job_done(
        &mut self,
        partition: PartitionId,
        job: ShareJobToken,
        outcomes: BTreeMap<(TopicId, i32), ErrorCode>,
        now: Now,
    ) {
        if let Some(coordinator) = self.groups.coordinator_of(partition) {
            coordinator.handle(Input::ShareStateDone { job, outcomes }, now);
        }
    }

    /// Handles the result of a regex job, and starts the next one.
    pub(crate) fn on_regexes_resolved(
        &mut self,
        cx: &mut ShardContext,
        partition: PartitionId,
        resolved: ResolvedRegexes,
        now: Now,
    ) {
        match self.regex_jobs.as_mut().and_then(VecDeque::pop_front) {
            Some((partition, regexes)) => Self::run_regex_job(cx, partition, regexes),
            None => self.regex_jobs = None,
        }
        if let Some(group) = resolved.incomplete_group() {
            tracing::warn!(group, "subscription regex is too expensive to match; it selects no topics");
        }
        if let Some(coordinator) = self.groups.coordinator_of(partition) {
            coordinator.handle(Input::RegexesResolved(resolved), now);
        }
    }
}
