//! The clients of this node: their connections, rates, throttling and telemetry.

mod arrivals;
mod otlp;
mod table;
mod telemetry;
pub(crate) mod throttling;

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures_util::future::join_all;
use ottla_broker::request::connection::ClientSoftware;
use ottla_broker::telemetry::TelemetryQueue;
use ottla_client::Address;
use ottla_metadata::authorizer::AclOperation;
use ottla_metadata::config::usage::client_pattern;
use ottla_protocol::error::ErrorCode;
use ottla_reports::report::{ClientDetails, ClientQuery, ClientReport, ClientsQuery, Finding, Listing};
use tokio::sync::oneshot;

use self::arrivals::Arrivals;
use self::table::{ClientKey, ClientTable, Origin};
use self::telemetry::PushCounts;
use crate::Monitor;
use crate::expiry::ClientCertificate;
use crate::host::ShardRequest;
use crate::metrics::{Metric, Writer};
use crate::sources::Sources;
use crate::usage::{ConnectionPage, ConnectionSample};
use crate::viewer::Viewer;

/// Maximum time to wait for one page of a shard.
const PAGE_TIMEOUT: Duration = Duration::from_secs(1);
/// Maximum number of clients in the result of a [`ClientQuery`].
const DETAILS_MAX: usize = 16;
/// Maximum number of findings. A default quota can throttle thousands of clients.
const FINDINGS_MAX: usize = 20;
/// Maximum number of listeners and libraries that one shard reports. Clients choose the names.
const SOFTWARE_SERIES_MAX: usize = 32;
/// The software name and version of the connections beyond [`SOFTWARE_SERIES_MAX`].
const OTHER_SOFTWARE: &str = "other";

/// Numbers of one shard's connections by listener and library; `None` stands for all further libraries.
type SoftwareCounts = BTreeMap<(Arc<str>, Option<ClientSoftware>), u64>;

/// The samples of a node's clients.
#[derive(Default)]
pub(crate) struct Clients(Mutex<State>);

#[derive(Default)]
struct State {
    table: ClientTable,
    /// By shard.
    software: BTreeMap<usize, SoftwareCounts>,
    pushes: PushCounts,
    /// By listener.
    arrivals: BTreeMap<Arc<str>, Arrivals>,
}

impl State {
    fn arrivals_of(&mut self, listener: &Arc<str>) -> &mut Arrivals {
        self.arrivals.entry(Arc::clone(listener)).or_default()
    }

    fn observe_arrival(&mut self, origin: Origin, connection: &ConnectionSample) {
        // The services of a node, such as `ottla-registry`, reach it at its bound address.
        let is_service = connection.client_id.starts_with("ottla-") && &*connection.client_id != "ottla-cli";
        if origin == Origin::Application && !is_service {
            self.arrivals_of(&connection.listener).observe(connection);
        }
    }
}

impl Clients {
    pub async fn sample(&self, monitor: &Monitor) {
        let sources = &monitor.sources;
        let shards = sources.data_shards().chain(sources.shard_count..sources.total_shard_count);
        let queues = join_all(shards.map(|index| self.sample_shard(sources, index))).await;
        let queues: Vec<_> = queues.into_iter().flatten().collect();

        let image = sources.image();
        let quota_of =
            |key: &ClientKey, quota_type| image.client_quotas.find(quota_type, &key.user, &key.client_id);
        self.lock().table.end_sample(sources.host.now(), &quota_of);

        if queues.iter().all(|queue| queue.pushes.is_empty() && queue.dropped_count == 0) {
            return;
        }

        // Decompression may take long, so it runs on another thread, and without the lock.
        let size_max = usize::try_from(sources.config.monitor.telemetry_bytes_max).unwrap_or(0);
        let budget = self.lock().table.telemetry_bytes.clone();
        let decoding = tokio::task::spawn_blocking(move || telemetry::decode_all(queues, size_max, &budget));
        if let Ok((instances, counts)) = decoding.await {
            let mut state = self.lock();
            state.pushes += counts;
            instances.into_iter().for_each(|(key, instance)| state.table.add_telemetry(&key, instance));
        }
    }

    /// Probes each advertised address of this broker at which no client arrives.
    pub async fn check_advertised_addresses(&self, sources: &Sources) {
        let image = sources.image();
        let Some(broker) = image.cluster.brokers.get(&sources.config.node.id) else { return };

        let listeners: Vec<_> = self.lock().arrivals.keys().cloned().collect();
        for listener in listeners {
            let Some(endpoint) = broker.endpoint(&listener) else {
                self.lock().arrivals.remove(&listener);
                continue;
            };
            let address = Address::new(&*endpoint.host, endpoint.port);
            self.lock().arrivals_of(&listener).end_sample(&address, sources.host.now().mono);

            let is_suspect = self.lock().arrivals_of(&listener).is_suspect();
            if is_suspect {
                let is_reachable = ottla_reports::accepts_connections(&address).await;
                self.lock().arrivals_of(&listener).on_probe(is_reachable);
            }
        }
    }

    /// Returns the certificates of the recent applications. Each node reports its own certificate itself.
    pub fn certificates(&self) -> Vec<ClientCertificate> {
        let state = self.lock();
        let applications = state.table.iter().filter(|client| !client.is_internal());
        applications.filter_map(|client| client.certificate()).collect()
    }

    /// Returns the open connections of `host` that have sent a request, by the pattern of their client id. An
    /// application that leaks clients often numbers their ids.
    pub fn connection_counts(&self, host: IpAddr) -> BTreeMap<String, usize> {
        let mut counts = BTreeMap::new();
        for client in
            self.lock().table.iter().filter(|client| client.key.host == host && client.is_connected())
        {
            *counts.entry(client_pattern(&client.key.client_id)).or_default() += client.connection_count();
        }
        counts
    }

    pub fn list(
        &self,
        viewer: &Viewer<'_>,
        query: &ClientsQuery,
    ) -> Result<Listing<ClientReport>, ErrorCode> {
        viewer.check_cluster(AclOperation::Describe)?;

        let filter = query.filter.to_lowercase();
        let state = self.lock();
        let mut matching = state.table.iter().filter(|client| {
            (query.includes_internal || !client.is_internal())
                && (filter.is_empty() || client.contains(&filter))
        });
        let reports = matching.by_ref().take(query.limit).map(|client| client.report(viewer));
        let items = crate::result_size::collect(reports, |report| report.client_id.len());
        Ok(Listing { total: items.len() + matching.count(), items })
    }

    pub fn describe(
        &self,
        viewer: &Viewer<'_>,
        query: &ClientQuery,
    ) -> Result<Listing<ClientDetails>, ErrorCode> {
        viewer.check_cluster(AclOperation::Describe)?;

        let state = self.lock();
        let mut matching = state.table.iter().filter(|client| {
            *client.key.client_id == *query.id
                && query.principal.as_ref().is_none_or(|principal| *principal == client.key.principal())
                && query.host.as_ref().is_none_or(|host| *host == client.key.host.to_string())
        });
        let items: Vec<_> =
            matching.by_ref().take(DETAILS_MAX).map(|client| client.details(viewer)).collect();
        Ok(Listing { total: items.len() + matching.count(), items })
    }

    pub fn write_metrics(&self, _: &Monitor, out: &mut Writer) {
        use ottla_metadata::image::ClientQuotaType::{ControllerMutation, Fetch, Produce, Request};
        let state = self.lock();

        for (shard, counts) in &state.software {
            for ((listener, software), count) in counts {
                let (name, version) =
                    software.as_ref().map_or((OTHER_SOFTWARE, OTHER_SOFTWARE), |software| {
                        (software.name(), software.version())
                    });
                out.add(Metric::ConnectionsSoftware, &[listener, shard, &name, &version], count);
            }
        }

        let clients = || state.table.iter().filter(|client| !client.is_internal());
        out.add(Metric::Clients, &[], clients().filter(|client| client.is_connected()).count());
        out.add(
            Metric::ThrottledClients,
            &[],
            clients().filter(|client| client.throttling().is_some()).count(),
        );

        // The series start at 0, because `rate` misses the increase that creates one.
        for quota_type in [Produce, Fetch, Request, ControllerMutation] {
            let time = state.table.throttle_times.get(&quota_type).copied().unwrap_or_default();
            out.add(Metric::ClientThrottleTime, &[&quota_type.key()], time.as_secs_f64());
        }

        let instance_count: usize = state.table.iter().map(|client| client.instance_count()).sum();
        out.add(Metric::TelemetryInstances, &[], instance_count);
        let PushCounts { decoded, invalid, dropped } = state.pushes;
        for (result, count) in [("decoded", decoded), ("invalid", invalid), ("dropped", dropped)] {
            out.add(Metric::TelemetryPushes, &[&result], count);
        }
    }

    pub fn findings(&self, monitor: &Monitor, viewer: &Viewer<'_>) -> Vec<Finding> {
        if viewer.check_cluster(AclOperation::Describe).is_err() {
            return Vec::new();
        }

        let state = self.lock();
        let node = monitor.sources.config.node.id;
        let mut findings: Vec<Finding> = Vec::new();
        for finding in state.table.iter().filter_map(|client| throttling::finding(&client, node, viewer)) {
            // The table is sorted by client id, which is the subject.
            if findings.last().is_none_or(|last| last.subject != finding.subject) {
                findings.push(finding);
            }
            if findings.len() == FINDINGS_MAX {
                break;
            }
        }

        findings.extend(
            state.arrivals.iter().filter_map(|(listener, arrivals)| arrivals.finding(node, listener)),
        );
        findings
    }

    /// Adds the connections of one shard to the table. Returns its telemetry, or `None` if it is stuck.
    async fn sample_shard(&self, sources: &Sources, index: usize) -> Option<TelemetryQueue> {
        let mut software = SoftwareCounts::new();
        let mut is_first = true;
        loop {
            let (reply, page) = oneshot::channel();
            sources.host.send(index, ShardRequest::SampleConnections { is_first, reply });
            let ConnectionPage { open, end } = tokio::time::timeout(PAGE_TIMEOUT, page).await.ok()?.ok()?;
            is_first = false;

            let mut state = self.lock();
            for connection in open {
                count_software(&mut software, &connection);
                let origin = origin(sources, &connection);
                state.observe_arrival(origin, &connection);
                state.table.add_open(origin, connection);
            }
            if let Some(end) = end {
                for connection in &end.closed {
                    let origin = origin(sources, connection);
                    state.observe_arrival(origin, connection);
                    state.table.add_closed(origin, connection);
                }
                state.software.insert(index, software);
                return Some(end.telemetry);
            }
        }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn count_software(counts: &mut SoftwareCounts, connection: &ConnectionSample) {
    let mut key = (Arc::clone(&connection.listener), Some(connection.software.clone()));
    if counts.len() >= SOFTWARE_SERIES_MAX && !counts.contains_key(&key) {
        key.1 = None;
    }
    *counts.entry(key).or_default() += 1;
}

/// Returns the kind of a connection's sender. A client can imitate the names, so they only hide it from the
/// default list, and never from the diagnosis.
fn origin(sources: &Sources, connection: &ConnectionSample) -> Origin {
    let is_internal_name = |name: &str| {
        ["audit", "console", "delay", "join", "monitor", "node", "registry", "usage"].contains(&name)
            || name.parse::<u32>().is_ok()
    };
    let is_internal = connection.is_inter_broker
        || sources.config.node.controller_listener_names.iter().any(|name| **name == *connection.listener)
        || (connection.software.name() == "ottla-client"
            && connection.client_id.strip_prefix("ottla-").is_some_and(is_internal_name));
    if is_internal { Origin::Internal } else { Origin::Application }
}
