//! The tab with a topic's records. It contains no records, because its script loads them as `rows`, which
//! lets the user cancel a scan.

use axum::extract::{Path, Query};
use maud::{Markup, html};

use super::params::{PARTITION_COUNT_MAX, ScanParams, Start};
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
    let content = html! {
        (form(&params, topic.row.summary.partition_count))
        section #records .card data-rows={ (view::topic_url(&name)) "/rows" } aria-label="Records" {
            div #notes {}
            div.record-columns aria-hidden="true" {
                span { "Time" } span.num { "Partition" } span.num { "Offset" } span { "Key" } span { "Value" }
            }
            div #rows {}
            div #nothing {}
            footer.pager {
                span #progress .muted role="status" { noscript { "The record browser needs JavaScript." } }
                button #cancel .button.small type="button" hidden { "Cancel" }
                button #more .button.small type="button" hidden {}
            }
        }
    };
    Ok(frame::render(&session, &topic, "Records", &content))
}

fn form(params: &ScanParams, partition_count: usize) -> Markup {
    let starts = [
        ("", "Newest first"),
        ("oldest", "Oldest first"),
        ("offset", "From an offset"),
        ("time", "From a time"),
    ];
    let time = match params.start() {
        Ok(Start::Time(time)) => time,
        _ => view::format::now() / 60_000 * 60_000 - 3_600_000,
    };
    let isolations = [("", "Read uncommitted"), ("read_committed", "Read committed")];
    html! {
        form #scan role="search" autocomplete="off" {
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
                (partition_control(&params.partition, partition_count))
                (select("isolation", "Isolation level", &isolations, &params.isolation))
                button #tail .button type="button" { span.dot {} span { "Live tail" } }
            }
            div.toolbar {
                label.search {
                    (Icon::Search)
                    input type="search" name="text" value=(params.text) spellcheck="false"
                        placeholder="Text in any field" aria-label="Text in any field";
                    kbd aria-hidden="true" { "/" }
                }
                input name="key" value=(params.key) spellcheck="false" placeholder="Key contains"
                    aria-label="Key contains";
                input name="header" value=(params.header) spellcheck="false" placeholder="Header=value"
                    aria-label="Header";
                button.button type="submit" { "Search" }
            }
        }
    }
}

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
