//! Admission control: enforces the limits on the number and on the rate of accepted connections.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::net::{IpAddr, ToSocketAddrs};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};

use ottla_broker::audit_queue::{AuditQueue, AuditedLogin};
use ottla_broker::quota::connection::{ConnectionLimits, ConnectionQuota, ConnectionRejection};
use ottla_broker::quota::connection_rate::{ConnectionRates, ConnectionThrottle};
use ottla_metadata::config::{BrokerConfig, ConfigLayers};
use ottla_metadata::image::ClientQuotasImage;
use ottla_monitor::connections::{ConnectionProblems, Peer};
use ottla_reports::report::ConnectionProblemKind;
use tokio::sync::Notify;

use super::descriptor_pool::{Descriptor, DescriptorPool};
use crate::clock::Clock;

/// The broker-wide connection quota, shared by the listeners, the shards and the control plane.
pub(crate) struct Admission {
    quota: Mutex<ConnectionQuota>,
    rates: Mutex<ConnectionRates>,
    clock: Clock,
    slot_is_free: Notify,
    descriptors: DescriptorPool,
    names: Mutex<HostNames>,
    lookup: Box<Lookup>,
    /// Number of failed TLS handshakes, by listener.
    failed_handshakes: Mutex<BTreeMap<Arc<str>, u64>>,
    pub problems: ConnectionProblems,
    /// The receiver of the logins with certificates, and the clock that its other users have.
    audit: OnceLock<(AuditQueue, Clock)>,
}

type Lookup = dyn Fn(&str) -> Option<IpAddr> + Send + Sync;

/// Resolution state of the host names in `max.connections.per.ip.overrides`.
#[derive(Default)]
struct HostNames {
    /// Results of the latest lookups.
    resolved: BTreeMap<String, IpAddr>,
    /// The configuration whose names are to be resolved next. A newer one replaces it.
    pending: Option<(BrokerConfig, ConfigLayers)>,
    /// `true` while the lookup thread runs. There is at most one.
    is_resolving: bool,
}

/// An admitted connection's slot in the quota. Dropping it releases the slot.
pub(crate) struct Admitted {
    admission: Arc<Admission>,
    pub listener: Arc<str>,
    ip: IpAddr,
    pub descriptor: Descriptor,
}

impl Admission {
    /// Creates the quota. Blocks while host names are resolved, so that the limits apply from the first
    /// connection on.
    pub(crate) fn new(
        config: &BrokerConfig,
        layers: &ConfigLayers,
        descriptors: DescriptorPool,
    ) -> Arc<Self> {
        let lookup = |host: &str| Some((host, 0).to_socket_addrs().ok()?.next()?.ip());
        Self::with_lookup(config, layers, descriptors, Box::new(lookup))
    }

    fn with_lookup(
        config: &BrokerConfig,
        layers: &ConfigLayers,
        descriptors: DescriptorPool,
        lookup: Box<Lookup>,
    ) -> Arc<Self> {
        let (limits, resolved) = resolve_limits(config, layers, &lookup);
        let quota = ConnectionQuota::new(limits);
        let names = HostNames { resolved, ..HostNames::default() };
        Arc::new(Self {
            quota: Mutex::new(quota),
            rates: Mutex::new(ConnectionRates::new(config, layers)),
            clock: Clock::start(),
            slot_is_free: Notify::new(),
            names: Mutex::new(names),
            lookup,
            descriptors,
            failed_handshakes: Mutex::default(),
            problems: ConnectionProblems::default(),
            audit: OnceLock::new(),
        })
    }

    /// Sets the queue for [`Admitted::record_login`]. Only the first call has an effect.
    pub(crate) fn set_audit_queue(&self, queue: AuditQueue, clock: Clock) {
        let _ = self.audit.set((queue, clock));
    }

    /// Applies a changed configuration without blocking: the caller is the control plane. Host names keep
    /// their previous addresses until another thread has resolved them.
    pub(crate) fn configure(self: &Arc<Self>, config: &BrokerConfig, layers: &ConfigLayers) {
        self.rates().configure(config, layers);

        // The new limits apply at once, with the addresses that are already known.
        let mut names = self.names();
        let has_names = Cell::new(false);
        self.set_limits(ConnectionLimits::new(config, layers, |host| {
            has_names.set(true);
            names.resolved.get(host).copied()
        }));

        // A lookup in progress must detect that its configuration is outdated, even if the new one has no
        // host names.
        if has_names.get() || names.is_resolving {
            names.pending = Some((config.clone(), layers.clone()));
        }

        if has_names.get() && !names.is_resolving {
            let admission = Arc::clone(self);
            let builder = std::thread::Builder::new().name("name lookup".to_owned());
            match builder.spawn(move || admission.resolve_pending()) {
                Ok(_) => names.is_resolving = true,
                Err(error) => tracing::error!(%error, "cannot resolve max.connections.per.ip.overrides"),
            }
        }
    }

    /// Applies the `connection_creation_rate` quotas.
    pub(crate) fn set_ip_quotas(&self, quotas: &ClientQuotasImage) {
        self.rates().set_ip_quotas(quotas);
    }

    /// Records a new connection in the connection rates. Call it before [`Self::admit`].
    pub(crate) fn throttle(&self, listener: &str, ip: IpAddr) -> ConnectionThrottle {
        self.rates().record(listener, ip, self.clock.monotonic())
    }

    /// Returns a descriptor for holding a rejected connection, if one is free.
    pub(crate) fn spare_descriptor(&self) -> Option<Descriptor> {
        self.descriptors.try_acquire_common()
    }

    /// Returns the number of failed TLS handshakes of each listener that has had any.
    pub(crate) fn failed_handshakes(&self) -> BTreeMap<Arc<str>, u64> {
        self.failed_handshakes.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Records the problem of a connection for the monitor.
    pub(crate) fn record_problem(&self, kind: ConnectionProblemKind, peer: Peer, reason: &str) {
        self.problems.record(kind, peer, reason, self.clock.now().wall);
    }

    fn rates(&self) -> MutexGuard<'_, ConnectionRates> {
        self.rates.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Runs on the lookup thread, and resolves the names of `pending` until no configuration is left.
    fn resolve_pending(&self) {
        let mut names = self.names();
        while let Some((config, layers)) = names.pending.take() {
            // A lookup can block, and `configure` must not wait for it.
            drop(names);
            let (limits, resolved) = resolve_limits(&config, &layers, &self.lookup);
            names = self.names();
            names.resolved = resolved;

            // If the configuration has changed during the lookup, these limits are outdated.
            if names.pending.is_none() {
                self.set_limits(limits);
            }
        }

        names.is_resolving = false;
    }

    fn set_limits(&self, limits: ConnectionLimits) {
        self.quota().set_limits(limits);
        self.slot_is_free.notify_waiters();
    }

    fn names(&self) -> MutexGuard<'_, HostNames> {
        self.names.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Admits a connection. Waits while the broker or the listener is at its limit, and returns `None` if
    /// `ip` is at its limit.
    pub(crate) async fn admit(self: &Arc<Self>, listener: &Arc<str>, ip: IpAddr) -> Option<Admitted> {
        let descriptor = self.descriptors.acquire(listener).await;

        loop {
            let mut freed = std::pin::pin!(self.slot_is_free.notified());
            // Register before the check, so that a slot released in between is not missed.
            freed.as_mut().enable();
            match self.quota().admit(listener, ip) {
                Ok(()) => {
                    let admission = Arc::clone(self);
                    let listener = Arc::clone(listener);
                    return Some(Admitted { admission, listener, ip, descriptor });
                }
                Err(ConnectionRejection::NoSlot) => {}
                Err(rejection @ ConnectionRejection::TooManyFromIp { .. }) => {
                    tracing::info!(%rejection, "connection rejected");
                    let reason = format!("rejected by `max.connections.per.ip`: {rejection}");
                    self.record_problem(
                        ConnectionProblemKind::LimitedConnections,
                        Peer::unnamed(listener, ip),
                        &reason,
                    );
                    return None;
                }
            }

            freed.await;
        }
    }

    fn quota(&self) -> MutexGuard<'_, ConnectionQuota> {
        // `ConnectionQuota` does not panic, and a panic would end the process anyway.
        self.quota.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Admitted {
    /// Returns the listener and the address of the connection.
    pub(crate) fn peer(&self) -> Peer {
        Peer::unnamed(&self.listener, self.ip)
    }

    /// See [`Admission::record_problem`].
    pub(crate) fn record_problem(&self, kind: ConnectionProblemKind, peer: Peer, reason: &str) {
        self.admission.record_problem(kind, peer, reason);
    }

    /// Records the audit event of a login with a certificate: its user, or the reason for its failure.
    pub(crate) fn record_login(&self, result: Result<&str, &str>) {
        let Some((queue, clock)) = self.admission.audit.get() else { return };
        let login = AuditedLogin {
            user: result.ok(),
            address: self.ip,
            client_id: None,
            listener: &self.listener,
            failure: result.err(),
        };
        queue.record_login(login, clock.now());
    }

    /// Counts the failure of this connection's TLS handshake.
    pub(crate) fn count_failed_handshake(&self) {
        let mut failed = self.admission.failed_handshakes.lock().unwrap_or_else(PoisonError::into_inner);
        *failed.entry(Arc::clone(&self.listener)).or_default() += 1;
    }

    /// Returns `true` if the broker has more connections than `max.connections`.
    pub(crate) fn is_broker_over_limit(&self) -> bool {
        self.admission.quota().is_exceeded("")
    }

    /// Returns `true` if inter-broker connections have taken slots of `listener`, so that one of its
    /// connections must be closed.
    pub(crate) fn is_listener_over_limit(&self, listener: &str) -> bool {
        self.admission.quota().is_exceeded(listener)
    }
}

impl Drop for Admitted {
    fn drop(&mut self) {
        self.admission.quota().release(&self.listener, self.ip);
        self.admission.slot_is_free.notify_waiters();
    }
}

/// Returns the limits and the addresses of the host names in them. Blocks on name lookups.
fn resolve_limits(
    config: &BrokerConfig,
    layers: &ConfigLayers,
    lookup: &Lookup,
) -> (ConnectionLimits, BTreeMap<String, IpAddr>) {
    let resolved = std::cell::RefCell::new(BTreeMap::new());
    let limits = ConnectionLimits::new(config, layers, |host| {
        let ip = lookup(host);
        match ip {
            Some(ip) => drop(resolved.borrow_mut().insert(host.to_owned(), ip)),
            None => tracing::warn!(host, "cannot resolve a host of max.connections.per.ip.overrides"),
        }
        ip
    });
    (limits, resolved.into_inner())
}

#[cfg(test)]
mod tests {
    use std::future::Future;
    use std::task::{Context, Poll, Waker};

    use ottla_metadata::config::StaticConfig;

    use super::*;

    fn admission(extra: &[(&str, &str)]) -> Arc<Admission> {
        let (config, layers) = config(extra);
        Admission::new(&config, &layers, DescriptorPool::new(50, 6, Default::default()))
    }

    fn config(extra: &[(&str, &str)]) -> (BrokerConfig, ConfigLayers) {
        let mut configs = vec![
            ("node.id", "1"),
            ("process.roles", "broker,controller"),
            ("controller.listener.names", "C"),
            ("listeners", "PLAINTEXT://localhost:9092,C://localhost:9093"),
            ("controller.quorum.voters", "1@localhost:9093"),
        ];
        configs.extend(extra);
        let layers = ConfigLayers::of_static(Arc::new(StaticConfig::from_iter(configs)));
        (BrokerConfig::resolve(&layers).unwrap(), layers)
    }

    fn poll<T>(future: std::pin::Pin<&mut impl Future<Output = T>>) -> Poll<T> {
        future.poll(&mut Context::from_waker(Waker::noop()))
    }

    #[test]
    fn connection_over_broker_limit_waits_for_slot() {
        let admission = admission(&[("max.connections", "1")]);
        let listener = Arc::from("PLAINTEXT");
        let ip = IpAddr::from([127, 0, 0, 1]);
        let mut first = std::pin::pin!(admission.admit(&listener, ip));
        let Poll::Ready(Some(admitted)) = poll(first.as_mut()) else { panic!("the first was not admitted") };
        let mut second = std::pin::pin!(admission.admit(&listener, ip));
        assert!(poll(second.as_mut()).is_pending());
        drop(admitted);
        assert!(poll(second.as_mut()).is_ready());
    }

    #[test]
    fn config_change_does_not_wait_for_name_lookup() {
        let ip = IpAddr::from([10, 0, 0, 1]);
        let (finish_lookup, finished) = std::sync::mpsc::channel();
        let finished = Mutex::new(finished);
        let timeout = std::time::Duration::from_secs(30);
        let lookup = move |_: &str| finished.lock().unwrap().recv_timeout(timeout).ok();
        let (initial, layers) = config(&[]);
        let admission = Admission::with_lookup(
            &initial,
            &layers,
            DescriptorPool::new(50, 6, Default::default()),
            Box::new(lookup),
        );
        let (changed, layers) = config(&[("max.connections.per.ip.overrides", "client:0")]);
        admission.configure(&changed, &layers);
        finish_lookup.send(ip).unwrap();
        while admission.names().is_resolving {
            std::thread::yield_now();
        }
        assert_eq!(
            admission.quota().admit("PLAINTEXT", ip),
            Err(ConnectionRejection::TooManyFromIp { ip, max: 0 })
        );
    }

    #[test]
    fn connection_over_per_ip_limit_is_rejected_immediately() {
        let admission = admission(&[("max.connections.per.ip", "1")]);
        let listener = Arc::from("PLAINTEXT");
        let ip = IpAddr::from([127, 0, 0, 1]);
        let mut first = std::pin::pin!(admission.admit(&listener, ip));
        let Poll::Ready(Some(_admitted)) = poll(first.as_mut()) else { panic!("the first was not admitted") };
        let mut second = std::pin::pin!(admission.admit(&listener, ip));
        assert!(matches!(poll(second.as_mut()), Poll::Ready(None)));
        let mut other = std::pin::pin!(admission.admit(&listener, IpAddr::from([127, 0, 0, 2])));
        assert!(matches!(poll(other.as_mut()), Poll::Ready(Some(_))));
    }
}
