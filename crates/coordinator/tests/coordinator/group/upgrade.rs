//! Upgrades of classic groups that are rebalancing, or whose last assignment is not a valid target.

use super::scenario::check_responses;

/// KAFKA-21684.
#[test]
fn moving_partition_keeps_its_owner_until_it_is_revoked() {
    check_responses(
        r"
        topics t=4                      =>
        join a v3                       =>
        after 3s                        => join a: a1 gen 1 range leader a1 leads a1
        sync a1 gen=1 a1=consumer:t:0,1,2,3 => sync a1: t:0,1,2,3
        join c v3                       =>
        join a id=a1 owned=t:0,1,2,3    => join a: a1 gen 2 range leader a1 leads a1 c1
                                        => join c: c1 gen 2 range leader a1
        sync a1 gen=2 a1=consumer:t:0,1 => sync a1: t:0,1
        beat b epoch=0                  => beat b: epoch 4 has nothing
        join c id=c1                    => join c: c1 gen 4 range leader
        sync c1 gen=4                   => sync c1: nothing
        heartbeat a1 gen=2              => heartbeat a1: REBALANCE_IN_PROGRESS
        join a id=a1 owned=t:0,1        => join a: a1 gen 4 range leader
        beat b epoch=4                  => beat b: epoch 4 has t:2
    ",
    );
}

/// KAFKA-21645.
#[test]
fn partitions_keep_their_owner_when_a_rebalance_restarts_before_the_sync() {
    check_responses(
        r"
        topics t=4                      =>
        join a v3                       =>
        after 3s                        => join a: a1 gen 1 range leader a1 leads a1
        sync a1 gen=1 a1=consumer:t:0,1,2,3 => sync a1: t:0,1,2,3
        join c v3                       =>
        join a id=a1                    => join a: a1 gen 2 range leader a1 leads a1 c1
                                        => join c: c1 gen 2 range leader a1
        leave c1                        => leave c1: ok
        beat b epoch=0                  => beat b: epoch 4 has nothing
        show g                          => show g: g Reconciling 4/4 uniform (a1 @2 classic t:0,1,2,3 wants t:0,1, b @4 nothing wants t:2,3)
    ",
    );
}

/// KAFKA-21647.
#[test]
fn partition_in_two_assignments_gets_one_owner() {
    check_responses(
        r"
        topics t=4                      =>
        join a v3                       =>
        after 3s                        => join a: a1 gen 1 range leader a1 leads a1
        sync a1 gen=1 a1=consumer:t:0,1,2,3 => sync a1: t:0,1,2,3
        join c v3                       =>
        join a id=a1 owned=t:0,1,2,3    => join a: a1 gen 2 range leader a1 leads a1 c1
                                        => join c: c1 gen 2 range leader a1
        sync a1 gen=2 a1=consumer:t:0,1,2 c1=consumer:t:2,3 => sync a1: t:0,1,2
        beat b epoch=0 topics=none      => beat b: epoch 3 has nothing
        show g                          => show g: g Reconciling 3/3 uniform (a1 @2 classic t:0,1,2 wants t:0,1, b @3 nothing, c1 @2 classic t:3 wants t:2,3)
    ",
    );
}

/// KAFKA-21581.
#[test]
fn static_member_gets_the_partitions_of_a_member_that_has_just_left() {
    check_responses(
        r"
        topics t=4                      =>
        join s instance=i               =>
        after 3s                        => join s: i1 gen 1 range leader i1 leads i1
        sync i1 gen=1                   => sync i1: -
        join c v3                       =>
        join s id=i1 instance=i         => join c: c1 gen 2 range leader i1
                                        => join s: i1 gen 2 range leader i1 leads c1 i1
        sync i1 gen=2 i1=consumer:t:0,1 c1=consumer:t:2,3 => sync i1: t:0,1
        leave c1                        => leave c1: ok
        beat b epoch=0 instance=i       => beat b: epoch 3 has t:0,1,2,3
    ",
    );
}

/// KAFKA-21684.
#[test]
fn static_member_gets_partitions_that_the_leader_has_not_seen() {
    check_responses(
        r"
        topics t=2                      =>
        join s instance=i               =>
        after 3s                        => join s: i1 gen 1 range leader i1 leads i1
        sync i1 gen=1 i1=consumer:t:0,1 => sync i1: t:0,1
        topics t=4                      =>
        beat b epoch=0 instance=i       => beat b: epoch 2 has t:0,1,2,3
    ",
    );
}

/// KAFKA-21649. The epoch advances, so that classic members learn of the loss.
#[test]
fn partitions_that_do_not_exist_are_dropped() {
    check_responses(
        r"
        topics t=2                      =>
        join s instance=i               =>
        after 3s                        => join s: i1 gen 1 range leader i1 leads i1
        sync i1 gen=1 i1=consumer:t:0,1,2,3 => sync i1: t:0,1,2,3
        beat b epoch=0 instance=i       => beat b: epoch 2 has t:0,1
    ",
    );
}

/// KAFKA-21584.
#[test]
fn member_of_a_group_without_a_generation_gets_a_positive_epoch() {
    check_responses(
        r"
        topics t=2                      =>
        join s instance=i               =>
        beat b epoch=0 instance=i       => join s: REBALANCE_IN_PROGRESS i1; beat b: epoch 2 has t:0,1
    ",
    );
}

/// KAFKA-21467.
#[test]
fn member_without_the_selected_protocol_does_not_prevent_an_upgrade() {
    check_responses(
        r"
        topics t=2                      =>
        join a v3 protocols=range:t,sticky:t =>
        after 3s                        => join a: a1 gen 1 range leader a1 leads a1
        sync a1 gen=1 a1=consumer:t:0,1 => sync a1: t:0,1
        join c v3 protocols=sticky:t    =>
        beat b epoch=0                  => join c: REBALANCE_IN_PROGRESS c1; beat b: epoch 3 has nothing
    ",
    );
}

/// KAFKA-21719.
#[test]
fn sync_may_name_the_protocol_that_the_classic_group_selected() {
    check_responses(
        r"
        config delay=1s                 =>
        topics t=2                      =>
        join a v3 protocols=range:t,sticky:t =>
        join c v3 protocols=sticky:t    =>
        after 2s                        => join a: a1 gen 1 sticky leader a1 leads a1 c1
                                        => join c: c1 gen 1 sticky leader a1
        beat b epoch=0 topics=u         => beat b: epoch 3 has nothing
        sync a1 gen=1 protocol=other    => sync a1: INCONSISTENT_GROUP_PROTOCOL
        sync a1 gen=1 protocol=sticky   => sync a1: REBALANCE_IN_PROGRESS
    ",
    );
}

/// KAFKA-21648.
#[test]
fn rebalancing_group_is_described_without_assignments() {
    check_responses(
        r"
        topics t=4                      =>
        join a v3                       =>
        after 3s                        => join a: a1 gen 1 range leader a1 leads a1
        sync a1 gen=1 a1=consumer:t:0,1,2,3 => sync a1: t:0,1,2,3
        describe g                      => describe g: g Stable consumer range (a1*:t:0,1,2,3)
        join c v3                       =>
        describe g                      => describe g: g PreparingRebalance consumer (a1:- c1:-)
    ",
    );
}

/// KAFKA-20662.
#[test]
fn unreadable_subscription_is_refused_after_the_member_has_an_id() {
    check_responses(
        r"
        beat b epoch=0                  => beat b: epoch 2 has nothing
        join a protocols=range          => join a: MEMBER_ID_REQUIRED m1
        join a id=m1 protocols=range    => join a: INCONSISTENT_GROUP_PROTOCOL
    ",
    );
}

/// KAFKA-21458.
#[test]
fn classic_members_of_a_consumer_group_get_new_partitions() {
    check_responses(
        r"
        config policy=upgrade interval=0s =>
        topics t=4                      =>
        join a v3                       =>
        after 3s                        => join a: a1 gen 1 range leader a1 leads a1
        sync a1 gen=1 a1=consumer:t:0,1,2,3 => sync a1: t:0,1,2,3
        beat b epoch=0 topics=u         => beat b: epoch 2 has nothing
        beat b epoch=-1                 => beat b: epoch -1
        join a id=a1                    => join a: a1 gen 3 range leader
        sync a1 gen=3                   => sync a1: t:0,1,2,3
        heartbeat a1 gen=3              => heartbeat a1: ok
        topics t=5                      =>
        heartbeat a1 gen=3              => heartbeat a1: REBALANCE_IN_PROGRESS
        join a id=a1                    => join a: a1 gen 4 range leader
        sync a1 gen=4                   => sync a1: t:0,1,2,3,4
    ",
    );
}

/// KAFKA-21303.
#[test]
fn classic_member_keeps_its_session_timeout_on_a_new_coordinator() {
    check_responses(
        r"
        topics t=4                      =>
        join a v3                       =>
        after 3s                        => join a: a1 gen 1 range leader a1 leads a1
        sync a1 gen=1 a1=consumer:t:0,1,2,3 => sync a1: t:0,1,2,3
        beat b epoch=0 topics=u         => beat b: epoch 2 has nothing
        restart                         =>
        after 10s                       =>
        show g                          => show g: g Assigning 2/3 uniform (b @2 nothing)
    ",
    );
}
