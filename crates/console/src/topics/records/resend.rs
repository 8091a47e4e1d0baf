//! Sending a copy of a record to a topic. The node reads and produces it with the user's rights, so its bytes
//! never pass through the browser.

use axum::extract::Path;
use axum::http::StatusCode;
use axum::{Extension, Json};
use maud::{Markup, html};
use ottla_protocol::record::{BatchBuilder, BatchOptions, Compression, RecordView};
use ottla_protocol::types::Offset;
use serde::Deserialize;

use super::browse::find;
use super::budget::Admission;
use super::record::{BatchInfo, Entry, Output};
use crate::topics::produce::{self, Produced};
use crate::view::{self, FormDialog, field, format};
use crate::{HttpError, Session};

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Resend {
    partition: u32,
    offset: u64,
    to_topic: String,
    to_partition: Option<usize>,
}

pub(super) async fn api(
    session: Session,
    Extension(admission): Extension<Admission>,
    Path(name): Path<String>,
    Json(resend): Json<Resend>,
) -> Result<(StatusCode, Json<Produced>), HttpError> {
    let record = find(&session, &admission, &(name, resend.partition, resend.offset), Output::Batch).await?;
    let Some(batch) = record.encoded else {
        return Err(HttpError::bad_request("a transaction marker cannot be sent again"));
    };

    let key = record.key.map(|key| key.bytes);
    produce::append(&session, &resend.to_topic, resend.to_partition, key.as_deref(), batch.into()).await
}

/// Returns a batch with the key, the value and the headers of `entry`, or `None` for a marker.
///
/// It has the current time, so that retention does not remove it early. It keeps the compression, without
/// which it might exceed `max.message.bytes`.
pub(super) fn batch(entry: &Entry<'_>, source: BatchInfo) -> Option<Vec<u8>> {
    if source.marker.is_some() {
        return None;
    }

    let compression = Compression::from_name(source.compression)?;
    let record = RecordView {
        size_bytes: 0,
        attributes: 0,
        timestamp_delta: 0,
        offset_delta: 0,
        key: entry.key,
        value: entry.value,
        headers: entry.headers.unwrap_or_default(),
    };

    let mut batch = BatchBuilder::new(BatchOptions { compression, ..Default::default() });
    batch.append_copy(Offset::ZERO, ottla_client::Timestamp(format::now()), &record).ok()?;
    Some(batch.build())
}

pub(super) fn dialog(topic: &str) -> Markup {
    let url = format!("/api/v1{}/records/resend", view::topic_url(topic));
    FormDialog::new("resend", "Send again", "POST", &url).submit("Send").render(html! {
        p.muted { "This produces a new record with the same key, value and headers, and the current time." }
        input type="hidden" name="partition" data-type="number";
        input type="hidden" name="offset" data-type="number";
        div.field-pair.uneven {
            (field("Topic", "", html! {
                input name="to_topic" value=(topic) required autocapitalize="none" spellcheck="false";
            }))
            (field("Partition", "", html! {
                input name="to_partition" type="number" min="0" placeholder="By key";
            }))
        }
    })
}
