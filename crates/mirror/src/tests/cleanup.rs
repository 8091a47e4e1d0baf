//! Audits of compaction gaps, and cleanup leases.

use std::sync::Arc;
use std::time::Duration;

use ottla_metadata::config::mirrors::MirrorState;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::record::builder::{BatchBuilder, BatchOptions};
use ottla_protocol::record::control::{EndTransactionMarker, TransactionResult};
use ottla_protocol::record::{BatchMut, batches};
use ottla_protocol::time::Timestamp;
use ottla_protocol::types::{LeaderEpoch, Offset, ProducerEpoch, ProducerId};

use super::{Host, end_of};
use crate::Fetcher;
use crate::state::FailureKind::{self, MissedMarker, Tombstones};

/// Builds a log with one word for each offset: a key, `-key` for its tombstone, `commit`, `abort`, or `.` for
/// a removed record. The suffix `@1` puts a word into a transaction with the producer epoch 1, and `@@1` into
/// one of a second producer.
fn log(words: &str) -> Vec<u8> {
    let mut log = Vec::new();
    for (word, offset) in words.split(' ').zip(0..).filter(|(word, _)| *word != ".") {
        let mut bytes = batch(word);
        let mut placed = BatchMut::first_of(&mut bytes).unwrap();
        placed.set_base_offset(Offset(offset));
        placed.set_leader_epoch(LeaderEpoch(3));
        log.extend(bytes);
    }
    log
}

fn batch(word: &str) -> Vec<u8> {
    let (name, epoch) = word.split_once('@').unwrap_or((word, ""));
    let mut options = BatchOptions::default();
    if let Ok(epoch) = epoch.trim_start_matches('@').parse() {
        options.producer_id = ProducerId(if word.contains("@@") { 8 } else { 7 });
        options.producer_epoch = ProducerEpoch(epoch);
        options.base_sequence = 0;
        options.is_transactional = true;
    }

    if ["commit", "abort"].contains(&name) {
        let result = if name == "commit" { TransactionResult::Commit } else { TransactionResult::Abort };
        let marker = EndTransactionMarker { result, coordinator_epoch: 0 };
        return marker.batch(options.producer_id, options.producer_epoch, Timestamp(1));
    }

    let mut builder = BatchBuilder::new(options);
    let value = (!name.starts_with('-')).then_some(&b"value"[..]);
    builder.append(Timestamp(1), Some(name.trim_start_matches('-').as_bytes()), value, &[]).unwrap();
    builder.build()
}

/// Restarts a mirror that has copied `before`, and finds the source as `after`. The source's configs show
/// nothing of its compaction.
fn check(before: &str, after: &str, failure: Option<FailureKind>) {
    let mut host = Host::with_copy_of(log(before));
    host.source = log(after);
    host.fetcher = Fetcher::new("prod");
    host.reassign(|_| {});

    let end = end_of(&log(if failure.is_some() { before } else { after }));
    assert_eq!(host.run(), (end, failure), "{before} => {after}");
}

#[test]
fn compaction_gap_fails_a_copy_only_if_it_has_missed_a_tombstone() {
    check("a b", "a . . b", None);
    check("a b", ". . -a . b", None);
    check("a -a b", ". . . . b", None);
    check("a b", ". . . b a@1 commit@1", None);
    check("a b", ". . . . b", Some(Tombstones));
    check("a b", ". . . b a@1 abort@1", Some(Tombstones));
    check("a@1 commit@1 b", ". . b . c", Some(Tombstones));
}

#[test]
fn audit_waits_while_the_high_watermark_of_a_new_leader_hides_the_record_that_replaces_another() {
    let mut host = Host::with_copy_of(log("a b"));
    host.source = log(". b . c");
    host.has_stale_high_watermark = true;
    assert_eq!(host.run(), (2, None));

    host.source = log(". b . c a");
    host.has_stale_high_watermark = false;
    host.advance(Duration::from_secs(10));
    assert_eq!(host.run(), (5, None));
}

#[test]
fn compaction_gap_fails_a_copy_only_if_it_has_missed_a_marker() {
    check("a@1", "a@1 . b@1 commit@1", None);
    check("a@1", ". . b@1 commit@2 a", None);
    check("a@1", ". . abort@1 b@1 commit@1", None);
    check("a@1 abort@1 b", ". . . . b", None);
    check("a@1", ". . b@1 commit@1", Some(MissedMarker));
    check("a -a@1", "a . . b@1 commit@1", Some(MissedMarker));
    check("a@1", ". . a@2 commit@3", Some(MissedMarker));
    check("a@1", ". . . commit@3 a", Some(MissedMarker));
    check("a@1", ". . a", Some(MissedMarker));
}

#[test]
fn copy_aborts_a_transaction_only_if_a_gap_may_have_had_its_marker() {
    fn checksums(log: &[u8]) -> Vec<(Offset, u32)> {
        batches(log).flatten().map(|batch| (batch.header().base_offset, batch.header().crc)).collect()
    }

    for (before, after, expected) in [
        ("a@1", ". . a@1 commit@1", "a@1 abort@1 a@1 commit@1"),
        ("a@1", ". . . commit@1 a", "a@1 abort@1 . commit@1 a"),
        ("a@1", ". b . c a@1 . commit@1", "a@1 b abort@1 c a@1 . commit@1"),
        ("a@1 a@@1", ". . . . commit@@1 commit@1 a", "a@1 a@@1 abort@@1 abort@1 commit@@1 commit@1 a"),
        ("a@1", ". commit@1 . a", "a@1 commit@1 . a"),
        ("a@1", ". a@1 . b@1 commit@1", "a@1 a@1 . b@1 commit@1"),
        ("a@1 b@1", ". b@1 . a@1 commit@1", "a@1 b@1 . a@1 commit@1"),
        ("a@1", ". . abort@1", "a@1 . abort@1"),
    ] {
        let mut host = Host::with_copy_of(log(before));
        host.source = log(after);

        assert_eq!(host.run(), (end_of(&log(after)), None), "{before} => {after}");
        assert_eq!(checksums(&host.copy), checksums(&log(expected)), "{before} => {after}");
    }
}

#[test]
fn transaction_in_doubt_fails_a_copy_that_cannot_abort_it() {
    check("a@1 a@@1", ". . . commit@1 commit@@1 a", Some(MissedMarker));

    let mut host = Host::with_copy_of(log("a@1"));
    host.first_open_offset = Some(Offset::ZERO);
    host.source_start = 1;
    host.source = log(". . b@1 commit@1");
    host.fetcher = Fetcher::new("prod");
    host.reassign(|_| {});
    assert_eq!(host.run(), (1, Some(MissedMarker)));
}

#[test]
fn operator_can_accept_a_missed_tombstone_but_not_a_missed_marker() {
    for (before, expected) in [("a", (4, None)), ("a@1", (1, Some(MissedMarker)))] {
        let mut host = Host::with_copy_of(log(before));
        host.source = log(". . b@1 commit@1");
        host.source_configs = [("cleanup.policy", "compact"), ("delete.retention.ms", "0")].into();
        host.reassign(|assignment| assignment.attempt += 1);
        assert_eq!(host.run(), (1, Some(Tombstones)));

        host.reassign(|assignment| {
            assignment.attempt += 1;
            assignment.skips_gap = true;
        });
        assert_eq!(host.run(), expected);
    }
}

#[test]
fn closing_audit_finds_a_tombstone_that_expires_while_the_copy_catches_up() {
    let is_caught_up = |host: &Host| host.fetcher.statuses(host.now).all(|status| status.is_caught_up);

    for (tombstone, failure) in [("-a", None), (".", Some(Tombstones))] {
        let mut host = Host::with_copy_of(log("a b"));
        host.source = log(". b . c d e f g h i j k l -a m");
        for _ in 0..100 {
            if end_of(&host.copy) > 2 {
                host.source = log(&format!(". b . c d e f g h i j k l {tombstone} m"));
            }
            if end_of(&host.copy) < 15 {
                host.tick();
            }
        }
        assert!(!is_caught_up(&host), "a planned promotion must wait");

        host.fetcher = Fetcher::new("prod");
        host.reassign(|_| {});
        assert_eq!(host.run(), (15, failure));

        host.reassign(|assignment| {
            assignment.attempt += 1;
            assignment.skips_gap = true;
        });
        assert_eq!(host.run(), (15, None));
        assert!(is_caught_up(&host));
    }
}

#[test]
fn accepted_key_passes_later_audits_but_another_does_not() {
    let mut host = Host::with_copy_of(log("a b"));
    host.source = log(". b . c");
    assert_eq!(host.run(), (2, Some(Tombstones)));
    host.reassign(|assignment| {
        assignment.attempt += 1;
        assignment.skips_gap = true;
    });
    assert_eq!(host.run(), (4, None));

    host.source = log(". b . . . c");
    assert_eq!(host.run(), (6, None));
    host.source = log(". . . . . . . c");
    assert_eq!(host.run(), (6, Some(Tombstones)));
}

#[test]
fn audit_finds_each_deleted_key_among_more_than_fit_into_memory() {
    let keys = "a b c d e f g h i j k l m n o p q r";
    let after = format!("{}{keys} z", ". ".repeat(19));
    check(keys, &after, None);
    for key in keys.split(' ') {
        check(keys, &after.replace(key, "."), Some(Tombstones));
    }
}

#[test]
fn replica_has_a_cleanup_lease_only_while_its_configs_are_confirmed() {
    fn deny(host: &mut Host, overrides: &[(&str, &str)]) {
        host.configs_error = ErrorCode::TOPIC_AUTHORIZATION_FAILED;
        for (key, value) in overrides {
            Arc::make_mut(&mut host.assignment.overrides).insert((*key).to_owned(), (*value).to_owned());
        }
    }

    let cases: [(fn(&mut Host), _); 10] = [
        (|_| {}, true),
        (|host| _ = host.source_configs.insert("retention.ms", "1"), true),
        (|host| _ = host.source_configs.insert("retention.ms", "-1"), false),
        (|host| _ = host.source_configs.insert("cleanup.policy", "compact"), false),
        (|host| host.assignment.cleanup.policy.compact = true, false),
        (|host| host.assignment.state = MirrorState::Paused, false),
        (|host| host.configs_error = ErrorCode::REQUEST_TIMED_OUT, false),
        (|host| deny(host, &[]), false),
        (|host| deny(host, &[("cleanup.policy", "delete"), ("retention.ms", "-1")]), false),
        (|host| deny(host, &[("cleanup.policy", "delete"), ("retention.ms", "604800000")]), true),
    ];
    for (index, (change, has_lease)) in cases.into_iter().enumerate() {
        for is_leader in [true, false] {
            let mut host = Host::caught_up();
            change(&mut host);
            host.reassign(|assignment| assignment.is_leader = is_leader);
            for _ in 0..3 {
                host.run();
                assert_eq!(host.cleanup_allowed_until > host.now.mono, has_lease, "case {index}");
                assert_eq!(
                    host.fetcher.cleanup_holds(host.now.mono).next().is_none(),
                    has_lease,
                    "case {index}"
                );
            }
        }
    }
}
