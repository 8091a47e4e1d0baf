//! Tests of a replica whose log was shortened by corruption.

use super::*;

/// Returns replica 1, which follows replica 2 in epoch 5. Its log has ended at offset 20 of epoch 4, and ends
/// at offset 10 of epoch 2, with the voters `ids`. The offsets from 15 on were salvaged.
fn shortened(ids: &[i32]) -> Replica {
    let mut quorum = Quorum::new(config(1), voters(ids), Some(state(5, Some(2), None)), log(&[(2, 10)]), 1);
    let salvaged = batch(15, 4, 5).into();
    quorum.load_former_log(FormerLog { end: log_position(20, 4), voters: voters(&[1, 2, 3]), salvaged });
    Replica::started(quorum)
}

fn respond_to_fetch(replica: &mut Replica, error: ErrorCode, records: Vec<u8>) {
    let (_, correlation_id, _) = replica.sent().pop().unwrap();
    let partition = fetched::PartitionData {
        error_code: error.into(),
        high_watermark: 30,
        records: Some(records.into()),
        ..Default::default()
    };
    replica.deliver_response(correlation_id, fetch_response(2, 5, partition));
}

#[test]
fn shortened_replica_votes_as_if_it_had_its_records() {
    for (offset, epoch, expected) in [(19, 4, false), (99, 3, false), (20, 4, true), (11, 5, true)] {
        let request = vote_request(3, 6, log_position(offset, epoch), false);
        assert_eq!(vote_of(shortened(&[1, 2, 3]).call(request)), (ErrorCode::NONE, expected));
    }
}

#[test]
fn replica_that_was_once_the_only_voter_fetches_from_the_later_voters() {
    let mut replica = shortened(&[1]);
    replica.drain();
    replica.after(10_000);
    assert_eq!(replica.quorum.role(), Role::Unattached);
    assert!(matches!(replica.sent()[..], [(2 | 3, _, Request::Fetch(_))]));
}

#[test]
fn shortened_replica_grants_pre_vote_once_its_leader_is_silent() {
    let mut replica = shortened(&[1, 2, 3]);
    respond_to_fetch(&mut replica, ErrorCode::NONE, batch(10, 2, 1));
    let request = || vote_request(3, 5, log_position(30, 5), true);
    assert_eq!(vote_of(replica.call(request())), (ErrorCode::NONE, false));

    replica.after(2000);
    assert_eq!(vote_of(replica.call(request())), (ErrorCode::NONE, true));
}

#[test]
fn salvaged_batches_are_restored_only_after_the_same_history() {
    for (committed, expected) in [
        (batch(10, 4, 5), log_position(20, 4)),
        (batch(10, 4, 4), log_position(14, 4)), // a gap remains
        (batch(10, 3, 5), log_position(15, 3)), // the leader of epoch 4 may have had other records
    ] {
        let mut replica = shortened(&[1, 2, 3]);
        respond_to_fetch(&mut replica, ErrorCode::NOT_LEADER_OR_FOLLOWER, committed);
        assert_eq!(replica.quorum.log().end(), expected);
        assert_eq!(replica.committed(), None);
    }
}
