//! Mirrors: their topics with their lag, and the reasons why some do not follow their source.

use axum::routing::get;
use axum::{Json, Router};
use maud::{Markup, html};
use ottla_reports::mirrors::{self, Mirror, Mirrors, Status, Topic};
use ottla_reports::report::StateVerdict;

use crate::view::format::{self, count, duration, optional};
use crate::view::{self, Icon, ListParams, Page, Section, Table, Tone};
use crate::{HttpError, Session};

/// Number of topics that the page shows of each mirror, and of the problems of a topic or a mirror.
const TOPICS_SHOWN: usize = 100;
const PROBLEMS_SHOWN: usize = 3;

pub(crate) fn routes() -> Router {
    let json = async |session: Session| Ok::<_, HttpError>(Json(mirrors::load(&session.cluster).await?));
    Router::new().route("/mirrors", get(page)).route("/api/v1/mirrors", get(json))
}

async fn page(session: Session, params: ListParams) -> Result<Markup, HttpError> {
    let Mirrors { mirrors, unavailable } = mirrors::load(&session.cluster).await?;
    let content = html! {
        (view::unavailable(&unavailable))
        @for mirror in &mirrors { (section(mirror, &params)?) }
        @if mirrors.is_empty() {
            (view::card("", view::empty_state(Icon::Copy, "No mirrors", html! {
                "A mirror copies the topics of another Kafka cluster, with their offsets."
                (view::command("ottla mirror start --help"))
            })))
        }
    };
    Ok(Page::new(&session, Section::Mirrors, "Mirrors").render(html! {
        @if !mirrors.is_empty() { (view::filter_box(&params, "Filter topics")) }
        (view::live("mirrors", content))
    }))
}

fn section(mirror: &Mirror, params: &ListParams) -> Result<Markup, HttpError> {
    let mut topics: Vec<_> = mirror.topics.iter().filter(|topic| params.matches(&topic.name)).collect();

    // Topics that are equal in the sorted column keep this order: the furthest behind first.
    topics.sort_by_key(|topic| std::cmp::Reverse(topic.lag_seconds.map(|seconds| seconds as u64)));
    let topics = columns().sort(params, topics)?;

    // The totals are unknown if the lag of any topic is unknown.
    let lag = mirror.topics.iter().try_fold(0u64, |sum, topic| Some(sum.saturating_add(topic.lag?)));
    let seconds = mirror.topics.iter().try_fold(0.0, |max, topic| Some(topic.lag_seconds?.max(max)));

    let synced_at = mirror.sync.as_ref().and_then(|sync| sync.synced_at);
    let age = synced_at.map(|at| ((ottla_reports::format::now() - at).max(0) / 1_000) as f64);

    let of_rights = mirror.hidden_topics_problem().into_iter();
    let of_brokers = mirror.definition_errors.iter().map(|(node, error)| format!("broker {node}: {error}"));
    let of_sync = mirror.sync.iter().flat_map(|sync| sync.problems.iter().cloned());
    let throttle = mirror
        .bytes_per_second
        .map(|rate| format!(", at most {} per broker", format::byte_rate(rate as f64)));

    Ok(html! {
        @for problem in of_rights.chain(of_brokers).chain(of_sync).take(PROBLEMS_SHOWN) {
            (view::notice(Tone::Warning, view::prose(&view::sentence(&problem))))
        }
        (view::tiles(html! {
            (view::tile(&mirror.name, format::plural(mirror.topics.len(), "topic"),
                format!("Matching {}{}", mirror.selection.topics, throttle.unwrap_or_default())))
            (view::tile("Lag", optional(lag, count), "Records, when the source last responded"))
            (view::tile("Behind", optional(seconds.map(f64::round), duration), "A lost source would lose this much"))
            (view::tile("Group offsets", optional(age, duration), "Since the last synchronization"))
        }))
        @if !topics.is_empty() { (view::card("", topic_table(params, &mirror.name, &topics))) }
        @if let Some(sync) = &mirror.sync { (verdicts(&sync.verdicts)) }
    })
}

/// Returns the kinds of state, grouped by their verdict in the last synchronization.
fn verdicts(rows: &[StateVerdict]) -> Markup {
    let mut facts = Vec::new();
    for (verdict, label) in [
        ("differs", "Differs"),
        ("unknown", "Unknown"),
        ("harmful", "Holds up a promotion"),
        ("agrees", "Agrees"),
        ("stays behind", "Stays behind"),
    ] {
        let names: Vec<_> = rows.iter().filter(|row| row.verdict == verdict).map(|row| &*row.state).collect();
        if !names.is_empty() {
            facts.push((label, html! { (names.join(", ")) }));
        }
    }

    let note = html! { span.muted { "Only a promotion compares records and log start offsets." } };
    view::card_with("Last synchronization", note, view::facts(&facts))
}

fn columns<'a>() -> Table<'a, &'a Topic> {
    Table::<&'a Topic>::new("-status")
        .text("Topic", "topic", |topic| &topic.name)
        .ranked("State", "status", |topic| Status::Mirroring as u8 - topic.status as u8)
        .number("Partitions", "partitions", |topic| topic.partition_count)
        .number("Lag", "lag", |topic| topic.lag)
        .number("Behind", "lag_seconds", |topic| topic.lag_seconds)
}

fn topic_table(params: &ListParams, mirror: &str, topics: &[&Topic]) -> Markup {
    let rows = html! {
        @for topic in topics.iter().take(TOPICS_SHOWN) {
            tr {
                td { (view::link(&view::topic_url(&topic.name), &topic.name)) }
                td {
                    (view::badge(tone(topic.status), view::sentence(topic.status.name()).trim_end_matches('.')))
                    @for (reason, indexes) in topic.problems().iter().take(PROBLEMS_SHOWN) {
                        p { (format::plural(indexes.len(), "partition")) ": " (reason) "." }
                    }
                    @if let Some(reason) = &topic.cleanup_hold {
                        p { "Retention and compaction are on hold, because " (reason) "." }
                    }
                    @if let Some(remedy) = topic.remedy(mirror) { p { (view::prose(&remedy)) } }
                }
                td.num { (count(topic.partition_count)) }
                td.num { (optional(topic.lag, count)) }
                td.num { (optional(topic.lag_seconds.map(f64::round), duration)) }
            }
        }
        @if topics.len() > TOPICS_SHOWN {
            @let rest = format::plural(topics.len() - TOPICS_SHOWN, "more topic");
            tr { td.muted colspan="5" { "And " (rest) ". Sort or filter the list to see others." } }
        }
    };
    columns().render(params, rows)
}

const fn tone(status: Status) -> Tone {
    match status {
        Status::Failed => Tone::Critical,
        Status::Stalled | Status::Unknown => Tone::Warning,
        Status::Stopping | Status::Paused => Tone::Neutral,
        Status::Mirroring => Tone::Good,
    }
}
