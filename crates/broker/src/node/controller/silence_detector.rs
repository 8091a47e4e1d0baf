//! Detection of brokers that hang, long before their sessions expire (docs/design/membership.md#leases).
//!
//! Each heartbeat response grants a *lease*: the controller does not fence the broker until a *threshold* has
//! passed, and the broker relies on nine tenths of that. A broker is fenced early only if all of these hold:
//!
//! * Every lease that it may have has ended. A new controller knows that only of the brokers that have sent
//!   it a heartbeat, and of its predecessor's.
//! * It has not responded to a probe of its listener either.
//! * This controller was running meanwhile, and has received heartbeats from most other brokers.
//! * No broker of another rack was fenced within the last session timeout. If all unfenced brokers share one
//!   rack, each counts as a rack of its own.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use ottla_metadata::image::{BrokerEpoch, BrokerRegistration, ClusterImage};
use ottla_protocol::time::Monotonic;
use ottla_protocol::types::BrokerId;
use ottla_replication::gaps::Gaps;

use crate::node::lifecycle::{LifecycleConfig, lease_within};
use crate::node::status::EarlyFence;

/// Interval of the checks.
const TICK: Duration = Duration::from_millis(100);
/// Maximum silence that is counted between two inputs. Beyond it, this controller was not running.
const STEP_MAX: Duration = Duration::from_millis(150);
/// Time without a false fence after which a broker's threshold halves again.
const PENALTY_TIME: Duration = Duration::from_secs(600);

/// An action that the controller must take for a silent broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    /// Probe the broker's listener, and report a response to [`SilenceDetector::on_probe_response`].
    Probe(BrokerId),
    /// Fence the broker.
    Fence(BrokerId),
}

/// The heartbeats of one unfenced broker in this controller's epoch. All times are on the running clock.
#[derive(Debug)]
struct Watch {
    broker_epoch: BrokerEpoch,
    /// The time of the last heartbeat; `None` for the predecessor's broker, until its first heartbeat.
    heartbeat_at: Option<Monotonic>,
    /// The last heartbeat or response to a probe.
    silent_since: Monotonic,
    /// The silence after which the broker may be fenced. It is at most the session timeout.
    threshold: Duration,
    /// The time before which the broker must not be fenced. A threshold can shrink, so this is the latest end
    /// that any heartbeat's threshold has had.
    promised_until: Monotonic,
    /// `true` if the broker was probed during the current silence.
    is_probed: bool,
    /// The recent intervals between its heartbeats, which raise the threshold.
    gaps: Gaps,
}

impl Watch {
    fn new(broker: &BrokerRegistration, threshold: Duration, clock: Monotonic) -> Self {
        Self {
            broker_epoch: broker.epoch,
            heartbeat_at: None,
            silent_since: clock,
            threshold,
            promised_until: clock + threshold,
            is_probed: false,
            gaps: Gaps::default(),
        }
    }
}

/// The silence detector of one node. It watches brokers only while the node is the active controller.
#[derive(Debug)]
pub struct SilenceDetector {
    own: BrokerId,
    config: LifecycleConfig,
    /// The running clock: the time for which this controller has demonstrably been running.
    clock: Monotonic,
    /// The time of the last input.
    observed_at: Monotonic,
    next_tick: Monotonic,
    watches: BTreeMap<BrokerId, Watch>,
    /// The time of each broker's last fencing, by any controller, and the broker's rack.
    fenced_at: BTreeMap<BrokerId, (Monotonic, Option<Arc<str>>)>,
    /// The latest early fence of each broker by this node.
    early_fences: BTreeMap<BrokerId, (BrokerEpoch, EarlyFence)>,
    /// Number of early fences since the start of the process.
    pub early_fence_count: u64,
    /// Number of those after which the same process has returned within its session timeout.
    pub false_fence_count: u64,
}

impl SilenceDetector {
    pub fn new(own: BrokerId, config: LifecycleConfig) -> Self {
        Self {
            own,
            config,
            clock: Monotonic(0),
            observed_at: Monotonic(0),
            next_tick: Monotonic(0),
            watches: BTreeMap::new(),
            fenced_at: BTreeMap::new(),
            early_fences: BTreeMap::new(),
            early_fence_count: 0,
            false_fence_count: 0,
        }
    }

    /// Starts an epoch as the active controller. `predecessor` is the broker on the previous leader's node.
    pub fn activate(&mut self, predecessor: Option<&BrokerRegistration>, now: Monotonic) {
        self.advance(now);
        self.watches.clear();
        if let Some(broker) = predecessor.filter(|broker| !broker.fenced)
            && let Some(threshold) = self.threshold_min(broker, now)
        {
            self.watches.insert(broker.id, Watch::new(broker, threshold, self.clock));
        }
    }

    /// Handles an accepted heartbeat of `broker`, whose registration already shows its result. `is_current`
    /// is `true` if the broker has sent it in this controller's epoch, and so holds no long lease of another.
    ///
    /// Returns the lease to grant, or `None` if the broker may rely on its session.
    pub fn on_heartbeat(
        &mut self,
        broker: &BrokerRegistration,
        is_current: bool,
        now: Monotonic,
    ) -> Option<Duration> {
        self.advance(now);

        // If the same process returns after an early fence, that fence was false, and raises its threshold.
        if let Some((epoch, fence)) = self.early_fences.get_mut(&broker.id)
            && *epoch == broker.epoch
            && fence.returned_at.is_none()
        {
            if fence.silence + now.since(fence.at) < self.config.session_timeout {
                fence.returned_at = Some(now);
                fence.false_count += 1;
                self.false_fence_count += 1;
            } else {
                // Its session would have expired too, so a higher threshold would only have delayed that.
                self.early_fences.remove(&broker.id);
            }
        }

        if broker.fenced {
            self.watches.remove(&broker.id);
            return None;
        }

        // A broker without a minimum threshold gets no lease, and can be fenced only when its session
        // expires.
        let clock = self.clock;
        let session = self.config.session_timeout;
        let min = if is_current { self.threshold_min(broker, now) } else { None };

        let new = || Watch::new(broker, Duration::ZERO, clock);
        let watch = self.watches.entry(broker.id).or_insert_with(new);
        if watch.broker_epoch != broker.epoch {
            *watch = new();
        }

        // Without a short lease, a broker sends its heartbeats less often, so such a gap says nothing about
        // its network.
        if let Some(previous) = watch.heartbeat_at
            && watch.threshold < session
        {
            watch.gaps.record(clock.since(previous), now);
        }

        watch.threshold = min.map_or(session, |min| watch.gaps.timeout(min, now).min(session));
        watch.promised_until = watch.promised_until.max(clock + watch.threshold);
        watch.heartbeat_at = Some(clock);
        watch.silent_since = clock;
        watch.is_probed = false;

        min.map(|_| lease_within(watch.threshold))
    }

    /// Returns the lease of this node's own broker. `confirmed_at` is the last time at which a majority
    /// confirmed this node as the leader, so no successor was elected before it. A successor counts the
    /// broker's silence from its own election. The lease therefore counts from `confirmed_at`, and not from
    /// `now`: if that was 300 ms ago, a lease of 900 ms has 600 ms left.
    pub fn own_lease(&self, confirmed_at: Monotonic, now: Monotonic) -> Duration {
        self.config.lease_min().saturating_sub(now.since(confirmed_at))
    }

    /// Handles a broker's response to a probe.
    pub fn on_probe_response(&mut self, id: BrokerId, now: Monotonic) {
        self.advance(now);
        if let Some(watch) = self.watches.get_mut(&id) {
            watch.silent_since = self.clock;
            watch.is_probed = false;
        }
    }

    /// Records that a controller has fenced `broker`, for any reason.
    pub fn on_fenced(&mut self, broker: &BrokerRegistration, now: Monotonic) {
        self.fenced_at.retain(|_, (at, _)| now.since(*at) < self.config.session_timeout);
        self.fenced_at.insert(broker.id, (now, broker.rack.clone()));
    }

    /// Returns the next action that is due. Call it until it returns `None`, each time with the latest
    /// registrations.
    pub fn poll(&mut self, cluster: &ClusterImage, now: Monotonic) -> Option<Action> {
        if self.poll_deadline() > now {
            return None;
        }

        self.advance(now);
        self.watches.retain(|id, watch| {
            cluster.broker(*id).is_some_and(|broker| !broker.fenced && broker.epoch == watch.broker_epoch)
        });

        let action = self.watches.iter().find_map(|(id, watch)| {
            self.action(cluster.broker(*id).filter(|broker| broker.id != self.own)?, watch, cluster, now)
        });

        // The next tick is set only when nothing is left to do, so that the caller's next call still finds it
        // due.
        match action {
            None => self.next_tick = now + TICK,
            Some(Action::Probe(id)) => self.watches.get_mut(&id)?.is_probed = true,
            Some(Action::Fence(id)) => self.record_early_fence(cluster.broker(id)?, now),
        }
        action
    }

    /// Returns the time of the next call of [`Self::poll`].
    pub fn poll_deadline(&self) -> Monotonic {
        let is_watching =
            self.config.failure_detection.is_some() && self.watches.keys().any(|id| *id != self.own);
        if is_watching { self.next_tick } else { Monotonic::NEVER }
    }

    /// Returns this node's latest early fence of each broker, for ten minutes.
    pub fn early_fences(&self, now: Monotonic) -> impl Iterator<Item = EarlyFence> {
        let fences = self.early_fences.values().map(|(_, fence)| *fence);
        fences.filter(move |fence| now.since(fence.returned_at.unwrap_or(fence.at)) < PENALTY_TIME)
    }

    /// Advances the running clock by the time since the last input, but by at most [`STEP_MAX`], so that a
    /// pause of this controller does not count as the silence of a broker.
    fn advance(&mut self, now: Monotonic) {
        self.clock = self.clock + now.since(self.observed_at).min(STEP_MAX);
        self.observed_at = now;
    }

    /// Returns the broker's threshold without regard to its gaps, or `None` if it needs its whole session.
    fn threshold_min(&self, broker: &BrokerRegistration, now: Monotonic) -> Option<Duration> {
        let configured = self.config.failure_detection?.max(broker.failure_detection()?);

        // Each false fence doubles the threshold, up to 32 times the configured one.
        Some((configured * (1 << self.false_count(broker.id, now).min(5))).min(self.config.session_timeout))
    }

    /// Returns the number of the broker's false fences, less one for each [`PENALTY_TIME`] since the last.
    fn false_count(&self, id: BrokerId, now: Monotonic) -> u32 {
        self.early_fences.get(&id).map_or(0, |(_, fence)| {
            let periods = now.since(fence.returned_at.unwrap_or(fence.at)).as_secs() / PENALTY_TIME.as_secs();
            fence.false_count.saturating_sub(u32::try_from(periods).unwrap_or(u32::MAX))
        })
    }

    /// Returns the action that is due for one broker: a probe after half of its threshold, and the fence
    /// after all of it, under the conditions at the top of this file.
    fn action(
        &self,
        broker: &BrokerRegistration,
        watch: &Watch,
        cluster: &ClusterImage,
        now: Monotonic,
    ) -> Option<Action> {
        let halfway = watch.silent_since + watch.threshold / 2;
        if watch.threshold >= self.config.session_timeout || self.clock < halfway {
            return None;
        }
        if !watch.is_probed {
            return Some(Action::Probe(broker.id));
        }

        if self.clock < watch.promised_until.max(watch.silent_since + watch.threshold) {
            return None;
        }

        // The brokers of a rack may fail together, so only those of other racks show that this controller is
        // not isolated. If there is no other rack, each broker counts as its own, as it does without racks.
        let has_other_rack = cluster.unfenced_brokers().any(|other| other.rack != broker.rack);
        let is_other = |id: BrokerId, rack: &Option<Arc<str>>| {
            let fails_together = has_other_rack && rack.is_some() && *rack == broker.rack;
            id != broker.id && !fails_together
        };
        let others = || cluster.unfenced_brokers().filter(|other| is_other(other.id, &other.rack));

        // A heartbeat is recent if it arrived in the second half of the silent broker's threshold.
        let is_heard = |other: &&Arc<BrokerRegistration>| {
            self.watches.get(&other.id).is_some_and(|other| other.heartbeat_at >= Some(halfway))
        };
        let is_majority_heard = 2 * others().filter(is_heard).count() > others().count();

        // Only one failure is handled at a time.
        let mut fences = self.fenced_at.iter().filter(|(id, (_, rack))| is_other(**id, rack));
        let is_only_failure = fences.all(|(_, (at, _))| now.since(*at) >= self.config.session_timeout);
        (is_majority_heard && is_only_failure).then_some(Action::Fence(broker.id))
    }

    fn record_early_fence(&mut self, broker: &BrokerRegistration, now: Monotonic) {
        let Some(watch) = self.watches.remove(&broker.id) else { return };
        assert!(self.clock >= watch.promised_until, "broker {} is fenced during its lease", broker.id);

        let fence = EarlyFence {
            broker: broker.id,
            at: now,
            silence: self.clock.since(watch.silent_since),
            returned_at: None,
            false_count: self.false_count(broker.id, now),
        };

        self.early_fences.insert(broker.id, (broker.epoch, fence));
        self.early_fence_count += 1;
        self.on_fenced(broker, now);
    }
}
