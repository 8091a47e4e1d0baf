//! Tests of corrupt and missing objects, and of corrupt local files during a copy.

use ottla_protocol::record::header::LEADER_EPOCH_OFFSET;

use super::*;
use crate::log::CachedRead;

/// Returns a log with two remote segments. The first has an aborted transaction and an offset index entry.
fn small_log() -> Tiered {
    let mut log = Tiered::new();
    log.local.epoch = 3;
    log.local.append(&batch(1, &["a"]));
    log.local.append(&transactional(1, 0, 0, 2));
    log.local.append(&batch(2, &[&"v".repeat(4096)]));
    log.local.append(&batch(3, &["a"]));
    log.local.mark(&marker(1, 0, Abort));
    log.local.append(&batch(4, &["a"]));
    for timestamp in [5, 6] {
        log.roll();
        log.local.append(&batch(timestamp, &["a"]));
    }
    log.offload()
}

/// Returns the result of a read at each offset of the first segment, and of a search for each timestamp.
fn results(log: &mut Tiered) -> Vec<Result<(Vec<u8>, String), RemoteError>> {
    log.set_block_size(1 << 16);
    let read = |offset| {
        let (bytes, aborted) = log.read(offset..9, 1)?;
        Ok((bytes, format!("{aborted:?}")))
    };
    let mut results: Vec<_> = (0..7).map(read).collect();
    results.extend((1..5).map(|target| Ok((Vec::new(), format!("{:?}", log.search(0..8, target)?)))));
    results
}

#[test]
fn flipped_bit_in_any_object_never_gives_wrong_or_skipped_records() {
    let mut log = small_log();
    let expected = results(&mut log);
    assert!(expected.iter().all(Result::is_ok));
    for suffix in [LOG, INDEXES, MANIFEST] {
        let key = log.key(0, suffix);
        let original = log.object(0, suffix);
        // The inside of the large value is all alike.
        let is_filler = |at: usize| original[at..].starts_with(b"vvvv");
        for (at, bytes) in flipped(&original).filter(|(at, _)| !is_filler(*at)) {
            log.store.set(&key, Some(bytes.into()));
            for (index, found) in results(&mut log).iter().enumerate() {
                let is_right =
                    found.as_ref().is_err_and(RemoteError::is_data_loss) || *found == expected[index];
                assert!(is_right, "byte {at} of {suffix}, result {index}: {found:?}");
            }
        }
        log.store.set(&key, Some(original.into()));
    }
}

#[test]
fn missing_or_truncated_object_fails_only_its_segment_until_it_is_restored() {
    for suffix in [LOG, INDEXES, MANIFEST] {
        let mut log = small_log();
        let key = log.key(0, suffix);
        let original = log.object(0, suffix);
        let half = original[..original.len() / 2].to_vec();
        for (bytes, kind) in [(None, RemoteErrorKind::Missing), (Some(half.into()), RemoteErrorKind::Corrupt)]
        {
            log.store.set(&key, bytes);
            let error = log.read(0..9, 1).unwrap_err();
            assert_eq!((error.kind, &error.key), (kind, &key));
            assert!(log.read(7..9, 1).is_ok());
        }
        log.store.set(&key, Some(original.into()));
        assert!(log.read(0..9, 1).is_ok());
    }
}

#[test]
fn read_ends_before_corrupt_batch_and_repair_takes_effect() {
    let mut log = small_log();
    let key = log.key(0, LOG);
    let original = log.object(0, LOG);
    let mut corrupt = original.clone();
    corrupt[1000] ^= 1;
    log.store.set(&key, Some(corrupt.into()));
    assert_eq!(batches(&log.read(0..9, u32::MAX).unwrap().0).count(), 2);
    assert_eq!(log.read(3..9, u32::MAX).unwrap_err().kind, RemoteErrorKind::Corrupt);
    log.store.set(&key, Some(original.clone().into()));
    assert_eq!(log.read(0..9, u32::MAX).unwrap().0, original);
}

#[test]
fn corrupt_local_segment_is_not_copied() {
    let mut log = Tiered::with_three_segments();
    log.local.disk.flip_bit(&log.local.path("00000000000000000000.log"), 8 * 70);
    let segment = log.next_segment().unwrap();
    assert!(matches!(log.copy(segment), Err(UploadError::Local(error)) if error.is_corruption()));
    assert!(log.store.objects().is_empty());
}

#[test]
fn local_batch_with_a_lowered_leader_epoch_is_not_copied() {
    let mut log = Tiered::with_three_segments();
    let path = log.local.path("00000000000000000004.log");
    log.local.disk.corrupt(&path, |bytes| bytes[LEADER_EPOCH_OFFSET + 3] = 0);
    let first = log.next_segment().unwrap();
    log.copy(first).unwrap();
    let second = log.next_segment().unwrap();
    assert!(matches!(log.copy(second), Err(UploadError::Local(error)) if error.is_corruption()));
}

#[test]
fn corrupt_records_that_a_copy_has_loaded_are_not_trusted() {
    let mut log = Tiered::with_three_segments();
    let path = log.local.path("00000000000000000000.log");
    log.local.disk.corrupt(&path, |bytes| *bytes.last_mut().unwrap() ^= 1);
    log.local.disk.evict();
    let segment = log.next_segment().unwrap();
    assert!(matches!(log.copy(segment), Err(UploadError::Local(_))));
    let request =
        ReadRequest { offset: Offset(2), upper_bound: Offset(4), max_bytes: 1 << 20, min_one_batch: true };
    let read = log.local.log().read_cached(&request);
    assert!(!matches!(read, Ok(CachedRead::Region(_))), "{read:?}");
}

/// The cache finds entries by the segment's id, which a forged record can repeat with another size.
#[test]
fn segment_with_the_id_of_a_cached_one_is_corrupt() {
    let mut log = small_log();
    log.read(0..9, u32::MAX).unwrap();
    Arc::make_mut(&mut log.segments[0]).size -= 1;
    assert_eq!(log.read(0..9, 1).unwrap_err().kind, RemoteErrorKind::Corrupt);
}

#[test]
fn truncation_cancels_copy() {
    let mut log = Tiered::with_three_segments();
    let segment = log.next_segment().unwrap();
    let upload = log.local.log().upload(&segment).unwrap().unwrap();
    drop(log.local.log().truncate_to(Offset(2), NOW).unwrap());
    assert!(matches!(upload.run(&log.storage, BrokerId(1), NOW), Err(UploadError::Changed)));
    // The new segment differs only in its leader epoch.
    log.local.append(&batch(1, &["a", "b"]));
    log.roll();
    assert!(log.local.log().upload(&segment).unwrap().is_none());
}

/// Issue 649 of Aiven's plug-in.
#[test]
fn missing_or_corrupt_producer_snapshot_is_rebuilt() {
    let expected = Tiered::with_three_segments().offload().store.objects();
    for is_missing in [true, false] {
        let mut log = Tiered::with_three_segments();
        let path = log.local.path("00000000000000000004.snapshot");
        let segment = log.next_segment().unwrap();
        if is_missing {
            assert!(log.local.disk.remove_file(&path).unwrap());
        } else {
            log.local.disk.flip_bit(&path, 100);
            assert!(matches!(log.copy(Arc::clone(&segment)), Err(UploadError::Snapshot)));
            log.local.log().discard_snapshot(Offset(4));
        }
        log.local.append(&idempotent(2, 0, 0, 1));
        log.local.log().set_nonblocking(true);
        assert!(log.local.log().upload(&segment).unwrap_err().is_would_block());
        log.local.log().set_nonblocking(false);
        log.local.log().run_deferred_work(NOW).unwrap();
        log.copy_all();
        assert_eq!(log.store.objects(), expected);
        assert_eq!(log.local.log().producer_count(), 2);
    }
}
