//! Validation of ShareFetch and ShareAcknowledge requests, before any partition is accessed.
//! Source: Kafka `KafkaApis.handleShareFetchRequest`, `validateAcknowledgementBatches`.

use std::collections::BTreeMap;

use ottla_coordinator::share_partition::Acknowledgement;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::share_acknowledge_request::ShareAcknowledgeRequest;
use ottla_protocol::messages::share_fetch_request::ShareFetchRequest;
use ottla_protocol::types::{Offset, PartitionId, TopicId};

use crate::security::access::Access;
use crate::security::operations::AclOperation;
use crate::shard::rpc::share::{Member, ShareError, share_error};

/// The `ShareAcquireMode` in which a member acquires whole batches, even beyond `max_records`.
const BATCH_OPTIMIZED: i8 = 0;
/// The `ShareAcquireMode` in which `max_records` is a strict limit.
pub(super) const RECORD_LIMIT: i8 = 1;
/// First version that supports lock renewal.
const RENEWALS_FROM: i16 = 2;
/// Maximum length of a member id in UTF-16 units: that of a UUID in Java's format.
const MEMBER_ID_LENGTH_MAX: usize = 36;

/// One partition's acknowledgement batches as in the request: first offset, last offset and types.
pub(super) type Batches = Vec<(i64, i64, Vec<i8>)>;

/// Validated acknowledgements in offset order: first offset, last offset and type.
pub(super) type Acknowledgements = Vec<(Offset, Offset, Acknowledgement)>;

/// Returns `true` if `id` is a valid member id. Source: Kafka `KafkaApis.isMemberIdValid`.
pub(crate) fn is_member_id(id: &str) -> bool {
    (1..=MEMBER_ID_LENGTH_MAX).contains(&id.encode_utf16().count())
}

/// Returns the member that sent a request.
///
/// Errors: the group id is null, the client may not read the group, or the member id is invalid.
pub(super) fn member(
    access: Access<'_>,
    group: Option<&str>,
    id: Option<&str>,
) -> Result<Member, ShareError> {
    let invalid = |text: &str| (ErrorCode::INVALID_REQUEST, text.to_owned());
    let group = group.ok_or_else(|| invalid("Invalid group id in the request."))?;
    access.check_group(AclOperation::Read, group).map_err(share_error)?;
    let id = id.filter(|id| is_member_id(id)).ok_or_else(|| invalid("Invalid member id in the request."))?;
    Ok(Member { group: group.into(), id: id.into() })
}

/// Checks the limits and the acquire mode of a ShareFetch.
pub(super) fn check_fetch(request: &ShareFetchRequest, version: i16) -> Result<(), ShareError> {
    let mode = request.share_acquire_mode;
    if ![BATCH_OPTIMIZED, RECORD_LIMIT].contains(&mode) {
        return Err((ErrorCode::INVALID_REQUEST, format!("Unknown share acquire mode {mode}.")));
    }

    // A request with the limit 0 only acknowledges records, or changes the session.
    if request.max_records < 0 {
        let text = format!("maxRecords is {}, but cannot be negative.", request.max_records);
        return Err((ErrorCode::INVALID_REQUEST, text));
    }

    check_renewal(request, version)
}

/// Checks that a request that renews locks does not also fetch.
fn check_renewal(request: &ShareFetchRequest, version: i16) -> Result<(), ShareError> {
    if version < RENEWALS_FROM || !request.is_renew_ack {
        return Ok(());
    }

    let limits = [
        ("maxBytes", request.max_bytes),
        ("minBytes", request.min_bytes),
        ("maxRecords", request.max_records),
        ("maxWaitMs", request.max_wait_ms),
    ];
    let set = limits.into_iter().filter(|(_, value)| *value != 0);
    let text: String = set.map(|(name, _)| format!("{name} must be set to 0, ")).collect();
    if text.is_empty() {
        return Ok(());
    }

    Err((ErrorCode::INVALID_REQUEST, format!("{text}if isRenewAck is true.")))
}

/// Returns the acknowledgements of a ShareFetch by partition.
pub(super) fn of_fetch(request: &ShareFetchRequest) -> BTreeMap<PartitionId, Batches> {
    let mut acknowledgements = BTreeMap::<PartitionId, Batches>::new();
    for topic in &request.topics {
        for partition in &topic.partitions {
            let batches = partition.acknowledgement_batches.iter();
            let batches =
                batches.map(|batch| (batch.first_offset, batch.last_offset, batch.acknowledge_types.clone()));
            let id = PartitionId { topic_id: TopicId(topic.topic_id), partition: partition.partition_index };
            if !partition.acknowledgement_batches.is_empty() {
                acknowledgements.entry(id).or_default().extend(batches);
            }
        }
    }
    acknowledgements
}

/// Returns the acknowledgements of a ShareAcknowledge by partition, including partitions without any, which
/// get a response too.
pub(super) fn of_acknowledge(request: &ShareAcknowledgeRequest) -> BTreeMap<PartitionId, Batches> {
    let mut acknowledgements = BTreeMap::<PartitionId, Batches>::new();
    for topic in &request.topics {
        for partition in &topic.partitions {
            let batches = partition.acknowledgement_batches.iter();
            let batches =
                batches.map(|batch| (batch.first_offset, batch.last_offset, batch.acknowledge_types.clone()));
            let id = PartitionId { topic_id: TopicId(topic.topic_id), partition: partition.partition_index };
            acknowledgements.entry(id).or_default().extend(batches);
        }
    }
    acknowledgements
}

/// Validates the batches of one partition. Errors: `INVALID_REQUEST` if they are out of order, have neither
/// one type nor one per offset, or have a type that is unknown or not allowed in this request.
pub(super) fn read(batches: &Batches, version: i16, is_renewal: bool) -> Result<Acknowledgements, ErrorCode> {
    let invalid = ErrorCode::INVALID_REQUEST;
    let mut acknowledgements = Acknowledgements::new();
    let mut previous_last = -1;

    for (first, last, types) in batches {
        // Type 4 renews a lock, which only a request that is marked as a renewal may do.
        let is_forbidden_renewal = |id: &i8| *id == 4 && !(is_renewal && version >= RENEWALS_FROM);
        let span = last.checked_sub(*first).ok_or(invalid)?;
        let has_type_of_each = types.len() == 1 || i64::try_from(types.len()) == Ok(span.saturating_add(1));
        if span < 0 || *first < previous_last || !has_type_of_each || types.iter().any(is_forbidden_renewal) {
            return Err(invalid);
        }
        previous_last = *last;

        // A single type applies to the whole batch. Otherwise each offset has its own, and neighbors of the
        // same type are merged into one range.
        for (index, id) in types.iter().enumerate() {
            let acknowledgement = Acknowledgement::from_id(*id).ok_or(invalid)?;
            let start = Offset(first.saturating_add(i64::try_from(index).unwrap_or(i64::MAX)));
            let end = if types.len() == 1 { Offset(*last) } else { start };
            match acknowledgements.last_mut() {
                Some((_, range_end, known)) if index > 0 && *known == acknowledgement => *range_end = end,
                _ => acknowledgements.push((start, end, acknowledgement)),
            }
        }
    }
    Ok(acknowledgements)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn plain(
        batches: &[(i64, i64, &[i8])],
        version: i16,
        is_renewal: bool,
    ) -> Result<Vec<(i64, i64)>, ErrorCode> {
        let batches = batches.iter().map(|(first, last, types)| (*first, *last, types.to_vec())).collect();
        let acknowledgements = read(&batches, version, is_renewal)?;
        Ok(acknowledgements.iter().map(|(first, last, _)| (first.0, last.0)).collect())
    }

    #[test]
    fn adjacent_offsets_of_same_type_are_merged() {
        assert_eq!(plain(&[(5, 9, &[1])], 1, false), Ok(vec![(5, 9)]));
        assert_eq!(plain(&[(5, 8, &[1, 1, 2, 1])], 1, false), Ok(vec![(5, 6), (7, 7), (8, 8)]));
        assert_eq!(plain(&[(0, 1, &[1]), (2, 3, &[1])], 1, false), Ok(vec![(0, 1), (2, 3)]));
    }

    #[test]
    fn invalid_batches_are_rejected() {
        let invalid = Err(ErrorCode::INVALID_REQUEST);
        assert_eq!(plain(&[(5, 4, &[1])], 1, false), invalid, "ends before it begins");
        assert_eq!(plain(&[(5, 9, &[1]), (3, 4, &[1])], 1, false), invalid, "goes back");
        assert_eq!(plain(&[(5, 9, &[])], 1, false), invalid, "no type");
        assert_eq!(plain(&[(5, 9, &[1, 1])], 1, false), invalid, "neither one type nor one for each");
        assert_eq!(plain(&[(5, 9, &[5])], 2, true), invalid, "no such type");
        assert_eq!(plain(&[(5, 9, &[4])], 2, false), invalid, "a renewal that the request does not announce");
        assert_eq!(plain(&[(5, 9, &[4])], 1, true), invalid, "a renewal in a version that has none");
        assert_eq!(plain(&[(5, 9, &[4])], 2, true), Ok(vec![(5, 9)]));
        assert_eq!(plain(&[(i64::MIN, i64::MAX, &[1])], 1, false), invalid);
    }
}
