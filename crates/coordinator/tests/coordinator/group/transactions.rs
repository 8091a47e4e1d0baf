//! Transactional offset commits.

use super::scenario::{check, check_responses};

#[test]
fn transactional_commit_is_visible_after_marker() {
    check(
        r"
        commit t-0=1                    => writes g t-0=1; commit t-0=1: ok
        txn t-0=5 t-1=6 pid=1           => writes pid 1 g t-0=5; writes pid 1 g t-1=6; txn t-0=5: ok ok
        fetch t-0 t-1                   => fetch t-0: t-0=1 t-1=-1
        fetch t-0 t-1 t-2 stable        => fetch t-0: t-0 UNSTABLE_OFFSET_COMMIT t-1 UNSTABLE_OFFSET_COMMIT t-2=-1
        fetch all stable                => fetch all: t-0 UNSTABLE_OFFSET_COMMIT
        marker pid=1 commit             => writes pid 1 commit; marker commit: ok
        fetch t-0 t-1 stable            => fetch t-0: t-0=5 t-1=6
    ",
    );
}

#[test]
fn aborted_commit_is_discarded() {
    check(
        r"
        commit t-0=1                    => writes g t-0=1; commit t-0=1: ok
        txn t-0=5 pid=1                 => writes pid 1 g t-0=5; txn t-0=5: ok
        marker pid=1 abort              => writes pid 1 abort; marker abort: ok
        fetch t-0 stable                => fetch t-0: t-0=1
    ",
    );
}

#[test]
fn marker_applies_to_one_producer() {
    check(
        r"
        txn t-0=5 pid=1                 => writes pid 1 g t-0=5; txn t-0=5: ok
        txn t-0=6 pid=2                 => writes pid 2 g t-0=6; txn t-0=6: ok
        marker pid=2 commit             => writes pid 2 commit; marker commit: ok
        fetch t-0 stable                => fetch t-0: t-0 UNSTABLE_OFFSET_COMMIT
        fetch t-0                       => fetch t-0: t-0=6
        # Commits are ordered by their position in the log, not by their markers.
        marker pid=1 commit             => writes pid 1 commit; marker commit: ok
        fetch t-0 stable                => fetch t-0: t-0=6
        marker pid=9 commit             => writes pid 9 commit; marker commit: ok
    ",
    );
}

#[test]
fn later_plain_commit_overrides_transactional_commit() {
    check(
        r"
        txn t-0=5 pid=1                 => writes pid 1 g t-0=5; txn t-0=5: ok
        commit t-0=9                    => writes g t-0=9; commit t-0=9: ok
        marker pid=1 commit             => writes pid 1 commit; marker commit: ok
        fetch t-0                       => fetch t-0: t-0=9
        restart                         =>
        fetch t-0                       => fetch t-0: t-0=9
    ",
    );
}

#[test]
fn open_transactions_survive_restart() {
    check(
        r"
        txn t-0=5 pid=1                 => writes pid 1 g t-0=5; txn t-0=5: ok
        txn t-1=6 pid=2                 => writes pid 2 g t-1=6; txn t-1=6: ok
        marker pid=2 commit             => writes pid 2 commit; marker commit: ok
        restart                         =>
        fetch t-0 t-1 stable            => fetch t-0: t-0 UNSTABLE_OFFSET_COMMIT t-1=6
        list                            => list: g Empty classic
        marker pid=1 commit             => writes pid 1 commit; marker commit: ok
        fetch t-0 stable                => fetch t-0: t-0=5
    ",
    );
}

#[test]
fn deletion_removes_pending_transactional_offsets() {
    check(
        r"
        txn t-0=5 pid=1                 => writes pid 1 g t-0=5; txn t-0=5: ok
        offset-delete t-0               => writes g t-0 gone; offset-delete t-0: ok
        fetch t-0 stable                => fetch t-0: t-0=-1
        txn t-0=5 u-0=6 pid=1           => writes pid 1 g t-0=5; writes pid 1 g u-0=6; txn t-0=5: ok ok
        topic-deleted t id=7            => writes g t-0 gone
        delete g                        => writes g u-0 gone; writes g gone; delete g: ok
        marker pid=1 commit             => writes pid 1 commit; marker commit: ok
        fetch all                       => fetch all: nothing
    ",
    );
}

#[test]
fn offsets_do_not_expire_during_open_transaction() {
    check(
        r"
        config retention=1m check=1m
        commit t-0=1                    => writes g t-0=1; commit t-0=1: ok
        txn t-0=5 pid=1                 => writes pid 1 g t-0=5; txn t-0=5: ok
        after 10m                       =>
        marker pid=1 abort              => writes pid 1 abort; marker abort: ok
        after 1m                        => writes g t-0 gone; writes g gone
    ",
    );
}

#[test]
fn transactional_and_plain_batches_keep_their_order() {
    check(
        r"
        log hold                        =>
        round commit t-0=1 / txn t-0=2 pid=1 / txn t-1=3 pid=1 / marker pid=1 commit / commit t-2=4 => writes g t-0=1
        log takes                       => writes pid 1 g t-0=2; writes pid 1 g t-1=3
        log takes                       => writes pid 1 commit
        log takes                       => writes g t-2=4
        log takes                       =>
        log commits                     => commit t-0=1: ok; txn t-0=2: ok; txn t-1=3: ok; marker commit: ok
                                        => commit t-2=4: ok
        fetch all                       => fetch all: t-0=2 t-1=3 t-2=4
    ",
    );
}

#[test]
fn stable_fetch_waits_for_earlier_writes() {
    check(
        r"
        log slow                        =>
        txn t-0=5 pid=1                 => writes pid 1 g t-0=5
        fetch t-0 stable                =>
        marker pid=1 commit             => writes pid 1 commit
        fetch t-0 stable                =>
        commit t-0=7                    => writes g t-0=7
        log commits                     => txn t-0=5: ok; fetch t-0: t-0 UNSTABLE_OFFSET_COMMIT
                                        => marker commit: ok; fetch t-0: t-0=5; commit t-0=7: ok
        log hold                        =>
        commit t-0=8                    => writes g t-0=8
        fetch t-0 stable                =>
        log fails NOT_ENOUGH_REPLICAS   => commit t-0=8: COORDINATOR_NOT_AVAILABLE; fetch t-0: NOT_COORDINATOR
        commit t-0=8                    => writes g t-0=8
        fetch t-0 stable                =>
        after 5s                        => commit t-0=8: COORDINATOR_NOT_AVAILABLE; fetch t-0: NOT_COORDINATOR
    ",
    );
}

/// KIP-1319.
#[test]
fn version_6_names_a_stale_epoch_and_an_unknown_group() {
    check_responses(
        r"
        topics t=1                      =>
        beat a epoch=0                  => beat a: epoch 2 has t:0
        txn t-0=1 pid=1 member=a gen=3 v5 => txn t-0=1: ILLEGAL_GENERATION
        txn t-0=1 pid=1 member=a gen=3 v6 => txn t-0=1: STALE_MEMBER_EPOCH
        txn t-0=1 pid=1 member=a gen=1 v6 => txn t-0=1: STALE_MEMBER_EPOCH
        txn t-0=1 pid=1 member=a gen=2 v6 => txn t-0=1: ok
        txn t-0=1 pid=1 member=a gen=2 group=h v5 => txn t-0=1: ILLEGAL_GENERATION
        txn t-0=1 pid=1 member=a gen=2 group=h v6 => txn t-0=1: GROUP_ID_NOT_FOUND
    ",
    );
}
