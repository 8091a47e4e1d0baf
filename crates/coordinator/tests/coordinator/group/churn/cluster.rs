//! The coordinator with its surroundings: a log that commits late, jobs that take time, and failovers.

use std::sync::Arc;

use ottla_coordinator::group::{
    Effect, GroupConfigs, GroupCoordinator, GroupRequest, GroupResponse, Input, RequestContext, RequestToken,
};
use ottla_metadata::image::MetadataImage;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::types::Offset;

use super::super::show_share::partitions_of_job;
use super::compaction::{Log, compact};
use super::dice::Dice;
use super::member::{GROUP, Request};
use super::plan::Kind;
use super::trace::Trace;
use crate::host::{Host, LogMode, Output};

pub struct Cluster<'a> {
    /// Its log keeps every record. Only a load sees a compacted copy.
    host: Host<GroupCoordinator>,
    config: GroupConfigs,
    kind: Kind,
    dice: Dice,
    trace: &'a Trace,
    /// Share of the appends and of the share coordinator's jobs that fail.
    pub failure_percent: usize,
    committed_end: Offset,
    commit_at_ms: Option<i64>,
    loaded_at_ms: Option<i64>,
    /// The results of running jobs, each with the time at which it arrives.
    jobs: Vec<(i64, Input)>,
    request_count: u64,
    /// Responses that the members have yet to receive.
    pub responses: Vec<(RequestToken, GroupResponse)>,
}

impl<'a> Cluster<'a> {
    pub fn new(
        config: GroupConfigs,
        kind: Kind,
        image: Arc<MetadataImage>,
        seed: u64,
        trace: &'a Trace,
    ) -> Self {
        Self {
            host: Host::started(GroupCoordinator::new(config.clone(), seed), image),
            config,
            kind,
            dice: Dice::new(seed),
            trace,
            failure_percent: 0,
            committed_end: Offset::ZERO,
            commit_at_ms: None,
            loaded_at_ms: None,
            jobs: Vec::new(),
            request_count: 0,
            responses: Vec::new(),
        }
    }

    pub fn now_ms(&self) -> i64 {
        self.host.now_ms
    }

    pub fn is_loading(&self) -> bool {
        self.loaded_at_ms.is_some()
    }

    pub fn send(&mut self, client_id: &str, (api_version, request): Request) -> RequestToken {
        self.request_count += 1;
        let token = RequestToken(self.request_count);
        let context = RequestContext {
            client_id: client_id.to_owned(),
            client_host: String::new(),
            api_version,
            requester: None,
            may_add_topics: true,
        };
        self.handle(Input::Request { token, context, request });
        token
    }

    pub fn handle(&mut self, input: Input) {
        self.host.handle(input);
        self.perform_effects();
    }

    /// Advances the clock to the cluster's next event and handles it, or advances it to `end_ms` and returns
    /// `false`.
    pub fn advance_toward(&mut self, end_ms: i64, image: &Arc<MetadataImage>) -> bool {
        let times =
            self.jobs.iter().map(|(at_ms, _)| *at_ms).chain(self.commit_at_ms).chain(self.loaded_at_ms);
        let next_ms = times.fold(end_ms, i64::min);
        let has_timer_fired = self.host.advance_toward(next_ms);
        let now_ms = Some(self.now_ms());

        if has_timer_fired {
            self.perform_effects();
        } else if self.commit_at_ms == now_ms {
            self.commit_at_ms = None;
            self.committed_end = self.host.log_end;
            self.host.commit();
            self.perform_effects();
        } else if self.loaded_at_ms == now_ms {
            self.finish_load(Arc::clone(image));
        } else if let Some(job) = self.jobs.iter().position(|(at_ms, _)| Some(*at_ms) == now_ms) {
            let (_, result) = self.jobs.remove(job);
            self.handle(result);
        } else {
            return false;
        }
        true
    }

    fn perform_effects(&mut self) {
        loop {
            let is_rejected = self.dice.chance(self.failure_percent);
            self.host.log_mode =
                if is_rejected { LogMode::Fail(ErrorCode::NOT_ENOUGH_REPLICAS) } else { LogMode::Slow };
            let Some(output) = self.host.poll() else { return };

            let now_ms = self.now_ms();
            match output {
                Output::Append(_) if is_rejected => {
                    self.trace.add(now_ms, format_args!("the log rejects a batch"))
                }
                Output::Append(_) => {
                    self.commit_at_ms.get_or_insert(now_ms + self.dice.pick(&[1, 1, 20, 400]));
                }
                Output::Other(Effect::Respond { token, response }) => self.responses.push((token, response)),
                Output::Other(Effect::ResolveRegexes(job)) => {
                    let result = Input::RegexesResolved(job.run(|_| true));
                    self.jobs.push((now_ms + self.dice.within(1..1_500), result));
                }
                Output::Other(Effect::ShareState(job)) => {
                    let error =
                        if is_rejected { ErrorCode::COORDINATOR_NOT_AVAILABLE } else { ErrorCode::NONE };
                    let outcomes = partitions_of_job(&job).map(|partition| (partition, error)).collect();
                    let result = Input::ShareStateDone { job: job.token, outcomes };
                    self.jobs.push((now_ms + self.dice.within(1..1_500), result));
                }
                Output::Other(Effect::Append { .. }) => unreachable!("the host performs appends"),
            }
        }
    }

    /// Moves the group to a new coordinator, which has only some of the uncommitted batches.
    pub fn fail_over(&mut self) {
        self.host.coordinator.unload();
        self.perform_effects();
        self.jobs.clear();
        self.commit_at_ms = None;

        let log = &mut self.host.log;
        let committed_count = log.partition_point(|(base_offset, _)| *base_offset < self.committed_end);
        let kept_count = committed_count + self.dice.below(log.len() - committed_count + 1);
        let lost = log.split_off(kept_count);
        if let Some((base_offset, _)) = lost.first() {
            self.host.log_end = *base_offset;
        }
        self.committed_end = self.host.log_end;

        self.trace
            .add(self.now_ms(), format_args!("the coordinator fails over, and loses {} batches", lost.len()));
        self.host.coordinator = GroupCoordinator::new(self.config.clone(), self.dice.seed());
        self.loaded_at_ms = Some(self.now_ms() + self.dice.pick(&[1, 100, 1_000]));
    }

    fn finish_load(&mut self, image: Arc<MetadataImage>) {
        self.trace.add(self.now_ms(), format_args!("the coordinator is loaded"));
        self.loaded_at_ms = None;

        let compacted = compact(&self.host.log, &mut self.dice);
        let whole = std::mem::replace(&mut self.host.log, compacted);
        self.host.load(image);
        self.host.log = whole;
        self.perform_effects();
    }

    /// Describes the group. Returns `None` while the response would have to wait for the log.
    pub fn describe(&mut self) -> Option<GroupResponse> {
        if self.is_loading() || self.commit_at_ms.is_some() {
            return None;
        }
        Some(describe(&mut self.host, self.kind))
    }

    /// Describes the group as new coordinators load it: from the whole log, and from a compacted one.
    pub fn describe_replayed(&mut self, image: &Arc<MetadataImage>) -> [GroupResponse; 2] {
        let compacted = compact(&self.host.log, &mut self.dice);
        [self.host.log.clone(), compacted].map(|log: Log| {
            let mut host = Host::new(GroupCoordinator::new(self.config.clone(), 0));
            host.now_ms = self.host.now_ms;
            host.log = log;
            host.log_end = self.host.log_end;
            host.load(Arc::clone(image));
            describe(&mut host, self.kind)
        })
    }
}

fn describe(host: &mut Host<GroupCoordinator>, kind: Kind) -> GroupResponse {
    let groups = || vec![GROUP.to_owned()];
    match kind {
        Kind::Share => host.call(1, GroupRequest::ShareGroupDescribe { groups: groups() }),
        Kind::Streams => {
            host.call(1, GroupRequest::StreamsGroupDescribe { groups: groups(), include_description: false })
        }
        Kind::Consumer => match host.call(1, GroupRequest::ConsumerGroupDescribe { groups: groups() }) {
            GroupResponse::ConsumerGroupDescribe(described) if described[0].error_code != 0 => {
                host.call(6, GroupRequest::DescribeGroups { groups: groups() })
            }
            described => described,
        },
    }
}
