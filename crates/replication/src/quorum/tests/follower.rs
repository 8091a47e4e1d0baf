//! Tests of the Follower role.

use std::collections::BTreeSet;

use bytes::Bytes;

use super::*;

fn follower() -> Replica {
    let mut replica =
        Replica::dynamic(2, &[1, 2, 3], Some(state(5, Some(1), None)), log(&[(3, 10), (4, 10)]));
    assert_eq!(replica.quorum.role(), Role::Follower { leader: BrokerId(1) });
    replica.now.mono = Monotonic(1);
    replica
}

/// Drains the effects and returns the fetch that was sent, if any.
fn fetch(replica: &mut Replica) -> Option<(CorrelationId, fetch::FetchPartition)> {
    replica.sent().into_iter().find_map(|(_, correlation_id, request)| match request {
        Request::Fetch(request) => Some((correlation_id, request.topics[0].partitions[0].clone())),
        _ => None,
    })
}

fn records(bytes: &[Vec<u8>], high_watermark: i64) -> fetched::PartitionData {
    fetched::PartitionData { records: Some(bytes.concat().into()), high_watermark, ..Default::default() }
}

#[test]
fn follower_syncs_before_next_fetch() {
    let mut replica = follower();
    let (correlation_id, requested) = fetch(&mut replica).unwrap();
    assert_eq!((requested.fetch_offset, requested.last_fetched_epoch, requested.high_watermark), (20, 4, -1));
    replica.deliver_response(correlation_id, fetch_response(1, 5, records(&[batch(20, 5, 3)], 22)));
    let effects = replica.effects();
    assert!(matches!(effects[0], Effect::AppendFetched { base_offset: Offset(20), .. }), "{effects:?}");
    assert_eq!(effects[1..], [Effect::AdvanceHighWatermark(Offset(22))]);
    replica.sync();
    let (_, requested) = fetch(&mut replica).unwrap();
    assert_eq!((requested.fetch_offset, requested.last_fetched_epoch, requested.high_watermark), (23, 5, 22));
}

#[test]
fn follower_high_watermark_stays_within_log_and_never_decreases() {
    let mut replica = follower();
    for (reported, known) in [(99, 20), (15, 20), (-1, 20)] {
        let (correlation_id, _) = fetch(&mut replica).unwrap();
        replica.deliver_response(correlation_id, fetch_response(1, 5, records(&[], reported)));
        assert_eq!(replica.committed(), Some(known));
    }
}

#[test]
fn follower_truncates_at_diverging_epoch() {
    let mut replica = follower();
    let (correlation_id, _) = fetch(&mut replica).unwrap();
    let diverging_epoch = fetched::EpochEndOffset { epoch: 3, end_offset: 8 };
    let partition = fetched::PartitionData { diverging_epoch, ..Default::default() };
    replica.deliver_response(correlation_id, fetch_response(1, 5, partition));
    let (_, requested) = {
        let effects = replica.drain();
        assert_eq!(effects[0], Effect::Truncate(Offset(8)));
        let sent = effects.into_iter().find_map(|effect| match effect {
            Effect::Send { correlation_id, request: Request::Fetch(request), .. } => {
                Some((correlation_id, request.topics[0].partitions[0].clone()))
            }
            _ => None,
        });
        sent.unwrap()
    };
    assert_eq!((requested.fetch_offset, requested.last_fetched_epoch), (8, 3));
}

#[test]
fn truncation_below_high_watermark_halts() {
    let mut replica = follower();
    let (correlation_id, _) = fetch(&mut replica).unwrap();
    replica.deliver_response(correlation_id, fetch_response(1, 5, records(&[], 15)));
    let (correlation_id, _) = fetch(&mut replica).unwrap();
    let diverging_epoch = fetched::EpochEndOffset { epoch: 3, end_offset: 8 };
    let partition = fetched::PartitionData { diverging_epoch, ..Default::default() };
    replica.deliver_response(correlation_id, fetch_response(1, 5, partition));
    let fault = Fault::TruncationBelowHighWatermark {
        epoch: LeaderEpoch(5),
        offset: Offset(8),
        high_watermark: Offset(15),
    };
    assert!(replica.effects().contains(&Effect::Halt(fault)));
    assert_eq!(replica.quorum.log().end_offset(), Offset(20));
}

#[test]
fn truncation_reverts_voter_change() {
    let mut replica = follower();
    let (correlation_id, _) = fetch(&mut replica).unwrap();
    let more = ControlRecord::Voters(voters(&[1, 2, 3, 4]).to_record());
    let change = control_batch(Offset(20), LeaderEpoch(5), &[more], Timestamp(1));
    replica.deliver_response(correlation_id, fetch_response(1, 5, records(&[change], -1)));
    replica.sync();
    assert_eq!(replica.quorum.membership().voters().count(), 4, "it counts before it is committed");
    let (correlation_id, _) = fetch(&mut replica).unwrap();
    let diverging_epoch = fetched::EpochEndOffset { epoch: 4, end_offset: 20 };
    let partition = fetched::PartitionData { diverging_epoch, ..Default::default() };
    replica.deliver_response(correlation_id, fetch_response(1, 5, partition));
    assert_eq!(replica.quorum.membership().voters().count(), 3);
}

#[test]
fn fetched_snapshot_replaces_log() {
    let mut replica = follower();
    let (correlation_id, _) = fetch(&mut replica).unwrap();
    let snapshot_id = fetched::SnapshotId { end_offset: 100, epoch: 5 };
    let partition = fetched::PartitionData { snapshot_id, ..Default::default() };
    replica.deliver_response(correlation_id, fetch_response(1, 5, partition));
    let mut effects = replica.drain();
    for (position, chunk, is_last) in [(0, "abc", false), (3, "de", true)] {
        let requested = effects.iter().find_map(|effect| match effect {
            Effect::Send { correlation_id, request: Request::FetchSnapshot(request), .. } => {
                Some((*correlation_id, request.topics[0].partitions[0].position))
            }
            _ => None,
        });
        let (correlation_id, requested_position) = requested.unwrap();
        assert_eq!(requested_position, position);
        replica.deliver_response(correlation_id, snapshot_chunk(5, position, chunk));
        effects = replica.drain();
        let name = log_position(100, 5);
        let bytes = Bytes::from(chunk);
        let position = u64::try_from(position).unwrap();
        assert_eq!(effects[0], Effect::WriteSnapshot { name, position, bytes, is_last });
    }
    assert_eq!(fetch(&mut replica), None, "no fetch before the snapshot is durable");
    replica.after(60_000);
    assert_eq!(replica.quorum.role(), Role::Follower { leader: BrokerId(1) }, "however long that takes");
    let control = ControlRecord::membership(KRaftVersion::Reconfigurable, &voters(&[1, 2])).to_vec();
    replica.handle(Input::SnapshotFetched { name: log_position(100, 5), control: Some(control) });
    let effects = replica.effects();
    let expected = [Effect::StartLogAt(log_position(100, 5)), Effect::AdvanceHighWatermark(Offset(100))];
    assert_eq!(effects[..2], expected);
    assert_eq!(replica.quorum.log().end(), log_position(100, 5));
    assert_eq!(replica.quorum.membership().voters(), &voters(&[1, 2]));
}

#[test]
fn snapshot_of_a_future_epoch_is_not_fetched() {
    let mut replica = follower();
    let (correlation_id, _) = fetch(&mut replica).unwrap();
    let snapshot_id = fetched::SnapshotId { end_offset: 100, epoch: 6 };
    let partition = fetched::PartitionData { snapshot_id, ..Default::default() };
    replica.deliver_response(correlation_id, fetch_response(1, 5, partition));

    let effects = replica.drain();
    let is_snapshot_request =
        |effect: &Effect| matches!(effect, Effect::Send { request: Request::FetchSnapshot(_), .. });
    assert!(!effects.iter().any(is_snapshot_request), "{effects:?}");
}

fn snapshot_chunk(size: i64, position: i64, chunk: &'static str) -> Response {
    use ottla_protocol::messages::fetch_snapshot_response as snapshot;
    let partition = snapshot::PartitionSnapshot {
        snapshot_id: snapshot::SnapshotId { end_offset: 100, epoch: 5 },
        current_leader: snapshot::LeaderIdAndEpoch { leader_id: 1, leader_epoch: 5 },
        size,
        position,
        unaligned_records: Bytes::from(chunk),
        ..Default::default()
    };
    snapshot::FetchSnapshotResponse {
        topics: vec![snapshot::TopicSnapshot { name: METADATA_TOPIC.into(), partitions: vec![partition] }],
        ..Default::default()
    }
    .into()
}

#[test]
fn pre_vote_starts_after_fetch_timeout_or_early_on_disconnect() {
    let mut silent = follower();
    silent.after(1999);
    assert_eq!(silent.quorum.role(), Role::Follower { leader: BrokerId(1) });
    silent.after(1);
    assert_eq!(silent.quorum.role(), Role::Prospective);

    let mut absent = follower();
    for _ in 0..2 {
        let (correlation_id, _) = fetch(&mut absent).unwrap();
        absent.handle(Input::Response { correlation_id, result: Err(RequestFailure::Disconnected) });
        absent.drain();
        absent.now.mono = absent.now.mono + Duration::from_millis(20);
        // Drop the fetch that went to a bootstrap server in the meantime.
        absent.quorum.connections.reset_all();
        absent.handle(Input::Tick);
    }
    absent.after(150);
    assert_eq!(absent.quorum.role(), Role::Prospective);
}

#[test]
fn end_quorum_epoch_backoff_follows_successor_order() {
    use ottla_protocol::messages::end_quorum_epoch_request as end;
    let request = |successors: &[i32]| end::EndQuorumEpochRequest {
        topics: vec![end::TopicData {
            topic_name: METADATA_TOPIC.into(),
            partitions: vec![end::PartitionData {
                leader_id: 1,
                leader_epoch: 5,
                preferred_successors: successors.to_vec(),
                ..Default::default()
            }],
        }],
        ..Default::default()
    };
    for (successors, wait) in [(&[2, 3, 4][..], 0), (&[3, 2, 4], 250), (&[3, 4, 2], 500), (&[3, 4], 1000)] {
        let mut replica = follower();
        replica.call(request(successors));
        if wait > 0 {
            replica.after(wait - 1);
            assert_eq!(replica.quorum.role(), Role::Follower { leader: BrokerId(1) }, "{successors:?}");
            replica.after(1);
        }
        assert_eq!(replica.quorum.role(), Role::Prospective, "{successors:?}");
    }
}

#[test]
fn second_leader_of_epoch_is_rejected() {
    let mut replica = follower();
    let error = |response| match response {
        Some(Response::BeginQuorumEpoch(response)) => ErrorCode(response.topics[0].partitions[0].error_code),
        other => panic!("{other:?}"),
    };
    assert_eq!(error(replica.call(begin_request(3, 5))), ErrorCode::INVALID_REQUEST);
    assert_eq!(error(replica.call(begin_request(3, 4))), ErrorCode::FENCED_LEADER_EPOCH);
    assert_eq!(replica.quorum.election(), &state(5, Some(1), None));
    assert_eq!(error(replica.call(begin_request(3, 6))), ErrorCode::NONE);
    assert_eq!(replica.quorum.election(), &state(6, Some(3), None));
    assert_eq!(
        error(replica.call(begin_request(2, 7))),
        ErrorCode::INVALID_REQUEST,
        "a peer cannot declare this replica the leader"
    );
}

#[test]
fn unknown_leader_endpoint_is_learned_from_leader_response() {
    let bootstrap_servers = vec![("localhost".to_string(), 9001)];
    let with_bootstrap = QuorumReplicaConfig { bootstrap_servers, ..config(4) };
    let durable = Some(state(5, Some(1), None));
    let mut replica =
        Replica::started(Quorum::new(with_bootstrap, VoterSet::default(), durable, LogState::empty(), 1));
    assert_eq!(replica.quorum.role(), Role::Unattached);
    let (correlation_id, _) = fetch(&mut replica).unwrap();
    let node = fetched::NodeEndpoint { node_id: 1, host: "localhost".into(), port: 9001, rack: None };
    let response = fetch_response(1, 5, records(&[], -1));
    replica
        .deliver_response(correlation_id, fetched::FetchResponse { node_endpoints: vec![node], ..response });
    assert_eq!(replica.quorum.role(), Role::Follower { leader: BrokerId(1) });
}

/// A node that has joined a cluster of one voter has only that voter as its bootstrap server.
#[test]
fn observer_asks_the_other_voters_if_its_only_bootstrap_server_is_lost() {
    let bootstrap_servers = vec![("localhost".to_string(), 9001)];
    let with_bootstrap = QuorumReplicaConfig { bootstrap_servers, ..config(4) };
    let durable = Some(state(5, Some(1), None));
    let quorum = Quorum::new(with_bootstrap, voters(&[1, 2, 3]), durable, log(&[(4, 10)]), 1);
    let mut replica = Replica::started(quorum);
    let (correlation_id, _) = fetch(&mut replica).unwrap();
    replica.deliver_response(correlation_id, fetch_response(1, 5, records(&[], 10)));

    // No request gets a response from here on.
    let mut asked = BTreeSet::new();
    for _ in 0..40 {
        replica.after(1000);
        asked.extend(replica.sent().into_iter().map(|(to, ..)| to));
    }

    assert_eq!(asked, BTreeSet::from([-2, 1, 2, 3]));
}

#[test]
fn leader_discovery_backs_off_after_response_without_leader() {
    let mut replica = Replica::dynamic(2, &[1, 2, 3], Some(state(5, None, None)), log(&[(4, 10)]));
    let bootstrap = vec![("localhost".to_string(), 9002), ("localhost".to_string(), 9001)];
    let with_bootstrap = QuorumReplicaConfig { bootstrap_servers: bootstrap, ..config(2) };
    let durable = Some(state(5, None, None));
    replica.quorum = Quorum::new(with_bootstrap, voters(&[1, 2, 3]), durable, log(&[(4, 10)]), 1);
    replica.handle(Input::Start);
    let sent = replica.sent();
    assert_eq!(sent.iter().map(|(to, ..)| *to).collect::<Vec<_>>(), [-3], "no request to itself");
    let error_code = ErrorCode::NOT_LEADER_OR_FOLLOWER.into();
    let no_leader = fetched::PartitionData { error_code, ..Default::default() };
    replica.deliver_response(sent[0].1, fetch_response(-1, 5, no_leader));
    assert_eq!(replica.sent().len(), 0, "backoff after a response without news");
    replica.after(20);
    assert_eq!(replica.sent().len(), 1);
}

/// The leader's log can be that short after all nodes were restored from backups of different ages.
#[test]
fn truncation_below_latest_snapshot_halts() {
    let mut replica = follower();
    let (correlation_id, _) = fetch(&mut replica).unwrap();
    replica.handle(Input::SnapshotTaken { name: log_position(10, 3), size: 5 });

    let diverging_epoch = fetched::EpochEndOffset { epoch: 3, end_offset: 8 };
    let partition = fetched::PartitionData { diverging_epoch, ..Default::default() };
    replica.deliver_response(correlation_id, fetch_response(1, 5, partition));

    let fault = Fault::TruncationBelowHighWatermark {
        epoch: LeaderEpoch(5),
        offset: Offset(8),
        high_watermark: Offset(10),
    };
    assert!(replica.effects().contains(&Effect::Halt(fault)));
    assert_eq!(replica.quorum.log().end_offset(), Offset(20));
}

/// The other process may have committed records that both this replica and the candidate lack.
#[test]
fn follower_grants_no_vote_after_another_process_has_led_with_its_id() {
    for (next_leader, is_granted) in [(1, true), (2, false)] {
        let mut replica = follower();
        let (correlation_id, _) = fetch(&mut replica).unwrap();
        replica.deliver_response(correlation_id, fetch_response(1, 5, records(&[], 20)));
        assert!(replica.quorum.is_caught_up());

        let (correlation_id, _) = fetch(&mut replica).unwrap();
        let error_code = ErrorCode::FENCED_LEADER_EPOCH.0;
        let fenced = fetched::PartitionData { error_code, ..Default::default() };
        replica.deliver_response(correlation_id, fetch_response(next_leader, 6, fenced));

        let vote = vote_of(replica.call(vote_request(3, 7, log_position(20, 4), false)));
        assert_eq!(vote, (ErrorCode::NONE, is_granted), "epoch 6 is led by {next_leader}");
    }
}
