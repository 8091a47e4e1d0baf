//! The page that previews and confirms a reset. It is not live, so that the offsets stay as they were read.

use axum::extract::Query;
use maud::{Markup, html};
use ottla_reports::report::GroupQuery;
use serde_json::json;

use super::reset::{Change, Options, Plan, preview};
use crate::Session;
use crate::view::format::{self, count, optional};
use crate::view::{self, Action, ListParams, Page, Section, Table, Tone, field};

const TARGETS: [(&str, &str); 5] = [
    ("earliest", "The earliest offset"),
    ("latest", "The latest offset"),
    ("time", "A point in time"),
    ("offset", "An offset"),
    ("shift", "A relative offset"),
];

pub(super) async fn show(session: Session, Query(options): Query<Options>, params: ListParams) -> Markup {
    let plan =
        async { if options.to.is_empty() { None } else { Some(preview(&session.cluster, &options).await) } };
    let query = GroupQuery { id: options.id.clone() };
    let (plan, reports) = tokio::join!(plan, session.cluster.query_all(&query));

    // The report is optional: it only suggests topics, and warns of members.
    let report = reports.into_iter().flat_map(|all| all.results).find_map(|(_, report)| report);
    let summary = report.map(|report| report.summary).unwrap_or_default();

    let subtitle = html! { a href=(view::group_url(&options.id)) { (view::name(&options.id)) } };
    Page::detail(&session, Section::Groups, "Reset offsets").subtitle(subtitle).render(html! {
        @if plan.is_none() && summary.member_count > 0 {
            (view::notice(Tone::Warning, html! {
                "The group has " (format::plural(summary.member_count, "member")) ". Stop its consumers \
                 first, because they would overwrite the reset."
            }))
        }
        (view::card("", form(&options, &summary.topics)))
        @match &plan {
            Some(Ok(plan)) => (confirmation(&params, &options.id, plan)),
            Some(Err(error)) => (view::notice(Tone::Critical, view::prose(&view::sentence(&error.message)))),
            None => p.muted { "Nothing changes until you confirm the preview." },
        }
    })
}

fn form(options: &Options, topics: &[String]) -> Markup {
    // The form suggests one hour ago.
    let time = options.instant().map_or(format::now() - 3_600_000, |time| time.as_millisecond());
    html! {
        form.padded.fields action="/groups/reset" data-outdates="preview" autocomplete="off" {
            input type="hidden" name="id" value=(options.id);
            (field("Topic", "", html! {
                input name="topic" value=(options.topic) list="topics" placeholder="All with offsets";
            }))
            datalist #topics { @for topic in topics { option value=(topic) {} } }
            (field("Partition", "", html! {
                input type="number" name="partition" min="0" value=(options.partition) placeholder="All";
            }))
            (field("Reset to", "", html! {
                select name="to" {
                    @for (value, label) in TARGETS {
                        option value=(value) selected[options.to == value] { (label) }
                    }
                }
            }))
            div data-when="to=time" hidden {
                (field("Local time", "", html! {
                    input type="datetime-local" name="time" step="1" data-instant=(time) required;
                }))
            }
            div data-when="to=offset" hidden {
                (field("Offset", "", html! {
                    input type="number" name="offset" min="0" value=(options.offset) required;
                }))
            }
            div data-when="to=shift" hidden {
                (field("Shift by", "", html! {
                    input type="number" name="shift" value=(options.shift) placeholder="-100" required;
                }))
            }
            button.button { "Preview" }
        }
    }
}

/// Returns the preview of `plan`, with the button that commits exactly its offsets.
fn confirmation(params: &ListParams, id: &str, plan: &Plan) -> Markup {
    // A partition without an old offset has no distance, and counts as neither skipped nor repeated.
    let moves = || {
        plan.offsets.iter().filter_map(|change| Some(change.new_offset.saturating_sub(change.old_offset?)))
    };
    let skipped = moves().filter(|distance| *distance > 0).fold(0, i64::saturating_add);
    let repeated = moves().filter(|distance| *distance < 0).fold(0, i64::saturating_sub);
    let records = |number: i64| format::plural(number, "record");
    let effect = match (skipped, repeated) {
        (0, 0) => "continues at the new offsets".to_owned(),
        (_, 0) => format!("skips {}", records(skipped)),
        (0, _) => format!("reads {} again", records(repeated)),
        _ => format!("skips {} and reads {} again", records(skipped), records(repeated)),
    };
    let consequence = format!("In {}, the group {effect}.", format::plural(plan.offsets.len(), "partition"));

    let offset = |change: &Change| {
        let Change { topic, partition, new_offset, .. } = change;
        json!({ "topic": topic, "partition": partition, "new_offset": new_offset })
    };
    let apply =
        Action::new("Reset offsets", "POST", &format!("/api/v1/groups/reset?id={}", view::encode(id)))
            .class("primary")
            .body(&json!({ "offsets": plan.offsets.iter().map(offset).collect::<Vec<_>>() }))
            .confirm(&consequence, id)
            .done("The offsets were reset.")
            .then(&view::group_url(id));

    let distance = |change: &Change| change.old_offset.map(|old| change.new_offset.saturating_sub(old));
    let lag = |change: &Change| change.end_offset.map(|end| end.saturating_sub(change.new_offset));
    let columns = Table::<Change>::new("topic")
        .text("Topic", "topic", |change| &change.topic)
        .number("Partition", "partition", |change| change.partition)
        .number("Old offset", "old_offset", |change| change.old_offset)
        .number("New offset", "new_offset", |change| change.new_offset)
        .number("Change", "change", distance)
        .number("New lag", "lag", lag);
    let table = columns.show(params, &plan.offsets, |change| {
        html! {
            tr {
                td { (view::name(&change.topic)) }
                td.num { (change.partition) }
                td.num { (optional(change.old_offset, count)) }
                td.num {
                    @if change.is_clamped { (view::badge(Tone::Warning, "Limited to the log")) " " }
                    strong { (count(change.new_offset)) }
                }
                td.num { @if distance(change) > Some(0) { "+" } (optional(distance(change), count)) }
                td.num { (optional(lag(change), count)) }
            }
        }
    });

    let card = view::card_with("Preview", html! { (consequence) (apply) }, table);
    html! { div #preview { (card) } }
}
