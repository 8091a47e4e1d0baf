//! The page of the overview.

use maud::{Markup, html};
use ottla_reports::health::ReplicaState;
use ottla_reports::json::{Quorum, QuorumReplica};
use ottla_reports::report::{BalancerReport, MoveReport, Sample};

use super::model::{Overview, load};
use super::{brokers, events, traffic};
use crate::view::format::{self, byte_rate, count, optional};
use crate::view::{self, Icon, ListParams, Page, Section, Table, Tone};
use crate::{HttpError, Session, diagnosis, groups};

pub(super) async fn show(session: Session, params: ListParams) -> Result<Markup, HttpError> {
    let overview = load(&session, &params).await?;
    let findings = session.findings.latest();

    let Overview { cluster, nodes, disks, unavailable, .. } = &overview;
    let rows = brokers::rows(&cluster.brokers, nodes, disks, overview.quorum.as_ref(), unavailable);
    let broker_table = brokers::columns(&findings, overview.is_restricted).parameter("sort_brokers").show(
        &params,
        &rows,
        |row| brokers::row(row, &findings, overview.is_restricted),
    );
    let broker_card = html! { @if !rows.is_empty() { (view::card("Brokers", broker_table)) } };

    let group_card = html! {
        @if !overview.groups.is_empty() {
            @let all = html! { a href="/groups" { "All groups" } };
            (view::card_with("Groups", all, groups::table(&params, &overview.groups, &findings)))
        }
    };

    // A table with a warning or worse precedes the charts, and the table with the worse problem is first.
    // The rank of any other table is `None`, which puts it after the charts.
    let broker_rank = rows.iter().map(|row| row.rank(&findings)).max().unwrap_or(0);
    let group_rank =
        overview.groups.iter().map(|group| findings.of_group(&group.id).rank()).max().unwrap_or(0);
    let mut cards = [(broker_rank, broker_card), (group_rank, group_card)]
        .map(|(rank, card)| (if rank >= 2 { Some(rank) } else { None }, card));
    cards.sort_by_key(|(rank, _)| std::cmp::Reverse(*rank));

    let is_empty = overview.cluster.topic_count == 0;

    let body = html! {
        (health(&overview))
        (problems(&overview))
        (view::unavailable(&overview.unavailable))
        @if is_empty && !overview.is_restricted { (first_steps(&overview.bootstrap_servers, &session)) }
        (tiles(&overview))
        @for (_, card) in cards.iter().filter(|(rank, _)| rank.is_some()) { (card) }
        @if overview.is_restricted {
            (view::notice(Tone::Neutral, view::prose(
                "Traffic, disks, the quorum and events need the right `DESCRIBE` on the cluster. The numbers \
                 above count the topics and groups that you may describe.",
            )))
        } @else {
            (traffic::charts(&overview.history))
        }
        @for (_, card) in cards.iter().filter(|(rank, _)| rank.is_none()) { (card) }
        @if let Some(report) = &overview.balancer { (balancer(&params, report)) }
        @if !overview.is_restricted {
            div.columns {
                (quorum(&params, overview.quorum.as_ref()))
                (view::card("Disks", brokers::disk_table(&params, &rows)))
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
    let is_in_sync = health.is_complete && cluster.under_replicated_count == 0 && cluster.offline_count == 0;

    let details = html! {
        @if health.has_problems() {
            " " a href="/diagnosis" { "See the diagnosis" }
        } @else {
            @if is_in_sync && cluster.partition_count > 0 { " Every partition is online and in sync." }
            @if let Some(finding) = findings.first() {
                " " (view::prose(&finding.summary)) " " a href="/diagnosis" { "Details" }
            }
        }
    };
    diagnosis::page::banner(health, details)
}

/// Returns the worst problem with its remedy, and the next ones in brief.
fn problems(overview: &Overview) -> Markup {
    let mut problems = overview.findings.iter().filter(|finding| finding.is_problem()).peekable();
    let Some(worst) = problems.next() else { return html! {} };
    html! {
        (diagnosis::page::finding(worst, true))
        @if problems.peek().is_some() {
            ul.card.problems aria-label="Further problems" {
                @for finding in problems { (diagnosis::page::finding_line(finding)) }
            }
        }
    }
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
    let fenced_count = cluster.brokers.iter().filter(|broker| broker.is_fenced()).count();

    let partition_problems = [
        (cluster.offline_count, "offline", Tone::Critical),
        (cluster.under_min_isr_count, "below min ISR", Tone::Critical),
        (cluster.under_replicated_count, "under-replicated", Tone::Warning),
        (cluster.reassigning_count, "being reassigned", Tone::Info),
    ];

    // A tile's note shows the first problem of its list that occurs. It claims that all is well only if every
    // broker has responded, and the metadata is current.
    let is_partial = !overview.unavailable.is_empty();
    let note = |problems: &[(usize, &str, Tone)], otherwise: &str| match problems
        .iter()
        .find(|problem| problem.0 > 0)
    {
        Some((number, text, tone)) => {
            html! { span class={ "toned " (tone.class()) } { (count(*number)) " " (text) } }
        }
        None if is_partial || overview.health.is_stale => {
            html! { span class={ "toned " (Tone::Warning.class()) } { "Unknown state" } }
        }
        None => html! { (otherwise) },
    };

    let broker_problems = [
        (fenced_count, "fenced", Tone::Critical),
        (overview.unavailable.len(), "not reporting", Tone::Warning),
    ];

    let latest = |value: fn(&Sample) -> f64, show: fn(f64) -> String| {
        optional(overview.history.last(), |sample| format::sum(value(sample), is_partial, show))
    };
    let stored = overview.disks.values().flatten().map(|disk| disk.log_bytes).fold(0, u64::saturating_add);
    let lag = overview.groups.first().and_then(|group| group.lag);
    view::tiles(html! {
        @if !cluster.brokers.is_empty() {
            (view::tile("Brokers", count(cluster.brokers.len()), note(&broker_problems, "All online")))
        }
        (view::tile("Topics", count(cluster.topic_count), html! {
            @if !overview.is_restricted { (format::sum(stored, is_partial, format::bytes)) " on disk" }
        }))
        (view::tile("Partitions", count(cluster.partition_count), note(&partition_problems, "All in sync")))
        (view::tile("Groups", format::sum(overview.group_count, is_partial, count), html! {
            @if let Some(lag) = lag { "Largest lag " (format::compact(lag as f64)) }
        }))
        @if !overview.is_restricted {
            (view::tile("In", latest(|sample| sample.bytes_in_rate, byte_rate), html! {
                (latest(|sample| sample.records_in_rate, format::compact)) " records/s"
            }))
            (view::tile("Out", latest(|sample| sample.bytes_out_rate, byte_rate), "To consumers"))
        }
    })
}

fn balancer(params: &ListParams, report: &BalancerReport) -> Markup {
    let brokers = |ids: &[i32]| ids.iter().map(i32::to_string).collect::<Vec<_>>().join(", ");
    let copied = |entry: &MoveReport| entry.copied_bytes as f64 / entry.size_bytes.max(1) as f64;

    let columns = Table::<MoveReport>::new("")
        .parameter("sort_moves")
        .text("Partition", "topic", |entry| &entry.topic)
        .index("From broker", "from", |entry| entry.from.first().copied())
        .index("To broker", "to", |entry| entry.to.first().copied())
        .ranked("Copied", "copied", copied)
        .number("Size", "size_bytes", |entry| entry.size_bytes);

    let table = columns.show(params, &report.moves, |entry| {
        html! {
            tr {
                @let partition = format!("{}-{}", entry.topic, entry.partition);
                td { (view::link(&view::topic_url(&entry.topic), &partition)) }
                td { (brokers(&entry.from)) }
                td { (brokers(&entry.to)) }
                td { (view::meter(copied(entry), Tone::Info)) }
                td.num { (format::bytes(entry.size_bytes)) }
            }
        }
    });

    let mut summary = report.summary() + ".";
    summary[..1].make_ascii_uppercase();
    let content = html! {
        p.padded { (summary) }
        @if !report.moves.is_empty() { (table) }
    };
    view::card("Balancer", content)
}

pub(super) fn quorum(params: &ListParams, quorum: Option<&Quorum>) -> Markup {
    let Some(quorum) = quorum else {
        let help = "Topics and leaders cannot change without one. Check that a majority of the voters runs.";
        return view::card(
            "Quorum",
            view::empty_state(Icon::Warning, "No active controller responded", help),
        );
    };

    let is_leader = |voter: &QuorumReplica| quorum.leader == Some(voter.id);
    let since_fetch = |voter: &QuorumReplica| {
        if is_leader(voter) { None } else { voter.since_fetch_ms.map(|ms| ms as f64 / 1e3) }
    };

    let columns = Table::<QuorumReplica>::new("id")
        .parameter("sort_voters")
        .index("Voter", "id", |voter| voter.id)
        .ranked("Role", "role", |voter| {
            if voter.state == ReplicaState::Away { 2 } else { u8::from(is_leader(voter)) }
        })
        .number("Lag", "lag", |voter| voter.lag)
        .number("Last fetch", "since_fetch", since_fetch);

    let table = columns.show(params, &quorum.voters, |voter| {
        html! {
            tr {
                td { "Node " (voter.id) }
                td {
                    @if is_leader(voter) {
                        (view::badge(Tone::Info, "Leader"))
                    } @else if voter.state != ReplicaState::Away {
                        (view::badge(Tone::Neutral, "Follower"))
                    } @else {
                        (view::badge(Tone::Warning, "Not fetching"))
                    }
                }
                td.num { (optional(voter.lag, count)) }
                td.num { (optional(since_fetch(voter), |seconds| format::duration(seconds) + " ago")) }
            }
        }
    });

    let note = html! {
        "Epoch " (quorum.epoch)
        @if !quorum.observers.is_empty() { " · " (format::plural(quorum.observers.len(), "observer")) }
    };
    view::card_with("Quorum", note, table)
}
