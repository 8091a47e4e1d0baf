//! Transaction timeouts and expiration of transactional ids.

use super::scenario::check;

#[test]
fn timed_out_transaction_is_aborted() {
    check(
        r"
        init timeout=25s        => writes x Empty 1000/0; ok 1000/0
        after 20s               =>
        add 1000/0 t-0 tv=2     => writes x Ongoing 1000/0 t-0; ok
        after 10s               =>
        # Adding a partition does not extend the timeout.
        add 1000/0 t-1 tv=2     => writes x Ongoing 1000/0 t-0 t-1; ok
        after 19s               =>
        after 1s                => writes x PrepareAbort 1000/1 t-0 t-1; marks abort 1000/1 t-0 t-1
                                => writes x CompleteAbort 1000/1
        commit 1000/0           => PRODUCER_FENCED
        abort 1000/0            => ok 1000/1
        add 1000/0 t-0 tv=2     => PRODUCER_FENCED
    ",
    );
}

#[test]
fn restore_of_a_topic_aborts_only_the_transactions_that_are_open_in_it() {
    check(
        r"
        init                    => writes x Empty 1000/0; ok 1000/0
        add 1000/0 t-0 tv=2     => writes x Ongoing 1000/0 t-0; ok
        restore u               =>
        restore t               => writes x PrepareAbort 1000/1 t-0; marks abort 1000/1 t-0
                                => writes x CompleteAbort 1000/1
        commit 1000/0           => PRODUCER_FENCED
        abort 1000/0            => ok 1000/1
        add 1000/1 t-0 tv=2     => writes x Ongoing 1000/1 t-0; ok
        after 20s               =>
    ",
    );
}

#[test]
fn transaction_cannot_commit_after_a_restore_during_a_pending_transition() {
    check(
        r"
        init                    => writes x Empty 1000/0; ok 1000/0
        add 1000/0 t-0 tv=2     => writes x Ongoing 1000/0 t-0; ok
        log slow                =>
        add 1000/0 u-0 tv=2     => writes x Ongoing 1000/0 t-0 u-0
        restore t               =>
        log auto                =>
        log commits             => ok
        commit 1000/0           => CONCURRENT_TRANSACTIONS; writes x PrepareAbort 1000/1 t-0 u-0
                                => marks abort 1000/1 t-0 u-0; writes x CompleteAbort 1000/1
        commit 1000/0           => PRODUCER_FENCED
        abort 1000/0            => ok 1000/1
        add 1000/1 t-0 tv=2     => writes x Ongoing 1000/1 t-0; ok
        commit 1000/1           => writes x PrepareCommit 1000/2 t-0; marks commit 1000/2 t-0; ok 1000/2
                                => writes x CompleteCommit 1000/2
    ",
    );
}

#[test]
fn transaction_cannot_commit_after_a_restore_whose_abort_was_rejected() {
    check(
        r"
        config tv=1
        init                    => writes x Empty 1000/0; ok 1000/0
        add 1000/0 t-0          => writes x Ongoing 1000/0 t-0; ok
        log hold                =>
        restore t               => writes x PrepareAbort 1000/1 t-0
        log fails NOT_ENOUGH_REPLICAS =>
        log auto                =>
        commit 1000/0 v4        => CONCURRENT_TRANSACTIONS; writes x PrepareAbort 1000/1 t-0
                                => marks abort 1000/1 t-0; writes x CompleteAbort 1000/1
        commit 1000/0 v4        => PRODUCER_FENCED
    ",
    );
}

/// Timeouts use the monotonic clock.
#[test]
fn wall_clock_jump_does_not_affect_timeout() {
    for jump in ["clock -3h", "clock 3h"] {
        let scenario = r"
        init timeout=25s        => writes x Empty 1000/0; ok 1000/0
        add 1000/0 t-0          => writes x Ongoing 1000/0 t-0; ok
        JUMP                    =>
        after 20s               =>
        after 10s               => writes x PrepareAbort 1000/1 t-0; marks abort 1000/1 t-0; writes x CompleteAbort 1000/1
        ";
        check(&scenario.replace("JUMP", jump));
    }
}

#[test]
fn timeout_fences_producer_with_transaction_version_1() {
    check(
        r"
        config tv=1
        init timeout=5s         => writes x Empty 1000/0; ok 1000/0
        add 1000/0 t-0          => writes x Ongoing 1000/0 t-0; ok
        after 10s               => writes x PrepareAbort 1000/1 t-0; marks abort 1000/1 t-0; writes x CompleteAbort 1000/1
        abort 1000/0 v4         => PRODUCER_FENCED
        tv 2                    =>
        init timeout=5s         => writes x Empty 1000/2; ok 1000/2
    ",
    );
}

#[test]
fn timeout_does_not_interrupt_pending_transition() {
    check(
        r"
        init timeout=5s         => writes x Empty 1000/0; ok 1000/0
        add 1000/0 t-0          => writes x Ongoing 1000/0 t-0; ok
        log slow                =>
        commit 1000/0           => writes x PrepareCommit 1000/1 t-0
        after 10s               =>
        log auto                =>
        log commits             => marks commit 1000/1 t-0; ok 1000/1; writes x CompleteCommit 1000/1
    ",
    );
}

#[test]
fn unused_transactional_id_expires() {
    check(
        r"
        config expiration=2h
        init                    => writes x Empty 1000/0; ok 1000/0
        init id=y               => writes y Empty 1001/0; ok 1001/0
        after 1h                =>
        add 1001/0 t-0 id=y     => writes y Ongoing 1001/0 t-0; ok
        commit 1001/0 v4 id=y   => writes y PrepareCommit 1001/0 t-0; marks commit 1001/0 t-0; ok
                                => writes y CompleteCommit 1001/0
        after 1h                => writes x gone
        list                    => ok y 1001 CompleteCommit
        add 1000/0 t-0          => INVALID_PRODUCER_ID_MAPPING
        init as=1000/0          => writes x Empty 1002/0; ok 1002/0
        log slow                =>
        after 1h                => writes y gone
        init id=y               => CONCURRENT_TRANSACTIONS
        log commits             =>
        describe y              => TRANSACTIONAL_ID_NOT_FOUND
        restart                 =>
        list                    => ok x 1002 Empty
    ",
    );
}

#[test]
fn transactional_id_survives_failed_tombstone_append() {
    check(
        r"
        config expiration=1h
        init                    => writes x Empty 1000/0; ok 1000/0
        log hold                =>
        after 1h                => writes x gone
        log fails NOT_ENOUGH_REPLICAS =>
        log auto                =>
        init                    => writes x Empty 1000/1; ok 1000/1
    ",
    );
}

#[test]
fn transactions_are_listed_by_state_producer_and_age() {
    check(
        r"
        init                    => writes x Empty 1000/0; ok 1000/0
        init id=y timeout=15m   => writes y Empty 1001/0; ok 1001/0
        add 1001/0 t-0 id=y     => writes y Ongoing 1001/0 t-0; ok
        after 10s               =>
        list                    => ok x 1000 Empty | y 1001 Ongoing
        list state=Ongoing      => ok y 1001 Ongoing
        list state=nonsense     => ok ?nonsense
        list state=empty        => ok ?empty
        list pid=1000           => ok x 1000 Empty
        list longer=9s          => ok x 1000 Empty | y 1001 Ongoing
        list longer=10s         => ok x 1000 Empty
        loading                 =>
        list                    => COORDINATOR_LOAD_IN_PROGRESS
        describe x              => COORDINATOR_LOAD_IN_PROGRESS
    ",
    );
}
