//! The list of brokers, and the tables of brokers and disks that the overview shares with it.

use std::collections::BTreeMap;

use axum::Json;
use maud::{Markup, html};
use ottla_protocol::collect::CollectTree;
use ottla_reports::Unavailable;
use ottla_reports::json::Quorum;
use ottla_reports::report::{
    BrokerReport, ClusterQuery, DiskReport, DisksQuery, NodeQuery, NodeReport, Sample,
};
use serde::Serialize;

use super::model::{is_forbidden, results};
use super::{broker, page};
use crate::diagnosis::Findings;
use crate::view::format::{self, byte_rate, count, optional};
use crate::view::{self, Icon, ListParams, Page, Paged, Section, Table, Tone};
use crate::{HttpError, Session};

/// One broker of the list.
#[derive(Serialize)]
pub(super) struct Row {
    #[serde(flatten)]
    report: BrokerReport,
    is_controller: bool,
    #[serde(skip)]
    is_reporting: bool,
    node: Option<NodeReport>,
    #[serde(rename = "log_dirs")]
    disks: Vec<DiskReport>,
}

#[derive(Serialize)]
pub(super) struct Brokers {
    #[serde(flatten)]
    list: Paged<Row>,
    /// `true` if the user may not describe the cluster, which leaves only the metadata of each broker.
    is_restricted: bool,
    quorum: Option<Quorum>,
    unavailable: Vec<Unavailable>,
    /// The reason why the states and the leader counts may be out of date.
    staleness: Option<String>,
}

pub(super) async fn json(session: Session, params: ListParams) -> Result<Json<Brokers>, HttpError> {
    load(&session, &params).await.map(Json)
}

pub(super) async fn show(session: Session, params: ListParams) -> Result<Markup, HttpError> {
    let Brokers { list, is_restricted, quorum, unavailable, staleness } = load(&session, &params).await?;
    let findings = session.findings.latest();

    let rows = html! { @for broker in &list.items { (row(broker, &findings, is_restricted)) } };
    let content = html! {
        (view::stale(staleness.as_deref()))
        (view::unavailable(&unavailable))
        (view::card("", html! {
            @if list.total > 0 {
                (columns(&findings, is_restricted).render(&params, rows))
                (view::pager(&params, list.total))
            } @else {
                (view::empty_state(Icon::Search, "No broker matches the filter", ""))
            }
        }))
        @if !is_restricted {
            div.columns {
                (page::quorum(&params, quorum.as_ref()))
                (view::card("Disks", disk_table(&params, &list.items)))
            }
        }
    };

    let matching = if params.filter.is_empty() { "broker" } else { "matching broker" };
    let page = Page::new(&session, Section::Brokers, "Brokers");
    Ok(page.subtitle(html! { (format::plural(list.total, matching)) }).render(html! {
        (view::filter_box(&params, "Filter by name, address or rack"))
        (view::live("brokers", content))
    }))
}

/// Joins the registered `brokers` with their reports.
pub(super) fn rows(
    brokers: &[BrokerReport],
    nodes: &BTreeMap<i32, NodeReport>,
    disks: &BTreeMap<i32, Vec<DiskReport>>,
    quorum: Option<&Quorum>,
    unavailable: &[Unavailable],
) -> Vec<Row> {
    let row = |report: &BrokerReport| Row {
        report: report.clone(),
        is_controller: quorum.and_then(|quorum| quorum.leader) == Some(report.id),
        is_reporting: unavailable.iter().all(|missing| missing.node != report.id),
        node: nodes.get(&report.id).cloned(),
        disks: disks.get(&report.id).cloned().unwrap_or_default(),
    };
    brokers.iter().map(row).collect()
}

/// Returns the columns of the brokers. Those with problems are first by default.
pub(super) fn columns(findings: &Findings, is_restricted: bool) -> Table<'_, Row> {
    let columns = Table::<Row>::new("-state")
        .index("Broker", "id", |row| row.report.id)
        .ranked("State", "state", |row| row.rank(findings))
        .text("Address", "address", |row| row.address().unwrap_or_default())
        .number("Leaders", "leaders", |row| row.report.leader_count)
        .number("Replicas", "replicas", |row| row.report.replica_count);

    if is_restricted {
        return columns;
    }
    columns
        .number("In", "bytes_in_rate", |row| Some(row.latest()?.bytes_in_rate))
        .number("Out", "bytes_out_rate", |row| Some(row.latest()?.bytes_out_rate))
        .number("Busy", "busy_ratio", |row| Some(row.latest()?.busy_ratio))
        .number("Disk", "disk", Row::fullest_disk)
        .number("Memory", "resident_bytes", |row| Some(row.node.as_ref()?.resident_bytes))
        // An earlier start is a longer uptime, so the start time is negated.
        .number("Uptime", "uptime", |row| Some(row.node.as_ref()?.started_at.saturating_neg()))
}

pub(super) fn row(entry: &Row, findings: &Findings, is_restricted: bool) -> Markup {
    let report = &entry.report;
    let node = entry.node.as_ref();
    let latest = entry.latest();
    html! {
        tr {
            td { (view::link(&format!("/brokers/{}", report.id), &format!("Broker {}", report.id))) }
            td.badges {
                (broker::state(report, entry.is_reporting, findings))
                @if entry.is_controller { " " (view::badge(Tone::Info, "Controller")) }
            }
            td.muted {
                @if let Some(address) = entry.address() { (view::name(address)) } @else { (format::UNKNOWN) }
                @if let Some(rack) = &report.rack { " · " (view::name(rack)) }
            }
            td.num { (count(report.leader_count)) }
            td.num { (count(report.replica_count)) }
            @if !is_restricted {
                td.num { (optional(latest, |sample| byte_rate(sample.bytes_in_rate))) }
                td.num { (optional(latest, |sample| byte_rate(sample.bytes_out_rate))) }
                td.num { (optional(latest, |sample| format::percent(sample.busy_ratio))) }
                td.num { (optional(entry.fullest_disk(), format::percent)) }
                td.num { (optional(node, |node| format::bytes(node.resident_bytes))) }
                td.num { (optional(node, broker::uptime)) }
            }
        }
    }
}

/// Returns the log directories of `brokers`, the fullest first.
pub(super) fn disk_table(params: &ListParams, brokers: &[Row]) -> Markup {
    let disks: Vec<_> =
        brokers.iter().flat_map(|row| row.disks.iter().map(|disk| (row.report.id, disk))).collect();
    let columns = Table::<(i32, &DiskReport)>::new("-used").index("Broker", "broker", |disk| disk.0);
    broker::disk_columns(columns).show(params, &disks, |(id, disk)| {
        html! { tr { td title=(disk.path) { "Broker " (id) } (broker::disk_cells(disk)) } }
    })
}

async fn load(session: &Session, params: &ListParams) -> Result<Brokers, HttpError> {
    let cluster = &session.cluster;
    let (report, nodes, disks, quorum, staleness) = tokio::join!(
        cluster.query_any(&ClusterQuery {}),
        cluster.query_all(&NodeQuery {}),
        cluster.query_all(&DisksQuery {}),
        cluster.quorum(),
        cluster.staleness(),
    );

    // A user without the right to describe the cluster still sees the brokers' metadata.
    let is_restricted = nodes.as_ref().is_err_and(is_forbidden);
    let mut unavailable = Vec::new();
    let nodes =
        results(nodes, &mut unavailable)?.into_iter().map(|(id, report)| (id.0, report)).collect_map();
    let disks =
        results(disks, &mut unavailable)?.into_iter().map(|(id, report)| (id.0, report)).collect_map();

    // A node that failed both queries is listed once.
    unavailable.sort_by_key(|missing| missing.node);
    unavailable.dedup_by_key(|missing| missing.node);

    let quorum = quorum.as_ref().map(Quorum::from);
    let mut rows = rows(&report?.brokers, &nodes, &disks, quorum.as_ref(), &unavailable);
    rows.retain(|Row { report, .. }| {
        params.matches(&format!("Broker {}", report.id))
            || report.listeners.iter().chain(&report.rack).any(|text| params.matches(text))
    });

    let findings = session.findings.latest();
    let list = columns(&findings, false).select(params, rows)?;
    Ok(Brokers { list, is_restricted, quorum, unavailable, staleness })
}

impl Row {
    /// Returns the rank of the broker's worst problem, on the scale of the findings' ranks (0 to 3). A broker
    /// that is shutting down or not reporting ranks like a warning (2), and a fenced one above all findings
    /// (4).
    pub fn rank(&self, findings: &Findings) -> u8 {
        let is_impaired = self.report.is_shutting_down || !self.is_reporting;
        let own = if self.report.is_fenced() { 4 } else { 2 * u8::from(is_impaired) };
        findings.of_broker(self.report.id).rank().max(own)
    }

    fn address(&self) -> Option<&str> {
        let listener = self.report.listeners.first()?;
        Some(listener.split_once("://").map_or(listener.as_str(), |parts| parts.1))
    }

    fn latest(&self) -> Option<&Sample> {
        self.node.as_ref()?.latest.as_ref()
    }

    fn fullest_disk(&self) -> Option<f64> {
        self.disks.iter().filter(|disk| !disk.is_offline()).map(broker::used_ratio).reduce(f64::max)
    }
}
