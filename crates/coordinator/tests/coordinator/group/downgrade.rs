//! Downgrades of consumer groups whose members are in the middle of a rebalance.

use super::scenario::check_responses;

#[test]
fn member_in_an_earlier_epoch_commits_before_it_rejoins() {
    check_responses(
        r"
        config interval=0s              =>
        topics t=2                      =>
        join a v3                       =>
        after 3s                        => join a: a1 gen 1 range leader a1 leads a1
        sync a1 gen=1 a1=consumer:t:0,1 => sync a1: t:0,1
        beat b epoch=0                  => beat b: epoch 2 has nothing
        beat b epoch=-1                 => beat b: epoch -1
        heartbeat a1 gen=1              => heartbeat a1: REBALANCE_IN_PROGRESS
        commit t-0=5 member=a1 gen=1    => commit t-0=5: ok
        commit t-0=5 member=a1 gen=0    => commit t-0=5: ILLEGAL_GENERATION
        join a id=a1                    => join a: a1 gen 3 range leader a1 leads a1
        heartbeat a1 gen=1              => heartbeat a1: ILLEGAL_GENERATION
    ",
    );
}

#[test]
fn replacement_gets_no_partition_that_another_member_still_owns() {
    check_responses(
        r"
        config interval=0s              =>
        topics t=2                      =>
        join a v3                       =>
        after 3s                        => join a: a1 gen 1 range leader a1 leads a1
        sync a1 gen=1 a1=consumer:t:0,1 => sync a1: t:0,1
        beat b epoch=0 instance=i       => beat b: epoch 2 has nothing
        join s instance=i               => join s: m1 gen 2 range leader
        sync m1 gen=2                   => sync m1: REBALANCE_IN_PROGRESS
    ",
    );
}

#[test]
fn upgrade_during_the_rebalance_of_a_downgrade_keeps_the_owners_and_their_epochs() {
    check_responses(
        r"
        config interval=0s              =>
        topics t=2                      =>
        join a v3                       =>
        after 3s                        => join a: a1 gen 1 range leader a1 leads a1
        sync a1 gen=1 a1=consumer:t:0,1 => sync a1: t:0,1
        beat b epoch=0                  => beat b: epoch 2 has nothing
        beat b epoch=-1                 => beat b: epoch -1
        beat c epoch=0                  => beat c: epoch 4 has nothing
        show g                          => show g: g Reconciling 4/4 uniform (a1 @1 classic t:0,1 wants t:0, c @4 nothing wants t:1)
        heartbeat a1 gen=1              => heartbeat a1: REBALANCE_IN_PROGRESS
        commit t-1=5 member=a1 gen=1 id=116 => commit t-1=5: ok
    ",
    );
}

#[test]
fn rebalance_of_a_downgrade_resumes_on_a_new_coordinator() {
    check_responses(
        r"
        config interval=0s              =>
        topics t=2                      =>
        join a v3                       =>
        after 3s                        => join a: a1 gen 1 range leader a1 leads a1
        sync a1 gen=1 a1=consumer:t:0,1 => sync a1: t:0,1
        beat b epoch=0                  => beat b: epoch 2 has nothing
        join a id=a1                    => join a: a1 gen 2 range leader
        sync a1 gen=2                   => sync a1: t:0
        beat b epoch=-1                 => beat b: epoch -1
        restart                         =>
        heartbeat a1 gen=2              => heartbeat a1: REBALANCE_IN_PROGRESS
        join a id=a1                    => join a: a1 gen 3 range leader a1 leads a1
        sync a1 gen=3 a1=consumer:t:0,1 => sync a1: t:0,1
        restart                         =>
        heartbeat a1 gen=3              => heartbeat a1: ok
    ",
    );
}

#[test]
fn member_in_an_earlier_epoch_commits_its_partitions_on_a_new_coordinator() {
    check_responses(
        r"
        config interval=0s              =>
        topics t=2                      =>
        join a v3                       =>
        after 3s                        => join a: a1 gen 1 range leader a1 leads a1
        sync a1 gen=1 a1=consumer:t:0   => sync a1: t:0
        beat b epoch=0 topics=u         => beat b: epoch 3 has nothing
        beat b epoch=-1                 => beat b: epoch -1
        restart                         =>
        heartbeat a1 gen=1              => heartbeat a1: REBALANCE_IN_PROGRESS
        commit t-0=5 member=a1 gen=1 id=116 => commit t-0=5: ok
        commit t-1=5 member=a1 gen=1 id=116 => commit t-1=5: ILLEGAL_GENERATION
        sync a1 gen=4                   => sync a1: REBALANCE_IN_PROGRESS
        beat c epoch=0                  => beat c: COORDINATOR_LOAD_IN_PROGRESS
        join a id=a1                    => join a: a1 gen 4 range leader a1 leads a1
        heartbeat a1 gen=1              => heartbeat a1: ILLEGAL_GENERATION
        sync a1 gen=4 a1=consumer:t:0,1 => sync a1: t:0,1
        beat c epoch=0                  => beat c: epoch 5 has nothing
    ",
    );
}

/// Only the leader watches the topics for new partitions.
#[test]
fn replacement_leads_a_stable_group_or_starts_a_rebalance() {
    check_responses(
        r"
        topics t=2                      =>
        beat b epoch=0 instance=i       => beat b: epoch 2 has t:0,1
        join s instance=i               => join s: m1 gen 2 range leader m1 leads m1 skip
        sync m1 gen=2                   => sync m1: t:0,1
        beat b epoch=0 instance=i group=h => beat b: epoch 2 has t:0,1
        join s instance=i group=h v8    => join s: m2 gen 2 range leader
        sync m2 gen=2 group=h           => sync m2: REBALANCE_IN_PROGRESS
    ",
    );
}

#[test]
fn sync_with_a_protocol_that_the_downgrade_did_not_select_makes_the_member_rejoin() {
    check_responses(
        r"
        config interval=0s              =>
        topics t=2                      =>
        beat b epoch=0                  => beat b: epoch 2 has t:0,1
        join c v3 protocols=sticky:t    => join c: m1 gen 3 sticky leader
        join a v3 protocols=range:t,sticky:t => join a: m2 gen 4 range leader
        beat b epoch=-1                 => beat b: epoch -1
        sync m2 gen=4 protocol=range    => sync m2: REBALANCE_IN_PROGRESS
    ",
    );
}

#[test]
fn static_member_whose_replacement_has_downgraded_the_group_is_fenced() {
    check_responses(
        r"
        topics t=2                      =>
        beat b epoch=0 instance=i       => beat b: epoch 2 has t:0,1
        join s instance=i               => join s: m1 gen 2 range leader m1 leads m1 skip
        beat b epoch=2 instance=i       => beat b: FENCED_INSTANCE_ID
        beat c epoch=2 instance=j       => beat c: UNKNOWN_MEMBER_ID
    ",
    );
}
