//! One broker: its traffic, disks and configs.

use std::time::Duration;

use axum::Json;
use axum::extract::Path;
use axum::http::StatusCode;
use maud::{Markup, html};
use ottla_client::{ConfigResource, ConfigSource};
use ottla_protocol::types::BrokerId;
use ottla_reports::json::Config;
use ottla_reports::report::{
    BrokerReport, ClusterQuery, DiskReport, DisksQuery, HistoryQuery, NodeQuery, NodeReport,
    RegistrationState, Sample, ScrubberQuery, ScrubberReport,
};
use ottla_reports::{Cluster, Unavailable};
use serde::Serialize;

use super::traffic;
use crate::diagnosis::Findings;
use crate::error::within;
use crate::view::format::{self, bytes, count, optional};
use crate::view::{self, Chart, ListParams, Page, Section, Table, Tone, Unit};
use crate::{HttpError, Session};

/// Maximum time to read the broker's configs. The page is shown without them after that.
const CONFIG_TIMEOUT: Duration = Duration::from_secs(3);
/// Maximum time until a disk is full for which the forecast is shown, in seconds.
const FORECAST_SECONDS_MAX: f64 = 7.0 * 86_400.0;

#[derive(Serialize)]
pub(super) struct Broker {
    #[serde(flatten)]
    report: BrokerReport,
    /// The process, or `None` if the broker is fenced or did not respond.
    node: Option<NodeReport>,
    history: Vec<Sample>,
    #[serde(rename = "log_dirs")]
    disks: Vec<DiskReport>,
    /// The scrubber, or `None` if the broker did not report it.
    scrubber: Option<ScrubberReport>,
    /// The configs that are not defaults, or `None` if they could not be read.
    configs: Option<Vec<Config>>,
    unavailable: Vec<Unavailable>,
}

async fn load(cluster: &Cluster, id: i32) -> Result<Broker, HttpError> {
    let brokers = cluster.query_any(&ClusterQuery {}).await?.brokers;
    let report = brokers.into_iter().find(|broker| broker.id == id);
    let report = report.ok_or_else(|| HttpError::not_found(format!("the cluster has no broker {id}")))?;

    let mut broker = Broker {
        report,
        node: None,
        history: vec![],
        disks: vec![],
        scrubber: None,
        configs: None,
        unavailable: vec![],
    };

    // A fenced broker is probably down, so queries to it would only delay the page.
    if broker.report.is_fenced() {
        return Ok(broker);
    }

    let (node, history, disks, scrubber, configs) = tokio::join!(
        cluster.query(BrokerId(id), &NodeQuery {}),
        cluster.query(BrokerId(id), &HistoryQuery { after: 0 }),
        cluster.query(BrokerId(id), &DisksQuery {}),
        cluster.query(BrokerId(id), &ScrubberQuery {}),
        within(CONFIG_TIMEOUT, configs(cluster, BrokerId(id))),
    );

    // The scrubber and the configs are optional. If another query fails, the page reports the broker as
    // unavailable, unless the user lacks the right to see it.
    broker.scrubber = scrubber.ok();
    broker.configs = configs.ok();
    match node.and_then(|node| Ok((Some(node), history?, disks?))).map_err(HttpError::from) {
        Ok(parts) => (broker.node, broker.history, broker.disks) = parts,
        Err(error) if error.status == StatusCode::FORBIDDEN => return Err(error),
        Err(error) => broker.unavailable.push(Unavailable::new(id, error.message)),
    }
    Ok(broker)
}

async fn configs(cluster: &Cluster, id: BrokerId) -> Result<Vec<Config>, ottla_client::Error> {
    let mut entries = cluster.admin().describe_configs(&ConfigResource::Broker(id)).await?;
    entries.retain(|entry| entry.source != ConfigSource::Default);
    entries.sort_by(|a, b| a.name.cmp(&b.name));
    Ok(entries.iter().map(Config::from).collect())
}

pub(super) async fn json(session: Session, Path(id): Path<i32>) -> Result<Json<Broker>, HttpError> {
    load(&session.cluster, id).await.map(Json)
}

pub(super) async fn show(
    session: Session,
    Path(id): Path<i32>,
    params: ListParams,
) -> Result<Markup, HttpError> {
    let broker = load(&session.cluster, id).await?;
    let report = &broker.report;
    let node = broker.node.as_ref();

    let subtitle = html! {
        (state(report, node.is_some(), &session.findings.latest()))
        span {
            (report.listeners.join(" · "))
            @if let Some(rack) = &report.rack { " · rack " (view::name(rack)) }
        }
    };

    let busy = broker.history.iter().map(|sample| (sample.at, sample.busy_ratio));
    let disks: Vec<_> = broker.disks.iter().map(|disk| (id, disk)).collect();
    let columns = Table::<(i32, &DiskReport)>::new("-used").text("Directory", "path", |(_, disk)| &disk.path);
    let disks = disk_columns(columns).show(&params, &disks, |(_, disk)| {
        html! { tr { td.wrap.mono { (disk.path) } (disk_cells(disk)) } }
    });

    let body = html! {
        (view::unavailable(&broker.unavailable))
        @if report.is_fenced() {
            (view::notice(Tone::Critical, view::prose(
                "The controller has fenced this broker, because it is stopped, unreachable or still \
                 starting. Start it, or remove it with `ottla cluster remove`.",
            )))
        }
        (view::tiles(html! {
            (view::tile("Leaders", count(report.leader_count), html! {
                "Of " (format::plural(report.replica_count, "replica"))
            }))
            (view::tile("Connections", optional(node, |node| count(node.connection_count)), ""))
            (view::tile("Shards", optional(node, |node| count(node.shard_count)), ""))
            (view::tile("Memory", optional(node, |node| bytes(node.resident_bytes)), "Resident"))
            (view::tile("Uptime", optional(node, uptime), html! {
                @if let Some(node) = node { "Version " (node.version) }
            }))
        }))
        @if node.is_some() {
            (traffic::charts(&broker.history))
            (Chart::new("Load", Unit::Ratio).series("Time in which the shards work", busy))
            (view::card("Disks", disks))
            @if let Some(scrubber) = &broker.scrubber { (view::card("Scrubber", scrubber_facts(scrubber))) }
            (view::card("Configs that are set", config_table(&params, broker.configs.as_deref())))
        }
    };

    let title = format!("Broker {id}");
    Ok(Page::detail(&session, Section::Brokers, &title).subtitle(subtitle).render(view::live("broker", body)))
}

fn scrubber_facts(scrubber: &ScrubberReport) -> Markup {
    view::facts(&[
        ("State", html! { (scrubber.describe_state()) }),
        ("Last pass", html! { (scrubber.describe_last_pass()) }),
        ("Interval", html! { (format::duration(scrubber.interval_ms as f64 / 1000.0)) }),
        ("Limit", html! { (format::byte_rate(scrubber.bytes_per_second_max as f64)) }),
    ])
}

fn config_table(params: &ListParams, configs: Option<&[Config]>) -> Markup {
    let Some(configs) = configs else {
        let text = "The configs could not be read. They need the right `DESCRIBE_CONFIGS` on the cluster.";
        return html! { p.padded.muted { (view::prose(text)) } };
    };

    let columns = Table::<Config>::new("name")
        .text("Key", "name", |config| &config.name)
        .mixed("Value", "value", |config| config.value.as_deref().unwrap_or_default())
        .text("Source", "source", |config| config.source);
    columns.show(params, configs, |config| {
        html! {
            tr {
                td.mono { (view::name(&config.name)) }
                td.wrap {
                    @match &config.value {
                        Some(value) => span.mono { (value) },
                        None => span.muted { "Hidden" }
                    }
                }
                td.muted {
                    @match config.source {
                        "STATIC_BROKER_CONFIG" => "At startup",
                        "DYNAMIC_BROKER_CONFIG" => "Dynamic, this broker",
                        "DYNAMIC_DEFAULT_BROKER_CONFIG" => "Dynamic, all brokers",
                        other => (other),
                    }
                }
            }
        }
    })
}

/// Returns the badges of a broker's state and of its findings.
pub(super) fn state(broker: &BrokerReport, is_reporting: bool, findings: &Findings) -> Markup {
    let badges = findings.of_broker(broker.id);
    let state = match broker {
        BrokerReport { state: RegistrationState::Fenced, .. } => view::badge(Tone::Critical, "Fenced"),
        BrokerReport { is_shutting_down: true, .. } => view::badge(Tone::Warning, "Shutting down"),
        _ if !is_reporting => view::badge(Tone::Warning, "Not reporting"),
        _ if findings.is_stale() => view::badge(Tone::Neutral, "Unknown"),
        _ if badges.has_problem() || !findings.is_complete() => view::badge(Tone::Neutral, "Online"),
        _ => view::badge(Tone::Good, "Online"),
    };
    html! { (state) " " (badges) }
}

pub(super) fn uptime(node: &NodeReport) -> String {
    format::duration((format::now().saturating_sub(node.started_at).max(0) / 1000) as f64)
}

pub(super) fn used_ratio(disk: &DiskReport) -> f64 {
    1.0 - disk.free_bytes as f64 / disk.total_bytes as f64
}

/// Adds the columns of [`disk_cells`] to a table of disks, each with its broker's id.
pub(super) fn disk_columns<'a>(first: Table<'a, (i32, &'a DiskReport)>) -> Table<'a, (i32, &'a DiskReport)> {
    first
        .parameter("sort_disks")
        .ranked("Used", "used", |(_, disk)| if disk.is_offline() { f64::INFINITY } else { used_ratio(disk) })
        .number("Logs", "size_bytes", |(_, disk)| if disk.is_offline() { None } else { Some(disk.log_bytes) })
        .number(
            "Free",
            "usable_bytes",
            |(_, disk)| if disk.is_offline() { None } else { Some(disk.free_bytes) },
        )
}

/// Returns the cells of a disk's used share, the size of its logs, and its free space.
pub(super) fn disk_cells(disk: &DiskReport) -> Markup {
    let used = used_ratio(disk);
    let tone = match used {
        0.95.. => Tone::Critical,
        0.85.. => Tone::Warning,
        _ => Tone::Info,
    };

    html! {
        @if disk.is_offline() {
            td colspan="3" { (view::badge(Tone::Critical, "Offline")) }
        } @else {
            td {
                (view::meter(used, tone)) (format::percent(used))
                @if let Some(seconds) = disk.seconds_until_full.filter(|left| *left < FORECAST_SECONDS_MAX) {
                    div.small.muted { "Full in " (format::duration(seconds)) }
                }
            }
            td.num { (bytes(disk.log_bytes)) }
            td.num { (bytes(disk.free_bytes)) }
        }
    }
}
