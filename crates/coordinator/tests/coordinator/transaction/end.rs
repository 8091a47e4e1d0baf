//! EndTxn: committing and aborting transactions.

use super::scenario::check;

#[test]
fn end_txn_keeps_epoch_up_to_version_4() {
    check(
        r"
        init                    => writes x Empty 1000/0; ok 1000/0
        add 1000/0 t-0          => writes x Ongoing 1000/0 t-0; ok
        commit 1000/0 v4        => writes x PrepareCommit 1000/0 t-0; marks commit 1000/0 t-0; ok
                                => writes x CompleteCommit 1000/0
        add 1000/0 u-0          => writes x Ongoing 1000/0 u-0; ok
        abort 1000/0 v4         => writes x PrepareAbort 1000/0 u-0; marks abort 1000/0 u-0; ok
                                => writes x CompleteAbort 1000/0
    ",
    );
}

#[test]
fn repeated_end_txn_is_retry_up_to_version_4() {
    check(
        r"
        commit 1000/0 v4        => INVALID_PRODUCER_ID_MAPPING
        commit 1000/0 v4 id=''  => INVALID_REQUEST
        init                    => writes x Empty 1000/0; ok 1000/0
        commit 1000/0 v4        => INVALID_TXN_STATE
        abort 1000/0 v4         => INVALID_TXN_STATE
        add 1000/0 t-0          => writes x Ongoing 1000/0 t-0; ok
        commit 1001/0 v4        => INVALID_PRODUCER_ID_MAPPING
        commit 1000/1 v4        => PRODUCER_FENCED
        commit 1000/1 v1        => INVALID_PRODUCER_EPOCH
        markers hold            =>
        commit 1000/0 v4        => writes x PrepareCommit 1000/0 t-0; marks commit 1000/0 t-0; ok
        commit 1000/0 v4        => CONCURRENT_TRANSACTIONS
        marked                  => writes x CompleteCommit 1000/0
        commit 1000/0 v4        => ok
        abort 1000/0 v4         => INVALID_TXN_STATE
        markers auto            =>
        add 1000/0 t-0          => writes x Ongoing 1000/0 t-0; ok
        abort 1000/0 v4         => writes x PrepareAbort 1000/0 t-0; marks abort 1000/0 t-0; ok
                                => writes x CompleteAbort 1000/0
        abort 1000/0 v4         => ok
        commit 1000/0 v4        => INVALID_TXN_STATE
    ",
    );
}

#[test]
fn end_txn_bumps_epoch_from_version_5() {
    check(
        r"
        init                    => writes x Empty 1000/0; ok 1000/0
        add 1000/0 t-0 tv=2     => writes x Ongoing 1000/0 t-0; ok
        commit 1000/0           => writes x PrepareCommit 1000/1 t-0; marks commit 1000/1 t-0; ok 1000/1
                                => writes x CompleteCommit 1000/1
        add 1000/1 t-0 tv=2     => writes x Ongoing 1000/1 t-0; ok
        abort 1000/1            => writes x PrepareAbort 1000/2 t-0; marks abort 1000/2 t-0; ok 1000/2
                                => writes x CompleteAbort 1000/2
    ",
    );
}

#[test]
fn previous_epoch_identifies_retry_from_version_5() {
    check(
        r"
        commit 1000/0           => INVALID_PRODUCER_ID_MAPPING
        init                    => writes x Empty 1000/0; ok 1000/0
        # Empty.
        commit 1000/-1          => PRODUCER_FENCED
        abort 1000/-1           => PRODUCER_FENCED
        abort 1000/0            => writes x PrepareAbort 1000/1; ok 1000/1; writes x CompleteAbort 1000/1
        # CompleteAbort.
        commit 1000/0           => PRODUCER_FENCED
        abort 1000/0            => ok 1000/1
        abort 1000/1            => writes x PrepareAbort 1000/2; ok 1000/2; writes x CompleteAbort 1000/2
        # Ongoing.
        add 1000/2 t-0 tv=2     => writes x Ongoing 1000/2 t-0; ok
        commit 1000/1           => PRODUCER_FENCED
        commit 1000/3           => PRODUCER_FENCED
        commit 7/2              => INVALID_PRODUCER_ID_MAPPING
        markers hold            =>
        commit 1000/2           => writes x PrepareCommit 1000/3 t-0; marks commit 1000/3 t-0; ok 1000/3
        # PrepareCommit: the completion is pending.
        commit 1000/2           => CONCURRENT_TRANSACTIONS
        abort 1000/2            => CONCURRENT_TRANSACTIONS
        marked                  => writes x CompleteCommit 1000/3
        # CompleteCommit.
        commit 1000/2           => ok 1000/3
        abort 1000/2            => INVALID_TXN_STATE
        abort 1000/4            => PRODUCER_FENCED
        abort 1000/3            => writes x PrepareAbort 1000/4; ok 1000/4; writes x CompleteAbort 1000/4
    ",
    );
}

/// KAFKA-21181.
#[test]
fn transaction_without_partitions_commits_through_the_log() {
    check(
        r"
        init                    => writes x Empty 1000/0; ok 1000/0
        commit 1000/0           => writes x PrepareCommit 1000/1; ok 1000/1; writes x CompleteCommit 1000/1
        commit 1000/0           => ok 1000/1
        commit 1000/1           => writes x PrepareCommit 1000/2; ok 1000/2; writes x CompleteCommit 1000/2
        abort 1000/2            => writes x PrepareAbort 1000/3; ok 1000/3; writes x CompleteAbort 1000/3
        # A coordinator that was replaced cannot write.
        log hold                =>
        commit 1000/3           => writes x PrepareCommit 1000/4
        log fails NOT_LEADER_OR_FOLLOWER => NOT_COORDINATOR
    ",
    );
}

/// KAFKA-20785.
#[test]
fn commit_after_timeout_in_last_epoch_is_fenced() {
    check(
        r"
        epoch 32766             =>
        add 1000/32766 t-0 tv=2 => writes x Ongoing 1000/32766 t-0; ok
        after 1000s             => writes x PrepareAbort 1000/32767 t-0 next 1001; marks abort 1000/32767 t-0
                                => writes x CompleteAbort 1001/0
        commit 1000/32766       => PRODUCER_FENCED
    ",
    );
}

#[test]
fn end_txn_in_last_epoch_rotates_producer_id() {
    check(
        r"
        epoch 32766             =>
        add 1000/32766 t-0 tv=2 => writes x Ongoing 1000/32766 t-0; ok
        commit 1000/32766       => writes x PrepareCommit 1000/32767 t-0 next 1001; marks commit 1000/32767 t-0
                                => ok 1001/0; writes x CompleteCommit 1001/0
        # The response was lost.
        commit 1000/32766       => ok 1001/0
        add 1001/0 t-0 tv=2     => writes x Ongoing 1001/0 t-0; ok
    ",
    );
    check(
        r"
        epoch 32766             =>
        add 1000/32766 t-0 tv=2 => writes x Ongoing 1000/32766 t-0; ok
        no-ids                  =>
        commit 1000/32766       => COORDINATOR_LOAD_IN_PROGRESS
        describe x              => Ongoing 1000/32766 t-0
    ",
    );
}

#[test]
fn abort_recovers_from_exhausted_epoch() {
    check(
        r"
        epoch 32767             =>
        add 1000/32767 t-0 tv=2 => writes x Ongoing 1000/32767 t-0; ok
        abort 1000/32767        => writes x PrepareAbort 1000/32767 t-0 next 1001; marks abort 1000/32767 t-0
                                => ok 1001/0; writes x CompleteAbort 1001/0
    ",
    );
}

#[test]
fn prepared_transaction_completes_after_restart() {
    check(
        r"
        init                    => writes x Empty 1000/0; ok 1000/0
        add 1000/0 t-0 u-0 tv=2 => writes x Ongoing 1000/0 t-0 u-0; ok
        markers hold            =>
        commit 1000/0           => writes x PrepareCommit 1000/1 t-0 u-0; marks commit 1000/1 t-0 u-0; ok 1000/1
        restart                 => marks commit 1000/1 t-0 u-0
        commit 1000/0           => CONCURRENT_TRANSACTIONS
        marked                  => writes x CompleteCommit 1000/1
        commit 1000/0           => ok 1000/1
        restart                 =>
        commit 1000/0           => ok 1000/1
        # After a restart, the producer's previous epoch is still known.
        init as=1000/0          => writes x Empty 1000/1; ok 1000/1
        init as=1000/1          => writes x Empty 1000/2; ok 1000/2
    ",
    );
}
