//! Static membership in classic groups.

use super::scenario::check;

/// A dynamic leader `a1` and a static follower `i1`, stable in generation 1.
const STABLE: &str = r"
        join a v3               => writes g gen 0 none leader none
        join s instance=i       =>
        after 6s                => join a: a1 gen 1 range leader a1 leads a1 i1
                                => join s: i1 gen 1 range leader a1
        sync a1 gen=1 a1=x i1=y => writes g gen 1 range leader a1 a1:x i1:y; sync a1: x
        sync i1 gen=1 instance=i => sync i1: y
";

/// A static leader `i1`, stable in generation 1.
const STATIC_LEADER: &str = r"
        join s instance=i       => writes g gen 0 none leader none
        join b v3               =>
        after 6s                => join b: b1 gen 1 range leader i1
                                => join s: i1 gen 1 range leader i1 leads b1 i1
        sync i1 gen=1 i1=x b1=y => writes g gen 1 range leader i1 b1:y i1:x; sync i1: x
        sync b1 gen=1           => sync b1: y
";

#[track_caller]
fn check_after(before: &str, scenario: &str) {
    check(&format!("{before}{scenario}"));
}

#[test]
fn rejoin_replaces_member_without_rebalance() {
    check_after(
        STABLE,
        r"
        join s instance=i       => writes g gen 1 range leader a1 a1:x i2:y; join s: i2 gen 1 range leader a1
        heartbeat a1 gen=1      => heartbeat a1: ok
        sync i2 gen=1 instance=i => sync i2: y
        heartbeat i1 gen=1 instance=i => heartbeat i1: FENCED_INSTANCE_ID
        heartbeat i1 gen=1      => heartbeat i1: UNKNOWN_MEMBER_ID
        heartbeat i2 gen=1 instance=i => heartbeat i2: ok
    ",
    );
}

#[test]
fn rejoin_with_new_metadata_and_same_protocol_does_not_rebalance() {
    check_after(
        STABLE,
        r"
        join s instance=i protocols=range:u => writes g gen 1 range leader a1 a1:x i2:y
                                => join s: i2 gen 1 range leader a1
        heartbeat a1 gen=1      => heartbeat a1: ok
    ",
    );
}

#[test]
fn rejoining_leader_stays_leader_and_skips_assignment() {
    check_after(
        STATIC_LEADER,
        r"
        join s instance=i       => writes g gen 1 range leader i2 b1:y i2:x
                                => join s: i2 gen 1 range leader i2 leads b1 i2 skip
        sync i2 gen=1           => sync i2: x
    ",
    );
}

#[test]
fn rejoining_leader_is_treated_as_follower_before_version_9() {
    check_after(
        STATIC_LEADER,
        r"
        join s instance=i v8    => writes g gen 1 range leader i2 b1:y i2:x; join s: i2 gen 1 range leader i1
    ",
    );
}

#[test]
fn rejoin_with_different_protocol_starts_rebalance() {
    check(
        r"
        join a v3 protocols=p,q => writes g gen 0 none leader none
        join s instance=i protocols=p,q =>
        after 6s                => join a: a1 gen 1 p leader a1 leads a1 i1; join s: i1 gen 1 p leader a1
        sync a1 gen=1 protocol=p => writes g gen 1 p leader a1 a1:- i1:-; sync a1: -
        join s instance=i protocols=q =>
        heartbeat a1 gen=1      => heartbeat a1: REBALANCE_IN_PROGRESS
        join a id=a1 protocols=p,q => join a: a1 gen 2 q leader a1 leads a1 i2; join s: i2 gen 2 q leader a1
    ",
    );
}

#[test]
fn rejoin_while_completing_rebalance_starts_rebalance() {
    check(
        r"
        join a v3               => writes g gen 0 none leader none
        join s instance=i       =>
        after 6s                => join a: a1 gen 1 range leader a1 leads a1 i1
                                => join s: i1 gen 1 range leader a1
        sync i1 gen=1           =>
        join s instance=i       => sync i1: FENCED_INSTANCE_ID
        sync a1 gen=1 i1=y      => sync a1: REBALANCE_IN_PROGRESS
        join a id=a1            => join a: a1 gen 2 range leader a1 leads a1 i2
                                => join s: i2 gen 2 range leader a1
    ",
    );
}

#[test]
fn second_rejoin_during_rebalance_fences_first() {
    check(
        r"
        join s instance=i       => writes g gen 0 none leader none
        join s instance=i       => join s: FENCED_INSTANCE_ID i1
        after 3s                => join s: i2 gen 1 range leader i2 leads i2
    ",
    );
}

#[test]
fn absent_static_member_stays_until_session_timeout() {
    check_after(
        STABLE,
        r"
        # The rebalance timeout of 60 s would end later than the session of 10 s.
        join a id=a1            =>
        after 10s               => join a: a1 gen 2 range leader a1 leads a1
        join s id=i1 instance=i => join s: UNKNOWN_MEMBER_ID i1
    ",
    );
}

#[test]
fn static_member_stays_in_generation_it_missed() {
    check(
        r"
        join a v3 rebalance=20s => writes g gen 0 none leader none
        join s instance=i session=30m rebalance=20s =>
        after 6s                => join a: a1 gen 1 range leader a1 leads a1 i1
                                => join s: i1 gen 1 range leader a1
        sync a1 gen=1 i1=y      => writes g gen 1 range leader a1 a1:- i1:y; sync a1: -
        sync i1 gen=1           => sync i1: y
        join a id=a1 rebalance=20s =>
        after 20s               => join a: a1 gen 2 range leader a1 leads a1 i1
        heartbeat i1 gen=1 instance=i => heartbeat i1: ILLEGAL_GENERATION
        sync a1 gen=2 i1=z      => writes g gen 2 range leader a1 a1:- i1:z; sync a1: -
        # The static member does not send SyncGroup within the rebalance timeout.
        after 9s                =>
        heartbeat a1 gen=2      => heartbeat a1: ok
        after 9s                =>
        heartbeat a1 gen=2      => heartbeat a1: ok
        after 2s                =>
        heartbeat a1 gen=2      => heartbeat a1: REBALANCE_IN_PROGRESS
        heartbeat i1 gen=2      => heartbeat i1: UNKNOWN_MEMBER_ID
    ",
    );
}

#[test]
fn rebalance_restarts_if_no_static_member_rejoins() {
    check(
        r"
        join s instance=i session=10m rebalance=20s => writes g gen 0 none leader none
        join a v3 session=6s rebalance=20s =>
        after 6s                => join a: a1 gen 1 range leader i1
                                => join s: i1 gen 1 range leader i1 leads a1 i1
        sync i1 gen=1           => writes g gen 1 range leader i1 a1:- i1:-; sync i1: -
        leave a1                => leave a1: ok
        # Only the static leader is left, and it does not rejoin. The rebalance restarts every 20 s.
        after 50s               =>
        describe g              => describe g: g PreparingRebalance consumer (i1:-)
        join s instance=i       => join s: i2 gen 2 range leader i2 leads i2
    ",
    );
}

#[test]
fn rejoin_updates_timeouts() {
    check_after(
        STABLE,
        r"
        join s instance=i session=20s => writes g gen 1 range leader a1 a1:x i2:y
                                => join s: i2 gen 1 range leader a1
        after 9s                =>
        heartbeat a1 gen=1      => heartbeat a1: ok
        after 9s                =>
        heartbeat a1 gen=1      => heartbeat a1: ok
        after 1s                =>
        heartbeat i2 gen=1      => heartbeat i2: ok
    ",
    );
}

#[test]
fn zero_rebalance_timeout_does_not_cause_busy_loop() {
    check_after(
        STABLE,
        r"
        join s instance=i rebalance=0s => writes g gen 1 range leader a1 a1:x i2:y
                                => join s: i2 gen 1 range leader a1
        leave a1                => leave a1: ok
        after 5s                =>
        join s instance=i       => join s: i3 gen 2 range leader i3 leads i3
    ",
    );
}
