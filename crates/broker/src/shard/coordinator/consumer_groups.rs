//! Support for consumer and share groups: metadata updates, regex jobs and share state jobs.

use std::collections::BTreeMap;
use std::sync::Arc;

use ottla_coordinator::group::{Input, RegexJob, ResolvedRegexes, ShareJobToken};
use ottla_metadata::delta::MetadataChanges;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::time::Now;
use ottla_protocol::types::{PartitionId, TopicId};

use super::CoordinatorRuntime;
use crate::budget::fair_queue::FairQueue;
use crate::shard::context::ShardContext;
use crate::shard::job::Job;
use crate::shard::job::regexes::RegexResolution;
use crate::shard::rpc::ShardEffect;

impl CoordinatorRuntime {
    /// Passes a new metadata image to the group coordinators: groups may need a new assignment.
    pub(super) fn update_group_metadata(&mut self, cx: &ShardContext, changes: &MetadataChanges, now: Now) {
        let concerns_groups = !changes.topics.is_empty()
            || !changes.deleted_topics.is_empty()
            || !changes.left_trash.is_empty()
            || !changes.configs.is_empty();
        if !concerns_groups || self.groups.is_empty() {
            return;
        }

        // Some group configs are dynamic.
        let changed_config = changes.has_broker_configs().then_some(&cx.config);
        let changes = Arc::new(changes.clone());
        for coordinator in self.groups.coordinators() {
            if let Some(config) = changed_config {
                coordinator.handle(Input::ConsumerGroupConfig(Box::new(config.consumer_groups.clone())), now);
                coordinator.handle(Input::StreamsGroupConfig(Box::new(config.streams_groups)), now);
                coordinator.handle(Input::ShareGroupConfig(Box::new(config.share_groups)), now);
            }

            let image = Arc::clone(&cx.image);
            let changes = Some(Arc::clone(&changes));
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
            Some(waiting) => waiting.push(regexes.user().map(str::to_owned), (partition, regexes)),
            None => {
                self.regex_jobs = Some(FairQueue::default());
                Self::run_regex_job(cx, partition, regexes);
            }
        }
    }

    fn run_regex_job(cx: &mut ShardContext, partition: PartitionId, regexes: RegexJob) {
        let regexes = Box::new(RegexResolution { job: regexes, authorizer: cx.authorizer.clone() });
        cx.rpc.push(ShardEffect::Run(Job::ResolveRegexes { partition, regexes }));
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
        match self.regex_jobs.as_mut().and_then(FairQueue::pop) {
            Some((partition, regexes)) => Self::run_regex_job(cx, partition, regexes),
            None => self.regex_jobs = None,
        }

        if let Some(group) = resolved.incomplete_group() {
            tracing::warn!(group, "subscription regex is too expensive to match; its members get an error");
        }

        if let Some(coordinator) = self.groups.coordinator_of(partition) {
            coordinator.handle(Input::RegexesResolved(resolved), now);
        }
    }
}
