//! Producing one record. It does not use `ottla_client::Producer`, which would create a missing topic.

use ottla_registry::framing::Part;
use ottla_registry::schema::JsonStyle;
use ottla_registry::workers::WorkError;
use ottla_registry::{Encoder, RegistryError};
use ottla_reports::report::TopicSummary;
use std::time::Duration;

use axum::Json;
use axum::extract::Path;
use axum::http::StatusCode;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use maud::{Markup, html};
use ottla_client::{Client, Timestamp, partition_for_key};
use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::metadata_response::MetadataResponseTopic;
use ottla_protocol::messages::produce_request::{PartitionProduceData, ProduceRequest, TopicProduceData};
use ottla_protocol::messages::produce_response::PartitionProduceResponse;
use ottla_protocol::record::{BatchBuilder, BatchOptions, RecordHeader};
use ottla_protocol::types::BrokerId;
use serde::{Deserialize, Deserializer, Serialize};

use super::metadata::{self, REQUEST_TIMEOUT, no_such_partition, rejection};
use crate::view::{self, FormDialog, field, format};
use crate::{HttpError, Session};

/// Number of retries while a broker does not know that it leads the partition, as right after a creation.
const RETRY_COUNT_MAX: u32 = 10;
/// Maximum wait for a schema worker.
const ENCODING_TIMEOUT: Duration = Duration::from_secs(5);
const RETRY_BACKOFF: Duration = Duration::from_millis(200);

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct NewRecord {
    key: Option<String>,
    #[serde(default)]
    key_encoding: Encoding,
    /// `None` if the member is missing, and `Some(None)` if it is null.
    #[serde(default, deserialize_with = "present")]
    value: Option<Option<String>>,
    #[serde(default)]
    value_encoding: Encoding,
    #[serde(default)]
    headers: Vec<NewHeader>,
    partition: Option<usize>,
}

fn present<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Option<String>>, D::Error> {
    Option::deserialize(deserializer).map(Some)
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct NewHeader {
    name: String,
    value: Option<String>,
    #[serde(default)]
    encoding: Encoding,
}

#[derive(Clone, Copy, Default, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Encoding {
    #[default]
    Text,
    Hex,
    Base64,
    /// JSON for the latest schema of the topic's subject.
    Schema,
    /// The field is null, whatever its text is.
    Null,
}

#[derive(Serialize)]
pub(super) struct Produced {
    partition: i32,
    offset: i64,
}

pub(super) async fn api(
    session: Session,
    Path(name): Path<String>,
    Json(record): Json<NewRecord>,
) -> Result<(StatusCode, Json<Produced>), HttpError> {
    let key = record.key_encoding.decode_part(&session, &name, Part::Key, record.key.as_deref()).await?;

    // A null value deletes the key from a compacted topic, so it is no default.
    let text = match (&record.value, record.value_encoding) {
        (Some(text), _) => text.as_deref(),
        (None, Encoding::Null) => None,
        (None, _) => {
            return Err(HttpError::bad_request("`value` is missing; for a tombstone, set it to null"));
        }
    };
    let value = record.value_encoding.decode_part(&session, &name, Part::Value, text).await?;

    let batch = encode(key.as_deref(), value.as_deref(), &record)?;
    append(&session, &name, record.partition, key.as_deref(), batch).await
}

/// Appends a batch of one record, whose key is `key`, to the topic `name`.
pub(super) async fn append(
    session: &Session,
    name: &str,
    requested_partition: Option<usize>,
    key: Option<&[u8]>,
    batch: Bytes,
) -> Result<(StatusCode, Json<Produced>), HttpError> {
    // Waiting for the replicas must not delay the session's other requests.
    let client = session.cluster.client().with_own_connections();

    let mut retry_count = 0;
    loop {
        // Each attempt reads the metadata again, because the leader may have changed.
        let topic = metadata::describe(session.cluster.client(), name).await?;
        let (partition, leader) = choose_partition(&topic, requested_partition, key)?;

        let data = PartitionProduceData { index: partition, records: Some(batch.clone()) };
        let data =
            TopicProduceData { name: name.to_owned(), topic_id: topic.topic_id, partition_data: vec![data] };
        let response = send(&client, leader, data).await?;
        match ErrorCode(response.error_code) {
            ErrorCode::NONE => {
                return Ok((StatusCode::CREATED, Json(Produced { partition, offset: response.base_offset })));
            }

            // These errors prove that the record was not written, so a retry cannot duplicate it.
            ErrorCode::NOT_LEADER_OR_FOLLOWER
            | ErrorCode::UNKNOWN_TOPIC_ID
            | ErrorCode::UNKNOWN_TOPIC_OR_PARTITION
                if retry_count < RETRY_COUNT_MAX => {}
            code => {
                let detail =
                    response.record_errors.into_iter().find_map(|error| error.batch_index_error_message);
                return Err(rejection(
                    format!("produce to `{name}`"),
                    code,
                    detail.or(response.error_message),
                ));
            }
        }

        retry_count += 1;
        tokio::time::sleep(RETRY_BACKOFF).await;
    }
}

pub(super) fn dialog(topic: &TopicSummary) -> Markup {
    let url = format!("/api/v1{}/records", view::topic_url(&topic.name));
    let encodings = |name: &str, null: Option<&str>| {
        html! {
            select name=(name) {
                option value="text" { "Text" }
                option value="schema" { "JSON for the schema" }
                option value="hex" { "Hex" }
                option value="base64" { "Base64" }
                @if let Some(label) = null { option value="null" { (label) } }
            }
        }
    };

    FormDialog::new("produce", "Produce record", "POST", &url).submit("Produce").render(html! {
        div.field-pair.uneven {
            (field("Key", "", html! { input.mono name="key" placeholder="null" spellcheck="false"; }))
            (field("Key format", "", encodings("key_encoding", None)))
        }
        div data-when="value_encoding=text,schema,hex,base64" {
            (field("Value", "", html! {
                textarea name="value" rows="6" data-keep-empty spellcheck="false" {}
            }))
        }
        div.field-pair {
            (field("Value format", "", encodings("value_encoding", Some("Null (tombstone)"))))
            (field("Partition", "", html! {
                input name="partition" type="number" min="0" placeholder="By key";
            }))
        }
        (field("Headers", "Optional. One `name=value` per line.", html! {
            textarea name="headers" data-type="entries" rows="2" spellcheck="false" {}
        }))
    })
}

impl Encoding {
    /// Returns the bytes of the key or the value of a record of `topic`.
    pub async fn decode_part(
        self,
        session: &Session,
        topic: &str,
        part: Part,
        text: Option<&str>,
    ) -> Result<Option<Vec<u8>>, HttpError> {
        let what = format!("the {}", part.name());
        let (Self::Schema, Some(text)) = (self, text.map(str::to_owned)) else {
            return self.decode(&what, text);
        };

        let registry = session.registry();
        let entry = registry.version(&part.subject(topic), "latest").await?;
        registry.check_writable(&entry.subject).await?;
        let encoder = Encoder::new(&registry, &entry, JsonStyle::Plain).await?;
        let workers = session.workers.with_timeout(ENCODING_TIMEOUT);

        let encode = move || encoder.encode(&workers, vec![text.as_bytes()]).next_field();
        match crate::blocking::run_with_worker(&session.tenant, encode).await? {
            Ok(field) => Ok(Some(field)),
            Err(WorkError::Input(fault)) => {
                Err(HttpError::bad_request(format!("{what} does not match {}: {fault}", entry.subject)))
            }
            Err(error) => Err(RegistryError::from(error).into()),
        }
    }

    /// Returns the bytes that `text` stands for. `what` names the field in errors.
    fn decode(self, what: &str, text: Option<&str>) -> Result<Option<Vec<u8>>, HttpError> {
        let Some(text) = text else { return Ok(None) };

        let digits = || text.split_whitespace().collect::<String>();
        let invalid = |expected| HttpError::bad_request(format!("{what} must be {expected}"));
        match self {
            Self::Null => Ok(None),
            Self::Text => Ok(Some(text.into())),
            Self::Schema => Err(invalid("text, hex or Base64")),
            Self::Hex => hex::decode(digits()).map(Some).map_err(|_| invalid("pairs of hex digits")),
            Self::Base64 => STANDARD.decode(digits()).map(Some).map_err(|_| invalid("Base64 with padding")),
        }
    }
}

fn encode(key: Option<&[u8]>, value: Option<&[u8]>, record: &NewRecord) -> Result<Bytes, HttpError> {
    let decode = |header: &NewHeader| header.encoding.decode("a header's value", header.value.as_deref());
    let values = record.headers.iter().map(decode).collect::<Result<Vec<_>, _>>()?;
    let headers: Vec<_> = (record.headers.iter().zip(&values))
        .map(|(header, value)| RecordHeader { key: header.name.as_bytes(), value: value.as_deref() })
        .collect();

    let mut batch = BatchBuilder::new(BatchOptions::default());
    let appended = batch.append(Timestamp(format::now()), key, value, &headers);
    appended.map_err(|error| HttpError::bad_request(error.to_string()))?;
    Ok(batch.build().into())
}

/// Returns the partition and its leader. A key selects the same partition as in Kafka's producer.
fn choose_partition(
    topic: &MetadataResponseTopic,
    requested: Option<usize>,
    key: Option<&[u8]>,
) -> Result<(i32, BrokerId), HttpError> {
    let count = topic.partitions.len().max(1);
    let index = match (requested, key) {
        (Some(index), _) => index,
        (None, Some(key)) => partition_for_key(key, i32::try_from(count).unwrap_or(i32::MAX)) as usize,
        (None, None) => getrandom::u32().unwrap_or(0) as usize % count,
    };

    let partition = topic.partitions.get(index).ok_or_else(|| no_such_partition(index, count))?;
    if partition.leader_id < 0 {
        return Err(HttpError::new(
            StatusCode::SERVICE_UNAVAILABLE,
            format!("partition {index} has no leader"),
        ));
    }
    Ok((partition.partition_index, BrokerId(partition.leader_id)))
}

async fn send(
    client: &Client,
    leader: BrokerId,
    data: TopicProduceData,
) -> Result<PartitionProduceResponse, HttpError> {
    let timeout_ms = REQUEST_TIMEOUT.as_millis() as i32;
    let request = ProduceRequest { transactional_id: None, acks: -1, timeout_ms, topic_data: vec![data] };

    // The leader may use all of `timeout_ms` to wait for its followers, so the console waits longer.
    let response = tokio::time::timeout(2 * REQUEST_TIMEOUT, client.send_to(leader, &request)).await;
    let response = response.map_err(|_| {
        let message = "the leader did not respond; check whether the record was written before you try again";
        HttpError::new(StatusCode::SERVICE_UNAVAILABLE, message)
    })??;

    let mut partitions = response.responses.into_iter().flat_map(|topic| topic.partition_responses);
    Ok(partitions.next().ok_or(ottla_client::Error::MissingResult)?)
}
