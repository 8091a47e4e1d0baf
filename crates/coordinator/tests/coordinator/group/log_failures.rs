//! Slow and failed appends: responses wait for the commit, and rejected writes are rolled back.

use super::scenario::check;

/// One member `a1` in generation 1, which has not synced.
const JOINED: &str = r"
        join a v3               => writes g gen 0 none leader none
        after 3s                => join a: a1 gen 1 range leader a1 leads a1
";

#[track_caller]
fn check_joined(scenario: &str) {
    check(&format!("{JOINED}{scenario}"));
}

#[test]
fn response_waits_until_records_are_committed() {
    check_joined(
        r"
        log slow                =>
        sync a1 gen=1 a1=x      => writes g gen 1 range leader a1 a1:x
        describe g              => describe g: g CompletingRebalance consumer (a1:-)
        heartbeat a1 gen=1      => heartbeat a1: ok
        log commits             => sync a1: x
        commit t-0=5 member=a1 gen=1 => writes g t-0=5
        fetch t-0               => fetch t-0: t-0=-1
        log commits             => commit t-0=5: ok
        fetch t-0               => fetch t-0: t-0=5
    ",
    );
}

#[test]
fn decisions_of_one_round_share_batch_and_later_ones_wait_for_append() {
    check(
        r"
        log hold                =>
        round commit t-0=1 / commit t-1=2 group=h / commit t-0=3 => writes g t-0=1; writes h t-1=2; writes g t-0=3
        commit t-0=4            =>
        commit t-0=5            =>
        log takes               => writes g t-0=4; writes g t-0=5
        log commits             => commit t-0=1: ok; commit t-1=2: ok; commit t-0=3: ok
        fetch t-0               => fetch t-0: t-0=3
        log takes               =>
        log commits             => commit t-0=4: ok; commit t-0=5: ok
        fetch t-0               => fetch t-0: t-0=5
    ",
    );
}

#[test]
fn batch_size_is_limited() {
    check(
        r"
        config batch_max=150
        log hold                =>
        round commit t-0=1 / commit t-1=2 / commit t-2=3 => writes g t-0=1
        log takes               => writes g t-1=2
        log takes               => writes g t-2=3
        log takes               =>
        log commits             => commit t-0=1: ok; commit t-1=2: ok; commit t-2=3: ok
    ",
    );
}

#[test]
fn commit_is_rolled_back_on_append_failure() {
    check(
        r"
        commit t-0=1            => writes g t-0=1; commit t-0=1: ok
        log hold                =>
        commit t-0=2            => writes g t-0=2
        log fails NOT_ENOUGH_REPLICAS => commit t-0=2: COORDINATOR_NOT_AVAILABLE
        fetch t-0               => fetch t-0: t-0=1
        commit t-0=2            => writes g t-0=2
        commit t-0=3            =>
        # Dependent writes are rolled back too, with a retriable error.
        log fails MESSAGE_TOO_LARGE => commit t-0=2: INVALID_COMMIT_OFFSET_SIZE
                                => commit t-0=3: COORDINATOR_NOT_AVAILABLE
        # If requests share a batch, the error cannot be attributed to one of them.
        round commit t-0=2 / commit t-1=2 group=h => writes g t-0=2; writes h t-1=2
        log fails MESSAGE_TOO_LARGE => commit t-0=2: COORDINATOR_NOT_AVAILABLE; commit t-1=2: COORDINATOR_NOT_AVAILABLE
        fetch t-0               => fetch t-0: t-0=1
        offset-delete t-0       => writes g t-0 gone
        log fails NOT_LEADER_OR_FOLLOWER => offset-delete t-0: NOT_COORDINATOR
        fetch t-0               => fetch t-0: t-0=1
    ",
    );
}

/// A late marker from a fenced transaction coordinator is rejected. Its error must not reach any group's
/// requests.
#[test]
fn rejected_marker_fails_queued_requests_with_retriable_error() {
    check(
        r"
        log hold                =>
        marker pid=1 commit     => writes pid 1 commit
        commit t-0=1            =>
        log fails INVALID_PRODUCER_EPOCH => marker commit: INVALID_PRODUCER_EPOCH; commit t-0=1: COORDINATOR_NOT_AVAILABLE
    ",
    );
}

#[test]
fn log_errors_are_translated_per_api() {
    check(
        r"
        log hold                =>
        commit t-0=2            => writes g t-0=2
        log fails KAFKA_STORAGE_ERROR => commit t-0=2: NOT_COORDINATOR
        txn t-0=2 pid=1         => writes pid 1 g t-0=2
        log fails NETWORK_EXCEPTION => txn t-0=2: COORDINATOR_LOAD_IN_PROGRESS
        txn t-0=2 pid=1 v1      => writes pid 1 g t-0=2
        log fails NETWORK_EXCEPTION => txn t-0=2: COORDINATOR_NOT_AVAILABLE
        txn t-0=2 pid=1         => writes pid 1 g t-0=2
        log fails INVALID_PRODUCER_EPOCH => txn t-0=2: INVALID_PRODUCER_EPOCH
        marker pid=1 commit     => writes pid 1 commit
        log fails NOT_COORDINATOR => marker commit: NOT_LEADER_OR_FOLLOWER
    ",
    );
}

#[test]
fn failed_assignment_append_starts_rebalance() {
    check_joined(
        r"
        log hold                =>
        join b v3               =>
        join a id=a1            => join a: a1 gen 2 range leader a1 leads a1 b1; join b: b1 gen 2 range leader a1
        sync b1 gen=2           =>
        sync a1 gen=2 b1=y      => writes g gen 2 range leader a1 a1:- b1:y
        log fails NOT_ENOUGH_REPLICAS => sync a1: COORDINATOR_NOT_AVAILABLE; sync b1: COORDINATOR_NOT_AVAILABLE
        heartbeat a1 gen=2      => heartbeat a1: REBALANCE_IN_PROGRESS
        join a id=a1            =>
        join b id=b1            => join a: a1 gen 3 range leader a1 leads a1 b1; join b: b1 gen 3 range leader a1
    ",
    );
}

#[test]
fn assignment_of_stale_generation_is_ignored() {
    check_joined(
        r"
        log slow                =>
        sync a1 gen=1 a1=x      => writes g gen 1 range leader a1 a1:x
        join b v3               => sync a1: REBALANCE_IN_PROGRESS
        join a id=a1            => join a: a1 gen 2 range leader a1 leads a1 b1; join b: b1 gen 2 range leader a1
        log commits             =>
        describe g              => describe g: g CompletingRebalance consumer (a1:- b1:-)
    ",
    );
}

#[test]
fn group_creation_is_rolled_back_on_append_failure() {
    check(
        r"
        log hold                =>
        join a                  => join a: MEMBER_ID_REQUIRED a1; writes g gen 0 none leader none
        join b v3               =>
        log fails NOT_ENOUGH_REPLICAS => join b: COORDINATOR_NOT_AVAILABLE
        describe g              => describe g: GROUP_ID_NOT_FOUND g Dead ()
        log auto                =>
        join a id=a1            => join a: UNKNOWN_MEMBER_ID a1
        after 1m                =>
        join a                  => join a: MEMBER_ID_REQUIRED a2; writes g gen 0 none leader none
    ",
    );
}

#[test]
fn static_member_replacement_is_rolled_back_on_append_failure() {
    check(
        r"
        join s instance=i       => writes g gen 0 none leader none
        join b v3               =>
        after 6s                => join b: b1 gen 1 range leader i1; join s: i1 gen 1 range leader i1 leads b1 i1
        sync i1 gen=1 i1=x      => writes g gen 1 range leader i1 b1:- i1:x; sync i1: x
        sync b1 gen=1           => sync b1: -
        log hold                =>
        join s instance=i protocols=range:u session=20s => writes g gen 1 range leader i2 b1:- i2:x
        heartbeat i1 gen=1 instance=i => heartbeat i1: FENCED_INSTANCE_ID
        log fails NOT_ENOUGH_REPLICAS => join s: COORDINATOR_NOT_AVAILABLE
        heartbeat i1 gen=1 instance=i => heartbeat i1: ok
        describe g              => describe g: g Stable consumer range (b1*:- i1*:x)
        # The previous session timeout is restored too.
        after 9s                =>
        heartbeat b1 gen=1      => heartbeat b1: ok
        after 1s                =>
        heartbeat b1 gen=1      => heartbeat b1: REBALANCE_IN_PROGRESS
    ",
    );
}

#[test]
fn group_deletion_is_rolled_back_on_append_failure() {
    check(
        r"
        commit t-0=1            => writes g t-0=1; commit t-0=1: ok
        log hold                =>
        delete g                => writes g t-0 gone; writes g gone
        describe g              => describe g: GROUP_ID_NOT_FOUND g Dead ()
        # A new group with the same id is created while the deletion is pending.
        join a v3               =>
        log fails NOT_ENOUGH_REPLICAS => delete g: COORDINATOR_NOT_AVAILABLE; join a: COORDINATOR_NOT_AVAILABLE
        fetch t-0               => fetch t-0: t-0=1
        describe g              => describe g: g Empty ()
    ",
    );
}

#[test]
fn group_recreated_during_uncommitted_deletion_survives() {
    check(
        r"
        commit t-0=1            => writes g t-0=1; commit t-0=1: ok
        log slow                =>
        delete g                => writes g t-0 gone; writes g gone
        commit t-1=2            => writes g t-1=2
        join a v3               =>
        log commits             => delete g: ok; commit t-1=2: ok
        fetch all               => fetch all: t-1=2
        after 3s                => join a: a1 gen 1 range leader a1 leads a1
        log auto                =>
        restart                 =>
        fetch all               => fetch all: t-1=2
        describe g              => describe g: g Empty ()
    ",
    );
}

#[test]
fn response_fails_after_commit_timeout() {
    check(
        r"
        log slow                =>
        commit t-0=1            => writes g t-0=1
        after 4999ms            =>
        commit t-0=2            => writes g t-0=2
        after 1ms               => commit t-0=1: COORDINATOR_NOT_AVAILABLE
        # The record is in the log, so its offset becomes visible once it is committed.
        log commits             => commit t-0=2: ok
        fetch t-0               => fetch t-0: t-0=2
        log hold                =>
        commit t-0=3            => writes g t-0=3
        commit t-0=4            =>
        after 5s                => commit t-0=3: COORDINATOR_NOT_AVAILABLE; commit t-0=4: COORDINATOR_NOT_AVAILABLE
        log takes               => writes g t-0=4
        log takes               =>
        log commits             =>
        fetch t-0               => fetch t-0: t-0=4
    ",
    );
}

#[test]
fn assignment_commit_timeout_starts_rebalance() {
    check_joined(
        r"
        log slow                =>
        sync a1 gen=1 a1=x      => writes g gen 1 range leader a1 a1:x
        after 5s                => sync a1: COORDINATOR_NOT_AVAILABLE
        log commits             =>
        heartbeat a1 gen=1      => heartbeat a1: REBALANCE_IN_PROGRESS
    ",
    );
}

#[test]
fn leave_response_waits_for_empty_group_record() {
    check_joined(
        r"
        log hold                =>
        leave a1                => writes g gen 2 none leader none
        log fails NOT_ENOUGH_REPLICAS => leave a1: COORDINATOR_NOT_AVAILABLE
        describe g              => describe g: g Empty consumer ()
    ",
    );
}

#[test]
fn unload_fails_all_pending_requests() {
    check_joined(
        r"
        sync a1 gen=1           => writes g gen 1 range leader a1 a1:-; sync a1: -
        join b v3 group=h       => writes h gen 0 none leader none
        log slow                =>
        commit t-0=1 member=a1 gen=1 => writes g t-0=1
        fetch t-0 stable        =>
        delete nothing          => delete nothing: GROUP_ID_NOT_FOUND
        join a id=a1 protocols=range:u => join a: a1 gen 2 range leader a1 leads a1
        sync a1 gen=2           => writes g gen 2 range leader a1 a1:-
        unload                  => commit t-0=1: NOT_COORDINATOR; fetch t-0: NOT_COORDINATOR
                                => sync a1: NOT_COORDINATOR; join b: NOT_COORDINATOR b1
        heartbeat a1 gen=2      => heartbeat a1: NOT_COORDINATOR
        log commits             =>
        after 1h                =>
    ",
    );
}
