//! LeaveGroup in classic groups.

use super::scenario::check;

#[test]
fn leave_starts_rebalance() {
    check(
        r"
        join a v3               => writes g gen 0 none leader none
        join b v3               =>
        after 6s                => join a: a1 gen 1 range leader a1 leads a1 b1
                                => join b: b1 gen 1 range leader a1
        sync a1 gen=1           => writes g gen 1 range leader a1 a1:- b1:-; sync a1: -
        leave a1                => leave a1: ok
        heartbeat b1 gen=1      => heartbeat b1: REBALANCE_IN_PROGRESS
        join b id=b1            => join b: b1 gen 2 range leader b1 leads b1
    ",
    );
}

#[test]
fn leave_during_rebalance_completes_it() {
    check(
        r"
        join a v3               => writes g gen 0 none leader none
        join b v3               =>
        after 6s                => join a: a1 gen 1 range leader a1 leads a1 b1
                                => join b: b1 gen 1 range leader a1
        join b id=b1 protocols=range:u =>
        leave a1                => join b: b1 gen 2 range leader b1 leads b1; leave a1: ok
    ",
    );
}

#[test]
fn pending_sync_of_removed_member_fails() {
    check(
        r"
        join a v3               => writes g gen 0 none leader none
        join b v3               =>
        after 6s                => join a: a1 gen 1 range leader a1 leads a1 b1
                                => join b: b1 gen 1 range leader a1
        sync b1 gen=1           =>
        leave b1                => sync b1: UNKNOWN_MEMBER_ID; leave b1: ok
        join a id=a1            => join a: a1 gen 2 range leader a1 leads a1
        join b v3               =>
        describe g              => describe g: g PreparingRebalance consumer (a1:- b2:-)
        join a id=a1            => join a: a1 gen 3 range leader a1 leads a1 b2
                                => join b: b2 gen 3 range leader a1
    ",
    );
}

#[test]
fn batch_leave_returns_error_per_member() {
    check(
        r"
        join a v3               => writes g gen 0 none leader none
        join s instance=i       =>
        join b                  => join b: MEMBER_ID_REQUIRED b1
        after 6s                => join a: a1 gen 1 range leader a1 leads a1 i1
                                => join s: i1 gen 1 range leader a1
        leave unknown a1/i b1 /j i1/j =>
                                => leave unknown: UNKNOWN_MEMBER_ID FENCED_INSTANCE_ID ok UNKNOWN_MEMBER_ID UNKNOWN_MEMBER_ID
        # Removal by instance id alone, as the admin client does it.
        leave /i a1             => writes g gen 2 none leader none; leave /i: ok ok
    ",
    );
}

#[test]
fn pending_member_can_leave() {
    check(
        r"
        join a                  => join a: MEMBER_ID_REQUIRED a1; writes g gen 0 none leader none
        leave a1                => leave a1: ok
        join a id=a1            => join a: UNKNOWN_MEMBER_ID a1
    ",
    );
}

#[test]
fn member_error_is_top_level_before_version_3() {
    check(
        r"
        leave x v2              => leave x: UNKNOWN_MEMBER_ID
        join a v3               => writes g gen 0 none leader none
        leave x v0              => leave x: UNKNOWN_MEMBER_ID
        leave a1 v2             => leave a1: UNKNOWN_MEMBER_ID
        after 3s                => join a: a1 gen 1 range leader a1 leads a1
        leave a1 v2             => writes g gen 2 none leader none; leave a1: ok
    ",
    );
}

#[test]
fn unknown_group_gives_only_member_errors() {
    check(
        r"
        leave x y               => leave x: UNKNOWN_MEMBER_ID UNKNOWN_MEMBER_ID
        leave x group=''        => leave x: INVALID_GROUP_ID
    ",
    );
}
