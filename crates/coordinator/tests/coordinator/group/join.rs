//! JoinGroup validation and member identity in classic groups.

use super::scenario::check;

#[test]
fn single_member_joins_syncs_and_leaves() {
    check(
        r"
        join a                  => join a: MEMBER_ID_REQUIRED a1; writes g gen 0 none leader none
        join a id=a1            =>
        after 2999ms            =>
        after 1ms               => join a: a1 gen 1 range leader a1 leads a1
        heartbeat a1 gen=1      => heartbeat a1: ok
        sync a1 gen=1 a1=x      => writes g gen 1 range leader a1 a1:x; sync a1: x
        heartbeat a1 gen=1      => heartbeat a1: ok
        sync a1 gen=1           => sync a1: x
        describe g              => describe g: g Stable consumer range (a1*:x)
        leave a1                => writes g gen 2 none leader none; leave a1: ok
        describe g              => describe g: g Empty consumer ()
    ",
    );
}

#[test]
fn member_id_is_not_required_before_version_4() {
    check(
        r"
        join a v3               => writes g gen 0 none leader none
        join b v0               =>
        after 6s                => join a: a1 gen 1 range leader a1 leads a1 b1
                                => join b: b1 gen 1 range leader a1
    ",
    );
}

#[test]
fn join_with_member_id_does_not_create_group() {
    check(
        r"
        join a id=old           => join a: UNKNOWN_MEMBER_ID old
        describe g              => describe g: GROUP_ID_NOT_FOUND g Dead ()
    ",
    );
}

#[test]
fn group_id_and_session_timeout_are_checked_first() {
    check(
        r"
        join a group='' id=x            => join a: INVALID_GROUP_ID x
        join a session=5999ms id=x      => join a: INVALID_SESSION_TIMEOUT x
        join a session=31m id=x         => join a: INVALID_SESSION_TIMEOUT x
        join a session=6s               => join a: MEMBER_ID_REQUIRED a1; writes g gen 0 none leader none
        join a session=30m              => join a: MEMBER_ID_REQUIRED a2
    ",
    );
}

#[test]
fn join_requires_same_protocol_type_and_common_protocol() {
    check(
        r"
        join x protocols=none           => join x: INCONSISTENT_GROUP_PROTOCOL
                                        => writes g gen 0 none leader none
        join x type=''                  => join x: INCONSISTENT_GROUP_PROTOCOL
        join a v3 protocols=range,sticky =>
        join x v3 type=connect          => join x: INCONSISTENT_GROUP_PROTOCOL
        join x v3 protocols=other       => join x: INCONSISTENT_GROUP_PROTOCOL
        join b v3 protocols=sticky      =>
        join x v3 protocols=range       => join x: INCONSISTENT_GROUP_PROTOCOL
        after 6s                        => join a: a1 gen 1 sticky leader a1 leads a1 b1
                                        => join b: b1 gen 1 sticky leader a1
        join a id=a1 protocols=range    => join a: INCONSISTENT_GROUP_PROTOCOL a1
    ",
    );
}

#[test]
fn protocol_with_most_votes_wins_and_leader_breaks_tie() {
    check(
        r"
        join a v3 protocols=p,q         => writes g gen 0 none leader none
        join b v3 protocols=q,p         =>
        join c v3 protocols=q,p         =>
        after 6s                        => join a: a1 gen 1 q leader a1 leads a1 b1 c1
                                        => join b: b1 gen 1 q leader a1
                                        => join c: c1 gen 1 q leader a1
        leave c1                        => leave c1: ok
        join b id=b1 protocols=q,p      =>
        join a id=a1 protocols=p,q      => join a: a1 gen 2 p leader a1 leads a1 b1
                                        => join b: b1 gen 2 p leader a1
    ",
    );
}

#[test]
fn pending_member_expires_after_session_timeout() {
    check(
        r"
        join a session=10s      => join a: MEMBER_ID_REQUIRED a1; writes g gen 0 none leader none
        after 10s               =>
        join a id=a1            => join a: UNKNOWN_MEMBER_ID a1
    ",
    );
}

#[test]
fn pending_member_delays_rebalance_until_it_expires() {
    check(
        r"
        join a v3               => writes g gen 0 none leader none
        after 3s                => join a: a1 gen 1 range leader a1 leads a1
        sync a1 gen=1 protocol=none v4 => writes g gen 1 range leader a1 a1:-; sync a1: -
        join b session=8s       => join b: MEMBER_ID_REQUIRED b1
        join a id=a1            =>
        after 8s                => join a: a1 gen 2 range leader a1 leads a1
    ",
    );
}

#[test]
fn pending_member_cannot_join_as_static() {
    check(
        r"
        join a                  => join a: MEMBER_ID_REQUIRED a1; writes g gen 0 none leader none
        join a id=a1 instance=i => join a: UNKNOWN_SERVER_ERROR
    ",
    );
}

#[test]
fn unchanged_rejoin_returns_current_generation() {
    check(
        r"
        join a v3               => writes g gen 0 none leader none
        join b v3               =>
        after 6s                => join a: a1 gen 1 range leader a1 leads a1 b1
                                => join b: b1 gen 1 range leader a1
        # CompletingRebalance: unchanged members, the leader too.
        join a id=a1            => join a: a1 gen 1 range leader a1 leads a1 b1
        join b id=b1 v5         => join b: b1 gen 1 range leader a1
        sync a1 gen=1           => writes g gen 1 range leader a1 a1:- b1:-; sync a1: -
        # Stable: unchanged followers.
        join b id=b1            => join b: b1 gen 1 range leader a1
        sync b1 gen=1           => sync b1: -
    ",
    );
}

#[test]
fn rejoin_of_leader_or_changed_follower_starts_rebalance() {
    check(
        r"
        join a v3                       => writes g gen 0 none leader none
        join b v3                       =>
        after 6s                        => join a: a1 gen 1 range leader a1 leads a1 b1
                                        => join b: b1 gen 1 range leader a1
        # CompletingRebalance.
        join b id=b1 protocols=range:u  =>
        heartbeat a1 gen=1              => heartbeat a1: REBALANCE_IN_PROGRESS
        join a id=a1                    => join a: a1 gen 2 range leader a1 leads a1 b1
                                        => join b: b1 gen 2 range leader a1
        sync a1 gen=2                   => writes g gen 2 range leader a1 a1:- b1:-; sync a1: -
        sync b1 gen=2                   => sync b1: -
        # Stable.
        join b id=b1 protocols=range:w  =>
        join a id=a1                    => join a: a1 gen 3 range leader a1 leads a1 b1
                                        => join b: b1 gen 3 range leader a1
        sync a1 gen=3                   => writes g gen 3 range leader a1 a1:- b1:-; sync a1: -
        join a id=a1                    =>
        join b id=b1 protocols=range:w  => join a: a1 gen 4 range leader a1 leads a1 b1
                                        => join b: b1 gen 4 range leader a1
    ",
    );
}

#[test]
fn full_group_rejects_new_member() {
    check(
        r"
        config size_max=2
        join a v3                       => writes g gen 0 none leader none
        join b v3                       =>
        # PreparingRebalance: the waiting members count.
        join c v3                       => join c: GROUP_MAX_SIZE_REACHED
        after 6s                        => join a: a1 gen 1 range leader a1 leads a1 b1
                                        => join b: b1 gen 1 range leader a1
        join c                          => join c: GROUP_MAX_SIZE_REACHED
        join b id=b1 protocols=range:u  =>
        join a id=a1                    => join a: a1 gen 2 range leader a1 leads a1 b1
                                        => join b: b1 gen 2 range leader a1
    ",
    );
}

#[test]
fn pending_member_does_not_reserve_capacity() {
    check(
        r"
        config size_max=1
        join a                  => join a: MEMBER_ID_REQUIRED a1; writes g gen 0 none leader none
        join b v3               =>
        join a id=a1            => join a: GROUP_MAX_SIZE_REACHED
        after 3s                => join b: b1 gen 1 range leader b1 leads b1
        join a id=a1            => join a: GROUP_MAX_SIZE_REACHED
    ",
    );
}

#[test]
fn repeated_join_supersedes_first() {
    check(
        r"
        join a                  => join a: MEMBER_ID_REQUIRED a1; writes g gen 0 none leader none
        join a id=a1            =>
        join a id=a1            => join a: REBALANCE_IN_PROGRESS a1
        after 3s                => join a: a1 gen 1 range leader a1 leads a1
    ",
    );
}

#[test]
fn join_validates_member_id_and_instance_id() {
    check(
        r"
        join a v3               => writes g gen 0 none leader none
        join s instance=i       =>
        after 6s                => join a: a1 gen 1 range leader a1 leads a1 i1
                                => join s: i1 gen 1 range leader a1
        join x id=other         => join x: UNKNOWN_MEMBER_ID other
        join x id=i1 instance=j => join x: UNKNOWN_MEMBER_ID i1
        join x id=a1 instance=i => join x: FENCED_INSTANCE_ID a1
    ",
    );
}
