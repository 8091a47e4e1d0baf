//! The state, log directories and configs of brokers, as each broker reports them.

use std::collections::BTreeMap;

use anyhow::{anyhow, bail};
use ottla_client::{
    Address, Admin, AutoCreate, BrokerDescription, ConfigEntry, ConfigResource, ConfigSource, ConnectFailure,
    Error, LogDir, RequestError,
};
use ottla_metadata::config::NumberSet;
use ottla_metadata::image::{CORDONED_BROKERS, MAINTENANCE_BROKERS, SUSPECT_CLOCK_BROKERS};
use ottla_protocol::collect::CollectTree;
use ottla_protocol::types::BrokerId;
use ottla_reports::report::{DiskReport, DiskState};
use ottla_reports::{accepts_connections, health};
use serde_json::{Value, json};
use tokio::task::JoinSet;

use crate::commands::explain::FROZEN;

/// A registered broker.
pub struct BrokerStatus {
    /// The broker's `node.id`.
    pub id: BrokerId,
    /// The address that the broker advertises to this client.
    pub address: Address,
    /// `broker.rack`, if set.
    pub rack: Option<String>,
    /// The log directories, if the broker has reported them.
    pub dirs: Option<Vec<LogDir>>,
    /// The configs, sorted by name. Empty if the broker has not reported them.
    pub configs: Vec<ConfigEntry>,
    /// The reason that an unfenced broker has not reported its directories or configs.
    pub error: Option<Error>,
    is_fenced: bool,
    /// `true` if `error` is a timeout, although the broker's port accepts connections.
    is_silent: bool,
}

/// The availability of a broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BrokerState {
    /// The broker serves clients and accepts new replicas.
    Up,
    /// The broker serves clients, but accepts no new replicas (KIP-1066).
    Cordoned,
    /// The controller counts the broker as running, but the broker has not responded to this client.
    Unreachable,
    /// The broker is stopped, or still starting.
    Fenced,
}

impl BrokerState {
    /// Returns the name for tables and JSON.
    pub fn name(self) -> &'static str {
        match self {
            Self::Up => "up",
            Self::Cordoned => "cordoned",
            Self::Unreachable => "unreachable",
            Self::Fenced => "fenced",
        }
    }
}

/// Returns every registered broker, by ascending id.
pub async fn of_cluster(admin: &Admin) -> Result<Vec<BrokerStatus>, Error> {
    let cluster = admin.describe_cluster().await?;
    // Brokers may have restarted since the client fetched its metadata.
    admin.client().refresh(&[], AutoCreate::Forbidden).await?;
    Ok(of_brokers(admin, cluster.brokers).await)
}

/// Returns the status of `brokers`. The requests run concurrently, so that unresponsive brokers cost only one
/// timeout in total.
pub async fn of_brokers(admin: &Admin, brokers: Vec<BrokerDescription>) -> Vec<BrokerStatus> {
    let mut requests = JoinSet::new();
    for BrokerDescription { id, host, port, rack, is_fenced } in brokers {
        // Use separate connections, so that a request does not queue after one that waits for a controller.
        let admin = admin.client().with_own_connections().admin();
        let address = Address::new(host, u16::try_from(port).unwrap_or(0));
        let mut status = BrokerStatus {
            id,
            address,
            rack,
            dirs: None,
            configs: Vec::new(),
            error: None,
            is_fenced,
            is_silent: false,
        };

        requests.spawn(async move {
            if !is_fenced {
                status.error = status.fetch(&admin).await.err();
                status.is_silent = status.error.as_ref().is_some_and(is_timeout)
                    && accepts_connections(&status.address).await;
            }
            status
        });
    }

    let mut statuses = requests.join_all().await;
    statuses.sort_by_key(|status| status.id);
    statuses
}

/// Returns `true` if a request has timed out, or has waited until its broker was fenced.
fn is_timeout(error: &Error) -> bool {
    match error {
        Error::TimedOut { last, .. } => is_timeout(last),
        Error::Connect(error) => matches!(error.failure, ConnectFailure::Silent(_)),
        Error::NoResponse | Error::UnknownBroker(_) | Error::Request(RequestError::TimedOut { .. }) => true,
        _ => false,
    }
}

/// Returns the broker `id`.
///
/// Errors: it is not one of `brokers`.
pub fn find(brokers: &[BrokerStatus], id: BrokerId) -> anyhow::Result<&BrokerStatus> {
    brokers.iter().find(|broker| broker.id == id).ok_or_else(|| {
        let ids: Vec<String> = brokers.iter().map(|broker| broker.id.to_string()).collect();
        anyhow!(
            "broker {id} does not exist\n  Use one of {}; `ottla broker list` shows them.",
            ids.join(", ")
        )
    })
}

/// Returns `true` if none of a broker's directories accepts new replicas.
pub fn is_cordoned(dirs: &[LogDir]) -> bool {
    !dirs.is_empty() && dirs.iter().all(|dir| dir.is_cordoned || dir.error.is_some())
}

/// Returns the total size in bytes of the replicas in a directory.
pub fn dir_size(dir: &LogDir) -> i64 {
    dir.replicas.iter().fold(0, |sum: i64, replica| sum.saturating_add(replica.size_bytes.max(0)))
}

fn disk_report(dir: &LogDir) -> DiskReport {
    let (total_bytes, free_bytes) = dir.total_bytes.zip(dir.usable_bytes).unwrap_or_default();
    DiskReport {
        path: dir.path.clone(),
        state: if dir.error.is_some() { DiskState::Offline } else { DiskState::Online },
        log_bytes: dir_size(dir).unsigned_abs(),
        total_bytes: total_bytes.max(0).unsigned_abs(),
        free_bytes: free_bytes.max(0).unsigned_abs(),
        seconds_until_full: None,
    }
}

fn topic_sizes(dir: &LogDir) -> Vec<health::TopicSize> {
    let mut sizes = BTreeMap::<&str, u64>::new();
    for replica in &dir.replicas {
        let size = sizes.entry(&replica.partition.topic).or_default();
        *size = size.saturating_add(replica.size_bytes.max(0).unsigned_abs());
    }

    let describe = |(name, size_bytes): (&str, u64)| health::TopicSize {
        name: name.to_owned(),
        size_bytes,
        retention_key: None,
    };
    sizes.into_iter().map(describe).collect()
}

impl BrokerStatus {
    /// Requests the log directories and the configs, and stores those that the broker returns.
    async fn fetch(&mut self, admin: &Admin) -> Result<(), Error> {
        let dirs = match admin.describe_log_dirs(self.id).await {
            // An error without a code is no response of the broker, so a second request is pointless.
            Err(error) if error.code().is_none() => return Err(error),
            // The directories and the configs need different rights, so the configs are still requested
            // after a rejection. The rejection is returned at the end.
            result => result.map(|dirs| self.dirs = Some(dirs)),
        };

        self.configs = admin.describe_configs(&ConfigResource::Broker(self.id)).await?;
        self.configs.sort_by(|a, b| a.name.cmp(&b.name));
        dirs
    }

    /// Returns the availability.
    pub fn state(&self) -> BrokerState {
        match (&self.dirs, &self.error) {
            _ if self.is_fenced => BrokerState::Fenced,
            (Some(dirs), _) if is_cordoned(dirs) || self.is_listed_in(CORDONED_BROKERS) => {
                BrokerState::Cordoned
            }
            (None, Some(error)) if error.code().is_none() => BrokerState::Unreachable,
            _ => BrokerState::Up,
        }
    }

    /// Returns the broker as the health rules read it.
    pub fn health(&self) -> health::Broker {
        let state = match (self.state(), &self.error) {
            (BrokerState::Fenced, _) => health::BrokerState::Fenced { has_shut_down: None },
            (BrokerState::Unreachable, Some(error)) => {
                health::BrokerState::Unreachable { error: error.to_string(), is_silent: self.is_silent }
            }
            _ => health::BrokerState::Up,
        };

        // Kafka does not have this config, and keeps no reserve of free space.
        let reserve = self.value("ottla.disk.reserve.bytes").unwrap_or(0);
        let disk = |dir: &LogDir| {
            let report = disk_report(dir);
            health::Disk {
                reserve: health::Disk::reserve(reserve, report.total_bytes),
                report,
                warning_percent: self.value("ottla.disk.warning.percent"),
                topics: topic_sizes(dir),
                ..health::Disk::default()
            }
        };

        let config = |key| {
            let is_default = self.config(key)?.source == ConfigSource::Default;
            Some((key, health::Config { value: self.value(key)?, is_default }))
        };

        health::Broker {
            state,
            is_cordoned: self.state() == BrokerState::Cordoned,
            is_in_maintenance: self.is_in_maintenance(),
            rack: self.rack.clone(),
            disks: self.dirs.iter().flatten().map(disk).collect(),
            configs: health::CONFIG_KEYS.into_iter().filter_map(config).collect_map(),
        }
    }

    /// Returns `true` if the broker has reported that it is in maintenance.
    pub fn is_in_maintenance(&self) -> bool {
        self.is_listed_in(MAINTENANCE_BROKERS)
    }

    /// Returns `true` if the broker has reported that it does not trust its wall clock.
    pub fn has_suspect_clock(&self) -> bool {
        self.is_listed_in(SUSPECT_CLOCK_BROKERS)
    }

    /// Returns why elections avoid the broker, as the words that follow "broker 3".
    pub fn leadership_obstacle(&self) -> Option<&'static str> {
        if self.is_in_maintenance() {
            Some("is in maintenance")
        } else {
            self.has_suspect_clock().then_some("does not trust its clock")
        }
    }

    /// Returns `true` if the broker has reported its own id in the config `key`.
    fn is_listed_in(&self, key: &str) -> bool {
        let list = self.value::<String>(key).unwrap_or_default();
        NumberSet::parse(list.split(',')).contains(self.id.0)
    }

    /// Returns the state for tables.
    pub fn state_label(&self) -> String {
        let maintenance = if self.is_in_maintenance() { ", maintenance" } else { "" };
        let clock = if self.has_suspect_clock() { ", untrusted clock" } else { "" };
        format!("{}{maintenance}{clock}", self.state().name())
    }

    /// Checks that the broker runs and has responded.
    pub fn check_running(&self) -> anyhow::Result<()> {
        let id = self.id;
        match (self.state(), &self.error) {
            (BrokerState::Fenced, _) => bail!("broker {id} is down\n  Start it first."),
            (BrokerState::Unreachable, _) if self.is_silent => {
                bail!("broker {id} accepts connections but does not respond\n  {FROZEN}")
            }
            (BrokerState::Unreachable, Some(error)) => bail!(
                "broker {id} does not respond: {error}\n  Start it, or make {} reachable from here. If it \
                 has just stopped, retry once `ottla cluster` shows it as fenced.",
                self.address
            ),
            _ => Ok(()),
        }
    }

    /// Returns the config `key`, if the broker has reported it.
    pub fn config(&self, key: &str) -> Option<&ConfigEntry> {
        self.configs.iter().find(|config| config.name == key)
    }

    /// Returns the value of the config `key`, if the broker has reported one of type `T`.
    pub fn value<T: std::str::FromStr>(&self, key: &str) -> Option<T> {
        self.config(key)?.value.as_ref()?.parse().ok()
    }

    /// Returns the automatic replication factor: the number of `brokers` that are not cordoned, at least 1
    /// and at most `ottla.replication.factor.max`. Returns `None` if this broker has disabled that, or sets
    /// Kafka's `factor_key`.
    pub fn automatic_factor(&self, factor_key: &str, brokers: &[Self]) -> Option<usize> {
        let is_default = self.config(factor_key)?.source == ConfigSource::Default;
        let max = self.value::<usize>("ottla.replication.factor.max")?;
        if max == 0 || !is_default {
            return None;
        }

        Some(brokers.iter().filter(|broker| broker.state() != BrokerState::Cordoned).count().clamp(1, max))
    }

    /// Returns the total size in bytes of the replicas.
    pub fn size(&self) -> Option<i64> {
        Some(self.dirs.as_ref()?.iter().map(dir_size).fold(0, i64::saturating_add))
    }

    /// Returns the free space in bytes of the fullest directory. A sum would count a shared disk twice.
    pub fn usable_bytes_min(&self) -> Option<i64> {
        self.dirs.as_ref()?.iter().filter_map(|dir| dir.usable_bytes).min()
    }

    /// Returns the fields that the JSON of every command has for a broker.
    pub fn to_json(&self) -> Value {
        json!({
            "id": self.id.0,
            "host": self.address.host,
            "port": self.address.port,
            "rack": self.rack,
            "state": self.state().name(),
            "is_in_maintenance": self.is_in_maintenance(),
            "size_bytes": self.size(),
            "usable_bytes": self.usable_bytes_min(),
        })
    }
}
