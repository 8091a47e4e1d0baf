//! The page of the overview.

use maud::{Markup, html};
use ottla_monitor::health::ReplicaState;
use ottla_monitor::json::Quorum;
use ottla_monitor::report::{BalancerReport, Sample};

use super::model::{Overview, load};
use super::{broker, events, traffic};
use crate::view::Column::{Number, Text};
use crate::view::format::{self, byte_rate, count, optional};
use crate::view::{self, Icon, Page, Section, Tone};
use crate::{HttpError, Session, diagnosis, groups};

pub(super) async fn show(session: Session) -> Result<Markup, HttpError> {
    let overview = load(&session.cluster).await?;
    let is_empty = overview.cluster.topic_count == 0;
    let body = html! {
        (health(&overview))
        (view::unavailable(&overview.unavailable))
        @if is_empty && !overview.is_restricted { (first_steps(&overview.bootstrap_servers, &session)) }
        (tiles(&overview))
        @if overview.is_restricted {
            (view::notice(Tone::Neutral, view::prose(
                "Traffic, disks, the quorum and events need the right `DESCRIBE` on the cluster. The numbers \
                 above count the topics and groups that you may describe.",
            )))
        } @else {
            (traffic::charts(&overview.history))
        }
        @if !overview.cluster.brokers.is_empty() { (view::card("Brokers", brokers(&overview))) }
        @if let Some(report) = &overview.balancer { (balancer(report)) }
        @if !overview.groups.is_empty() {
            @let all = html! { a href="/groups" { "All groups" } };
            (view::card_with("Groups by lag", all, groups::table(&overview.groups)))
        }
        @if !overview.is_restricted {
            div.columns {
                (quorum(overview.quorum.as_ref()))
                (view::card("Disks", disks(&overview)))
            }
            (view::card_with(
                "Recent events",
                html! { a href="/events" { "All events" } },
                events::list(&overview.events, format::ago),
            ))
        }
    };
    let subtitle = html! { "Cluster " span.mono { (overview.cluster.cluster_id) } };
    let copy = html! {
        @if !overview.is_restricted {
            button.button data-copy=(overview.bootstrap_servers) title=(overview.bootstrap_servers) {
                (Icon::Copy) "Copy bootstrap address"
            }
        }
    };
    let page = Page::new(&session, Section::Overview, "Overview").subtitle(subtitle).actions(copy);
    Ok(page.render(view::live("overview", body)))
}

fn health(overview: &Overview) -> Markup {
    let Overview { health, cluster, findings, .. } = overview;
    let is_in_sync = cluster.under_replicated_count == 0 && cluster.offline_count == 0;
    let details = html! {
        @if health.has_problems() {
            " " a href="/diagnosis" { "See the diagnosis" }
            ul { @for finding in findings { li { (view::prose(&finding.summary)) } } }
        } @else {
            @if is_in_sync && cluster.partition_count > 0 { " Every partition is online and in sync." }
            @if let Some(finding) = findings.first() {
                " " (view::prose(&finding.summary)) " " a href="/diagnosis" { "Details" }
            }
        }
    };
    diagnosis::page::banner(health, details)
}

fn first_steps(bootstrap: &str, session: &Session) -> Markup {
    let address = bootstrap.split(',').next().unwrap_or_default();
    let option = if address == "localhost:9092" { String::new() } else { format!(" -b {address}") };
    let steps = html! {
        div.padded.columns {
            div.stack {
                p { "There are no topics yet. Any Kafka client can connect to this address:" }
                (view::command(bootstrap))
                div.row.write { a.button.primary href="/topics#create" { (Icon::Plus) "Create a topic" } }
            }
            div.stack.tight {
                p {
                    "Or send a first record from a terminal"
                    @if session.user.is_some() { ", with your login in " code { "--command-config" } }
                    ":"
                }
                (view::command(&format!("ottla topic create greetings{option}")))
                (view::command(&format!("echo hello | ottla produce greetings{option}")))
                (view::command(&format!("ottla consume greetings{option}")))
            }
        }
    };
    view::card("Get started", steps)
}

fn tiles(overview: &Overview) -> Markup {
    let cluster = &overview.cluster;
    let fenced_count = cluster.brokers.iter().filter(|broker| broker.is_fenced).count();
    let partition_problems = [
        (cluster.offline_count, "offline", Tone::Critical),
        (cluster.under_min_isr_count, "below min ISR", Tone::Critical),
        (cluster.under_replicated_count, "under-replicated", Tone::Warning),
        (cluster.reassigning_count, "being reassigned", Tone::Info),
    ];
    let note = |problems: &[(usize, &str, Tone)], otherwise: &str| match problems.iter().find(|it| it.0 > 0) {
        Some((number, text, tone)) => {
            html! { span class={ "toned " (tone.class()) } { (count(*number)) " " (text) } }
        }
        None => html! { (otherwise) },
    };
    let broker_problems = [
        (fenced_count, "fenced", Tone::Critical),
        (overview.unavailable.len(), "not reporting", Tone::Warning),
    ];
    let latest = |value: fn(&Sample) -> String| optional(overview.history.last(), value);
    let stored = overview.disks.values().flatten().map(|disk| disk.log_bytes).fold(0, u64::saturating_add);
    let lag = overview.groups.first().and_then(|group| group.lag);
    view::tiles(html! {
        @if !cluster.brokers.is_empty() {
            (view::tile("Brokers", count(cluster.brokers.len()), note(&broker_problems, "All online")))
        }
        (view::tile("Topics", count(cluster.topic_count), html! {
            @if !overview.is_restricted { (format::bytes(stored)) " on disk" }
        }))
        (view::tile("Partitions", count(cluster.partition_count), note(&partition_problems, "All in sync")))
        (view::tile("Groups", count(overview.group_count), html! {
            @if let Some(lag) = lag { "Largest lag " (format::compact(lag as f64)) }
        }))
        @if !overview.is_restricted {
            (view::tile("In", latest(|it| byte_rate(it.bytes_in_rate)), html! {
                (latest(|it| format::compact(it.records_in_rate))) " records/s"
            }))
            (view::tile("Out", latest(|it| byte_rate(it.bytes_out_rate)), "To consumers"))
        }
    })
}

fn brokers(overview: &Overview) -> Markup {
    let mut columns =
        vec![Text("Broker"), Text("State"), Text("Address"), Number("Leaders"), Number("Replicas")];
    if !overview.is_restricted {
        columns.extend(["In", "Out", "Busy", "Memory", "Uptime"].map(Number));
    }
    let controller = overview.quorum.as_ref().and_then(|quorum| quorum.leader);
    let rows = html! {
        @for report in &overview.cluster.brokers {
            @let node = overview.nodes.get(&report.id);
            @let latest = node.and_then(|node| node.latest.as_ref());
            @let is_reporting = overview.unavailable.iter().all(|missing| missing.node != report.id);
            tr {
                td { (view::link(&format!("/brokers/{}", report.id), &format!("Broker {}", report.id))) }
                td {
                    (broker::state(report, is_reporting))
                    @if controller == Some(report.id) { " " (view::badge(Tone::Info, "Controller")) }
                }
                td.muted {
                    @if let Some(listener) = report.listeners.first() {
                        (view::name(listener.split_once("://").map_or(listener.as_str(), |parts| parts.1)))
                    } @else { (format::UNKNOWN) }
                    @if let Some(rack) = &report.rack { " · " (view::name(rack)) }
                }
                td.num { (count(report.leader_count)) }
                td.num { (count(report.replica_count)) }
                @if !overview.is_restricted {
                    td.num { (optional(latest, |it| byte_rate(it.bytes_in_rate))) }
                    td.num { (optional(latest, |it| byte_rate(it.bytes_out_rate))) }
                    td.num { (optional(latest, |it| format::percent(it.busy_ratio))) }
                    td.num { (optional(node, |it| format::bytes(it.resident_bytes))) }
                    td.num { (optional(node, broker::uptime)) }
                }
            }
        }
    };
    view::table(&columns, rows)
}

fn balancer(report: &BalancerReport) -> Markup {
    let brokers = |ids: &[i32]| ids.iter().map(i32::to_string).collect::<Vec<_>>().join(", ");
    let rows = html! {
        @for it in &report.moves {
            tr {
                td { (view::link(&view::topic_url(&it.topic), &format!("{}-{}", it.topic, it.partition))) }
                td { (brokers(&it.from)) }
                td { (brokers(&it.to)) }
                td { (view::meter(it.copied_bytes as f64 / it.size_bytes.max(1) as f64, Tone::Info)) }
                td.num { (format::bytes(it.size_bytes)) }
            }
        }
    };
    let columns = [Text("Partition"), Text("From broker"), Text("To broker"), Text("Copied"), Number("Size")];
    let mut summary = report.summary() + ".";
    summary[..1].make_ascii_uppercase();
    let content = html! {
        p.padded { (summary) }
        @if !report.moves.is_empty() { (view::table(&columns, rows)) }
    };
    view::card("Balancer", content)
}

fn quorum(quorum: Option<&Quorum>) -> Markup {
    let Some(quorum) = quorum else {
        let help = "Topics and leaders cannot change without one. Check that a majority of the voters runs.";
        return view::card(
            "Quorum",
            view::empty_state(Icon::Warning, "No active controller responded", help),
        );
    };
    let rows = html! {
        @for voter in &quorum.voters {
            @let is_leader = quorum.leader == Some(voter.id);
            @let since_fetch = voter.since_fetch_ms.filter(|_| !is_leader).map(|ms| ms as f64 / 1000.0);
            tr {
                td { "Node " (voter.id) }
                td {
                    @if is_leader {
                        (view::badge(Tone::Info, "Leader"))
                    } @else if voter.state != ReplicaState::Away {
                        (view::badge(Tone::Neutral, "Follower"))
                    } @else {
                        (view::badge(Tone::Warning, "Not fetching"))
                    }
                }
                td.num { (optional(voter.lag, count)) }
                td.num { (optional(since_fetch, |seconds| format::duration(seconds) + " ago")) }
            }
        }
    };
    let note = html! {
        "Epoch " (quorum.epoch)
        @if !quorum.observers.is_empty() { " · " (format::plural(quorum.observers.len(), "observer")) }
    };
    let columns = [Text("Voter"), Text("Role"), Number("Lag"), Number("Last fetch")];
    view::card_with("Quorum", note, view::table(&columns, rows))
}

fn disks(overview: &Overview) -> Markup {
    let rows = html! {
        @for (id, disks) in &overview.disks {
            @for disk in disks {
                tr { td title=(disk.path) { "Broker " (id) } (broker::disk_cells(disk)) }
            }
        }
    };
    view::table(&[Text("Broker"), Text("Used"), Number("Logs"), Number("Free")], rows)
}
