//! The audits of a fetcher's partitions. One runs at a time, which bounds their memory.

use std::collections::BTreeSet;
use std::time::Duration;

use ottla_protocol::time::Now;
use ottla_protocol::types::PartitionId;

use super::call::{Call, StreamId};
use super::{Fetcher, Kind, Member};
use crate::audit::Audit;
use crate::partition::AuditNeed;

#[derive(Debug, Default)]
pub(super) struct Audits {
    /// The partitions that may need one, the most urgent first.
    pub waiting: BTreeSet<(AuditNeed, PartitionId)>,
    /// The stream of the running audit.
    pub stream: Option<StreamId>,
    /// The running audit between two steps, with the pass of its partition.
    idle: Option<(Box<Audit>, u64)>,
}

impl Fetcher {
    /// Starts the next step of the running audit, or the first step of another.
    pub(super) fn maybe_audit(&mut self, now: Now) {
        let has_work = self.audits.stream.is_some() || !self.audits.waiting.is_empty();
        if !has_work || self.throttled_until > now.mono || self.is_in_flight(&Kind::Audit) {
            return;
        }

        // An audit is dropped if its partition has begun another pass.
        let running = self.audits.idle.take().filter(|(audit, pass)| {
            self.partitions.get(&audit.assignment().id).is_some_and(|partition| partition.pass() == *pass)
        });
        let next = running.or_else(|| self.begin_audit(now));
        self.audits.stream = next.as_ref().map(|(audit, _)| audit.stream().clone());
        if let Some((audit, pass)) = next {
            let members = vec![Member { id: audit.assignment().id, generation: pass }];
            self.send(Kind::Audit, members, Call::Audit(audit), now);
        }
    }

    fn begin_audit(&mut self, now: Now) -> Option<(Box<Audit>, u64)> {
        while let Some((need, id)) = self.audits.waiting.pop_first() {
            let Some(partition) = self.partitions.get_mut(&id) else { continue };
            if partition.audit_need(now.mono) != Some(need) {
                continue;
            }

            if let Some(audit) = partition.begin_audit() {
                return Some((Box::new(audit), partition.pass()));
            }

            // The partition had nothing to compare, and may continue, so it needs a visit.
            self.timers.insert((now.mono, id));
        }
        None
    }

    pub(super) fn on_audit_step(&mut self, pass: u64, mut audit: Box<Audit>, elapsed: Duration, now: Now) {
        self.count_fetched(audit.fetched_size, elapsed, now);

        let members = vec![Member { id: audit.assignment().id, generation: pass }];
        match audit.verdict.take() {
            Some(verdict) => self.each_pass(members, |partition| {
                partition.on_audited(verdict.clone(), audit.digest, audit.aborts())
            }),
            None => self.audits.idle = Some((audit, pass)),
        }
    }
}
