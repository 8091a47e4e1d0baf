//! Fuzz targets for tiered storage: the records of `__remote_log_metadata`, and the objects of a segment.

use std::sync::Arc;

use ottla_protocol::fuzzing::{Random, Target};
use ottla_protocol::record::checksum::crc32c;
use ottla_protocol::record::{BatchBuilder, BatchOptions};
use ottla_protocol::time::Timestamp;
use ottla_protocol::types::{BrokerId, LeaderEpoch, Offset, PartitionId, TopicId, Uuid};
use ottla_storage::leader_epochs::EpochEntry;
use ottla_storage::log::ReadRequest;
use ottla_storage::remote::record::{SegmentEvent, SegmentState};
use ottla_storage::remote::simulated::SimulatedStore;
use ottla_storage::remote::{
    ReadAhead, RemoteError, RemoteLog, RemotePartition, RemoteRead, RemoteSearch, RemoteSegment,
    RemoteStorage,
};

/// All targets of this module.
pub const TARGETS: &[Target] = &[
    Target { name: "remote_metadata", run: metadata_record, seed: record_seed, memory_max },
    Target { name: "remote_objects", run: objects, seed: objects_seed, memory_max },
];

/// The bytes between two objects in an input.
const SEPARATOR: &[u8] = b"\n--\n";
const SEGMENT_ID: Uuid = Uuid::from_u128(7 << 64);

/// Returns the bound on the total allocations of one execution, which reads each object several times.
fn memory_max(size: usize) -> u64 {
    128 * size as u64 + (1 << 20)
}

/// Decodes a record, and uses its segment as a replica does.
fn metadata_record(input: &[u8]) -> bool {
    let Ok(Some(event)) = SegmentEvent::decode(input) else { return false };
    let encoded = event.encode(BrokerId(1), Timestamp(0));
    assert_eq!(SegmentEvent::decode(&encoded).ok().flatten().as_ref(), Some(&event));

    if let SegmentEvent::Add(segment) = event {
        assert!(remote_log(&segment).size() <= segment.size.into());
        // This derives the keys from the custom metadata.
        let storage = RemoteStorage::new(Arc::new(SimulatedStore::new(0)), "", 1 << 12);
        assert!(storage.start_after(&segment).is_err());
    }
    true
}

/// Reads a segment as a restore, a new replica and a consumer do. The input has the manifest, the indexes and
/// the batches.
fn objects(input: &[u8]) -> bool {
    let store = SimulatedStore::new(0);
    let mut rest = input;
    for suffix in ["rsm-manifest", "indexes", "log"] {
        let size = rest.windows(SEPARATOR.len()).position(|window| window == SEPARATOR).unwrap_or(rest.len());
        let key = format!("{}{:020}-{SEGMENT_ID}.{suffix}", partition().dir(""), 0);
        store.set(&key, Some(rest[..size].to_vec().into()));
        rest = rest.get(size + SEPARATOR.len()..).unwrap_or_default();
    }

    // Mutated objects may be reported as lost data, but must cause no other error.
    let result = read_segment(&Arc::new(RemoteStorage::new(Arc::new(store), "", 1 << 13)));
    assert!(result.as_ref().err().is_none_or(RemoteError::is_data_loss), "{result:?}");
    result.is_ok()
}

fn read_segment(storage: &Arc<RemoteStorage>) -> Result<(), RemoteError> {
    let segment = Arc::new(storage.describe(&partition(), &storage.list(&partition())?.segments[0])?);
    storage.start_after(&segment)?;

    let log = Arc::new(remote_log(&segment));
    let end = segment.end_offset;
    for offset in (0..4).map(Offset).filter(|offset| log.index_of(*offset).is_some()) {
        let request = ReadRequest { offset, upper_bound: end, max_bytes: 200, min_one_batch: true };
        let storage = Arc::clone(storage);
        let log = Arc::clone(&log);
        let read = RemoteRead { storage, log, request, local_start: end, locally_aborted: Some(Vec::new()) };
        read.run()?.1.into_iter().for_each(ReadAhead::run);
    }

    let storage = Arc::clone(storage);
    let offsets = Offset::ZERO..end;
    RemoteSearch { storage, log, offsets, target: Timestamp(2) }.run().map(drop)
}

fn remote_log(segment: &Arc<RemoteSegment>) -> RemoteLog {
    RemoteLog::new(std::slice::from_ref(segment), &segment.epochs, segment.end_offset)
}

fn partition() -> RemotePartition {
    RemotePartition {
        topic: "orders".into(),
        id: PartitionId { topic_id: TopicId(SEGMENT_ID), partition: 0 },
    }
}

fn record_seed(random: &mut Random) -> Vec<u8> {
    let start = random.below(1000) as i64;
    let count = 1 + random.below(4) as i64;
    let epoch = |at: i64| EpochEntry { epoch: LeaderEpoch(at as i32), start_offset: Offset(start + at) };
    let segment = RemoteSegment {
        partition: partition(),
        id: random.uuid(),
        start_offset: Offset(start),
        end_offset: Offset(start + count),
        max_timestamp: Timestamp(random.i64()),
        size: random.u32() >> 1,
        epochs: (0..count).map(epoch).collect(),
        may_have_aborts: random.bool(),
        custom_metadata: random.bool().then(|| b"\x02\x01\x05\x05old/\x02\x04\x04key".to_vec().into()),
    };

    let state = *random.choose(&[SegmentState::CopyStarted, SegmentState::CopyFinished]);
    SegmentEvent::new(&Arc::new(segment), state).encode(BrokerId(1), Timestamp(0))
}

/// Generates the objects as Aiven's plug-in writes them: without the checksum that would reject every
/// mutation of the indexes.
fn objects_seed(random: &mut Random) -> Vec<u8> {
    let last = 1 + random.below(4) as i64;

    // One batch for each offset, with its entries in the offset index and the time index.
    let mut log = Vec::new();
    let mut offsets = Vec::new();
    let mut times = Vec::new();
    for offset in 0..=last {
        offsets.extend([offset as u32, log.len() as u32].map(u32::to_be_bytes).concat());
        times.extend([&offset.to_be_bytes()[..], &(offset as u32).to_be_bytes()].concat());
        let base_offset = Offset(offset);
        let leader_epoch = LeaderEpoch(1);
        let mut batch =
            BatchBuilder::new(BatchOptions { base_offset, leader_epoch, ..BatchOptions::default() });
        batch.append(Timestamp(offset), None, Some(&random.bytes()), &[]).expect("a small record fits");
        log.extend(batch.build());
    }

    // An empty producer snapshot, and a transaction index with one aborted transaction.
    let no_producers = [&[0, 1][..], &crc32c(&[0; 4]).to_be_bytes(), &[0; 4]].concat();
    let aborted = [&[0, 0][..], &[5, 0, last, last + 1].map(i64::to_be_bytes).concat()].concat();

    let mut indexes = Vec::new();
    let mut positions = Vec::new();
    for (name, file) in [
        ("offset", offsets),
        ("timestamp", times),
        ("producerSnapshot", no_producers),
        ("leaderEpoch", b"0\n1\n1 0\n".to_vec()),
        ("transaction", aborted),
    ] {
        positions.push(format!(r#""{name}":{{"position":{},"size":{}}}"#, indexes.len(), file.len()));
        indexes.extend(file);
    }

    let size = log.len();
    let positions = positions.join(",");
    let manifest = format!(
        r#"{{"version":"1","compression":false,"segmentIndexes":{{{positions}}},
"chunkIndex":{{"type":"fixed","originalChunkSize":{size},"originalFileSize":{size},
"transformedChunkSize":{size},"finalTransformedChunkSize":{size}}},
"remoteLogSegmentMetadata":{{"remoteLogSegmentId":{{}},"startOffset":0,"endOffset":{last},
"maxTimestampMs":{last},"brokerId":1,"eventTimestampMs":0,"segmentLeaderEpochs":{{"1":0}}}}}}"#
    );
    [manifest.into_bytes(), indexes, log].join(SEPARATOR)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn targets_accept_their_own_valid_inputs() {
        for target in TARGETS {
            let mut random = Random::new(1);
            assert!((0..200).all(|_| (target.run)(&(target.seed)(&mut random))), "{}", target.name);
        }
    }
}
