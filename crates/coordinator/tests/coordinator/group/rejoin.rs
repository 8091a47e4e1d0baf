//! Members of consumer groups that join again with other settings, or after a compaction.

use super::scenario::check_responses;

/// KAFKA-20434.
#[test]
fn static_member_with_another_assignor_gets_a_new_assignment() {
    check_responses(
        r"
        config interval=0s              =>
        topics t=2                      =>
        beat a epoch=0 instance=i       => beat a: epoch 2 has t:0,1
        beat a epoch=-2 instance=i      => beat a: epoch -2
        beat b epoch=0 instance=i assignor=range => beat b: epoch 3 has t:0,1
        beat b epoch=-2 instance=i      => beat b: epoch -2
        beat c epoch=0 instance=i assignor=range => beat c: epoch 3 has t:0,1
    ",
    );
}

#[test]
fn static_member_does_not_inherit_an_assignor_or_a_regex() {
    check_responses(
        r"
        config interval=0s              =>
        topics t=1 u=1                  =>
        beat a epoch=0 instance=i assignor=range topics=t regex=u => resolves; beat a: epoch 2 has t:0
        resolve                         =>
        beat a epoch=2 instance=i owned=t:0 => beat a: epoch 3 has t:0+u:0
        beat a epoch=-2 instance=i      => beat a: epoch -2
        beat b epoch=0 instance=i topics=t => beat b: epoch 4 has t:0
        show g                          => show g: g Stable 4/4 uniform (b @4 t:0)
    ",
    );
}

/// KAFKA-21566.
#[test]
fn first_configured_assignor_wins_a_tie() {
    check_responses(
        r"
        config interval=0s assignors=range,uniform =>
        beat a epoch=0 assignor=uniform => beat a: epoch 2 has nothing
        beat b epoch=0 assignor=range   => beat b: epoch 3 has nothing
        show g                          => show g: g Reconciling 3/3 range (a @2 nothing, b @3 nothing)
    ",
    );
}

#[test]
fn member_cannot_change_its_instance_id() {
    check_responses(
        r"
        config interval=0s              =>
        beat a epoch=0 instance=i       => beat a: epoch 2 has nothing
        beat b epoch=0                  => beat b: epoch 3 has nothing
        beat a epoch=0 instance=j       => beat a: INVALID_REQUEST
        beat a epoch=-2 instance=i      => beat a: epoch -2
        beat b epoch=0 instance=i       => beat b: INVALID_REQUEST
        beat a epoch=0 instance=i       => beat a: epoch 3 has nothing
    ",
    );
}

/// KAFKA-21409.
#[test]
fn partitions_move_when_their_member_changes_to_a_regex_without_topics() {
    check_responses(
        r"
        config interval=0s              =>
        topics t=2                      =>
        beat a epoch=0 regex=t          => resolves; beat a: epoch 1 has nothing
        resolve                         =>
        beat a epoch=1                  => beat a: epoch 2 has t:0,1
        beat b epoch=0                  => beat b: epoch 3 has nothing
        after 11s                       =>
        beat a epoch=2 regex=x owned=none => resolves; beat a: epoch 3 has nothing
        resolve                         =>
        beat b epoch=3                  => beat b: epoch 4 has t:0,1
    ",
    );
}

/// KAFKA-20442.
#[test]
fn next_member_of_an_empty_group_does_not_wait_for_the_assignment_interval() {
    check_responses(
        r"
        topics t=2                      =>
        beat a epoch=0                  => beat a: epoch 2 has t:0,1
        beat a epoch=-1                 => beat a: epoch -1
        show g                          => show g: g Empty 3/3 uniform ()
        beat b epoch=0                  => beat b: epoch 4 has t:0,1
    ",
    );
}

/// KAFKA-21102.
#[test]
fn member_is_gone_if_only_its_last_tombstone_is_loaded() {
    check_responses(
        r"
        config interval=0s              =>
        topics t=2                      =>
        beat a epoch=0                  => beat a: epoch 2 has t:0,1
        beat a epoch=-1                 => beat a: epoch -1
        log drops a current gone        =>
        log drops a target gone         =>
        restart                         =>
        beat b epoch=0                  => beat b: epoch 4 has t:0,1
    ",
    );
}

/// KAFKA-21117.
#[test]
fn group_changes_its_type_if_the_tombstones_of_the_old_type_are_missing() {
    check_responses(
        r"
        config delay=0s                 =>
        topics t=2                      =>
        commit t-0=5                    => commit t-0=5: ok
        beat a epoch=0                  => beat a: epoch 2 has t:0,1
        join c v3                       => join c: m1 gen 2 range leader
        beat a epoch=-1                 => beat a: epoch -1
        log drops g gone                =>
        log drops m1 member gone        =>
        restart                         =>
        list type=consumer              => list:
        list type=classic               => list: g PreparingRebalance consumer classic
        # The restart has interrupted the downgrade's rebalance, which must end before an upgrade.
        join c id=m1 v3                 => join c: m1 gen 4 range leader m1 leads m1
        beat b epoch=0 topics=u         => beat b: epoch 6 has nothing
        log drops g gone                =>
        restart                         =>
        list type=classic               => list:
        list type=consumer              => list: g Reconciling consumer consumer
        fetch all                       => fetch all: t-0=5
    ",
    );
}
