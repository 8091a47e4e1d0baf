//! The right to change the store: the cluster must own the prefix, and the broker must not run on a copy.
//!
//! Shard 0 claims the prefix and renews the broker's token ([`ottla_storage::remote::writers`]). The other
//! shards only check the result. Without the right, a broker still reads the store.

use std::sync::Arc;
use std::time::Duration;

use ottla_metadata::topic_name::REMOTE_LOG_METADATA;
use ottla_protocol::collect::CollectTree;
use ottla_protocol::time::{Monotonic, Now};
use ottla_storage::remote::backup::Owner;
use ottla_storage::remote::writers::{NEVER_WRITTEN, Renewal, Writer};
use ottla_storage::remote::{RemoteError, RemoteErrorKind};

use super::{RemoteLogManager, SETUP_INTERVAL, start_job};
use crate::log_throttle::LogThrottle;
use crate::service_hold::HoldReason;
use crate::shard::context::{Action, ShardContext};
use crate::shard::job::remote::{ClaimStep, RemoteWork};

/// Maximum time between two renewals of a broker's token.
const RENEWAL_INTERVAL_MAX: Duration = Duration::from_secs(30);
/// Number of renewal intervals in which a broker deletes nothing at first. If it is a clone with the newest
/// token, the original notices that meanwhile.
const DELETION_DELAY_INTERVALS: u32 = 2;
/// Time that other brokers have to confirm a new one, before the diagnosis reports it.
const CONFIRMATION_TIME: Duration = Duration::from_secs(15);

pub(super) struct Claim {
    /// This cluster as an owner; `None` until the metadata topic exists.
    owner: Option<Owner>,
    state: State,
    is_in_flight: bool,
    next_run: Monotonic,
    /// The reason for which the last attempt has failed.
    failure: Option<Arc<str>>,
    /// The reason that only an operator can remove, until an attempt succeeds.
    conflict: Option<Arc<str>>,
    conflict_log: LogThrottle,
}

#[derive(Clone, Copy)]
enum State {
    /// The broker has lacked the right to write since this time.
    Missing { since: Monotonic },
    /// The broker may write, and from this time on it may also delete.
    Held { deletes_from: Monotonic },
    /// Another process has written with this broker's id. If the controller still extends this process's
    /// session beyond `session_expires_at`, the other one runs in a copy of the cluster. Otherwise it is this
    /// process's successor.
    Overtaken { session_expires_at: Monotonic },
}

impl Claim {
    pub fn new(next_run: Monotonic) -> Self {
        Self {
            owner: None,
            state: State::Missing { since: next_run },
            is_in_flight: false,
            next_run,
            failure: None,
            conflict: None,
            conflict_log: LogThrottle::default(),
        }
    }

    pub fn deadline(&self) -> Monotonic {
        if self.is_in_flight { Monotonic::NEVER } else { self.next_run }
    }

    pub fn is_of(&self, owner: &Owner) -> bool {
        self.owner.as_ref() == Some(owner)
    }

    pub fn failure(&self) -> Option<Arc<str>> {
        self.failure.clone()
    }

    pub fn conflict(&self) -> Option<Arc<str>> {
        self.conflict.clone()
    }

    /// Brings the next renewal forward. It confirms the brokers that have registered since the last one, and
    /// writes a new probe.
    pub fn on_brokers_changed(&mut self, cx: &ShardContext, now: Now) {
        if cx.id.0 == 0 {
            self.next_run = self.next_run.min(now.mono + SETUP_INTERVAL);
        }
    }

    fn give_up(&mut self, failure: &dyn std::fmt::Display, now: Now) {
        if !matches!(self.state, State::Missing { .. }) {
            self.state = State::Missing { since: now.mono };
        }
        self.failure = Some(failure.to_string().into());
        self.next_run = now.mono + SETUP_INTERVAL;
    }
}

impl RemoteLogManager {
    /// Begins a new claim if the image gives the cluster another identity as an owner.
    pub(super) fn update_owner(&mut self, cx: &ShardContext, now: Now) {
        let owner = cx.image.topics.by_name(REMOTE_LOG_METADATA).map(|topic| Owner {
            cluster_id: cx.identity.cluster_id.clone(),
            metadata_topic_id: topic.id.to_string(),
            claim_id: cx.config.remote_storage.claim_id.clone(),
            is_contested: false,
        });
        if self.claim.owner != owner {
            let previous = std::mem::replace(&mut self.claim, Claim { owner, ..Claim::new(now.mono) });
            self.claim.is_in_flight = previous.is_in_flight;

            if previous.owner.is_some() {
                // `ottla remote claim` changes the store a moment after the metadata, so the first conflict
                // is expected. Using up the rate limit keeps it out of the log.
                self.claim.conflict_log.allow(now.mono);
            }

            self.backups.forget_written(now);
        }
    }

    /// Creates the metadata topic, and takes the next step of the claim.
    pub(super) fn run_claim(&mut self, cx: &mut ShardContext, now: Now) {
        let claim = &mut self.claim;
        if claim.deadline() > now.mono {
            return;
        }
        claim.next_run = now.mono + SETUP_INTERVAL;

        // The owner includes the id of the metadata topic, so that topic must exist first.
        let image = Arc::clone(&cx.image);
        let Some(own) = image.cluster.broker(cx.identity.node_id) else { return };
        let (Some(owner), Some(storage)) = (claim.owner.clone(), cx.remote_storage.clone()) else {
            if cx.id.0 == 0 && own.is_active() {
                cx.create_missing_topic(REMOTE_LOG_METADATA);
            }
            return;
        };

        let writer = |cx: &mut ShardContext| Writer {
            broker: own.id,
            incarnation: own.incarnation_id,
            registered: image
                .cluster
                .brokers
                .values()
                .map(|broker| (broker.id, broker.incarnation_id))
                .collect_map(),
            probe: cx.config.remote_storage.probe_id.clone(),
            token: cx.random.uuid(),
            disk: Arc::clone(&cx.disk),
            dir: cx.config.node.metadata_log_dir.clone().into(),
            origin: cx.identity.origin,
            metadata_offset: image.provenance.last_contained_offset,
        };
        let step = match claim.state {
            _ if cx.id.0 != 0 => ClaimStep::Check,
            // This process may have been replaced.
            _ if !cx.may(Action::ClaimBucket, now) => return,
            // Wait until the session has been extended, which shows that this process was not replaced.
            State::Overtaken { session_expires_at: at }
                if at == cx.session.expires_at && at != Monotonic::NEVER =>
            {
                return;
            }
            State::Overtaken { .. } => ClaimStep::Contest,
            State::Held { .. } => ClaimStep::Renew(writer(cx)),
            State::Missing { .. } => ClaimStep::Begin {
                writer: writer(cx),
                awaits_restore: cx.config.remote_storage.is_restore_enabled,
            },
        };

        claim.is_in_flight = true;
        claim.next_run = Monotonic::NEVER;
        start_job(cx, RemoteWork::Claim(storage, owner, step));
    }

    /// Handles the result of a step of the claim. It is ignored if the cluster has become another owner
    /// since.
    pub(super) fn on_claimed(
        &mut self,
        cx: &ShardContext,
        owner: &Owner,
        result: Result<Renewal, RemoteError>,
        now: Now,
    ) {
        let claim = &mut self.claim;
        claim.is_in_flight = false;
        if !claim.is_of(owner) {
            return;
        }

        // The arms that do not return have found a conflict, which only an operator can resolve.
        let interval = cx.config.remote_storage.task_interval.clamp(SETUP_INTERVAL, RENEWAL_INTERVAL_MAX);
        let conflict = match (result, claim.state) {
            (Ok(Renewal::Confirmed), state) => {
                cx.budgets.service_hold.confirm();
                if cx.id.0 == 0 {
                    claim.next_run = claim.next_run.min(now.mono + interval);
                }

                // A claim that was just acquired wakes all tasks, which have waited for it.
                if !matches!(state, State::Held { .. }) {
                    claim.state =
                        State::Held { deletes_from: now.mono + interval * DELETION_DELAY_INTERVALS };
                    claim.failure = None;
                    claim.conflict = None;
                    self.timers.extend(self.tasks.keys().map(|id| (Monotonic(0), *id)));
                }
                return;
            }
            (Ok(Renewal::Overtaken), _) => {
                claim.state = State::Overtaken { session_expires_at: cx.session.expires_at };
                claim.next_run = now.mono;
                return;
            }
            (Ok(Renewal::Unconfirmed(reason)), state) => {
                let is_new = reason == NEVER_WRITTEN;
                // A broker that runs on an image of a whole disk finds no sign of a copy there. Only the
                // store reveals that it is old, so the services are held from now on.
                if !is_new {
                    cx.budgets.service_hold.begin(HoldReason::Backup);
                }

                let reason = format!("the broker only reads the prefix, because {reason}");
                claim.give_up(&reason, now);

                // A new broker waits for another one to confirm it. That is no conflict at first.
                let has_peer =
                    cx.image.cluster.brokers.values().any(|broker| broker.id != cx.identity.node_id);
                if is_new
                    && has_peer
                    && matches!(state, State::Missing { since } if now.mono.since(since) < CONFIRMATION_TIME)
                {
                    return;
                }
                reason
            }
            (Err(error), _) if error.kind == RemoteErrorKind::Foreign => {
                claim.give_up(&error, now);
                error.reason
            }
            (Err(error), state) => {
                // Any other error may be an outage of the store, which does not end a claim that is held.
                claim.next_run = now.mono + SETUP_INTERVAL;
                if matches!(state, State::Missing { .. }) {
                    claim.give_up(&error, now);
                }
                if cx.id.0 == 0 {
                    self.log_failure("claim the prefix", &error, now);
                }
                return;
            }
        };

        // A new cluster that awaits its restore is expected to lack the right.
        if cx.id.0 == 0
            && !cx.config.remote_storage.is_restore_enabled
            && claim.conflict_log.allow(now.mono).is_some()
        {
            tracing::error!(
                reason = conflict,
                "nothing is uploaded to the remote storage or deleted from it. If no other copy of this cluster \
                 runs, run `ottla remote list`, `adopt` and `claim`, in this order (docs/guide/backups.md)"
            );
        }
        claim.conflict = Some(conflict.into());
    }

    /// Returns the owner with which to change the store, unless this broker may have been replaced.
    pub(super) fn owner(&self, cx: &ShardContext, now: Now) -> Option<Owner> {
        let is_held = matches!(self.claim.state, State::Held { .. });
        if !is_held || cx.is_stopping || !cx.may(Action::ChangeBucket, now) {
            return None;
        }

        self.claim.owner.clone()
    }

    /// Returns the time from which objects may be deleted.
    pub(super) fn deletes_from(&self) -> Monotonic {
        let State::Held { deletes_from } = self.claim.state else { return Monotonic::NEVER };
        deletes_from
    }

    /// Logs a failed change of the store, and gives up the claim if another cluster has taken the prefix
    /// over.
    pub(super) fn on_write_failed(&mut self, action: &str, error: &RemoteError, now: Now) {
        if error.kind == RemoteErrorKind::Foreign && matches!(self.claim.state, State::Held { .. }) {
            self.claim.give_up(error, now);
            self.claim.next_run = now.mono;
        }
        self.log_failure(action, error, now);
    }
}

/// Holds the services if the broker's directory, its config or the metadata image shows a restore.
pub(super) fn maybe_hold_services(cx: &ShardContext) {
    let offset = cx.image.provenance.last_contained_offset;
    if let Some(reason) = HoldReason::detect(cx.identity.origin, &cx.config.remote_storage, offset) {
        cx.budgets.service_hold.begin(reason);
    }
}
