//! The model of the overview. Only the cluster's totals are required; any other part may be missing.

use std::collections::BTreeMap;

use ottla_protocol::collect::CollectTree;
use ottla_protocol::error::ErrorCode;
use ottla_reports::diagnosis::{Health, diagnose};
use ottla_reports::events::{self, ClusterEvent};
use ottla_reports::format::plural;
use ottla_reports::json::Quorum;
use ottla_reports::report::{
    BalancerReport, ClusterQuery, ClusterReport, DiskReport, DisksQuery, EventsQuery, Finding, GroupSummary,
    HistoryQuery, NodeQuery, NodeReport, Sample,
};
use ottla_reports::{FanOut, QueryError, Unavailable};
use serde::Serialize;

use super::traffic;
use crate::view::ListParams;
use crate::{HttpError, Session, groups};

/// Number of findings, of groups and of events that the overview shows.
const FINDING_COUNT: usize = 5;
const GROUP_COUNT: usize = 5;
const EVENT_COUNT: usize = 8;

#[derive(Serialize)]
pub(super) struct Overview {
    pub health: Health,
    /// The most severe findings.
    pub findings: Vec<Finding>,
    pub cluster: ClusterReport,
    /// The addresses of some unfenced brokers, for clients. It is empty if `is_restricted`.
    pub bootstrap_servers: String,
    /// `true` if the user may not describe the cluster, which leaves the nodes and all below them empty.
    pub is_restricted: bool,
    pub group_count: usize,
    /// The first groups, by default those with the largest lag.
    pub groups: Vec<GroupSummary>,
    pub nodes: BTreeMap<i32, NodeReport>,
    #[serde(rename = "log_dirs")]
    pub disks: BTreeMap<i32, Vec<DiskReport>>,
    /// The quorum, or `None` if its leader did not respond.
    pub quorum: Option<Quorum>,
    /// The balancer, or `None` if it does not run.
    pub balancer: Option<BalancerReport>,
    pub history: Vec<Sample>,
    pub events: Vec<ClusterEvent>,
    pub unavailable: Vec<Unavailable>,
}

pub(super) async fn load(session: &Session, params: &ListParams) -> Result<Overview, HttpError> {
    let cluster = &session.cluster;
    let first_groups = params.first(GROUP_COUNT);
    let latest_events = EventsQuery { filter: String::new(), limit: EVENT_COUNT };

    let (report, diagnosis, groups, nodes, disks, history, events, quorum, balancer) = tokio::join!(
        cluster.query_any(&ClusterQuery {}),
        diagnose(cluster),
        groups::load(session, &first_groups, None),
        cluster.query_all(&NodeQuery {}),
        cluster.query_all(&DisksQuery {}),
        cluster.query_all(&HistoryQuery { after: 0 }),
        cluster.query_all(&latest_events),
        cluster.quorum(),
        cluster.balancer(),
    );

    let report = report?;
    let mut diagnosis = diagnosis?;
    let groups = groups?;

    // A user who may not describe the cluster gets empty results, instead of an error.
    let is_restricted = nodes.as_ref().is_err_and(is_forbidden);
    let mut unavailable = groups.unavailable;
    let nodes =
        results(nodes, &mut unavailable)?.into_iter().map(|(id, report)| (id.0, report)).collect_map();
    let disks =
        results(disks, &mut unavailable)?.into_iter().map(|(id, report)| (id.0, report)).collect_map();
    let history = results(history, &mut unavailable)?.into_iter().map(|(_, samples)| samples).collect();
    let mut events = events::merge(results(events, &mut unavailable)?);
    events.truncate(EVENT_COUNT);

    // A node that failed several queries is listed once.
    unavailable.sort_by_key(|missing| missing.node);
    unavailable.dedup_by_key(|missing| missing.node);

    // A broker can respond to the diagnosis, and then fail another query of this page.
    if !unavailable.is_empty() {
        diagnosis.health.mark_unchecked(&plural(unavailable.len(), "broker"));
    }

    session.findings.store(&diagnosis);
    diagnosis.findings.truncate(FINDING_COUNT);

    let metadata = cluster.client().cluster();
    let address = |broker: &ottla_client::Broker| {
        let registered = report.brokers.iter().find(|other| other.id == broker.id.0);
        client_address(registered.map_or(&[], |report| &report.listeners), &broker.address.to_string())
    };
    let addresses: Vec<_> = metadata.brokers.values().take(3).map(address).collect();

    Ok(Overview {
        health: diagnosis.health,
        findings: diagnosis.findings,
        cluster: report,
        bootstrap_servers: if is_restricted { String::new() } else { addresses.join(",") },
        is_restricted,
        group_count: groups.groups.total,
        groups: groups.groups.items,
        nodes,
        disks,
        quorum: quorum.as_ref().map(Quorum::from),
        balancer,
        history: traffic::merge(history),
        events,
        unavailable,
    })
}

/// Returns the address to suggest to clients. The console's `own` address is on the inter-broker listener,
/// which clients use only if it is the broker's only one.
fn client_address(listeners: &[String], own: &str) -> String {
    let mut addresses = listeners.iter().filter_map(|listener| Some(listener.split_once("://")?.1));
    addresses.find(|address| *address != own).unwrap_or(own).to_owned()
}

pub(super) fn is_forbidden(error: &QueryError) -> bool {
    error.code() == Some(ErrorCode::CLUSTER_AUTHORIZATION_FAILED)
}

/// Returns the results of a query, which are empty if the user may not see them.
pub(super) fn results<T>(
    all: Result<FanOut<T>, QueryError>,
    unavailable: &mut Vec<Unavailable>,
) -> Result<Vec<(ottla_protocol::types::BrokerId, T)>, QueryError> {
    match all {
        Ok(all) => {
            unavailable.extend(all.unavailable);
            Ok(all.results)
        }
        Err(error) if is_forbidden(&error) => Ok(Vec::new()),
        Err(error) => Err(error),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bootstrap_address_avoids_the_inter_broker_listener() {
        let listeners = ["INTERNAL://a:9094".to_owned(), "CLIENT://a:9092".to_owned()];
        assert_eq!(client_address(&listeners, "a:9094"), "a:9092");
        assert_eq!(client_address(&listeners[..1], "a:9094"), "a:9094");
    }
}
