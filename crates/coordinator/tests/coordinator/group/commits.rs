//! Offset commit, fetch, deletion and expiration.

use super::scenario::check;

#[test]
fn simple_consumer_commits_and_fetches() {
    check(
        r"
        commit t-0=5 t-1=6 u-0=7 meta=text => writes g t-0=5; writes g t-1=6; writes g u-0=7; commit t-0=5: ok ok ok
        fetch t-0 t-2 u-0               => fetch t-0: t-0=5(text) t-2=-1 u-0=7(text)
        fetch all                       => fetch all: t-0=5(text) t-1=6(text) u-0=7(text)
        fetch t-0 stable                => fetch t-0: t-0=5(text)
        describe g                      => describe g: g Empty ()
        list                            => list: g Empty classic
        fetch t-0 group=other           => fetch t-0: t-0=-1
        fetch all group=other           => fetch all: nothing
    ",
    );
}

#[test]
fn empty_group_id_is_valid_only_for_commit_and_fetch() {
    check(
        r"
        commit t-0=5 group=''           => writes t-0=5; commit t-0=5: ok
        fetch t-0 group=''              => fetch t-0: t-0=5
        txn t-0=5 pid=1 group=''        => txn t-0=5: INVALID_GROUP_ID
        offset-delete t-0 group=''      => offset-delete t-0: INVALID_GROUP_ID
    ",
    );
}

#[test]
fn commit_with_generation_requires_existing_group() {
    check(
        r"
        commit t-0=5 gen=0              => commit t-0=5: GROUP_ID_NOT_FOUND
        commit t-0=5 gen=0 v8           => commit t-0=5: ILLEGAL_GENERATION
        commit t-0=5 member=x           => writes g t-0=5; commit t-0=5: ok
        commit t-0=5 member=x gen=0     => commit t-0=5: UNKNOWN_MEMBER_ID
        txn t-0=5 pid=1 gen=1 group=h   => txn t-0=5: ILLEGAL_GENERATION
    ",
    );
}

#[test]
fn commit_validation_depends_on_group_state() {
    check(
        r"
        join a v3 rebalance=5m          => writes g gen 0 none leader none
        # PreparingRebalance.
        commit t-0=1                    => commit t-0=1: UNKNOWN_MEMBER_ID
        after 3s                        => join a: a1 gen 1 range leader a1 leads a1
        # CompletingRebalance.
        commit t-0=1 member=a1 gen=1    => commit t-0=1: REBALANCE_IN_PROGRESS
        commit t-0=1 member=a1 gen=0    => commit t-0=1: ILLEGAL_GENERATION
        commit t-0=1                    => commit t-0=1: UNKNOWN_MEMBER_ID
        txn t-0=1 pid=1 member=a1 gen=1 => writes pid 1 g t-0=1; txn t-0=1: ok
        txn t-0=1 pid=1                 => writes pid 1 g t-0=1; txn t-0=1: ok
        txn t-0=1 pid=1 member=x gen=1  => txn t-0=1: UNKNOWN_MEMBER_ID
        sync a1 gen=1                   => writes g gen 1 range leader a1 a1:-; sync a1: -
        # Stable.
        commit t-0=1 member=a1 gen=1    => writes g t-0=1; commit t-0=1: ok
        commit t-0=1 member=a1 gen=2    => commit t-0=1: ILLEGAL_GENERATION
        commit t-0=1 member=x gen=1     => commit t-0=1: UNKNOWN_MEMBER_ID
        commit t-0=1 member=a1 gen=1 instance=i => commit t-0=1: UNKNOWN_MEMBER_ID
        commit t-0=1 member=a1          => commit t-0=1: ILLEGAL_GENERATION
        # PreparingRebalance.
        join b v3                       =>
        commit t-0=2 member=a1 gen=1    => writes g t-0=2; commit t-0=2: ok
        # Empty.
        leave b1                        => leave b1: UNKNOWN_MEMBER_ID
        leave a1                        => join b: b1 gen 2 range leader b1 leads b1; leave a1: ok
        leave b1                        => writes g gen 3 none leader none; leave b1: ok
        commit t-0=3 member=a1 gen=1    => commit t-0=3: UNKNOWN_MEMBER_ID
        commit t-0=3                    => writes g t-0=3; commit t-0=3: ok
    ",
    );
}

#[test]
fn commit_renews_session() {
    check(
        r"
        join a v3 session=10s           => writes g gen 0 none leader none
        after 3s                        => join a: a1 gen 1 range leader a1 leads a1
        sync a1 gen=1                   => writes g gen 1 range leader a1 a1:-; sync a1: -
        after 9s                        =>
        commit t-0=1 member=a1 gen=1    => writes g t-0=1; commit t-0=1: ok
        after 9s                        =>
        # A transactional commit does not renew the session.
        txn t-0=1 pid=1 member=a1 gen=1 => writes pid 1 g t-0=1; txn t-0=1: ok
        after 1s                        => writes g gen 2 none leader none
    ",
    );
}

#[test]
fn oversized_metadata_is_rejected_per_partition() {
    check(
        r"
        config meta_max=4
        commit t-0=5 meta=12345         => commit t-0=5: OFFSET_METADATA_TOO_LARGE
        commit t-0=5 meta=1234          => writes g t-0=5; commit t-0=5: ok
        # The limit counts UTF-16 code units, not bytes.
        commit t-0=5 meta=äöüß          => writes g t-0=5; commit t-0=5: ok
        commit t-0=5 meta=😀😀😀         => commit t-0=5: OFFSET_METADATA_TOO_LARGE
        txn t-0=5 pid=1 meta=12345      => txn t-0=5: OFFSET_METADATA_TOO_LARGE
    ",
    );
}

#[test]
fn offset_is_tied_to_topic_id() {
    check(
        r"
        commit t-0=5 id=7               => writes g t-0=5; commit t-0=5: ok
        fetch t-0 id=7                  => fetch t-0: t-0=5
        fetch t-0 id=8                  => fetch t-0: t-0=-1
        fetch t-0                       => fetch t-0: t-0=5
        topic-deleted t id=8            =>
        topic-deleted u id=7            =>
        topic-deleted t id=7            => writes g t-0 gone
        fetch t-0                       => fetch t-0: t-0=-1
        commit t-0=6                    => writes g t-0=6; commit t-0=6: ok
        topic-deleted t id=9            => writes g t-0 gone
    ",
    );
}

#[test]
fn offsets_have_version_3_until_rollback_marker_is_deleted() {
    check(
        r"
        cluster version=21 rollback=true =>
        commit t-0=5 id=7               => writes g t-0=5; commit t-0=5: ok
        txn t-1=6 pid=1                 => writes pid 1 g t-1=6; txn t-1=6: ok
        marker pid=1 commit             => writes pid 1 commit; marker commit: ok
        log versions                    => v3; v3
        fetch t-0 id=8                  => fetch t-0: t-0=5 # Version 3 has no topic id, also in memory.
        restart                         =>
        fetch t-0 t-1                   => fetch t-0: t-0=5 t-1=6
        cluster rollback=none           =>
        commit t-0=7 id=7               => writes g t-0=7; commit t-0=7: ok
        txn t-1=8 pid=1                 => writes pid 1 g t-1=8; txn t-1=8: ok
        log versions                    => v3; v3; v4; v4
        fetch t-0 id=8                  => fetch t-0: t-0=-1
    ",
    );
}

#[test]
fn offsets_have_version_3_below_metadata_version_3_5() {
    check(
        r"
        cluster version=8               =>
        commit t-0=5                    => writes g t-0=5; commit t-0=5: ok
        txn t-1=6 pid=1                 => writes pid 1 g t-1=6; txn t-1=6: ok
        cluster version=9               =>
        commit t-0=7                    => writes g t-0=7; commit t-0=7: ok
        txn t-1=8 pid=1                 => writes pid 1 g t-1=8; txn t-1=8: ok
        log versions                    => v3; v3; v4; v4
    ",
    );
}

#[test]
fn offset_delete_is_rejected_for_subscribed_topic() {
    check(
        r"
        offset-delete t-0               => offset-delete t-0: GROUP_ID_NOT_FOUND
        join a v3 protocols=range:t     => writes g gen 0 none leader none
        after 3s                        => join a: a1 gen 1 range leader a1 leads a1
        sync a1 gen=1                   => writes g gen 1 range leader a1 a1:-; sync a1: -
        commit t-0=1 u-0=2 member=a1 gen=1 => writes g t-0=1; writes g u-0=2; commit t-0=1: ok ok
        offset-delete t-0 u-0 u-1       => writes g u-0 gone
                                        => offset-delete t-0: GROUP_SUBSCRIBED_TO_TOPIC ok ok
        fetch all                       => fetch all: t-0=1
        leave a1                        => writes g gen 2 none leader none; leave a1: ok
        offset-delete t-0               => writes g t-0 gone; offset-delete t-0: ok
    ",
    );
}

#[test]
fn offset_delete_is_rejected_if_subscription_is_unparsable() {
    check(
        r"
        join a v3 protocols=range       => writes g gen 0 none leader none
        after 3s                        => join a: a1 gen 1 range leader a1 leads a1
        offset-delete t-0               => offset-delete t-0: GROUP_SUBSCRIBED_TO_TOPIC
    ",
    );
}

#[test]
fn offset_delete_requires_non_consumer_group_to_be_empty() {
    check(
        r"
        join w v3 type=connect          => writes g gen 0 none leader none
        offset-delete t-0               => offset-delete t-0: NON_EMPTY_GROUP
        after 3s                        => join w: w1 gen 1 range leader w1 leads w1
        offset-delete t-0               => offset-delete t-0: NON_EMPTY_GROUP
        leave w1                        => writes g gen 2 none leader none; leave w1: ok
        offset-delete t-0               => offset-delete t-0: ok
    ",
    );
}

#[test]
fn empty_groups_are_deleted_with_their_offsets() {
    check(
        r"
        commit t-0=1 u-0=2              => writes g t-0=1; writes g u-0=2; commit t-0=1: ok ok
        join a v3 group=h               => writes h gen 0 none leader none
        delete g h other g              => writes g t-0 gone; writes g u-0 gone; writes g gone
                                        => delete g: ok NON_EMPTY_GROUP GROUP_ID_NOT_FOUND GROUP_ID_NOT_FOUND
        fetch all                       => fetch all: nothing
        list                            => list: h PreparingRebalance consumer classic
        after 3s                        => join a: a1 gen 1 range leader a1 leads a1
    ",
    );
}

#[test]
fn deletion_covers_uncommitted_offsets() {
    check(
        r"
        log hold                        =>
        commit t-0=1                    => writes g t-0=1
        offset-delete t-0               =>
        delete g                        =>
        log takes                       => writes g t-0 gone; writes g t-0 gone; writes g gone
        log takes                       =>
        delete g                        => delete g: GROUP_ID_NOT_FOUND
        log commits                     => commit t-0=1: ok; offset-delete t-0: ok; delete g: ok
        fetch all                       => fetch all: nothing
        list                            => list:
    ",
    );
}

#[test]
fn groups_are_listed_by_state_and_type() {
    check(
        r"
        commit t-0=1 group=simple       => writes simple t-0=1; commit t-0=1: ok
        join a v3                       => writes g gen 0 none leader none
        list                            => list: g PreparingRebalance consumer classic | simple Empty classic
        list state=EMPTY                => list: simple Empty classic
        list state=preparingrebalance   => list: g PreparingRebalance consumer classic
        list state=nonsense             => list:
        list type=Classic state=empty   => list: simple Empty classic
        list type=consumer              => list:
        after 3s                        => join a: a1 gen 1 range leader a1 leads a1
        describe g v5                   => describe g: g CompletingRebalance consumer (a1:-)
        describe x v5                   => describe x: x Dead ()
        describe x g                    => describe x: GROUP_ID_NOT_FOUND x Dead () | g CompletingRebalance consumer (a1:-)
    ",
    );
}

#[test]
fn simple_group_offsets_expire_by_commit_time() {
    check(
        r"
        config retention=7d check=10m
        commit t-0=1                    => writes g t-0=1; commit t-0=1: ok
        after 1d                        =>
        commit t-1=2                    => writes g t-1=2; commit t-1=2: ok
        after 6d                        => writes g t-0 gone
        fetch all                       => fetch all: t-1=2
        after 1d                        => writes g t-1 gone; writes g gone
        list                            => list:
    ",
    );
}

#[test]
fn progress_of_a_redrive_is_kept_only_in_a_dead_letter_topic() {
    check(
        r"
        config retention=7d check=10m
        group-config g dead-letters=t   =>
        commit t-0=1 group=g.redrive    => writes g.redrive t-0=1; commit t-0=1: ok
        commit t-0=1 group=h.redrive    => writes h.redrive t-0=1; commit t-0=1: ok
        after 8d                        => writes h.redrive t-0 gone; writes h.redrive gone
    ",
    );
}

#[test]
fn wall_clock_jump_expires_no_offsets() {
    check(
        r"
        config retention=7d check=10m
        commit t-0=5                    => writes g t-0=5; commit t-0=5: ok
        clock-error 30d                 =>
        after 1h                        =>
        clock-error 0s                  =>
        after 1h                        =>
        fetch t-0                       => fetch t-0: t-0=5
    ",
    );
}

#[test]
fn offset_that_is_committed_while_the_clock_is_behind_does_not_expire_early() {
    check(
        r"
        config retention=7d check=10m
        clock-error -30d                =>
        commit t-0=5                    => writes g t-0=5; commit t-0=5: ok
        clock-error 0s                  =>
        after 1h                        =>
        fetch t-0                       => fetch t-0: t-0=5
    ",
    );
}

#[test]
fn empty_group_offsets_expire_by_time_group_became_empty() {
    check(
        r"
        config retention=7d check=10m
        join a v3 session=30m           => writes g gen 0 none leader none
        after 3s                        => join a: a1 gen 1 range leader a1 leads a1
        sync a1 gen=1                   => writes g gen 1 range leader a1 a1:-; sync a1: -
        commit t-0=1 member=a1 gen=1    => writes g t-0=1; commit t-0=1: ok
        after 20m                       =>
        leave a1                        => writes g gen 2 none leader none; leave a1: ok
        after 6d                        =>
        # A later commit does not extend the retention.
        commit t-0=2                    => writes g t-0=2; commit t-0=2: ok
        after 23h                       =>
        after 71m                       => writes g t-0 gone; writes g gone
    ",
    );
}

#[test]
fn only_offsets_of_unsubscribed_topics_expire() {
    check(
        r"
        config retention=20m check=10m
        join a v3 session=30m protocols=range:t => writes g gen 0 none leader none
        after 3s                        => join a: a1 gen 1 range leader a1 leads a1
        sync a1 gen=1                   => writes g gen 1 range leader a1 a1:-; sync a1: -
        commit t-0=1 u-0=2 member=a1 gen=1 => writes g t-0=1; writes g u-0=2; commit t-0=1: ok ok
        after 29m                       =>
        heartbeat a1 gen=1              => heartbeat a1: ok
        after 2m                        => writes g u-0 gone
        fetch all                       => fetch all: t-0=1
    ",
    );
}

#[test]
fn offsets_do_not_expire_during_rebalance_or_in_active_non_consumer_group() {
    check(
        r"
        config retention=1m check=2m
        join w v3 type=connect session=30m group=c => writes c gen 0 none leader none
        join a v3 session=30m rebalance=30m => writes g gen 0 none leader none
        after 3s                        => join w: w1 gen 1 range leader w1 leads w1
                                        => join a: a1 gen 1 range leader a1 leads a1
        sync w1 gen=1 type=connect group=c => writes c gen 1 range leader w1 w1:-; sync w1: -
        commit t-0=1 member=w1 gen=1 group=c => writes c t-0=1; commit t-0=1: ok
        sync a1 gen=1                   => writes g gen 1 range leader a1 a1:-; sync a1: -
        commit u-0=1 member=a1 gen=1    => writes g u-0=1; commit u-0=1: ok
        join b v3                       =>
        after 3m                        =>
        leave a1                        => join b: b1 gen 2 range leader b1 leads b1; leave a1: ok
    ",
    );
}

#[test]
fn old_commit_version_sets_retention_time() {
    check(
        r"
        config retention=1m check=1m
        commit t-0=1 v4 retention=10m   => writes g t-0=1; commit t-0=1: ok
        after 9m                        =>
        restart                         =>
        after 1m                        => writes g t-0 gone; writes g gone
    ",
    );
}

#[test]
fn empty_group_without_offsets_is_deleted_at_next_check() {
    check(
        r"
        config check=10m
        join a                          => join a: MEMBER_ID_REQUIRED a1; writes g gen 0 none leader none
        after 10m                       => writes g gone
        join a id=a1                    => join a: UNKNOWN_MEMBER_ID a1
    ",
    );
}

#[test]
fn uncommitted_offset_prevents_group_expiration() {
    check(
        r"
        config check=10m
        join a v3                       => writes g gen 0 none leader none
        after 3s                        => join a: a1 gen 1 range leader a1 leads a1
        leave a1                        => writes g gen 2 none leader none; leave a1: ok
        log slow                        =>
        commit t-0=1                    => writes g t-0=1
        after 10m                       => commit t-0=1: COORDINATOR_NOT_AVAILABLE
        log auto                        =>
        log commits                     =>
        after 10m                       =>
        fetch t-0                       => fetch t-0: t-0=1
    ",
    );
}
