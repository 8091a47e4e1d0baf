//! What is checked of a ShareFetch or ShareAcknowledge before any partition is looked at.
//! Source: Kafka `KafkaApis.handleShareFetchRequest`, `validateAcknowledgementBatches`.

use std::collections::BTreeMap;

use ottla_coordinator::share_partition::Acknowledgement;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::share_acknowledge_request::ShareAcknowledgeRequest;
use ottla_protocol::messages::share_fetch_request::ShareFetchRequest;
use ottla_protocol::types::{Offset, PartitionId, TopicId};

use crate::shard::rpc::share::{Member, Refused};

/// First version that knows of renewals.
const RENEWALS_FROM: i16 = 2;
/// Most UTF-16 units of a member id: a uuid in Java's form.
const MEMBER_ID_LENGTH_MAX: usize = 36;

/// What a member says of one partition's records, as it stands in the request: first and last offset, and types.
pub(super) type Batches = Vec<(i64, i64, Vec<i8>)>;

/// What a member says of records, in order.
pub(super) type Said = Vec<(Offset, Offset, Acknowledgement)>;

/// Whether this may be a member's id. Source: Kafka `KafkaApis.isMemberIdValid`.
pub(crate) fn is_member_id(id: &str) -> bool {
    (1..=MEMBER_ID_LENGTH_MAX).contains(&id.encode_utf16().count())
}

/// Who asks. Errors: no group, or no valid member id.
pub(super) fn member(group: Option<&str>, id: Option<&str>) -> Result<Member, Refused> {
    let invalid = |text: &str| (ErrorCode::INVALID_REQUEST, text.to_owned());
    let group = group.ok_or_else(|| invalid("Invalid group id in the request."))?;
    let id = id.filter(|id| is_member_id(id)).ok_or_else(|| invalid("Invalid member id in the request."))?;
    Ok(Member { group: group.into(), id: id.into() })
}

/// What a request that renews locks must not ask for.
pub(super) fn check_renewal(request: &ShareFetchRequest, version: i16) -> Result<(), Refused> {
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

/// The acknowledgements of a ShareFetch by partition.
pub(super) fn of_fetch(request: &ShareFetchRequest) -> BTreeMap<PartitionId, Batches> {
    let mut said = BTreeMap::<PartitionId, Batches>::new();
    for topic in &request.topics {
        for partition in &topic.partitions {
            let batches = partition.acknowledgement_batches.iter();
            let batches = batches.map(|it| (it.first_offset, it.last_offset, it.acknowledge_types.clone()));
            let id = PartitionId { topic_id: TopicId(topic.topic_id), partition: partition.partition_index };
            if !partition.acknowledgement_batches.is_empty() {
                said.entry(id).or_default().extend(batches);
            }
        }
    }
    said
}

/// The acknowledgements of a ShareAcknowledge by partition; one without any is answered all the same.
pub(super) fn of_acknowledge(request: &ShareAcknowledgeRequest) -> BTreeMap<PartitionId, Batches> {
    let mut said = BTreeMap::<PartitionId, Batches>::new();
    for topic in &request.topics {
        for partition in &topic.partitions {
            let batches = partition.acknowledgement_batches.iter();
            let batches = batches.map(|it| (it.first_offset, it.last_offset, it.acknowledge_types.clone()));
            let id = PartitionId { topic_id: TopicId(topic.topic_id), partition: partition.partition_index };
            said.entry(id).or_default().extend(batches);
        }
    }
    said
}

/// What the batches of one partition say. Errors: `INVALID_REQUEST` if they are out of order, have not one type for all or
/// one for each offset, or a type that there is not, or not in this request.
pub(super) fn read(batches: &Batches, version: i16, is_renewal: bool) -> Result<Said, ErrorCode> {
    let invalid = ErrorCode::INVALID_REQUEST;
    let (mut said, mut last_before) = (Said::new(), -1);
    for (first, last, types) in batches {
        let is_renewed = |id: &i8| *id == 4 && !(is_renewal && version >= RENEWALS_FROM);
        let count = last.checked_sub(*first).ok_or(invalid)?;
        let has_type_of_each = types.len() == 1 || i64::try_from(types.len()) == Ok(count.saturating_add(1));
        if count < 0 || *first < last_before || !has_type_of_each || types.iter().any(is_renewed) {
            return Err(invalid);
        }
        last_before = *last;
        for (index, id) in types.iter().enumerate() {
            let acknowledgement = Acknowledgement::from_id(*id).ok_or(invalid)?;
            let at = Offset(first.saturating_add(i64::try_from(index).unwrap_or(i64::MAX)));
            let end = if types.len() == 1 { Offset(*last) } else { at };
            match said.last_mut() {
                Some((_, last, known)) if index > 0 && *known == acknowledgement => *last = end,
                _ => said.push((at, end, acknowledgement)),
            }
        }
    }
    Ok(said)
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
        let said = read(&batches, version, is_renewal)?;
        Ok(said.iter().map(|(first, last, _)| (first.0, last.0)).collect())
    }

    #[test]
    fn offsets_that_are_told_one_by_one_are_put_together() {
        assert_eq!(plain(&[(5, 9, &[1])], 1, false), Ok(vec![(5, 9)]));
        assert_eq!(plain(&[(5, 8, &[1, 1, 2, 1])], 1, false), Ok(vec![(5, 6), (7, 7), (8, 8)]));
        assert_eq!(plain(&[(0, 1, &[1]), (2, 3, &[1])], 1, false), Ok(vec![(0, 1), (2, 3)]));
    }

    #[test]
    fn what_makes_no_sense_is_refused() {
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
