//! Encoding of the records of `__transaction_state`. Source: Kafka `TransactionLog`.

use std::collections::BTreeMap;
use std::sync::Arc;

use ottla_protocol::collect::CollectTree;
use ottla_protocol::message::{Message, StoredRecord};
use ottla_protocol::time::Timestamp;
use ottla_protocol::types::{Offset, ProducerEpoch, ProducerId, TopicPartition};
use ottla_protocol::wire::{DecodeError, Reader};

use super::metadata::{EPOCH_BUMP_FROM, Metadata};
use super::state::TransactionState;
use crate::host::Record;
use crate::messages::{PartitionsSchema, TransactionLogKey, TransactionLogValue};
use crate::record::{encode_key, encode_value};

/// The error for a record that cannot be replayed. The partition must not be served without it.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LoadError {
    /// The key cannot be decoded.
    #[error("unreadable key of the record at offset {offset}: {source}")]
    Key {
        /// Log offset of the record.
        offset: Offset,
        /// The decoding error.
        source: DecodeError,
    },
    /// The value cannot be decoded.
    #[error("unreadable transaction at offset {offset}: {source}")]
    Value {
        /// Log offset of the record.
        offset: Offset,
        /// The decoding error.
        source: DecodeError,
    },
    /// The value has an unknown transaction state.
    #[error("unknown transaction state {state} at offset {offset}")]
    State {
        /// Log offset of the record.
        offset: Offset,
        /// The state id in the record.
        state: i8,
    },
}

/// Encodes the metadata of a transactional id, or its tombstone for `None`.
pub(super) fn transaction(
    transactional_id: &str,
    metadata: Option<&Metadata>,
    transaction_version: i16,
) -> Record {
    let key = TransactionLogKey { transactional_id: transactional_id.to_owned() };
    // Transaction version 1 introduced flexible records.
    let version = if transaction_version >= 1 { 1 } else { 0 };
    Record { key: encode_key(&key), value: metadata.map(|metadata| encode_value(&value(metadata), version)) }
}

fn value(metadata: &Metadata) -> TransactionLogValue {
    let mut topics: BTreeMap<&str, Vec<i32>> = BTreeMap::new();
    for TopicPartition { topic, partition } in &metadata.partitions {
        topics.entry(topic).or_default().push(*partition);
    }
    let partitions = topics
        .into_iter()
        .map(|(topic, partition_ids)| PartitionsSchema { topic: topic.to_owned(), partition_ids });

    // InitProducerId writes the state Empty. No other state needs the field: see `last_producer_epoch`.
    let is_empty = metadata.state == TransactionState::Empty;
    let last_epoch = if is_empty { metadata.last_producer_epoch } else { ProducerEpoch::NONE };

    TransactionLogValue {
        producer_id: metadata.producer_id.0,
        previous_producer_id: metadata.previous_producer_id.0,
        next_producer_id: metadata.next_producer_id.0,
        producer_epoch: metadata.producer_epoch.0,
        transaction_timeout_ms: metadata.timeout_ms,
        transaction_status: metadata.state.id(),
        transaction_partitions: if is_empty { None } else { Some(partitions.collect()) },
        transaction_last_update_timestamp_ms: metadata.last_update_timestamp.0,
        transaction_start_timestamp_ms: metadata.start_timestamp.0,
        client_transaction_version: metadata.client_transaction_version,
        ottla_last_producer_epoch: last_epoch.0,
        ..TransactionLogValue::default()
    }
}

/// Decodes a record into its transactional id and metadata, which is `None` for a tombstone. Returns `None`
/// for an unknown type or version.
pub(super) fn decode(
    offset: Offset,
    key: &[u8],
    value: Option<&[u8]>,
) -> Result<Option<(String, Option<Metadata>)>, LoadError> {
    let mut reader = Reader::new(key);
    let key_error = |source| LoadError::Key { offset, source };
    if reader.i16().map_err(key_error)? != TransactionLogKey::RECORD_TYPE {
        return Ok(None);
    }
    let key = TransactionLogKey::decode(&mut reader, 0).map_err(key_error)?;
    let Some(value) = value else { return Ok(Some((key.transactional_id, None))) };

    let mut reader = Reader::new(value).trusted();
    let value_error = |source| LoadError::Value { offset, source };
    let version = reader.i16().map_err(value_error)?;
    if !TransactionLogValue::VERSIONS.contains(&version) {
        return Ok(None);
    }

    let value = TransactionLogValue::decode(&mut reader, version).map_err(value_error)?;
    let state = TransactionState::from_id(value.transaction_status)
        .ok_or(LoadError::State { offset, state: value.transaction_status })?;
    Ok(Some((key.transactional_id, Some(metadata(value, state)))))
}

fn metadata(value: TransactionLogValue, state: TransactionState) -> Metadata {
    let last_producer_epoch = last_producer_epoch(&value, state);
    let topics = value.transaction_partitions.unwrap_or_default();
    let partitions = topics.into_iter().flat_map(|PartitionsSchema { topic, partition_ids }| {
        let topic = Arc::<str>::from(topic);
        partition_ids.into_iter().map(move |partition| TopicPartition::new(Arc::clone(&topic), partition))
    });

    Metadata {
        state,
        producer_id: ProducerId(value.producer_id),
        previous_producer_id: ProducerId(value.previous_producer_id),
        next_producer_id: ProducerId(value.next_producer_id),
        producer_epoch: ProducerEpoch(value.producer_epoch),
        last_producer_epoch,
        timeout_ms: value.transaction_timeout_ms,
        partitions: partitions.collect_set(),
        start_timestamp: Timestamp(value.transaction_start_timestamp_ms),
        last_update_timestamp: Timestamp(value.transaction_last_update_timestamp_ms),
        client_transaction_version: value.client_transaction_version,
    }
}

/// Returns the epoch that a producer still has if it has missed the response to the last bump.
///
/// The bump of an InitProducerId is stored in a tagged field, which Kafka skips, and which version 0 lacks.
/// The bump at the end of a transaction follows from Kafka's own fields. Source: KAFKA-20357.
fn last_producer_epoch(value: &TransactionLogValue, state: TransactionState) -> ProducerEpoch {
    let has_ended = matches!(
        state,
        TransactionState::PrepareCommit
            | TransactionState::PrepareAbort
            | TransactionState::CompleteCommit
            | TransactionState::CompleteAbort
    );
    if !has_ended || value.client_transaction_version < EPOCH_BUMP_FROM {
        return ProducerEpoch(value.ottla_last_producer_epoch);
    }

    match value.producer_epoch {
        // The transaction has used the last epoch of the previous producer id.
        0 => ProducerEpoch(i16::MAX - 1),
        epoch => ProducerEpoch(epoch.saturating_sub(1)),
    }
}
