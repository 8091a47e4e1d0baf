//! The bounded table of a node's clients, with the usage of each in the recent samples.

use std::collections::{BTreeMap, VecDeque};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use ottla_broker::request::connection::ClientSoftware;
use ottla_broker::security::Principal;
use ottla_metadata::authorizer::AclOperation;
use ottla_metadata::image::{ClientQuota, ClientQuotaType};
use ottla_protocol::budget::Budget;
use ottla_protocol::time::{Monotonic, Now};
use ottla_reports::report::{ClientDetails, ClientReport, ConnectionReport, Throttling};

use super::telemetry::Instance;
use crate::expiry::{Certificate, ClientCertificate};
use crate::usage::{ConnectionSample, Usage};
use crate::viewer::Viewer;

/// Number of samples over which rates are averaged, and for which a disconnected client stays listed.
const WINDOW_SAMPLES: usize = 12;
/// Maximum number of clients. Each takes about 1 KiB, and 200 bytes for each listed connection.
const CLIENTS_MAX: usize = 20_000;
/// Maximum number of clients without a connection, so that short-lived ones cannot displace the others.
const DISCONNECTED_CLIENTS_MAX: usize = 1_000;
/// Maximum number of listed connections of one client. The others are only counted.
const CONNECTIONS_MAX: usize = 32;
/// Maximum number of telemetry instances of one client.
const INSTANCES_MAX: usize = 8;

/// The identity of a client.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct ClientKey {
    pub client_id: Arc<str>,
    /// The principal without `User:`.
    pub user: Arc<str>,
    pub host: IpAddr,
}

/// A function that returns the present quota of one type for a client.
type QuotaLookup<'a> = dyn Fn(&ClientKey, ClientQuotaType) -> Option<ClientQuota> + 'a;

/// The kind of a connection's sender.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Origin {
    Application,
    /// Another node or a console.
    Internal,
}

/// The clients of a node. A sample adds each connection, and becomes visible when it ends.
#[derive(Default)]
pub(super) struct ClientTable {
    clients: BTreeMap<ClientKey, Client>,
    /// Lengths of the recent samples, oldest first.
    intervals: VecDeque<Duration>,
    /// The end of the latest sample.
    sampled_at: Now,
    /// The throttle time of all connections since the node's start.
    pub throttle_times: BTreeMap<ClientQuotaType, Duration>,
    /// Estimated bytes of the telemetry of all clients.
    pub telemetry_bytes: Budget,
}

struct Client {
    origin: Origin,
    software: ClientSoftware,
    throttled_by: Option<ClientQuotaType>,
    /// The quota of the type `throttled_by`, as of the latest sample.
    quota: Option<(ClientQuotaType, ClientQuota)>,
    /// Number of the latest samples that have started after the last change of that quota. Only their
    /// throttling counts.
    samples_since_quota_change: usize,
    /// The usage in the recent samples, oldest first. A throttle time is that of the most throttled
    /// connection, so that it can be compared with the length of its sample.
    window: VecDeque<Usage>,
    /// Number of samples since the last one with a connection.
    absent_count: usize,
    latest: ClientSample,
    /// The sample in progress.
    next: ClientSample,
    /// Oldest first.
    instances: Vec<Instance>,
    /// The certificate of the newest connection. Older connections keep theirs after a renewal.
    certificate: Option<Arc<Certificate>>,
    newest_opened_at: Monotonic,
}

#[derive(Default)]
struct ClientSample {
    usage: Usage,
    open_count: usize,
    has_closed_connection: bool,
    connections: Vec<ConnectionSample>,
}

/// One client of a table.
pub(super) struct ClientView<'a> {
    pub key: &'a ClientKey,
    client: &'a Client,
    table: &'a ClientTable,
}

impl ClientKey {
    pub fn new(client_id: Arc<str>, principal: &Principal, address: IpAddr) -> Self {
        Self { client_id, user: principal.name().into(), host: address.to_canonical() }
    }

    pub fn principal(&self) -> String {
        format!("User:{}", self.user)
    }
}

impl ClientTable {
    pub fn add_open(&mut self, origin: Origin, connection: ConnectionSample) {
        if let Some(sample) = self.add_usage(origin, &connection) {
            sample.open_count += 1;
            if sample.connections.len() < CONNECTIONS_MAX {
                sample.connections.push(connection);
            }
        }
    }

    pub fn add_closed(&mut self, origin: Origin, connection: &ConnectionSample) {
        if let Some(sample) = self.add_usage(origin, connection) {
            sample.has_closed_connection = true;
        }
    }

    /// Replaces the metrics of a client instance. They are discarded if the client is not in the table.
    pub fn add_telemetry(&mut self, key: &ClientKey, instance: Instance) {
        let Some(Client { instances, .. }) = self.clients.get_mut(key) else { return };
        instances.retain(|stored| stored.id != instance.id);
        if instances.len() == INSTANCES_MAX {
            instances.remove(0);
        }
        instances.push(instance);
    }

    /// Makes the sample in progress the latest one, and drops the clients that have been gone the longest.
    pub fn end_sample(&mut self, now: Now, quota_of: &QuotaLookup<'_>) {
        push_bounded(&mut self.intervals, now.mono - self.sampled_at.mono);
        self.sampled_at = now;

        // Complete each client's sample. `counts[n]` is the number of clients without an open connection that
        // have been absent for `n` samples.
        let mut counts = [0; WINDOW_SAMPLES];
        for (key, client) in &mut self.clients {
            client.track_quota(key, quota_of);
            client.latest = std::mem::take(&mut client.next);
            client.latest.connections.shrink_to_fit();
            push_bounded(&mut client.window, client.latest.usage);
            client.instances.retain(|instance| instance.expires_at > now.wall);

            let is_present = client.latest.open_count > 0 || client.latest.has_closed_connection;
            client.absent_count = if is_present { 0 } else { client.absent_count + 1 };
            if let (0, Some(count)) = (client.latest.open_count, counts.get_mut(client.absent_count)) {
                *count += 1;
            }
        }

        // Limit the counts to the clients that stay, beginning with those that have left last.
        let mut remaining = DISCONNECTED_CLIENTS_MAX;
        for count in &mut counts {
            *count = remaining.min(*count);
            remaining -= *count;
        }

        // A client that has been absent for a whole window has no count, and is dropped.
        self.clients.retain(|_, client| match counts.get_mut(client.absent_count) {
            _ if client.latest.open_count > 0 => true,
            Some(count @ 1..) => {
                *count -= 1;
                true
            }
            _ => false,
        });
    }

    /// Returns the clients of the latest sample, by key.
    pub fn iter(&self) -> impl Iterator<Item = ClientView<'_>> {
        let sampled = self.clients.iter().filter(|(_, client)| !client.window.is_empty());
        sampled.map(|(key, client)| ClientView { key, client, table: self })
    }

    /// Returns the client's sample in progress, or `None` if the connection has no client or the table is
    /// full.
    fn add_usage(&mut self, origin: Origin, connection: &ConnectionSample) -> Option<&mut ClientSample> {
        let ConnectionSample { client_id, recent, software, .. } = connection;
        let throttled_by = if recent.throttle_time.is_zero() { None } else { connection.throttled_by };
        if let Some(quota_type) = throttled_by {
            *self.throttle_times.entry(quota_type).or_default() += recent.throttle_time;
        }

        let key =
            ClientKey::new(Arc::clone(client_id), connection.principal.as_ref()?, connection.address.ip());
        if self.clients.len() >= CLIENTS_MAX && !self.clients.contains_key(&key) {
            return None;
        }
        let client = self.clients.entry(key).or_insert_with(|| Client {
            origin,
            software: software.clone(),
            throttled_by,
            quota: None,
            samples_since_quota_change: 0,
            window: VecDeque::with_capacity(WINDOW_SAMPLES),
            absent_count: 0,
            latest: ClientSample::default(),
            next: ClientSample::default(),
            instances: Vec::new(),
            certificate: None,
            newest_opened_at: Monotonic(0),
        });

        if origin == Origin::Internal {
            client.origin = origin;
        }
        client.software = software.clone();
        if connection.opened_at >= client.newest_opened_at {
            client.newest_opened_at = connection.opened_at;
            client.certificate.clone_from(&connection.certificate);
        }

        // The counts of a client's connections add up, but its throttle time is the maximum (see
        // `Client::window`).
        let usage = &mut client.next.usage;
        if recent.throttle_time > usage.throttle_time {
            usage.throttle_time = recent.throttle_time;
            client.throttled_by = throttled_by;
        }
        *usage += Usage { throttle_time: Duration::ZERO, ..*recent };
        Some(&mut client.next)
    }

    fn unix_time(&self, time: Monotonic) -> i64 {
        let age = i64::try_from(self.sampled_at.mono.since(time).as_millis()).unwrap_or(i64::MAX);
        self.sampled_at.wall.0.saturating_sub(age)
    }
}

impl Client {
    /// Counts the sample that ends, unless the quota has changed in it.
    fn track_quota(&mut self, key: &ClientKey, quota_of: &QuotaLookup<'_>) {
        let has_changed =
            self.quota.is_some_and(|(quota_type, quota)| quota_of(key, quota_type) != Some(quota));
        if has_changed {
            self.samples_since_quota_change = 0;
        } else {
            self.samples_since_quota_change += 1;
        }

        self.quota = self.throttled_by.and_then(|quota_type| Some((quota_type, quota_of(key, quota_type)?)));
    }
}

impl ClientView<'_> {
    pub fn is_internal(&self) -> bool {
        self.client.origin == Origin::Internal
    }

    pub fn is_connected(&self) -> bool {
        self.client.latest.open_count > 0
    }

    pub fn connection_count(&self) -> usize {
        self.client.latest.open_count
    }

    pub fn certificate(&self) -> Option<ClientCertificate> {
        let certificate = self.client.certificate.clone()?;
        Some(ClientCertificate {
            client_id: Arc::clone(&self.key.client_id),
            host: self.key.host,
            certificate,
        })
    }

    pub fn instance_count(&self) -> usize {
        self.client.instances.len()
    }

    /// Returns `true` if a name of the client contains `text`, which is in lower case.
    pub fn contains(&self, text: &str) -> bool {
        let principal = self.key.principal();
        let host = self.key.host.to_string();
        [&*self.key.client_id, &principal, &host, &self.software().unwrap_or_default()]
            .iter()
            .any(|name| name.to_lowercase().contains(text))
    }

    /// Returns the usage in the recent samples, and their total length.
    pub fn usage(&self) -> (Usage, Duration) {
        self.usage_in(WINDOW_SAMPLES)
    }

    /// Returns the same for the recent samples since the last change of the client's quota.
    pub fn usage_under_quota(&self) -> (Usage, Duration) {
        self.usage_in(self.client.samples_since_quota_change)
    }

    fn usage_in(&self, sample_count: usize) -> (Usage, Duration) {
        let mut total = Usage::default();
        let mut elapsed = Duration::ZERO;
        let samples = self.client.window.iter().rev().zip(self.table.intervals.iter().rev());
        for (usage, interval) in samples.take(sample_count) {
            total += *usage;
            elapsed += *interval;
        }
        (total, elapsed.max(Duration::from_millis(1)))
    }

    /// Returns the number of recent samples in which the present quota has throttled the client.
    pub fn throttled_sample_count(&self) -> usize {
        let samples = self.client.window.iter().rev().take(self.client.samples_since_quota_change);
        samples.filter(|usage| !usage.throttle_time.is_zero()).count()
    }

    /// Returns the type of the quota that has recently throttled the client, and the share of that time.
    pub fn throttling(&self) -> Option<(ClientQuotaType, f64)> {
        let quota_type = self.client.throttled_by?;
        let (usage, elapsed) = self.usage_under_quota();
        let ratio = usage.throttle_time.div_duration_f64(elapsed).min(1.0);
        (ratio > 0.0).then_some((quota_type, ratio))
    }

    /// Returns the quota of this type that applies to the client now.
    pub fn quota(&self, viewer: &Viewer<'_>, quota_type: ClientQuotaType) -> Option<ClientQuota> {
        viewer.image.client_quotas.find(quota_type, &self.key.user, &self.key.client_id)
    }

    /// Returns the throttling quota as of the latest sample. The quota may have changed since.
    pub fn sampled_quota(&self) -> Option<ClientQuota> {
        self.client.quota.map(|(_, quota)| quota)
    }

    pub fn report(&self, viewer: &Viewer<'_>) -> ClientReport {
        let (usage, elapsed) = self.usage();
        let rate = |count: u64| count as f64 / elapsed.as_secs_f64();
        ClientReport {
            client_id: self.key.client_id.to_string(),
            principal: self.key.principal(),
            host: self.key.host.to_string(),
            software: self.software(),
            is_internal: self.is_internal(),
            connection_count: self.client.latest.open_count,
            request_rate: rate(usage.request_count),
            bytes_in_rate: rate(usage.bytes_in),
            bytes_out_rate: rate(usage.bytes_out),
            throttling: self.throttling().map(|(quota_type, ratio)| {
                let is_visible = viewer.check_cluster(AclOperation::DescribeConfigs).is_ok();
                let quota = if is_visible { self.quota(viewer, quota_type) } else { None };
                let limit = quota.map(|quota| quota.limit);
                Throttling { ratio, quota: quota_type.key().to_owned(), limit }
            }),
            has_telemetry: self.instance_count() > 0,
        }
    }

    pub fn details(&self, viewer: &Viewer<'_>) -> ClientDetails {
        let report = |connection: &ConnectionSample| ConnectionReport {
            address: connection.address.to_string(),
            listener: connection.listener.to_string(),
            connected_at: self.table.unix_time(connection.opened_at),
            request_count: connection.total.request_count,
            bytes_in: connection.total.bytes_in,
            bytes_out: connection.total.bytes_out,
            throttle_time_ms: u64::try_from(connection.total.throttle_time.as_millis()).unwrap_or(u64::MAX),
        };
        let mut connections: Vec<_> = self.client.latest.connections.iter().collect();
        connections.sort_by_key(|connection| connection.opened_at);
        ClientDetails {
            summary: self.report(viewer),
            connections: connections.into_iter().map(report).collect(),
            telemetry: self.client.instances.iter().map(|instance| instance.report(viewer)).collect(),
        }
    }

    fn software(&self) -> Option<String> {
        let software = &self.client.software;
        (*software != ClientSoftware::default())
            .then(|| format!("{} {}", software.name(), software.version()))
    }
}

fn push_bounded<T>(window: &mut VecDeque<T>, value: T) {
    if window.len() == WINDOW_SAMPLES {
        window.pop_front();
    }
    window.push_back(value);
}

#[cfg(test)]
mod tests {
    use ottla_metadata::image::EntityMatch;

    use super::*;

    fn connection(client_id: &str, recent: Usage) -> ConnectionSample {
        ConnectionSample {
            stage: crate::usage::Stage::Arrived,
            certificate: None,
            client_id: client_id.into(),
            principal: Some(Principal::Anonymous),
            address: ([127, 0, 0, 1], 50_000).into(),
            listener: "PLAINTEXT".into(),
            software: ClientSoftware::default(),
            opened_at: Monotonic(0),
            is_inter_broker: false,
            total: recent,
            recent,
            throttled_by: Some(ClientQuotaType::Fetch),
        }
    }

    fn end_after_one_second(table: &mut ClientTable) {
        end_with_quota(table, 1024.0);
    }

    fn end_with_quota(table: &mut ClientTable, limit: f64) {
        let now = Now { mono: table.sampled_at.mono + Duration::from_secs(1), ..Now::default() };
        let quota = ClientQuota { limit, user: EntityMatch::Absent, client_id: EntityMatch::Named };
        table.end_sample(now, &|_, _| Some(quota));
    }

    #[test]
    fn throttling_from_before_a_change_of_the_quota_does_not_count() {
        let mut table = ClientTable::default();
        let mut sample = |limit, throttle_ms| {
            let usage = Usage { throttle_time: Duration::from_millis(throttle_ms), ..Usage::default() };
            table.add_open(Origin::Application, connection("app", usage));
            end_with_quota(&mut table, limit);

            let client = table.iter().next().unwrap();
            (client.throttled_sample_count(), client.throttling().map(|(_, ratio)| ratio))
        };

        assert_eq!(sample(10.0, 1000), (1, Some(1.0)));
        assert_eq!(sample(10.0, 1000), (2, Some(1.0)));
        assert_eq!(sample(20.0, 1000), (0, None));
        assert_eq!(sample(20.0, 0), (0, None));
        assert_eq!(sample(20.0, 500), (1, Some(0.25)));
    }

    #[test]
    fn short_lived_clients_are_bounded_and_expire_without_displacing_connected_one() {
        let mut table = ClientTable::default();
        for sample in 0..3 + WINDOW_SAMPLES {
            for number in 0..if sample < 3 { 5_000 } else { 0 } {
                table.add_closed(
                    Origin::Application,
                    &connection(&format!("{sample}-{number}"), Usage::default()),
                );
            }
            table.add_open(Origin::Application, connection("app", Usage::default()));
            end_after_one_second(&mut table);
            let expected = if sample < 2 + WINDOW_SAMPLES { DISCONNECTED_CLIENTS_MAX + 1 } else { 1 };
            assert_eq!(table.clients.len(), expected, "sample {sample}");
            assert_eq!(table.iter().filter(ClientView::is_connected).count(), 1);
        }
    }

    #[test]
    fn traffic_of_connections_is_summed_and_their_throttle_times_are_not() {
        let mut table = ClientTable::default();
        let usage = |ms| Usage {
            request_count: 1,
            bytes_in: 10,
            bytes_out: 100,
            throttle_time: Duration::from_millis(ms),
        };
        table.add_open(Origin::Application, connection("app", usage(500)));
        table.add_closed(Origin::Application, &connection("app", usage(400)));
        assert_eq!(table.iter().count(), 0, "the sample has not ended");
        end_after_one_second(&mut table);
        end_after_one_second(&mut table);
        let client = table.iter().next().unwrap();
        let total = Usage { request_count: 2, bytes_in: 20, bytes_out: 200, ..usage(500) };
        assert_eq!(client.usage(), (total, Duration::from_secs(2)));
        assert_eq!(client.throttling(), Some((ClientQuotaType::Fetch, 0.25)));
        assert_eq!(table.throttle_times[&ClientQuotaType::Fetch], Duration::from_millis(900));
    }
}
