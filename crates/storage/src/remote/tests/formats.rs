//! Tests of the records of `__remote_log_metadata`, and of the objects of Aiven's plug-in.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use ottla_protocol::record::Compression;
use ottla_protocol::record::compression::compress;
use ottla_protocol::types::TopicId;
use serde_json::{Value, json};

use super::super::record::{SegmentEvent, SegmentState, metadata_partition};
use super::*;

const STATES: [SegmentState; 4] = [
    SegmentState::CopyStarted,
    SegmentState::CopyFinished,
    SegmentState::DeleteStarted,
    SegmentState::DeleteFinished,
];

fn manifest(log: &Tiered) -> Value {
    serde_json::from_slice(&log.object(0, MANIFEST)).unwrap()
}

fn set_manifest(log: &mut Tiered, manifest: &Value) {
    log.store.set(&log.key(0, MANIFEST), Some(manifest.to_string().into()));
    log.set_block_size(50);
}

/// Replaces the first segment's objects with those of a plug-in that compresses chunks.
fn compress_chunks(log: &mut Tiered, chunk_size: usize) {
    let plain = log.object(0, LOG);
    let indexes = log.object(0, INDEXES);
    let chunks: Vec<_> = plain.chunks(chunk_size).map(|it| compress(Compression::Zstd, None, it)).collect();
    let (last, others) = chunks.split_last().unwrap();
    let mut sizes = (chunks.len() as u32).to_be_bytes().to_vec();
    if let Some(base) = others.iter().map(Vec::len).min() {
        sizes.extend((base as u32).to_be_bytes());
        sizes.push(2);
        sizes.extend(others.iter().flat_map(|chunk| ((chunk.len() - base) as u16).to_be_bytes()));
    }
    sizes.extend((last.len() as u32).to_be_bytes());
    let mut manifest = manifest(log);
    manifest["compression"] = true.into();
    manifest["chunkIndex"] = json!({
        "type": "variable",
        "originalChunkSize": chunk_size,
        "originalFileSize": plain.len(),
        "transformedChunks": STANDARD.encode(compress(Compression::Zstd, None, &sizes)),
    });
    log.store.set(&log.key(0, LOG), Some(chunks.concat().into()));
    // The plug-in writes no checksum.
    log.store.set(&log.key(0, INDEXES), Some(indexes[..indexes.len() - 12].to_vec().into()));
    set_manifest(log, &manifest);
}

#[test]
fn records_round_trip() {
    let custom_metadata = Some(vec![1, 2].into());
    let segment =
        RemoteSegment { custom_metadata, may_have_aborts: true, ..segment(5..9, &[(1, 5), (4, 7)]) };
    for state in STATES {
        let event = SegmentEvent::new(&Arc::new(segment.clone()), state);
        assert_eq!(event.target(), (&partition(), segment.id, state));
        assert_eq!(SegmentEvent::decode(&event.encode(BrokerId(1), NOW)).unwrap(), Some(event));
    }
    // The deletion of a partition.
    assert_eq!(SegmentEvent::decode(&[1, 2, 0]).unwrap(), None);
}

/// The values were observed with Apache Kafka 4.3.1. The sizes imply a topic name of four letters.
#[test]
fn records_have_kafkas_frames_sizes_and_partition() {
    let mut segment = segment(0..980, &[(0, 0)]);
    segment.partition.topic = "cold".into();
    let segment = Arc::new(segment);
    let encoded = STATES.map(|state| SegmentEvent::new(&segment, state).encode(BrokerId(1), NOW));
    let found = encoded.each_ref().map(|it| (&it[..3], it.len()));
    let update = (&[1, 1, 0][..], 61);
    assert_eq!(found, [(&[1, 0, 0][..], 106), update, update, update]);
    let topic_id = TopicId(Uuid::from_u128(0xda50_bf9c_ec4b_4fa6_93d4_e8b4_f734_c6e9));
    assert_eq!(metadata_partition(PartitionId { topic_id, partition: 0 }, 5), 1);
}

#[test]
fn mutated_record_is_rejected_or_usable() {
    let original = Arc::new(segment(5..9, &[(1, 5), (4, 7)]));
    for state in STATES {
        let bytes = SegmentEvent::new(&original, state).encode(BrokerId(1), NOW);
        assert!((0..bytes.len()).all(|size| SegmentEvent::decode(&bytes[..size]).is_err()));
        for (_, bytes) in flipped(&bytes) {
            let Ok(Some(SegmentEvent::Add(segment))) = SegmentEvent::decode(&bytes) else { continue };
            assert!(segment.last_epoch() >= LeaderEpoch(0), "{segment:?}");
            let log = RemoteLog::new(&[Arc::clone(&segment)], &original.epochs, Offset(i64::MAX));
            assert!(log.size() <= segment.size.into());
        }
    }
}

#[test]
fn objects_have_layout_of_plug_in() {
    let mut log = Tiered::with_three_segments();
    let file = |log: &Tiered, name| log.local.disk.contents(&log.local.path(name)).unwrap();
    let batches = file(&log, "00000000000000000000.log");
    let snapshot = file(&log, "00000000000000000004.snapshot");
    log.copy_all();
    let id = log.segments[0].id;
    let size = batches.len();
    let epochs_at = 12 + snapshot.len();
    assert_eq!(log.key(0, LOG), format!("prefix/orders-{TOPIC_ID}/0/00000000000000000000-{id}.log"));
    assert_eq!(log.object(0, LOG), batches);
    let time_index = [&1_i64.to_be_bytes()[..], &3_i32.to_be_bytes()].concat();
    assert!(log.object(0, INDEXES).starts_with(&[&time_index[..], &snapshot, b"0\n1\n0 0\n"].concat()));
    let expected = json!({
        "version": "1",
        "chunkIndex": {
            "type": "fixed", "originalChunkSize": 4 << 20, "originalFileSize": size,
            "transformedChunkSize": 4 << 20, "finalTransformedChunkSize": size,
        },
        "segmentIndexes": {
            "offset": { "position": 0, "size": 0 },
            "timestamp": { "position": 0, "size": 12 },
            "producerSnapshot": { "position": 12, "size": snapshot.len() },
            "leaderEpoch": { "position": epochs_at, "size": 8 },
            "transaction": null,
        },
        "compression": false,
        "remoteLogSegmentMetadata": {
            "remoteLogSegmentId": {
                "topicIdPartition": {
                    "topicId": TOPIC_ID.to_string(), "topicPartition": { "topic": "orders", "partition": 0 },
                },
                "id": id.to_string(),
            },
            "startOffset": 0, "endOffset": 3, "maxTimestampMs": 1, "brokerId": 1, "eventTimestampMs": NOW.0,
            "segmentLeaderEpochs": { "0": 0 },
        },
    });
    assert_eq!(manifest(&log), expected);
}

#[test]
fn compressed_chunks_of_any_size_are_read() {
    for chunk_size in [7, 50, 64, 1000] {
        let mut log = Tiered::with_three_segments().offload();
        let expected: Vec<_> = (0..4).map(|offset| log.read(offset..14, u32::MAX).unwrap()).collect();
        compress_chunks(&mut log, chunk_size);
        let found: Vec<_> = (0..4).map(|offset| log.read(offset..14, u32::MAX).unwrap()).collect();
        assert_eq!(found, expected, "chunks of {chunk_size} bytes");
    }
}

#[test]
fn mutated_objects_of_compressed_segment_never_give_wrong_records() {
    let mut log = Tiered::with_three_segments().offload();
    let records = |bytes: &[u8]| batches(bytes).flat_map(|it| values(&it.unwrap())).collect::<Vec<_>>();
    let expected = records(&log.read(0..14, 1).unwrap().0);
    compress_chunks(&mut log, 64);
    for suffix in [LOG, INDEXES, MANIFEST] {
        let key = log.key(0, suffix);
        let original = log.object(0, suffix);
        for (at, bytes) in flipped(&original) {
            log.store.set(&key, Some(bytes.into()));
            log.set_block_size(1000);
            match log.read(0..14, 1) {
                Ok((bytes, _)) => assert_eq!(records(&bytes), expected, "byte {at} of {suffix}"),
                Err(error) => assert!(error.is_data_loss(), "{error}"),
            }
        }
        log.store.set(&key, Some(original.into()));
    }
}

#[test]
fn encrypted_or_newer_manifest_is_refused() {
    for (field, value, reason) in
        [("encryption", json!({"aad": "AA=="}), "encrypted"), ("version", json!("2"), "version 2")]
    {
        let mut log = Tiered::with_three_segments().offload();
        let mut manifest = manifest(&log);
        manifest[field] = value;
        set_manifest(&mut log, &manifest);
        let error = log.read(0..14, 1).unwrap_err();
        assert!(error.is_data_loss() && error.reason.contains(reason), "{error}");
    }
}

#[test]
fn custom_metadata_overrides_prefix_and_key() {
    let plain = segment(0..1, &[(0, 0)]).key("", LOG);
    for (bytes, expected) in [
        (&b"\x01\x00\x01\x05"[..], format!("prefix/{plain}")),
        (b"\x01\x01\x05\x05old/", format!("old/{plain}")),
        (b"\x01\x02\x04\x04key", "prefix/key.log".to_owned()),
        (b"\x03\x00\x01\x05\x01\x05\x05old/\x02\x04\x04key", "old/key.log".to_owned()),
        (b"\x01\x01\x7f", format!("prefix/{plain}")),
    ] {
        let segment = RemoteSegment { custom_metadata: Some(bytes.into()), ..segment(0..1, &[(0, 0)]) };
        assert_eq!(segment.key(PREFIX, LOG), expected);
    }
}
