//! The tab with a topic's records. It contains no records, because its script loads them as `rows`, which
//! lets the user cancel a scan.

use axum::extract::{Path, Query};
use maud::{Markup, html};

use super::params::{PARTITION_COUNT_MAX, ScanParams, Start, Until};
use super::{deletion, export, resend};
use crate::topics::{detail, frame, metadata};
use crate::view::{self, Icon};
use crate::{HttpError, Session};

/// Maximum number of partitions that are offered as a list. A larger topic gets a text field.
const PARTITION_OPTIONS_MAX: usize = 200;

pub(super) async fn page(
    session: Session,
    Path(name): Path<String>,
    Query(params): Query<ScanParams>,
) -> Result<Markup, HttpError> {
    let topic = metadata::describe(session.cluster.client(), &name).await?;
    let topic = detail::load(&session.cluster, &name, &topic).await?;
    let summary = &topic.row.summary;

    let content = html! {
        form #scan role="search" autocomplete="off" {
            (range_controls(&params, summary.partition_count))
            (search_controls(&params))
            div.toolbar {
                input.mono name="filter" value=(params.filter) spellcheck="false" aria-label="Field filter"
                    placeholder="Filter: value.total > 100 and headers.source = web";
                input.mono name="columns" value=(params.columns) spellcheck="false" aria-label="Columns"
                    placeholder="Columns: value.id, value.total";
                button.button type="submit" { "Search" }
                button.button type="button" data-open="export" { "Export" }
                @if !summary.is_internal {
                    button.button.danger.write type="button" data-open="deletion" { "Delete records" }
                }
            }
        }
        section #records .card data-rows={ (view::topic_url(&name)) "/rows" } aria-label="Records" {
            div #notes {}
            div #headings {}
            div #rows {}
            div #nothing {}
            footer.pager {
                span #progress .muted role="status" { noscript { "The record browser needs JavaScript." } }
                button #cancel .button.small type="button" hidden { "Cancel" }
                button #more .button.small type="button" hidden {}
            }
        }
        (export::dialog())
        (resend::dialog(&name))
        (deletion::dialog(&name, &partition_control("", summary.partition_count)))
    };
    Ok(frame::render(&session, &topic, "Records", &content))
}

/// Returns the controls that select the start, the end and the partitions of a scan, filled from the URL.
///
/// The page's script shows and submits a `data-when` part only while the named field has that value, so a
/// hidden `required` input does not block the form. It fills a `data-instant` field with that Unix time in
/// milliseconds, in the browser's time zone. [`crate::view`] lists all such attributes.
fn range_controls(params: &ScanParams, partition_count: usize) -> Markup {
    let starts = [
        ("", "Newest first"),
        ("oldest", "Oldest first"),
        ("offset", "From an offset"),
        ("time", "From a time"),
    ];

    // Unless the URL has times, the fields suggest the last hour, up to the next full minute.
    let next_minute = (view::format::now() / 60_000 + 1) * 60_000;
    let time = match params.start() {
        Ok(Start::Time(time)) => time,
        _ => next_minute - 3_600_000,
    };

    let ends = [("", "No end"), ("offset", "Before an offset"), ("time", "Before a time")];
    let (until, until_time) = match params.until() {
        Ok(Until::Time(time)) => ("time", time),
        _ => (if params.until_offset.is_empty() { "" } else { "offset" }, next_minute),
    };

    let isolations = [("", "Read uncommitted"), ("read_committed", "Read committed")];
    html! {
        div.toolbar {
            (select("from", "Start", &starts, &params.from))
            span data-when="from=offset" hidden {
                input name="offset" type="number" min="0" required value=(params.offset)
                    placeholder="Offset" aria-label="Offset";
            }
            span data-when="from=time" hidden {
                input name="time" type="datetime-local" step="1" required data-instant=(time)
                    aria-label="Time";
            }
            (select("until", "End", &ends, until))
            span data-when="until=offset" hidden {
                input name="until_offset" type="number" min="0" required value=(params.until_offset)
                    placeholder="Offset" aria-label="End offset";
            }
            span data-when="until=time" hidden {
                input name="until_time" type="datetime-local" step="1" required data-instant=(until_time)
                    aria-label="End time";
            }
            (partition_control(&params.partition, partition_count))
            (select("isolation", "Isolation level", &isolations, &params.isolation))
            button #tail .button type="button" { span.dot {} span { "Live tail" } }
        }
    }
}

fn search_controls(params: &ScanParams) -> Markup {
    let matches = [("", "Key contains"), ("exact", "Key is")];
    let encodings = [("", "Text"), ("schema", "JSON for the schema"), ("hex", "Hex"), ("base64", "Base64")];
    html! {
        div.toolbar {
            label.search {
                (Icon::Search)
                input type="search" name="text" value=(params.text) spellcheck="false"
                    placeholder="Text in any field" aria-label="Text in any field";
                kbd aria-hidden="true" { "/" }
            }
            (select("key_match", "Comparison of the key", &matches, params.key_match.trim_end_matches("_anywhere")))
            input name="key" value=(params.key) spellcheck="false" placeholder="Key" aria-label="Key";
            span data-when="key_match=exact" hidden {
                (select("key_encoding", "Format of the searched key", &encodings, &params.key_encoding))
            }
            input name="header" value=(params.header) spellcheck="false" placeholder="Header=value"
                aria-label="Header";
        }
    }
}

/// Returns a list of the partitions, or a text field if they are too many or `selected` is a range.
fn partition_control(selected: &str, count: usize) -> Markup {
    if count > PARTITION_OPTIONS_MAX || selected.contains('-') {
        let all = format!("Partitions 0-{}", count.min(PARTITION_COUNT_MAX).saturating_sub(1));
        return html! { input name="partition" value=(selected) placeholder=(all) aria-label="Partition"; };
    }

    html! {
        select name="partition" aria-label="Partition" {
            option value="" { "All partitions" }
            @for index in (0..count).map(|index| index.to_string()) {
                option value=(index) selected[index == selected] { "Partition " (index) }
            }
        }
    }
}

fn select(name: &str, label: &str, options: &[(&str, &str)], selected: &str) -> Markup {
    html! {
        select name=(name) aria-label=(label) {
            @for (value, text) in options { option value=(value) selected[*value == selected] { (text) } }
        }
    }
}
