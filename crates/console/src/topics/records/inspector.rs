//! The page of one record. The record browser shows the same content below an opened row.

use axum::Extension;
use axum::extract::{Path, Query};
use maud::{Markup, PreEscaped, html};
use serde::Deserialize;
use serde_json::json;

use super::browse::{RecordPath, find};
use super::budget::Admission;
use super::format::{hex, hex_dump, is_json, is_printable, json, visible};
use super::params::FILTER_SIZE_MAX;
use super::record::{DecodedField, Field, Output, Record, Truncation};
use super::resend;
use super::rows::{preview, record_url};
use super::scan::blocking;
use crate::view::{self, Icon, Page, Section, Tone, format};
use crate::{HttpError, Session};

/// Maximum number of bytes of a field that the text and the hex view show.
const TEXT_SIZE_MAX: usize = 256 << 10;
const HEX_SIZE_MAX: usize = 32 << 10;

#[derive(Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
enum View {
    Json,
    Text,
    Hex,
}

#[derive(Deserialize)]
pub(super) struct Options {
    /// The view of the key and the value. By default, each gets the first one that suits it.
    view: Option<View>,
}

pub(super) async fn page(
    session: Session,
    Extension(admission): Extension<Admission>,
    Path(path): Path<RecordPath>,
    Query(options): Query<Options>,
) -> Result<Markup, HttpError> {
    let record = find(&session, &admission, &path, Output::Fields(Truncation::DETAIL)).await?;
    blocking(move || {
        let (topic, partition, offset) = &path;
        let list = format!("{}?from=offset&offset={offset}&partition={partition}", view::topic_url(topic));
        Page::detail(&session, Section::Topics, &format!("Record at offset {offset}"))
            .subtitle(
                html! { span { "Partition " (partition) " of " a href=(list) { (view::name(topic)) } } },
            )
            .script("records.js")
            .render(
                html! { (view::card("", inspector(topic, &record, options.view))) (resend::dialog(topic)) },
            )
    })
    .await
}

fn inspector(topic: &str, record: &Record, requested: Option<View>) -> Markup {
    let url = record_url(topic, record);

    // The switch of the view shows that of the value, or that of the key if the value is null.
    let shown = record.readable().into_iter().flatten().last();
    let current = shown.map(|field| suitable(field, requested));
    let views = [(View::Json, "json", "JSON"), (View::Text, "text", "Text"), (View::Hex, "hex", "Hex")];
    let has_json = shown.is_some_and(|field| suitable(field, None) == View::Json);

    html! {
        div.inspector {
            div.stack {
                @if let Some(marker) = record.batch.marker {
                    p {
                        "This " (marker) " marker ends a transaction. It has an offset, but applications do \
                         not receive it."
                    }
                } @else {
                    (part("Key", record.key.as_ref(), record.key_decoded.as_ref(), requested, &format!("/api/v1{url}/key")))
                    (part("Value", record.value.as_ref(), record.value_decoded.as_ref(), requested, &format!("/api/v1{url}/value")))
                }
                @if record.header_count > 0 { (headers(record)) }
            }
            div.stack {
                @if shown.is_some() {
                    nav.segments aria-label="Format" {
                        @for (view, name, label) in views.into_iter().skip(usize::from(!has_json)) {
                            a href={ (url) "?view=" (name) } data-view=(name)
                                aria-current=[(current == Some(view)).then_some("true")] { (label) }
                        }
                    }
                }
                (properties(record))
                @if record.batch.marker.is_none() { (actions(topic, record)) }
                a.small.permalink href=(url) { "Link to this record" }
            }
        }
    }
}

fn actions(topic: &str, record: &Record) -> Markup {
    let url = view::topic_url(topic);
    let Record { partition, offset, .. } = record;
    let range = format!("from=offset&offset={offset}&until_offset={}", offset.saturating_add(1));

    // The link searches for the key, which must fit into a filter. In hex, a byte takes three characters.
    let key = record.key.as_ref().filter(|key| (1..=FILTER_SIZE_MAX / 3).contains(&key.size));
    let search = key.map(|key| match key.text().filter(|text| !text.contains(char::is_control)) {
        Some(text) => format!("key={}", view::encode(text)),
        None => format!("key={}&key_encoding=hex", view::encode(&hex(&key.bytes))),
    });

    html! {
        div.row {
            button.button.small type="button"
                data-copy-from={ "/api/v1" (url) "/records/export?partition=" (partition) "&" (range) } {
                "Copy as JSON"
            }
            button.button.small.write type="button" data-open="resend"
                data-fill=(json!({ "partition": partition, "offset": offset }).to_string()) { "Send again" }
        }
        @if let Some(search) = search {
            a.small href={ (url) "?key_match=exact&" (search) } {
                "Records with this key"
            }
        }
    }
}

/// Returns the button that copies a field, or nothing if the page has only a part of it.
fn copy_button(label: &str, field: &Field, view: View, size_max: usize) -> Markup {
    let text = match view {
        _ if field.size > size_max || field.is_truncated() => None,
        View::Hex => Some(hex(&field.bytes)),
        View::Json | View::Text => field.text().filter(|text| !text.contains('\0')).map(str::to_owned),
    };

    html! {
        @if let Some(text) = text {
            // A browser would read a literal carriage return as a line feed.
            @let escaped = html! { (text) }.0.replace('\r', "&#13;");
            button.icon-button type="button" data-copy=(PreEscaped(escaped)) title="Copy"
                aria-label={ "Copy the " (label.to_lowercase()) } { (Icon::Copy) }
        }
    }
}

/// Returns `requested` if the field can be shown in it, and otherwise the first view that suits the field.
fn suitable(field: &Field, requested: Option<View>) -> View {
    match (requested, field.text()) {
        (Some(view @ (View::Text | View::Hex)), _) => view,
        (_, Some(text)) if !field.is_truncated() && is_json(text) => View::Json,
        (_, Some(text)) if is_printable(text) => View::Text,
        _ => View::Hex,
    }
}

fn part(
    label: &str,
    field: Option<&Field>,
    decoded: Option<&DecodedField>,
    requested: Option<View>,
    download: &str,
) -> Markup {
    let Some(field) = field.filter(|field| field.size > 0 || decoded.is_some()) else {
        return html! { section.part { header.row { h3 { (label) } (preview(field, 0)) } } };
    };

    let size = field.size;

    // Only the JSON view shows the decoded form. The other views show the bytes.
    let wants_json = requested.is_none_or(|view| view == View::Json);
    let shown = if wants_json { decoded } else { None };
    let (field, origin) = match shown {
        Some(DecodedField::Json { format, schema_id: Some(id), text }) => {
            (text, Some(format!("{format}, schema {id}")))
        }
        Some(DecodedField::Json { format, text, .. }) => (text, Some((*format).to_owned())),
        _ => (field, None),
    };

    let view = suitable(field, requested);
    let size_max = if view == View::Hex { HEX_SIZE_MAX } else { TEXT_SIZE_MAX };
    let bytes = field.bytes.get(..size_max).unwrap_or(&field.bytes);

    html! {
        section.part {
            header.row {
                h3 { (label) }
                span.muted.small { (format::bytes(size as u64)) }
                @if let Some(origin) = origin { (view::badge(Tone::Neutral, origin)) }
                @if !field.is_utf8 { (view::badge(Tone::Neutral, "not UTF-8")) }
                @if bytes.len() < field.size {
                    (view::badge(Tone::Warning, format!("first {} shown", format::bytes(bytes.len() as u64))))
                }
                a.small href=(download) download aria-label={ "Download the " (label.to_lowercase()) } {
                    "Download"
                }
            }
            @if let Some(DecodedField::Failed { error }) = decoded { p.muted.small { "Not decoded: " (error) } }
            // A browser drops a line break that directly follows the start tag.
            pre.hex[view == View::Hex] tabindex="0" {
                "\n"
                @match view {
                    View::Json => (json(field.text().unwrap_or_default())),
                    View::Text => (visible(&String::from_utf8_lossy(bytes))),
                    View::Hex => (hex_dump(bytes)),
                }
            }
            (copy_button(label, field, view, size_max))
        }
    }
}

fn headers(record: &Record) -> Markup {
    html! {
        section.part {
            header.row {
                h3 { "Headers" }
                span.muted.small { (format::count(record.header_count)) }
                @if record.headers.len() < record.header_count {
                    (view::badge(Tone::Warning, format!("first {} shown", record.headers.len())))
                }
            }
            dl.headers.mono {
                @for header in &record.headers {
                    dt { bdi { (visible(&header.name)) } }
                    dd { (preview(header.value.as_ref(), Truncation::DETAIL.header)) }
                }
            }
        }
    }
}

fn properties(record: &Record) -> Markup {
    let batch = &record.batch;
    html! {
        dl.properties {
            div {
                dt { (batch.timestamp_type.unwrap_or("Timestamp")) }
                dd { (format::precise_time(record.timestamp)) }
            }
            div { dt { "Compression" } dd { (batch.compression) } }
            @if let Some(id) = batch.producer_id {
                div { dt { "Producer id" } dd { (id) @if batch.is_transactional { ", transactional" } } }
            }
        }
    }
}
