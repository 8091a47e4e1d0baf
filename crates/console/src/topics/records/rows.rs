//! The result of a scan as HTML, whose parts the script moves into the page.

use maud::{Markup, html};
use ottla_registry::filter::FieldPath;

use super::browse::RecordPage;
use super::budget::Stop;
use super::format::{hex, is_printable, visible};
use super::params::{ScanParams, Start, Until};
use super::record::{Field, Record};
use crate::view::{self, Icon, Tone, format};

/// Maximum number of characters of a field in a row.
const PREVIEW_LENGTH_MAX: usize = 240;

pub(super) fn render(topic: &str, params: &ScanParams, page: &RecordPage) -> Markup {
    let is_tail = params.start().is_ok_and(|start| start == Start::Tail);
    let has_filter = params.has_filter();
    let columns = params.columns().unwrap_or_default();

    let can_retry = page.problems.iter().any(|problem| problem.offset.is_none());
    let more = match page.stop {
        Stop::End => can_retry.then_some("Retry"),
        Stop::Limit => Some("Load more"),
        Stop::Bytes | Stop::Records | Stop::Time => Some("Continue the scan"),
    };

    html! {
        div #result data-cursor=(page.cursor) data-more=[more] {
            div #notes { (notes(params, page)) }
            div #headings { (headings(&columns)) }
            div #rows {
                @for record in &page.records { (row(topic, record, &columns)) }
                @if is_tail && page.remaining > 0 {
                    p.skipped {
                        "Skipped " (format::plural(page.remaining, "offset"))
                        ". The tail shows only the newest records of each second."
                    }
                }
            }
            div #nothing { (nothing(params, page, is_tail, has_filter)) }
            span #progress { (progress(params, page, has_filter)) }
        }
    }
}

/// Returns a field on one line. Null, empty and binary fields are labeled, so that no text can imitate them.
pub(super) fn preview(field: Option<&Field>, length_max: usize) -> Markup {
    let Some(field) = field else { return html! { span.absent { "null" } } };
    html! {
        @if field.size == 0 {
            span.absent { "empty" }
        } @else if let Some(text) = field.text().filter(|text| is_printable(text)) {
            @let shown = text.get(..text.floor_char_boundary(length_max)).unwrap_or_default();
            bdi { (visible(shown)) } @if shown.len() < field.size { "…" }
        } @else {
            // Each byte takes three characters in hex.
            @let shown = field.bytes.get(..length_max / 3).unwrap_or(&field.bytes);
            span.absent { "binary" } " " (hex(shown)) @if shown.len() < field.size { " …" }
        }
    }
}

pub(super) fn record_url(topic: &str, record: &Record) -> String {
    format!("{}/records/{}/{}", view::topic_url(topic), record.partition, record.offset)
}

/// Returns the headings of the columns. Each sorts the rows that are shown.
fn headings(columns: &[FieldPath]) -> Markup {
    let fixed =
        ["Time", "Partition", "Offset", "Key"].into_iter().chain(columns.is_empty().then_some("Value"));
    html! {
        div.record-columns.chosen[!columns.is_empty()] {
            @for (index, label) in fixed.chain(columns.iter().map(FieldPath::as_str)).enumerate() {
                span.num[matches!(index, 1 | 2)] {
                    button type="button" data-column=(index) title={ "Sort the shown records by " (label) } {
                        (label)
                    }
                }
            }
        }
    }
}

fn row(topic: &str, record: &Record, columns: &[FieldPath]) -> Markup {
    html! {
        details.record data-url=(record_url(topic, record)) {
            summary.record-columns.chosen[!columns.is_empty()] {
                span.muted { (format::precise_time(record.timestamp)) }
                span.num.partition { span.label { "Partition " } (record.partition) }
                span.num.offset { span.label { "Offset " } (record.offset) }
                @if let Some(marker) = record.batch.marker {
                    span.key {}
                    span.value {
                        (view::badge(if marker == "abort" { Tone::Warning } else { Tone::Neutral }, html! {
                            (marker) " marker"
                        }))
                    }
                } @else {
                    span.key.mono { (preview(record.readable()[0], PREVIEW_LENGTH_MAX)) }
                    @if columns.is_empty() {
                        span.value.mono { (preview(record.readable()[1], PREVIEW_LENGTH_MAX)) }
                    }
                    @for (path, field) in columns.iter().zip(&record.columns) {
                        span.value.mono {
                            span.label { (path.as_str()) " " } (preview(field.as_ref(), PREVIEW_LENGTH_MAX))
                        }
                    }
                }
            }
        }
    }
}

fn notes(params: &ScanParams, page: &RecordPage) -> Markup {
    html! {
        @if page.omits_partitions(params) {
            (view::notice(Tone::Info, html! {
                "This shows partitions 0 to " (page.last_partition) " of "
                (format::count(page.partition_count)) ". For others, enter an index or a range such as "
                code { (page.last_partition + 1) "-" (2 * page.last_partition + 1) } "."
            }))
        }
        @for problem in &page.problems {
            (view::notice(Tone::Warning, html! {
                @if let Some(offset) = problem.offset {
                    span data-lasting { "Skipped the batch that ends at offset " (offset) }
                    " of partition " (problem.partition)
                } @else {
                    "Failed to read partition " (problem.partition)
                }
                ": " (problem.reason.trim_end_matches('.')) "."
            }))
        }
    }
}

/// Returns the content for a list that is still empty after this scan.
fn nothing(params: &ScanParams, page: &RecordPage, is_tail: bool, has_filter: bool) -> Markup {
    let starts_within = matches!(params.start(), Ok(Start::Offset(_) | Start::Time(_)));
    let (icon, title, help) = if is_tail {
        (Icon::Pulse, "Waiting for records", "New records appear here as they arrive.")
    } else if page.stop != Stop::End || !page.problems.is_empty() {
        (Icon::Search, "Nothing found so far", "The scan has not read all records.")
    } else if has_filter {
        (Icon::Search, "No record matches", "A record must meet all conditions of the search.")
    } else if params.until().is_ok_and(|until| until != Until::End) {
        (Icon::Clock, "No records in this range", "Choose a later end, or an earlier start.")
    } else if starts_within {
        (Icon::Clock, "No records from here on", "Start at an earlier offset or time.")
    } else {
        (Icon::Layers, "No records yet", "Produce a record, or start the live tail and wait for one.")
    };
    view::empty_state(icon, title, help)
}

fn progress(params: &ScanParams, page: &RecordPage, has_filter: bool) -> Markup {
    let bound = match page.stop {
        Stop::End | Stop::Limit => None,
        Stop::Bytes => Some("size"),
        Stop::Records => Some("record"),
        Stop::Time => Some("time"),
    };

    html! {
        @if has_filter || bound.is_some() {
            "Scanned " (format::plural(page.scanned.records, "record"))
            " (" (format::bytes(page.scanned.bytes)) ") in "
            (format::millis(page.scanned.milliseconds as f64)) ". "
        }
        @if let Some(bound) = bound {
            "Stopped at the " (bound) " limit of one scan"
            @if let Some(timestamp) = page.reached_timestamp { ", at " (format::time(timestamp)) }
            ". "
        }
        @if !page.is_ordered { "The order across partitions is approximate. " }
        @if page.remaining > 0 {
            (format::plural(page.remaining, "offset")) " left."
        } @else if page.problems.is_empty() && !(params.cursor.is_empty() && page.records.is_empty()) {
            "There are no more."
        }
    }
}
