//! Scenario tests of share groups.

use super::scenario::check;

#[test]
fn partitions_are_assigned_after_state_initialization() {
    check(
        r"
        topics t=2              =>
        share-beat a epoch=0    => writes a reads t; writes g epoch 2; writes a wants nothing; writes target epoch 2
                                => writes a @2 has nothing; writes states initializing t:0,1
                                => share-beat a: epoch 2 has nothing; initializes state 2 of t:0,1 at [-1]
        share-beat a epoch=2    => share-beat a: epoch 2
        states                  => writes states initialized t:0,1
        after 1s                =>
        share-beat a epoch=2    => writes g epoch 3; writes a wants t:0,1; writes target epoch 3
                                => writes a @3 has t:0,1; share-beat a: epoch 3 has t:0,1
        share-beat a epoch=3    => share-beat a: epoch 3
        share-show g            => share-show g: g Stable 3/3 simple (a @3 t:0,1)
        list                    => list: g Stable share share
        share-partitions        => share-partitions: t:0,1
    ",
    );
}

/// The share state of a topic stays while the topic is in the trash, but its partitions cannot be assigned.
#[test]
fn group_rebalances_once_for_a_topic_in_the_trash() {
    check(
        r"
        topics t=1              =>
        share-beat a epoch=0    => writes a reads t; writes g epoch 2; writes a wants nothing; writes target epoch 2
                                => writes a @2 has nothing; writes states initializing t:0
                                => share-beat a: epoch 2 has nothing; initializes state 2 of t:0 at [-1]
        states                  => writes states initialized t:0
        after 1s                =>
        share-beat a epoch=2    => writes g epoch 3; writes a wants t:0; writes target epoch 3
                                => writes a @3 has t:0; share-beat a: epoch 3 has t:0
        trash t                 =>
        after 1s                =>
        share-beat a epoch=3    => writes g epoch 4; writes a wants nothing; writes target epoch 4
                                => writes a @4 has nothing; share-beat a: epoch 4 has nothing
        after 1s                =>
        share-beat a epoch=4    => share-beat a: epoch 4
    ",
    );
}

#[test]
fn members_share_partitions_if_they_outnumber_them() {
    check(
        r"
        topics t=2              =>
        share-beat a epoch=0    => writes a reads t; writes g epoch 2; writes a wants nothing; writes target epoch 2
                                => writes a @2 has nothing; writes states initializing t:0,1
                                => share-beat a: epoch 2 has nothing; initializes state 2 of t:0,1 at [-1]
        states                  => writes states initialized t:0,1
        after 1s                =>
        share-beat b epoch=0    => writes b reads t; writes g epoch 3; writes a wants t:0; writes b wants t:1
                                => writes target epoch 3; writes b @3 has t:1; share-beat b: epoch 3 has t:1
        share-beat a epoch=2    => writes a @3 has t:0; share-beat a: epoch 3 has t:0
        after 1s                =>
        # Both partitions have the same number of members, so one member reads both.
        share-beat c epoch=0    => writes c reads t; writes g epoch 4; writes a wants t:0,1; writes c wants t:0
                                => writes target epoch 4
                                => writes c @4 has t:0; share-beat c: epoch 4 has t:0
        after 1s                =>
        # b leaves, and its partition is reassigned.
        share-beat b epoch=-1   => writes b current gone; writes b target gone; writes b member gone; writes g epoch 5
                                => share-beat b: epoch -1
        share-beat c epoch=4    => writes a wants t:0; writes c wants t:1; writes target epoch 5; writes c @5 has t:1
                                => share-beat c: epoch 5 has t:1
        share-beat b epoch=3    => share-beat b: UNKNOWN_MEMBER_ID
        share-beat a epoch=1    => share-beat a: FENCED_MEMBER_EPOCH
        share-beat a epoch=9    => share-beat a: FENCED_MEMBER_EPOCH
    ",
    );
}

#[test]
fn member_is_removed_on_session_timeout() {
    check(
        r"
        topics t=1              =>
        share-beat a epoch=0    => writes a reads t; writes g epoch 2; writes a wants nothing; writes target epoch 2
                                => writes a @2 has nothing; writes states initializing t:0
                                => share-beat a: epoch 2 has nothing; initializes state 2 of t:0 at [-1]
        states                  => writes states initialized t:0
        after 44999ms           =>
        share-show g            => share-show g: g Stable 2/2 simple (a @2 nothing)
        after 1ms               => writes a current gone; writes a target gone; writes a member gone; writes g epoch 3
                                => writes target epoch 3
        share-show g            => share-show g: g Empty 3/3 simple ()
    ",
    );
}

/// KAFKA-20442.
#[test]
fn member_of_emptied_group_does_not_wait_for_assignment_interval() {
    check(
        r"
        topics t=1              =>
        share-beat a epoch=0    => writes a reads t; writes g epoch 2; writes a wants nothing; writes target epoch 2
                                => writes a @2 has nothing; writes states initializing t:0
                                => share-beat a: epoch 2 has nothing; initializes state 2 of t:0 at [-1]
        states                  => writes states initialized t:0
        share-beat a epoch=-1   => writes a current gone; writes a target gone; writes a member gone; writes g epoch 3
                                => writes target epoch 3; share-beat a: epoch -1
        share-beat b epoch=0    => writes b reads t; writes g epoch 4; writes b wants t:0; writes target epoch 4
                                => writes b @4 has t:0; share-beat b: epoch 4 has t:0
    ",
    );
}

#[test]
fn failed_state_initialization_is_retried() {
    check(
        r"
        topics t=1              =>
        share-beat a epoch=0    => writes a reads t; writes g epoch 2; writes a wants nothing; writes target epoch 2
                                => writes a @2 has nothing; writes states initializing t:0
                                => share-beat a: epoch 2 has nothing; initializes state 2 of t:0 at [-1]
        states COORDINATOR_NOT_AVAILABLE => writes states
        share-beat a epoch=2    => writes states initializing t:0; share-beat a: epoch 2; initializes state 2 of t:0 at [-1]
        # The share coordinator does not respond, so the request is retried after 30 s.
        after 29s               =>
        share-beat a epoch=2    => share-beat a: epoch 2
        after 1s                =>
        share-beat a epoch=2    => writes states initializing t:0; share-beat a: epoch 2; initializes state 2 of t:0 at [-1]
        states                  => writes states initialized t:0
    ",
    );
}

/// KAFKA-20742.
#[test]
fn added_partition_starts_at_offset_zero() {
    check(
        r"
        topics t=1              =>
        share-beat a epoch=0    => writes a reads t; writes g epoch 2; writes a wants nothing; writes target epoch 2
                                => writes a @2 has nothing; writes states initializing t:0
                                => share-beat a: epoch 2 has nothing; initializes state 2 of t:0 at [-1]
        states                  => writes states initialized t:0
        topics t=3              =>
        share-beat a epoch=2    => writes g epoch 3; writes states initializing t:1,2 initialized t:0
                                => share-beat a: epoch 2; initializes state 0 of t:1,2 at [0]
        states COORDINATOR_NOT_AVAILABLE 2 => writes states initialized t:0,1
        share-beat a epoch=2    => writes states initializing t:2 initialized t:0,1
                                => share-beat a: epoch 2; initializes state 0 of t:2 at [0]
        states FENCED_STATE_EPOCH => writes states initialized t:0,1,2
    ",
    );
}

#[test]
fn failed_partition_of_new_topic_does_not_count_as_added() {
    check(
        r"
        topics t=2              =>
        share-beat a epoch=0    => writes a reads t; writes g epoch 2; writes a wants nothing; writes target epoch 2
                                => writes a @2 has nothing; writes states initializing t:0,1
                                => share-beat a: epoch 2 has nothing; initializes state 2 of t:0,1 at [-1]
        states COORDINATOR_NOT_AVAILABLE 1 => writes states
        share-beat a epoch=2    => writes states initializing t:0,1; share-beat a: epoch 2
                                => initializes state 2 of t:0,1 at [-1]
    ",
    );
}

#[test]
fn state_initialization_is_retried_after_wall_clock_moves_back() {
    check(
        r"
        topics t=1              =>
        clock-error 1d          =>
        share-beat a epoch=0    => writes a reads t; writes g epoch 2; writes a wants nothing; writes target epoch 2
                                => writes a @2 has nothing; writes states initializing t:0
                                => share-beat a: epoch 2 has nothing; initializes state 2 of t:0 at [-1]
        clock-error 0s          =>
        after 30s               =>
        share-beat a epoch=2    => writes states initializing t:0; share-beat a: epoch 2; initializes state 2 of t:0 at [-1]
    ",
    );
}

#[test]
fn group_survives_restart() {
    check(
        r"
        topics t=1              =>
        share-beat a epoch=0    => writes a reads t; writes g epoch 2; writes a wants nothing; writes target epoch 2
                                => writes a @2 has nothing; writes states initializing t:0
                                => share-beat a: epoch 2 has nothing; initializes state 2 of t:0 at [-1]
        states                  => writes states initialized t:0
        after 1s                =>
        share-beat a epoch=2    => writes g epoch 3; writes a wants t:0; writes target epoch 3
                                => writes a @3 has t:0; share-beat a: epoch 3 has t:0
        restart                 =>
        share-show g            => share-show g: g Stable 3/3 simple (a @3 t:0)
        share-partitions        => share-partitions: t:0
        share-beat a epoch=3    => share-beat a: epoch 3
        after 45s               => writes a current gone; writes a target gone; writes a member gone; writes g epoch 4
                                => writes target epoch 4
    ",
    );
}

#[test]
fn failed_append_is_rolled_back() {
    check(
        r"
        topics t=1              =>
        log hold                =>
        share-beat a epoch=0    => writes a reads t; writes g epoch 2; writes a wants nothing; writes target epoch 2
                                => writes a @2 has nothing; writes states initializing t:0
        log fails NOT_ENOUGH_REPLICAS => share-beat a: COORDINATOR_NOT_AVAILABLE
        share-show g            => share-show g: GROUP_ID_NOT_FOUND
        log auto                =>
        share-beat a epoch=0    => writes a reads t; writes g epoch 2; writes a wants nothing; writes target epoch 2
                                => writes a @2 has nothing; writes states initializing t:0
                                => share-beat a: epoch 2 has nothing; initializes state 2 of t:0 at [-1]
    ",
    );
}

#[test]
fn admin_alters_offsets_and_deletes_empty_group() {
    check(
        r"
        topics t=2 u=1          =>
        share-alter t-0=5       => writes g epoch 2; writes states initializing t:0; initializes state 2 of t:0 at [5]
        states                  => writes states initialized t:0; share-alter t-0=5: ok
        share-alter t-7=5       => share-alter t-7=5: UNKNOWN_TOPIC_OR_PARTITION
        share-alter t-0=-1      => share-alter t-0=-1: INVALID_REQUEST
        share-alter x-0=5       => share-alter x-0=5: UNKNOWN_TOPIC_OR_PARTITION
        share-partitions        => share-partitions: t:0
        share-delete t          => writes states deleting t; deletes state of t:0
        states                  => writes states; share-delete t: ok
        share-delete u          => share-delete u: UNKNOWN_TOPIC_OR_PARTITION
        share-alter u-0=1       => writes g epoch 3; writes states initializing u:0; initializes state 3 of u:0 at [1]
        states                  => writes states initialized u:0; share-alter u-0=1: ok
        delete g                => writes states deleting u; deletes state of u:0
        states                  => writes target gone; writes states gone; writes g gone; delete g: ok
        share-show g            => share-show g: GROUP_ID_NOT_FOUND
        list                    => list:
        restart                 =>
        list                    => list:
    ",
    );
}

#[test]
fn non_empty_group_rejects_admin_changes_and_other_protocols() {
    check(
        r"
        topics t=1              =>
        share-beat a epoch=0    => writes a reads t; writes g epoch 2; writes a wants nothing; writes target epoch 2
                                => writes a @2 has nothing; writes states initializing t:0
                                => share-beat a: epoch 2 has nothing; initializes state 2 of t:0 at [-1]
        states                  => writes states initialized t:0
        share-alter t-0=5       => share-alter t-0=5: NON_EMPTY_GROUP
        share-delete t          => share-delete t: NON_EMPTY_GROUP
        delete g                => delete g: NON_EMPTY_GROUP
        # Other group types cannot use the group id.
        beat b epoch=0          => beat b: GROUP_ID_NOT_FOUND
        join b                  => join b: INCONSISTENT_GROUP_PROTOCOL
        commit t-0=5            => commit t-0=5: GROUP_ID_NOT_FOUND
        share-beat c epoch=0 group='' => share-beat c: INVALID_REQUEST
    ",
    );
}

#[test]
fn deleted_topic_is_removed_from_state_metadata() {
    check(
        r"
        topics t=1 u=1          =>
        share-beat a epoch=0 topics=t+u => writes a reads t+u; writes g epoch 2; writes a wants nothing; writes target epoch 2
                                => writes a @2 has nothing; writes states initializing t:0+u:0
                                => share-beat a: epoch 2 has nothing; initializes state 2 of t:0+u:0 at [-1]
        states                  => writes states initialized t:0+u:0
        topic-gone u            =>
        topic-deleted u id=117  => writes states initialized t:0
        share-partitions        => share-partitions: t:0
    ",
    );
}
