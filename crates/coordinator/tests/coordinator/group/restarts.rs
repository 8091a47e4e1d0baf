//! Restarts of members, of the coordinator and of topics, in the combinations that `churn` has found.

use super::scenario::check_responses;

/// A static leader `i1` that owns both partitions of `t` in generation 1.
const STATIC_LEADER: &str = r"
        topics t=2                      =>
        join s instance=i               =>
        after 3s                        => join s: i1 gen 1 range leader i1 leads i1
        sync i1 gen=1 i1=consumer:t:0,1 => sync i1: t:0,1
";

/// A group that has selected `range` for its member `a1`, which also has `sticky`, on a new coordinator.
const LOADED: &str = r"
        topics t=2                      =>
        join a v3 protocols=range:t,sticky:t =>
        after 3s                        => join a: a1 gen 1 range leader a1 leads a1
        sync a1 gen=1 a1=consumer:t:0,1 => sync a1: t:0,1
        restart                         =>
";

#[track_caller]
fn check_after(before: &str, scenario: &str) {
    check_responses(&format!("{before}{scenario}"));
}

#[test]
fn static_restart_rebalances_only_if_the_topics_have_changed() {
    check_after(
        STATIC_LEADER,
        r"
        join s instance=i               => join s: i2 gen 1 range leader i2 leads i2 skip
        topics t=3                      =>
        join s instance=i               => join s: i3 gen 2 range leader i3 leads i3
        sync i3 gen=2 i3=consumer:t:0,1,2 => sync i3: t:0,1,2
        topic-gone t                    =>
        join s instance=i               => join s: i4 gen 3 range leader i4 leads i4
    ",
    );
}

#[test]
fn static_restart_with_another_subscription_rebalances() {
    check_after(
        STATIC_LEADER,
        r"
        join s instance=i protocols=range:t+u => join s: i2 gen 2 range leader i2 leads i2
    ",
    );
}

#[test]
fn static_restart_in_place_of_a_cooperative_rejoin_rebalances() {
    check_after(
        STATIC_LEADER,
        r"
        join s id=i1 instance=i owned=t:0,1 => join s: i1 gen 2 range leader i1 leads i1
        sync i1 gen=2 i1=consumer:t:0   => sync i1: t:0
        join s instance=i               => join s: i2 gen 3 range leader i2 leads i2
    ",
    );
}

#[test]
fn static_restart_keeps_the_partial_assignment_of_a_custom_assignor() {
    check_responses(
        r"
        topics t=2                      =>
        join s instance=i protocols=own:t =>
        after 3s                        => join s: i1 gen 1 own leader i1 leads i1
        sync i1 gen=1 protocol=own i1=consumer:t:0 => sync i1: t:0
        join s instance=i protocols=own:t => join s: i2 gen 1 own leader i2 leads i2 skip
    ",
    );
}

#[test]
fn static_member_whose_id_is_lost_in_a_failover_joins_again() {
    check_after(
        STATIC_LEADER,
        r"
        join s instance=i protocols=range:t+u => join s: i2 gen 2 range leader i2 leads i2
        restart                         =>
        sync i2 gen=2 instance=i        => sync i2: UNKNOWN_MEMBER_ID
        sync i2 gen=1 instance=i        => sync i2: FENCED_INSTANCE_ID
        beat b epoch=0                  => beat b: epoch 3 has nothing
        sync i2 gen=2 instance=i        => sync i2: UNKNOWN_MEMBER_ID
        sync i2 gen=1 instance=i        => sync i2: FENCED_INSTANCE_ID
    ",
    );
}

#[test]
fn member_with_an_unselected_protocol_joins_after_a_failover() {
    check_after(
        LOADED,
        r"
        join b v3 protocols=sticky:t    => join b: COORDINATOR_LOAD_IN_PROGRESS
        heartbeat a1 gen=1              => heartbeat a1: REBALANCE_IN_PROGRESS
        join a id=a1 protocols=range:t,sticky:t => join a: a1 gen 2 range leader a1 leads a1
        join c v3 protocols=other:t     => join c: INCONSISTENT_GROUP_PROTOCOL
        join b protocols=sticky:t       => join b: MEMBER_ID_REQUIRED b1
    ",
    );
}

#[test]
fn member_with_an_unselected_protocol_joins_after_a_failover_and_an_upgrade() {
    check_after(
        LOADED,
        r"
        beat b epoch=0                  => beat b: epoch 3 has nothing
        join c protocols=sticky:t       => join c: COORDINATOR_LOAD_IN_PROGRESS
        join a id=a1 protocols=range:t,sticky:t => join a: a1 gen 3 range leader
        join c protocols=other:t        => join c: INCONSISTENT_GROUP_PROTOCOL
        join c protocols=sticky:t       => join c: MEMBER_ID_REQUIRED m1
    ",
    );
}

#[test]
fn loaded_static_member_is_replaced_with_another_protocol() {
    check_after(
        STATIC_LEADER,
        r"
        restart                         =>
        join s instance=i protocols=sticky:t => join s: i2 gen 2 sticky leader i2 leads i2
    ",
    );
}

#[test]
fn member_whose_expiry_has_downgraded_the_group_joins_again() {
    check_responses(
        r"
        topics t=2                      =>
        beat b epoch=0                  => beat b: epoch 2 has t:0,1
        join a v3 session=60s           => join a: m1 gen 2 range leader
        after 46s                       =>
        beat b epoch=2                  => beat b: UNKNOWN_MEMBER_ID
    ",
    );
}

#[test]
fn default_assignor_is_applied_if_a_static_upgrade_requests_it() {
    check_after(
        STATIC_LEADER,
        r"
        beat b epoch=0 instance=i assignor=uniform => beat b: epoch 2 has t:0,1
        beat b epoch=-2 instance=i      => beat b: epoch -2
        beat c epoch=0 instance=i assignor=uniform => beat c: epoch 2 has t:0,1
    ",
    );
}

#[test]
fn classic_process_does_not_inherit_a_requested_assignor() {
    check_responses(
        r"
        config interval=0s              =>
        topics t=1                      =>
        beat a epoch=0                  => beat a: epoch 2 has t:0
        beat b epoch=0 instance=i assignor=range => beat b: epoch 3 has nothing
        join s instance=i               => join s: m1 gen 4 range leader
    ",
    );
}

#[test]
fn streams_member_revokes_a_task_whose_partition_is_gone() {
    check_responses(
        r"
        config streams_delay=0s         =>
        topics in=2                     =>
        stream a epoch=0                => stream a: epoch 2 has 0:0,1
        after 1s                        =>
        topic-gone in                   =>
        topics in=1                     =>
        stream a epoch=2 owned=0:0,1    => stream a: epoch 2 has 0:0
        stream a epoch=2 owned=0:0,1    => stream a: epoch 2 has 0:0
        stream a epoch=2 owned=0:0      => stream a: epoch 3
        stream a epoch=3 owned=0:0,1    => stream a: INVALID_REQUEST
    ",
    );
}

#[test]
fn sync_with_the_protocol_from_before_a_downgrade_rejoins_after_a_failover() {
    check_responses(
        r"
        config interval=0s              =>
        topics t=2                      =>
        beat b epoch=0                  => beat b: epoch 2 has t:0,1
        join a v3                       => join a: m1 gen 3 range leader
        join c v3 protocols=sticky:t,range:t => join c: m2 gen 4 sticky leader
        beat b epoch=-1                 => beat b: epoch -1
        restart                         =>
        sync m2 gen=4 protocol=sticky   => sync m2: REBALANCE_IN_PROGRESS
    ",
    );
}

#[test]
fn new_partition_during_the_join_of_a_returning_leader_rebalances() {
    check_after(
        STATIC_LEADER,
        r"
        join s instance=i               => join s: i2 gen 1 range leader i2 leads i2 skip
        topics t=3                      =>
        sync i2 gen=1 instance=i        => sync i2: REBALANCE_IN_PROGRESS
        join s id=i2 instance=i         => join s: i2 gen 2 range leader i2 leads i2
    ",
    );
}

#[test]
fn repeated_sync_of_a_leader_does_not_check_the_topics() {
    check_after(
        STATIC_LEADER,
        r"
        join s instance=i               => join s: i2 gen 1 range leader i2 leads i2 skip
        sync i2 gen=1 instance=i        => sync i2: t:0,1
        topics t=3                      =>
        sync i2 gen=1 instance=i        => sync i2: t:0,1
    ",
    );
}

#[test]
fn upgrade_makes_a_member_give_up_a_partition_that_is_gone() {
    check_after(
        STATIC_LEADER,
        r"
        join c v3                       =>
        join s id=i1 instance=i         => join c: c1 gen 2 range leader i1
                                        => join s: i1 gen 2 range leader i1 leads c1 i1
        sync i1 gen=2 i1=consumer:t:0 c1=consumer:t:1 => sync i1: t:0
        topic-gone t                    =>
        topics t=1                      =>
        beat b epoch=0 instance=i       => beat b: epoch 3 has t:0
        heartbeat c1 gen=2              => heartbeat c1: REBALANCE_IN_PROGRESS
    ",
    );
}
