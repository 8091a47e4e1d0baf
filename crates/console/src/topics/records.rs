//! The record browser.
//!
//! Each HTTP request is one bounded scan, and the server keeps nothing between two of them. The live tail is
//! a scan too: the script repeats it every second, and it reads backward from the end to the previous one.
//!
//! ```text
//! params → browse → scan ⇄ leaders        (async: ListOffsets and Fetch)
//!                    └→ reader → batches, filter, decoding, record, lines   (blocking pool)
//! ```

mod batches;
mod browse;
mod budget;
mod cursor;
mod decoding;
mod deletion;
mod export;
mod filter;
mod format;
mod inspector;
mod leaders;
mod lines;
mod page;
mod params;
mod reader;
mod record;
mod resend;
mod rows;
mod scan;

use axum::extract::{Path, Query};
use axum::http::header::{CONTENT_DISPOSITION, CONTENT_TYPE};
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use axum::{Extension, Json, Router, middleware};
use maud::Markup;
use serde::Deserialize;

use self::browse::{RecordPath, browse, find};
use self::budget::Admission;
use self::params::ScanParams;
use self::record::{Output, Truncation};
use crate::{HttpError, Session};

#[derive(Clone, Copy, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Part {
    Key,
    Value,
}

pub(super) fn routes() -> Router {
    Router::new()
        .route("/topics/{name}", get(page::page))
        .route("/topics/{name}/rows", get(scan_as_rows))
        .route("/topics/{name}/records/{partition}/{offset}", get(inspector::page))
        .route(
            "/api/v1/topics/{name}/records",
            get(scan_as_json).post(super::produce::api).delete(deletion::api),
        )
        .route("/api/v1/topics/{name}/records/export", get(export::api))
        .route("/api/v1/topics/{name}/records/resend", post(resend::api))
        .route("/api/v1/topics/{name}/records/deletion", get(deletion::preview))
        .route("/api/v1/topics/{name}/records/{partition}/{offset}", get(record_as_json))
        .route("/api/v1/topics/{name}/records/{partition}/{offset}/{part}", get(download))
        .layer(middleware::from_fn_with_state(budget::ScanLimit::default(), budget::admit_requests))
}

async fn scan_as_json(
    session: Session,
    Extension(admission): Extension<Admission>,
    Path(name): Path<String>,
    Query(params): Query<ScanParams>,
) -> Result<Response, HttpError> {
    let page = browse(&session, &admission, &name, &params, Output::Fields(Truncation::PREVIEW)).await?;
    crate::blocking::run(move || Json(page).into_response()).await
}

async fn scan_as_rows(
    session: Session,
    Extension(admission): Extension<Admission>,
    Path(name): Path<String>,
    Query(params): Query<ScanParams>,
) -> Result<Markup, HttpError> {
    let page = browse(&session, &admission, &name, &params, Output::Fields(Truncation::PREVIEW)).await?;
    crate::blocking::run(move || rows::render(&name, &params, &page)).await
}

async fn record_as_json(
    session: Session,
    Extension(admission): Extension<Admission>,
    Path(path): Path<RecordPath>,
) -> Result<Response, HttpError> {
    let record = find(&session, &admission, &path, Output::Fields(Truncation::DETAIL)).await?;
    crate::blocking::run(move || Json(record).into_response()).await
}

/// Returns the bytes of a key or a value. A browser saves them, and never renders them.
async fn download(
    session: Session,
    Extension(admission): Extension<Admission>,
    Path((name, partition, offset, part)): Path<(String, u32, u64, Part)>,
) -> Result<Response, HttpError> {
    let path = (name, partition, offset);
    let record = find(&session, &admission, &path, Output::Fields(Truncation::DOWNLOAD)).await?;

    let (label, field) = match part {
        Part::Key => ("key", record.key),
        Part::Value => ("value", record.value),
    };
    let field = field.ok_or_else(|| HttpError::not_found(format!("the record's {label} is null")))?;

    let file = format!("{}-{partition}-{offset}.{label}", crate::view::encode(&path.0));
    let headers = [
        (CONTENT_TYPE, "application/octet-stream".to_owned()),
        (CONTENT_DISPOSITION, format!("attachment; filename=\"{file}\"")),
    ];
    Ok((headers, field.bytes).into_response())
}
