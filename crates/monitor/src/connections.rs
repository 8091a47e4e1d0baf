//! The recent problems of connections: failed logins and handshakes, wrong protocols, limits and churn.
//!
//! The shell records a problem when it rejects or closes a connection, so a request costs nothing. Clients
//! need no credentials to cause one. Each kind therefore has a bounded table, of which each address has a
//! share.

mod findings;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, VecDeque};
use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use ottla_metadata::authorizer::AclOperation;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::time::Timestamp;
use ottla_reports::report::{ConnectionProblem, ConnectionProblemKind as Kind};

pub(crate) use self::findings::findings;
use crate::Sources;
use crate::metrics::{Metric, Writer};
use crate::viewer::Viewer;

/// Number of samples for which a problem is listed.
const LISTED_SAMPLES: usize = 60;
/// Number of samples that the diagnosis considers.
const DIAGNOSED_SAMPLES: usize = 8;
/// Number of rows of one kind from which further clients are counted without an address.
const ROWS_MAX: usize = 512;
/// Number of rows of one kind and address from which further clients are counted without their names.
const ROWS_PER_HOST_MAX: usize = 16;
/// Maximum size of a reason, in bytes.
const REASON_SIZE_MAX: usize = 300;
/// Minimum number of short connections per second that are churn. Health checks and scripts stay below it.
const CHURN_RATE_MIN: f64 = 3.0;
/// Minimum number of short connections that are churn, however short the samples are.
const CHURN_COUNT_MIN: u64 = 100;
/// Minimum number of samples with short connections. The start of many clients causes a single burst.
const CHURN_SAMPLES_MIN: usize = 3;

/// The known identity of the other end of a connection.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Peer {
    /// The address, or `None` in the row for all further addresses. Rows are sorted by it first.
    pub host: Option<IpAddr>,
    /// The name of the listener.
    pub listener: Arc<str>,
    /// The client id, or empty if it is unknown.
    pub client_id: Arc<str>,
    /// The user, or empty if it is unknown.
    pub user: Arc<str>,
    /// The subject of its certificate, if that has expired. It distinguishes the clients behind one address.
    pub expired_certificate: Option<Arc<str>>,
}

impl Peer {
    /// Creates a peer that has not sent a request.
    #[must_use]
    pub fn unnamed(listener: &Arc<str>, host: IpAddr) -> Self {
        Self { host: Some(host.to_canonical()), listener: Arc::clone(listener), ..Self::default() }
    }
}

/// The connection problems of a node. Any thread may record one.
#[derive(Default)]
pub struct ConnectionProblems(Mutex<BTreeMap<Kind, Table>>);

#[derive(Default)]
struct Table {
    rows: BTreeMap<Peer, Row>,
    /// Number of occurrences since the node's start.
    total: u64,
}

#[derive(Default)]
struct Row {
    /// Number of occurrences in the sample in progress.
    current: u64,
    /// Numbers of occurrences in the completed samples, newest first.
    completed: VecDeque<u64>,
    reason: String,
    last_at: Timestamp,
}

impl ConnectionProblems {
    /// Counts one occurrence. `reason` must not contain a secret.
    pub fn record(&self, kind: Kind, peer: Peer, reason: &str, now: Timestamp) {
        let mut tables = self.lock();
        let table = tables.entry(kind).or_default();
        table.total += 1;

        let key = table.key_for(peer);
        let row = table.rows.entry(key).or_default();
        row.current += 1;
        row.last_at = now;
        reason[..reason.floor_char_boundary(REASON_SIZE_MAX)].clone_into(&mut row.reason);
    }

    /// Completes the sample in progress, and drops the rows without recent occurrences.
    pub(crate) fn end_sample(&self) {
        for (kind, table) in self.lock().iter_mut() {
            // Every client has a short connection at times, and must not occupy a row for long.
            let kept_count = if *kind == Kind::ConnectionChurn { DIAGNOSED_SAMPLES } else { LISTED_SAMPLES };
            table.rows.retain(|_, row| {
                row.completed.push_front(std::mem::take(&mut row.current));
                row.completed.truncate(kept_count);
                row.completed.iter().any(|count| *count > 0)
            });
        }
    }

    pub(crate) fn write_metrics(&self, out: &mut Writer) {
        let tables = self.lock();
        for kind in Kind::ALL {
            let total = tables.get(&kind).map_or(0, |table| table.total);
            out.add(Metric::ConnectionProblems, &[&kind.name()], total);
        }
    }

    /// Returns the problems of the last `sample_count` samples, which are `interval` apart.
    fn recent(&self, sample_count: usize, interval: Duration) -> Vec<ConnectionProblem> {
        let mut problems = Vec::new();
        for (kind, table) in self.lock().iter() {
            for (peer, row) in &table.rows {
                let count = row.count(sample_count);
                if count == 0 || (*kind == Kind::ConnectionChurn && !row.is_churn(interval)) {
                    continue;
                }

                problems.push(ConnectionProblem {
                    kind: *kind,
                    client_id: peer.client_id.to_string(),
                    user: peer.user.to_string(),
                    host: peer.host.map(|host| host.to_string()).unwrap_or_default(),
                    expired_certificate: peer.expired_certificate.as_deref().map(str::to_owned),
                    listener: peer.listener.to_string(),
                    reason: row.reason.clone(),
                    count,
                    last_at: row.last_at.0,
                });
            }
        }
        problems
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<Kind, Table>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

pub(crate) fn list(sources: &Sources, viewer: &Viewer<'_>) -> Result<Vec<ConnectionProblem>, ErrorCode> {
    viewer.check_cluster(AclOperation::Describe)?;
    Ok(sources.host.connection_problems().recent(LISTED_SAMPLES, sources.config.monitor.interval))
}

impl Table {
    /// Returns `peer`, without the parts for which the table has no room.
    fn key_for(&self, peer: Peer) -> Peer {
        if self.rows.contains_key(&peer) {
            return peer;
        }
        if self.rows.len() >= ROWS_MAX {
            return Peer { listener: peer.listener, ..Peer::default() };
        }

        let first_of_host = Peer { host: peer.host, ..Peer::default() };
        let of_host = self.rows.range(first_of_host..).take_while(|(other, _)| other.host == peer.host);
        if of_host.count() >= ROWS_PER_HOST_MAX {
            return Peer { host: peer.host, listener: peer.listener, ..Peer::default() };
        }
        peer
    }
}

impl Row {
    fn count(&self, sample_count: usize) -> u64 {
        self.current + self.completed.iter().take(sample_count).sum::<u64>()
    }

    fn is_churn(&self, interval: Duration) -> bool {
        let count = self.count(DIAGNOSED_SAMPLES);
        let rate = count as f64 / (interval.as_secs_f64() * DIAGNOSED_SAMPLES as f64);
        let sample_count = self.completed.iter().filter(|count| **count > 0).count();
        count >= CHURN_COUNT_MIN && rate >= CHURN_RATE_MIN && sample_count >= CHURN_SAMPLES_MIN
    }
}
