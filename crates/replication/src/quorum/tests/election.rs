//! Tests of votes, pre-votes and the election state after a restart.

use super::*;

#[test]
fn vote_response_waits_until_vote_is_durable() {
    let mut replica = Replica::dynamic(2, &[1, 2, 3], Some(state(4, None, None)), log(&[(4, 10)]));
    replica.drain();
    let context = RequestContext { id: RequestId(1), listener: LISTENER.into() };
    let request = vote_request(1, 5, log_position(10, 4), false).into();
    replica.handle(Input::Request { context, request });
    let effects = replica.effects();
    let is_response = |effect: &Effect| matches!(effect, Effect::Respond { .. });
    assert!(!effects.iter().any(is_response), "{effects:?}");
    let persists = effects.iter().filter_map(|effect| match effect {
        Effect::Persist { state, sequence } => Some((state, *sequence)),
        _ => None,
    });
    let (last, sequence) = persists.last().unwrap();
    assert_eq!(*last, state(5, None, Some(1)));
    replica.handle(Input::Persisted { sequence: sequence - 1 });
    assert!(!replica.effects().iter().any(is_response), "the epoch is on the disk, the vote is not");
    replica.handle(Input::Persisted { sequence });
    assert!(replica.effects().iter().any(is_response));
}

#[test]
fn one_vote_per_epoch_for_up_to_date_candidate() {
    let local_log = log(&[(4, 10)]);
    for (durable, candidate, last, expected) in [
        (state(5, None, None), 1, log_position(10, 4), true),
        (state(5, None, None), 1, log_position(9, 4), false), // shorter
        (state(5, None, None), 1, log_position(99, 3), false), // longer, but of an earlier epoch
        (state(5, None, Some(1)), 1, log_position(10, 4), true), // repeated request
        (state(5, None, Some(3)), 1, log_position(10, 4), false), // voted for another candidate
        (state(5, Some(3), None), 1, log_position(10, 4), false), // the epoch has a leader
    ] {
        let mut replica = Replica::dynamic(2, &[1, 2, 3], Some(durable.clone()), local_log.clone());
        let vote = vote_of(replica.call(vote_request(candidate, 5, last, false)));
        assert_eq!(vote, (ErrorCode::NONE, expected), "{durable:?} {last:?}");
    }
}

#[test]
fn higher_epoch_is_adopted_even_if_vote_is_rejected() {
    let mut replica = Replica::dynamic(2, &[1, 2, 3], Some(state(5, Some(3), None)), log(&[(4, 10)]));
    let vote = vote_of(replica.call(vote_request(1, 7, log_position(1, 4), false)));
    assert_eq!(vote, (ErrorCode::NONE, false));
    assert_eq!(replica.quorum.election(), &state(7, None, None));
}

#[test]
fn invalid_vote_requests_are_rejected() {
    let mut replica = Replica::dynamic(2, &[1, 2, 3], Some(state(5, None, None)), log(&[(4, 10)]));
    let mut call = |request| vote_of(replica.call(request)).0;
    assert_eq!(call(vote_request(1, 4, log_position(10, 3), false)), ErrorCode::FENCED_LEADER_EPOCH);
    assert_eq!(call(vote_request(1, 6, log_position(10, 6), false)), ErrorCode::INVALID_REQUEST);
    assert_eq!(call(vote_request(1, 6, log_position(-1, 4), false)), ErrorCode::INVALID_REQUEST);
    let last_epoch = call(vote_request(1, i32::MAX, log_position(10, 4), false));
    assert_eq!(last_epoch, ErrorCode::INVALID_REQUEST, "no later epoch would remain");
    let other_cluster = vote::VoteRequest {
        cluster_id: Some("another".into()),
        ..vote_request(1, 6, log_position(10, 4), false)
    };
    assert_eq!(call(other_cluster), ErrorCode::INCONSISTENT_CLUSTER_ID);
    let no_topics =
        vote::VoteRequest { topics: Vec::new(), ..vote_request(1, 6, log_position(10, 4), false) };
    assert_eq!(call(no_topics), ErrorCode::INVALID_REQUEST);
    let mut other_directory = vote_request(1, 6, log_position(10, 4), false);
    other_directory.voter_id = 2;
    other_directory.topics[0].partitions[0].voter_directory_id = Uuid::from_u128(7);
    assert_eq!(call(other_directory), ErrorCode::INVALID_VOTER_KEY);
}

#[test]
fn unknown_node_cannot_end_epoch_of_live_leader() {
    let mut leader = Replica::leader(&[1, 2, 3], &[(4, 10)]);
    let vote = || vote_request(77, 9, log_position(99, 8), false);
    assert_eq!(vote_of(leader.call(vote())), (ErrorCode::INCONSISTENT_VOTER_SET, false));
    leader.call(begin_request(77, 9));
    assert_eq!((leader.quorum.is_leader(), leader.quorum.epoch()), (true, LeaderEpoch(5)));
    leader.quorum.add_known_controllers([BrokerId(77)]);
    assert_eq!(vote_of(leader.call(vote())), (ErrorCode::NONE, true), "it may have been a voter");

    let mut follower = Replica::dynamic(2, &[1, 2, 3], Some(state(5, Some(3), None)), log(&[(4, 10)]));
    follower.deliver_response(CorrelationId(1), fetch_response(3, 5, fetched::PartitionData::default()));
    assert_eq!(vote_of(follower.call(vote())), (ErrorCode::INCONSISTENT_VOTER_SET, false));
    follower.after(2000);
    assert_eq!(vote_of(follower.call(vote())), (ErrorCode::NONE, true), "the local log may lack a new voter");
}

#[test]
fn request_cannot_exhaust_epochs() {
    let mut replica = Replica::dynamic(2, &[1, 2, 3], Some(state(5, None, None)), log(&[(4, 10)]));
    let half = 1 << 30;
    for (epoch, is_accepted) in [(half + 1, false), (half, true), (half + 2, false), (half + 1, true)] {
        replica.call(vote_request(1, epoch, log_position(10, 4), false));
        assert_eq!(replica.quorum.epoch() == LeaderEpoch(epoch), is_accepted, "epoch {epoch}");
    }
}

#[test]
fn pre_vote_changes_no_state_and_is_rejected_while_leader_is_alive() {
    let mut replica = Replica::dynamic(2, &[1, 2, 3], Some(state(5, Some(3), None)), log(&[(4, 10)]));
    let call = |replica: &mut Replica| vote_of(replica.call(vote_request(1, 5, log_position(10, 4), true))).1;
    assert!(call(&mut replica), "no fetch response from the leader yet");
    let sent = replica.quorum.connections.expects(CorrelationId(1));
    assert_eq!(sent, Some(BrokerId(3)), "a fetch is in flight");
    let leader = fetched::PartitionData { high_watermark: 3, ..Default::default() };
    replica.deliver_response(CorrelationId(1), fetch_response(3, 5, leader));
    assert!(!call(&mut replica));
    assert_eq!(replica.quorum.election(), &state(5, Some(3), None));
    replica.after(2000);
    assert_eq!(replica.quorum.role(), Role::Prospective);
    assert!(call(&mut replica), "the leader is silent");
}

#[test]
fn voter_wins_pre_vote_before_raising_epoch() {
    let mut replica = Replica::dynamic(1, &[1, 2, 3], Some(state(5, None, None)), log(&[(4, 10)]));
    replica.after(2000);
    assert_eq!((replica.quorum.role(), replica.quorum.epoch()), (Role::Prospective, LeaderEpoch(5)));
    let sent = replica.sent();
    let votes: Vec<_> = sent.iter().filter(|(_, _, request)| matches!(request, Request::Vote(_))).collect();
    assert_eq!(votes.iter().map(|(to, ..)| *to).collect::<Vec<_>>(), [2, 3]);
    replica.deliver_response(votes[0].1, vote_response(5, false));
    assert_eq!(replica.quorum.role(), Role::Prospective);
    replica.deliver_response(votes[1].1, vote_response(5, true));
    assert_eq!((replica.quorum.role(), replica.quorum.epoch()), (Role::Candidate, LeaderEpoch(6)));
    let sent = replica.sent();
    replica.deliver_response(sent[0].1, vote_response(6, true));
    assert_eq!(replica.quorum.role(), Role::Leader { epoch_start_offset: Offset(10) });
}

#[test]
fn lost_pre_vote_keeps_epoch() {
    let mut replica = Replica::dynamic(1, &[1, 2, 3], Some(state(5, None, None)), log(&[(4, 10)]));
    replica.after(2000);
    for (_, correlation_id, request) in replica.sent() {
        if let Request::Vote(_) = request {
            replica.deliver_response(correlation_id, vote_response(5, false));
        }
    }
    assert_eq!((replica.quorum.role(), replica.quorum.epoch()), (Role::Unattached, LeaderEpoch(5)));
}

#[test]
fn pre_vote_is_skipped_if_peer_does_not_support_it() {
    let mut replica = Replica::fixed(1, &[1, 2, 3], Some(state(5, None, None)), log(&[(4, 10)]));
    replica.after(2000);
    let sent = replica.sent();
    let (_, correlation_id, _) = sent.iter().find(|(_, _, it)| matches!(it, Request::Vote(_))).unwrap();
    let result = Err(RequestFailure::UnsupportedVersion);
    replica.handle(Input::Response { correlation_id: *correlation_id, result });
    assert_eq!((replica.quorum.role(), replica.quorum.epoch()), (Role::Candidate, LeaderEpoch(6)));
}

#[test]
fn response_to_request_of_previous_role_is_ignored() {
    let mut replica = Replica::dynamic(1, &[1, 2, 3], Some(state(5, None, None)), log(&[(4, 10)]));
    replica.after(2000);
    let sent = replica.sent();
    let (_, pre_vote, _) = sent.iter().find(|(_, _, it)| matches!(it, Request::Vote(_))).unwrap();
    replica.call(vote_request(3, 6, log_position(10, 4), false));
    replica.deliver_response(*pre_vote, vote_response(5, true));
    assert_eq!((replica.quorum.role(), replica.quorum.epoch()), (Role::Unattached, LeaderEpoch(6)));
}

#[test]
fn leader_and_candidate_do_not_resume_epoch_after_restart() {
    let former_leader = Replica::dynamic(1, &[1, 2, 3], Some(state(5, Some(1), None)), log(&[(5, 10)]));
    assert_eq!(former_leader.quorum.role(), Role::Resigned);
    let former_candidate = Replica::dynamic(1, &[1, 2, 3], Some(state(5, None, Some(1))), log(&[(4, 10)]));
    assert_eq!(former_candidate.quorum.role(), Role::Unattached);
    for mut replica in [former_leader, former_candidate] {
        let vote = vote_of(replica.call(vote_request(2, 5, log_position(99, 4), false)));
        assert_eq!(vote, (ErrorCode::NONE, false), "it has already voted in the epoch");
    }
}

#[test]
fn observer_starts_no_election_but_voter_with_uncommitted_removal_does() {
    let mut observer = Replica::dynamic(4, &[1, 2, 3], Some(state(5, None, None)), log(&[(4, 10)]));
    observer.after(60_000);
    assert_eq!(observer.quorum.role(), Role::Unattached);

    let mut quorum =
        Quorum::new(config(1), VoterSet::default(), Some(state(5, None, None)), log(&[(4, 10)]), 1);
    for (at, ids) in [(0, &[1, 2, 3][..]), (9, &[2, 3])] {
        for record in ControlRecord::membership(KRaftVersion::Reconfigurable, &voters(ids)) {
            quorum.load_control(Offset(at), &record);
        }
    }
    let mut removed = Replica::started(quorum);
    removed.after(2000);
    assert_eq!(removed.quorum.role(), Role::Prospective);
}

#[test]
fn stopping_candidate_does_not_spin_after_losing_its_election() {
    // With two voters, one response decides each round.
    let mut replica = Replica::dynamic(1, &[1, 2], Some(state(5, None, None)), log(&[(4, 10)]));
    replica.after(2000);
    for response in [vote_response(5, true), vote_response(6, false)] {
        let sent = replica.sent();
        let vote = sent.iter().find(|(_, _, request)| matches!(request, Request::Vote(_))).unwrap();
        replica.deliver_response(vote.1, response);
    }
    assert_eq!(replica.quorum.role(), Role::Candidate);

    replica.handle(Input::Shutdown);
    replica.after(60_000);
    assert!(replica.quorum.poll_deadline() > replica.now.mono, "the host would spin");
}
