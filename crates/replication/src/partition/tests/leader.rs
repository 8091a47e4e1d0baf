//! The leader's high watermark and ISR changes.

use super::scenario::check;

#[test]
fn record_is_committed_when_whole_isr_has_it() {
    check(
        r"
        replicas 1,2,3            => isr=1,2,3 high_watermark=0
        append 5                  =>
        fetch 2 @5                =>
        fetch 3 @3                => high_watermark=3
        fetch 3 @5                => high_watermark=5
        append 2; fetch 2 @7; fetch 3 @7  => high_watermark=7
    ",
    );
}

#[test]
fn lagging_follower_counts_until_controller_commits_shrink() {
    check(
        r"
        replicas 1,2,3 lag=10s    => isr=1,2,3 high_watermark=0
        append 5; fetch 2 @5; fetch 3 @0  =>
        after 9s; fetch 2 @5      =>
        after 2s                  => proposes isr=1,2
        append 1; fetch 2 @6      =>                       # 3 is still in the maximal ISR
        accepted                  => isr=1,2 high_watermark=6
    ",
    );
}

#[test]
fn follower_keeping_up_with_busy_leader_stays_in_sync() {
    check(
        r"
        replicas 1,2 lag=10s      => isr=1,2 high_watermark=0
        append 5; fetch 2 @0      =>
        after 4s; append 5; fetch 2 @5     => high_watermark=5     # caught up as of its previous fetch
        after 4s; append 5; fetch 2 @10    => high_watermark=10
        after 6s                  =>
        after 1s                  => proposes isr=1
    ",
    );
}

#[test]
fn nothing_is_committed_below_min_isr() {
    // KIP-966, "last replica standing": records that only one replica had were acknowledged, and lost with
    // it.
    check(
        r"
        replicas 1,2,3 isr=1,2 min=2 lag=10s  => isr=1,2 high_watermark=0
        append 3; fetch 2 @3      => high_watermark=3
        assigned isr=1            => isr=1
        append 4                  =>
        fetch 2 @5                => proposes isr=1,2
        accepted                  => isr=1,2 high_watermark=5
        fetch 2 @7                => high_watermark=7
    ",
    );
}

#[test]
fn adding_replica_does_not_raise_min_isr() {
    check(
        r"
        replicas 1,2 isr=1 adding=2 min=2 => isr=1 high_watermark=0
        append 3                          => high_watermark=3
    ",
    );
}

#[test]
fn min_isr_is_capped_at_replica_count() {
    check(
        r"
        replicas 1,2 min=3        => isr=1,2 high_watermark=0
        append 3; fetch 2 @3      => high_watermark=3
    ",
    );
}

#[test]
fn new_leader_keeps_high_watermark_until_followers_fetch() {
    check(
        r"
        replicas 1,2 end=10 hw=6  => isr=1,2 high_watermark=6
        fetch 2 @4                =>                       # it never decreases
        fetch 2 @8                => high_watermark=8
        fetch 2 @10               => high_watermark=10
    ",
    );
}

#[test]
fn follower_joins_isr_at_high_watermark_and_epoch_start() {
    check(
        r"
        replicas 1,2,3 isr=1,2 end=10 hw=6    => isr=1,2 high_watermark=6
        fetch 3 @8                =>                       # the leader epoch starts at 10
        fetch 2 @10               => high_watermark=10
        fetch 3 @9                =>
        fetch 3 @10               => proposes isr=1,2,3
        append 5; fetch 2 @15     =>                       # 3 may be in sync by now
        accepted                  => isr=1,2,3
        fetch 3 @15               => high_watermark=15
    ",
    );
}

#[test]
fn restarted_follower_commits_nothing_through_an_outdated_isr() {
    check(
        r"
        replicas 1,2,3 isr=1,2 min=2                => isr=1,2 high_watermark=0
        append 2; fetch 2 @2 epoch=200              =>        # the leader has missed the registration
        registered 2 epoch=200; assigned isr=1      => isr=1
        fetch 2 @2 epoch=200                        => proposes isr=1,2@200
        accepted                                    => isr=1,2 high_watermark=2
    ",
    );
}

#[test]
fn fenced_follower_or_stale_broker_epoch_does_not_join_isr() {
    // KIP-903: after an unclean restart, a broker rejoined the ISR through a fetch from its previous
    // incarnation.
    check(
        r"
        replicas 1,2,3 isr=1      => isr=1 high_watermark=0
        fenced 2; fetch 2 @0      =>
        registered 2 epoch=200    =>
        fetch 2 @0                =>                       # in epoch 102
        fetch 2 @0 epoch=200      => proposes isr=1,2@200
        fetch 2 @0                => NOT_LEADER_OR_FOLLOWER
        accepted                  => isr=1,2
        fetch 3 @0 epoch=-1       => proposes isr=1,2@200,3    # older brokers send no epoch
    ",
    );
}

#[test]
fn fetch_from_non_replica_is_rejected() {
    // CVE-2018-1288: a client that posed as a replica moved the high watermark.
    check(
        r"
        replicas 1,2              => isr=1,2 high_watermark=0
        append 5; fetch 9 @5      => NOT_LEADER_OR_FOLLOWER
    ",
    );
}

#[test]
fn slow_follower_is_in_isr_only_while_it_is_needed() {
    check(
        r"
        replicas 1,2,3 min=2              => isr=1,2,3 high_watermark=0
        slow 3; fetch 3 @0                => proposes isr=1,2
        append 5; fetch 2 @5              =>                  # it can still be elected
        accepted                          => isr=1,2 high_watermark=5
        fetch 3 @5                        =>
        fenced 2; assigned isr=1          => isr=1
        fetch 3 @5                        => proposes isr=1,3
        accepted; after 1s                => isr=1,3
    ",
    );
}

#[test]
fn slow_followers_do_not_leave_leader_alone() {
    check(
        r"
        replicas 1,2,3 min=1              => isr=1,2,3 high_watermark=0
        slow 2,3; fetch 3 @0              => proposes isr=1,3
        accepted; after 1s                => isr=1,3
    ",
    );
}

#[test]
fn rejected_isr_change_is_rolled_back() {
    check(
        r"
        replicas 1,2,3 isr=1,2    => isr=1,2 high_watermark=0
        fetch 3 @0                => proposes isr=1,2,3
        append 5; fetch 2 @5; fenced 3     =>
        rejected INELIGIBLE_REPLICA        => high_watermark=5
        registered 3; fetch 3 @5  => proposes isr=1,2,3
    ",
    );
}

#[test]
fn isr_change_with_unknown_outcome_is_retried_and_stays_pending() {
    check(
        r"
        replicas 1,2 lag=10s      => isr=1,2 high_watermark=0
        append 5; after 11s       => proposes isr=1
        rejected REQUEST_TIMED_OUT => proposes isr=1
        append 1                  =>                       # the change may still be rejected
        accepted                  => isr=1 high_watermark=6
    ",
    );
}

#[test]
fn isr_change_with_stale_partition_epoch_waits_for_metadata() {
    check(
        r"
        replicas 1,2,3 lag=10s    => isr=1,2,3 high_watermark=0
        append 5; fetch 2 @5; after 11s; fetch 2 @5    => proposes isr=1,2
        rejected INVALID_UPDATE_VERSION    =>
        after 11s                 =>
        assigned isr=1,2          => isr=1,2 high_watermark=5
    ",
    );
}

#[test]
fn disconnected_follower_is_removed_after_reconnect_timeout() {
    check(
        r"
        replicas 1,2,3 min=2      => isr=1,2,3 high_watermark=0
        append 5; fetch 2 @5; fetch 3 @5   => high_watermark=5
        disconnected 3; append 1; fetch 2 @6  =>
        after 0.2s                =>
        after 0.1s                => proposes isr=1,2
        accepted                  => isr=1,2 high_watermark=6
    ",
    );
}

#[test]
fn disconnect_does_not_shrink_isr_below_minimum() {
    check(
        r"
        replicas 1,2,3 isr=1,2 min=2 lag=10s  => isr=1,2 high_watermark=0
        disconnected 2; after 1s  =>                       # the ISR would fall below the minimum
        fetch 2 @0; append 1; after 1s     =>
        after 11s                 => proposes isr=1
    ",
    );
}

#[test]
fn reassignment_adds_and_removes_replicas() {
    check(
        r"
        replicas 1,2              => isr=1,2 high_watermark=0
        append 5; fetch 2 @5      => high_watermark=5
        assigned replicas=1,2,3 isr=1,2; registered 3  =>
        fetch 3 @0                =>
        append 1; fetch 2 @6      => high_watermark=6      # 3 has never caught up: the leader does not wait
        fetch 3 @6                => proposes isr=1,2,3
        accepted                  => isr=1,2,3
        assigned replicas=1,3 isr=1,3      => isr=1,3
        fetch 2 @6                => NOT_LEADER_OR_FOLLOWER
        append 1; fetch 3 @7      => high_watermark=7
    ",
    );
}

#[test]
fn retried_isr_change_keeps_original_broker_epoch() {
    check(
        r"
        replicas 1,2,3 isr=1,2 end=5      => isr=1,2 high_watermark=0
        fetch 2 @5                        => high_watermark=5
        fetch 3 @5                        => proposes isr=1,2,3
        # Broker 3 loses power, and its unsynced records.
        registered 3 epoch=203; fetch 3 @0 epoch=203 =>
        rejected REQUEST_TIMED_OUT        => proposes isr=1,2,3
        rejected INELIGIBLE_REPLICA       =>
        fetch 3 @5 epoch=203              => proposes isr=1,2,3@203
    ",
    );
}
