//! Encoder for ShareFetch responses that does not copy the record bytes. See
//! [`fetch_response`](crate::fetch_response).

use crate::fetch_response::Splice;
use crate::message;
use crate::messages::share_fetch_response::{
    AcquiredRecords, NodeEndpoint, PartitionData, ShareFetchResponse, ShareFetchableTopicResponse,
};
use crate::wire::Writer;

/// Encodes `response` without its records, and returns the splices at which they belong. `records_sizes`
/// holds the size of each partition's records in bytes, in response order across all topics. The partitions'
/// `records` fields are ignored.
pub fn encode(
    writer: &mut Writer,
    version: i16,
    response: &ShareFetchResponse,
    records_sizes: &[usize],
) -> Vec<Splice> {
    message::begin_encode::<ShareFetchResponse>(writer, version);
    writer.i32(response.throttle_time_ms);
    writer.i16(response.error_code);
    writer.nullable_string(response.error_message.as_deref());
    writer.i32(response.acquisition_lock_timeout_ms);

    let mut splices = Vec::new();
    let mut sizes = records_sizes.iter().copied().enumerate();
    writer.length(Some(response.responses.len()));
    for ShareFetchableTopicResponse { topic_id, partitions } in &response.responses {
        writer.uuid(*topic_id);
        writer.length(Some(partitions.len()));
        for partition in partitions {
            write_partition_head(writer, version, partition);

            // The records are left out. The host inserts them after their length.
            let (index, size) = sizes.next().unwrap_or_default();
            writer.length(Some(size));
            if size > 0 {
                splices.push(Splice { at: writer.len(), size, partition: index });
            }

            writer.array(version, &partition.acquired_records, AcquiredRecords::encode);
            writer.no_tagged_fields();
        }
        writer.no_tagged_fields();
    }

    writer.array(version, &response.node_endpoints, NodeEndpoint::encode);
    writer.no_tagged_fields();
    splices
}

/// Writes the fields of a partition that precede its records.
fn write_partition_head(writer: &mut Writer, version: i16, data: &PartitionData) {
    writer.i32(data.partition_index);
    writer.i16(data.error_code);
    writer.nullable_string(data.error_message.as_deref());
    writer.i16(data.acknowledge_error_code);
    writer.nullable_string(data.acknowledge_error_message.as_deref());
    data.current_leader.encode(writer, version);
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fuzzing::{Arbitrary, Random};
    use crate::message::Message;

    #[test]
    fn streamed_bytes_match_owned_message() {
        let mut random = Random::new(6);
        for version in ShareFetchResponse::VERSIONS {
            for _ in 0..200 {
                let response = ShareFetchResponse::arbitrary(&mut random, version);
                let partitions = response.responses.iter().flat_map(|topic| &topic.partitions);
                let records: Vec<_> = partitions.map(|partition| partition.records.clone()).collect();
                let sizes: Vec<usize> = records.iter().map(|records| records.len()).collect();
                let mut writer = Writer::new();
                let splices = encode(&mut writer, version, &response, &sizes);
                let head = writer.into_vec();
                let mut whole = Vec::new();
                let mut from = 0;
                for splice in &splices {
                    whole.extend_from_slice(&head[from..splice.at]);
                    assert_eq!(records[splice.partition].len(), splice.size);
                    whole.extend_from_slice(&records[splice.partition]);
                    from = splice.at;
                }
                whole.extend_from_slice(&head[from..]);
                assert_eq!(whole, response.to_vec(version), "version {version}");
            }
        }
    }
}
