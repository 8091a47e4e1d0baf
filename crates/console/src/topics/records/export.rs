//! The export of a search as JSON lines or CSV. One request returns one bounded part, and the script joins
//! the parts in the browser.

use std::collections::BTreeMap;

use axum::Extension;
use axum::extract::{Path, Query};
use axum::http::StatusCode;
use axum::http::header::{CONTENT_DISPOSITION, CONTENT_TYPE};
use axum::response::{AppendHeaders, IntoResponse, Response};
use maud::{Markup, html};
use serde::Deserialize;

use super::browse::{RecordPage, browse};
use super::budget::{Admission, Stop};
use super::lines::{RECORD_SIZE_MAX, csv_heading};
use super::params::{PARTITION_COUNT_MAX, ScanParams, Start};
use super::record::{Output, Record};
use crate::view::{self, field, format};
use crate::{HttpError, Session};

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct Options {
    format: String,
    #[serde(flatten)]
    scan: ScanParams,
    /// The parameters that a scan does not have. They are rejected, so that a misspelled filter does not
    /// export everything.
    #[serde(flatten)]
    unknown: BTreeMap<String, String>,
}

pub(super) async fn api(
    session: Session,
    Extension(admission): Extension<Admission>,
    Path(name): Path<String>,
    Query(Options { format, scan: mut params, unknown }): Query<Options>,
) -> Result<Response, HttpError> {
    if let Some(parameter) = unknown.keys().next() {
        return Err(HttpError::bad_request(format!("an export has no parameter `{parameter}`")));
    }

    let (output, extension, media_type) = match format.as_str() {
        "" | "jsonl" => (Output::JsonLine, "jsonl", "application/jsonl"),
        "csv" => (Output::CsvLine, "csv", "text/csv; charset=utf-8"),
        _ => return Err(HttpError::bad_request("`format` must be jsonl or csv")),
    };

    match params.start()? {
        // A file that starts with the newest record would reverse the history of each key when it is produced
        // again.
        Start::Newest => "oldest".clone_into(&mut params.from),
        Start::Tail => return Err(HttpError::bad_request("a tail cannot be exported; set another `from`")),
        _ => {}
    }

    let columns = params.columns()?;
    if extension == "jsonl" && !columns.is_empty() {
        return Err(HttpError::bad_request("`columns` needs `format=csv`; JSON lines have whole records"));
    }

    let page = browse(&session, &admission, &name, &params, output).await?;
    check_complete(&params, &page)?;

    // Only the first part has the heading, because the script joins the parts.
    let mut body =
        if extension == "csv" && params.cursor.is_empty() { csv_heading(&columns) } else { Vec::new() };
    let count = page.records.len();
    body.reserve(page.records.iter().map(Record::encoded_size).sum());
    for line in page.records.into_iter().filter_map(|record| record.encoded) {
        body.extend(line);
    }

    // The cursor of the next part is a header. The name of a file that is only one part says so.
    let cursor = (page.stop != Stop::End).then_some(("ottla-cursor", page.cursor));
    let suffix = if cursor.is_some() || !params.cursor.is_empty() { "-partial" } else { "" };
    let file = format!("attachment; filename=\"{}{suffix}.{extension}\"", view::encode(&name));
    let headers = [(CONTENT_TYPE, media_type.to_owned()), (CONTENT_DISPOSITION, file)];
    let progress = cursor.into_iter().chain([("ottla-record-count", count.to_string())]);
    Ok((headers, AppendHeaders(progress), body).into_response())
}

/// Rejects a part that lacks records, because a file has no place for warnings.
fn check_complete(params: &ScanParams, page: &RecordPage) -> Result<(), HttpError> {
    if page.omits_partitions(params) {
        return Err(HttpError::bad_request(format!(
            "an export covers at most {PARTITION_COUNT_MAX} partitions; select a range, or use \
             `ottla consume`"
        )));
    }

    if let Some(problem) = page.problems.first() {
        let place = problem.offset.map(|offset| format!(" at offset {offset}")).unwrap_or_default();
        let message = format!("failed to read partition {}{place}: {}", problem.partition, problem.reason);
        return Err(HttpError::new(StatusCode::SERVICE_UNAVAILABLE, message));
    }

    match page.records.iter().find(|record| record.encoded.is_none()) {
        Some(record) => Err(HttpError::bad_request(format!(
            "the record at offset {} of partition {} is larger than {}, or its columns are; export it with \
             `ottla consume --json`",
            record.offset,
            record.partition,
            format::bytes(RECORD_SIZE_MAX as u64)
        ))),
        None => Ok(()),
    }
}

pub(super) fn dialog() -> Markup {
    let hint = "`ottla produce --input json` reads JSON lines. CSV has the chosen columns.";
    html! {
        dialog #export aria-label="Export records" {
            form.stack method="dialog" {
                h2 { "Export records" }
                p.muted {
                    "This saves all records that match the search, oldest first, and not only those that are \
                     shown."
                }
                (field("Format", hint, html! {
                    select name="format" {
                        option value="jsonl" { "JSON lines" }
                        option value="csv" { "CSV" }
                    }
                }))
                p.notice.info role="status" hidden {}
                p.notice.critical role="alert" data-error hidden {}
                footer {
                    button.button type="button" data-close { "Close" }
                    button.button.primary type="submit" { "Export" }
                }
            }
        }
    }
}
