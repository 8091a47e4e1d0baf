//! Rules of share groups, stated as scenarios.

use super::scenario::check;

#[test]
fn partitions_are_assigned_when_their_state_is_made() {
    check(
        r"
        topics t=2              =>
        share-beat a epoch=0    => writes a reads t; writes g epoch 2; writes a wants nothing; writes target epoch 2
                                => writes a @2 has nothing; writes states begun t:0,1
                                => share-beat a: epoch 2 has nothing; asks state 2 of t:0,1 at [-1]
        share-beat a epoch=2    => share-beat a: epoch 2
        states                  => writes states made t:0,1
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

#[test]
fn more_members_than_partitions_share_them() {
    check(
        r"
        topics t=2              =>
        share-beat a epoch=0    => writes a reads t; writes g epoch 2; writes a wants nothing; writes target epoch 2
                                => writes a @2 has nothing; writes states begun t:0,1
                                => share-beat a: epoch 2 has nothing; asks state 2 of t:0,1 at [-1]
        states                  => writes states made t:0,1
        after 1s                =>
        share-beat b epoch=0    => writes b reads t; writes g epoch 3; writes a wants t:0; writes b wants t:1
                                => writes target epoch 3; writes b @3 has t:1; share-beat b: epoch 3 has t:1
        share-beat a epoch=2    => writes a @3 has t:0; share-beat a: epoch 3 has t:0
        after 1s                =>
        # Each partition has as many readers as the other: one member reads both.
        share-beat c epoch=0    => writes c reads t; writes g epoch 4; writes a wants t:0,1; writes c wants t:0
                                => writes target epoch 4
                                => writes c @4 has t:0; share-beat c: epoch 4 has t:0
        after 1s                =>
        # b leaves: its partition is taken over.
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
fn a_silent_member_is_out() {
    check(
        r"
        topics t=1              =>
        share-beat a epoch=0    => writes a reads t; writes g epoch 2; writes a wants nothing; writes target epoch 2
                                => writes a @2 has nothing; writes states begun t:0
                                => share-beat a: epoch 2 has nothing; asks state 2 of t:0 at [-1]
        states                  => writes states made t:0
        after 44999ms           =>
        share-show g            => share-show g: g Stable 2/2 simple (a @2 nothing)
        after 1ms               => writes a current gone; writes a target gone; writes a member gone; writes g epoch 3
        share-show g            => share-show g: g Empty 2/3 simple ()
    ",
    );
}

#[test]
fn a_state_that_is_not_made_is_asked_for_again() {
    check(
        r"
        topics t=1              =>
        share-beat a epoch=0    => writes a reads t; writes g epoch 2; writes a wants nothing; writes target epoch 2
                                => writes a @2 has nothing; writes states begun t:0
                                => share-beat a: epoch 2 has nothing; asks state 2 of t:0 at [-1]
        states COORDINATOR_NOT_AVAILABLE => writes states
        share-beat a epoch=2    => writes states begun t:0; share-beat a: epoch 2; asks state 2 of t:0 at [-1]
        # Nothing comes back: after a while it is asked again.
        after 29s               =>
        share-beat a epoch=2    => share-beat a: epoch 2
        after 1s                =>
        share-beat a epoch=2    => writes states begun t:0; share-beat a: epoch 2; asks state 2 of t:0 at [-1]
        states                  => writes states made t:0
    ",
    );
}

#[test]
fn a_clock_that_is_set_back_keeps_no_state_from_being_made() {
    check(
        r"
        topics t=1              =>
        clock-error 1d          =>
        share-beat a epoch=0    => writes a reads t; writes g epoch 2; writes a wants nothing; writes target epoch 2
                                => writes a @2 has nothing; writes states begun t:0
                                => share-beat a: epoch 2 has nothing; asks state 2 of t:0 at [-1]
        clock-error 0s          =>
        after 30s               =>
        share-beat a epoch=2    => writes states begun t:0; share-beat a: epoch 2; asks state 2 of t:0 at [-1]
    ",
    );
}

#[test]
fn a_group_is_what_its_log_says() {
    check(
        r"
        topics t=1              =>
        share-beat a epoch=0    => writes a reads t; writes g epoch 2; writes a wants nothing; writes target epoch 2
                                => writes a @2 has nothing; writes states begun t:0
                                => share-beat a: epoch 2 has nothing; asks state 2 of t:0 at [-1]
        states                  => writes states made t:0
        after 1s                =>
        share-beat a epoch=2    => writes g epoch 3; writes a wants t:0; writes target epoch 3
                                => writes a @3 has t:0; share-beat a: epoch 3 has t:0
        restart                 =>
        share-show g            => share-show g: g Stable 3/3 simple (a @3 t:0)
        share-partitions        => share-partitions: t:0
        share-beat a epoch=3    => share-beat a: epoch 3
        after 45s               => writes a current gone; writes a target gone; writes a member gone; writes g epoch 4
    ",
    );
}

#[test]
fn a_refused_decision_is_taken_back() {
    check(
        r"
        topics t=1              =>
        log hold                =>
        share-beat a epoch=0    => writes a reads t; writes g epoch 2; writes a wants nothing; writes target epoch 2
                                => writes a @2 has nothing; writes states begun t:0
        log fails NOT_ENOUGH_REPLICAS => share-beat a: COORDINATOR_NOT_AVAILABLE
        share-show g            => share-show g: GROUP_ID_NOT_FOUND
        log auto                =>
        share-beat a epoch=0    => writes a reads t; writes g epoch 2; writes a wants nothing; writes target epoch 2
                                => writes a @2 has nothing; writes states begun t:0
                                => share-beat a: epoch 2 has nothing; asks state 2 of t:0 at [-1]
    ",
    );
}

#[test]
fn an_operator_moves_and_deletes_an_empty_group() {
    check(
        r"
        topics t=2 u=1          =>
        share-alter t-0=5       => writes states begun t:0; asks state 1 of t:0 at [5]
        states                  => writes states made t:0; share-alter t-0=5: ok
        share-alter t-7=5       => share-alter t-7=5: UNKNOWN_TOPIC_OR_PARTITION
        share-alter t-0=-1      => share-alter t-0=-1: INVALID_REQUEST
        share-alter x-0=5       => share-alter x-0=5: UNKNOWN_TOPIC_OR_PARTITION
        share-partitions        => share-partitions: t:0
        share-delete t          => writes states going t; asks to forget t:0
        states                  => writes states; share-delete t: ok
        share-delete u          => share-delete u: UNKNOWN_TOPIC_OR_PARTITION
        share-alter u-0=1       => writes states begun u:0; asks state 1 of u:0 at [1]
        states                  => writes states made u:0; share-alter u-0=1: ok
        delete g                => writes states going u; asks to forget u:0
        states                  => writes target gone; writes states gone; writes g gone; delete g: ok
        share-show g            => share-show g: GROUP_ID_NOT_FOUND
        list                    => list:
        restart                 =>
        list                    => list:
    ",
    );
}

#[test]
fn a_group_with_members_is_left_alone() {
    check(
        r"
        topics t=1              =>
        share-beat a epoch=0    => writes a reads t; writes g epoch 2; writes a wants nothing; writes target epoch 2
                                => writes a @2 has nothing; writes states begun t:0
                                => share-beat a: epoch 2 has nothing; asks state 2 of t:0 at [-1]
        states                  => writes states made t:0
        share-alter t-0=5       => share-alter t-0=5: NON_EMPTY_GROUP
        share-delete t          => share-delete t: NON_EMPTY_GROUP
        delete g                => delete g: NON_EMPTY_GROUP
        # Nobody else can have its id.
        beat b epoch=0          => beat b: GROUP_ID_NOT_FOUND
        join b                  => join b: INCONSISTENT_GROUP_PROTOCOL
        commit t-0=5            => commit t-0=5: GROUP_ID_NOT_FOUND
        share-beat c epoch=0 group='' => share-beat c: INVALID_REQUEST
    ",
    );
}

#[test]
fn topics_that_are_gone_are_forgotten() {
    check(
        r"
        topics t=1 u=1          =>
        share-beat a epoch=0 topics=t+u => writes a reads t+u; writes g epoch 2; writes a wants nothing; writes target epoch 2
                                => writes a @2 has nothing; writes states begun t:0+u:0
                                => share-beat a: epoch 2 has nothing; asks state 2 of t:0+u:0 at [-1]
        states                  => writes states made t:0+u:0
        topic-gone u            =>
        topic-deleted u id=117  => writes states made t:0
        share-partitions        => share-partitions: t:0
    ",
    );
}
