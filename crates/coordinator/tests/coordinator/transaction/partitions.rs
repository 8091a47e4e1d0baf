//! AddPartitionsToTxn: adding and verifying the partitions of a transaction.

use super::scenario::check;

#[test]
fn partitions_are_added_once() {
    check(
        r"
        init                    => writes x Empty 1000/0; ok 1000/0
        add 1000/0 t-1 u-0      => writes x Ongoing 1000/0 t-1 u-0; ok
        add 1000/0 t-1          => ok
        add 1000/0 t-0 t-1      => writes x Ongoing 1000/0 t-0 t-1 u-0; ok
        describe x              => Ongoing 1000/0 t-0 t-1 u-0
        list state=Ongoing      => ok x 1000 Ongoing
    ",
    );
}

#[test]
fn add_requires_current_producer_id_and_epoch() {
    check(
        r"
        add 1000/0 t-0          => INVALID_PRODUCER_ID_MAPPING
        add 1000/0 t-0 id=''    => INVALID_REQUEST
        init                    => writes x Empty 1000/0; ok 1000/0
        init                    => writes x Empty 1000/1; ok 1000/1
        add 1001/1 t-0          => INVALID_PRODUCER_ID_MAPPING
        add 1000/0 t-0          => PRODUCER_FENCED
        add 1000/0 t-0 v1       => INVALID_PRODUCER_EPOCH
        add 1000/2 t-0          => PRODUCER_FENCED
        add 1000/1 t-0          => writes x Ongoing 1000/1 t-0; ok
    ",
    );
}

#[test]
fn add_is_rejected_during_transition() {
    check(
        r"
        init                    => writes x Empty 1000/0; ok 1000/0
        log slow                =>
        add 1000/0 t-0          => writes x Ongoing 1000/0 t-0
        add 1000/0 t-1          => CONCURRENT_TRANSACTIONS
        commit 1000/0 v4        => CONCURRENT_TRANSACTIONS
        log commits             => ok
        log auto                =>
        markers hold            =>
        commit 1000/0 v4        => writes x PrepareCommit 1000/0 t-0; marks commit 1000/0 t-0; ok
        add 1000/0 t-0          => CONCURRENT_TRANSACTIONS
        marked                  => writes x CompleteCommit 1000/0
        add 1000/0 t-1          => writes x Ongoing 1000/0 t-1; ok
    ",
    );
}

#[test]
fn verify_reports_whether_partition_is_in_transaction() {
    check(
        r"
        verify 1000/0 t-0       => INVALID_PRODUCER_ID_MAPPING
        verify 1000/0 t-0 id='' => INVALID_REQUEST
        init                    => writes x Empty 1000/0; ok 1000/0
        verify 1000/0 t-0       => TRANSACTION_ABORTABLE
        add 1000/0 t-0          => writes x Ongoing 1000/0 t-0; ok
        verify 1000/0 t-0 t-1   => ok TRANSACTION_ABORTABLE
        verify 1001/0 t-0 t-1   => INVALID_PRODUCER_ID_MAPPING INVALID_PRODUCER_ID_MAPPING
        verify 1000/1 t-0       => PRODUCER_FENCED
        # A pending add is not visible to verification, and does not block it.
        log slow                =>
        add 1000/0 t-1          => writes x Ongoing 1000/0 t-0 t-1
        verify 1000/0 t-0 t-1   => ok TRANSACTION_ABORTABLE
        log commits             => ok
        log auto                =>
        markers hold            =>
        commit 1000/0 v4        => writes x PrepareCommit 1000/0 t-0 t-1; marks commit 1000/0 t-0 t-1; ok
        verify 1000/0 t-0       => CONCURRENT_TRANSACTIONS
        loading                 =>
        verify 1000/0 t-0       => COORDINATOR_LOAD_IN_PROGRESS
        add 1000/0 t-0          => COORDINATOR_LOAD_IN_PROGRESS
    ",
    );
}

#[test]
fn broker_adds_wait_for_pending_transition_and_are_batched() {
    check(
        r"
        init                    => writes x Empty 1000/0; ok 1000/0
        log slow                =>
        add 1000/0 t-0 tv=2     => writes x Ongoing 1000/0 t-0
        add 1000/0 t-1 tv=2     =>
        add 1000/0 u-0 tv=2     =>
        add 1000/1 u-1 tv=2     =>
        log commits             => ok; PRODUCER_FENCED; writes x Ongoing 1000/0 t-0 t-1 u-0
        log commits             => ok; ok
        log auto                =>
        markers hold            =>
        commit 1000/0           => writes x PrepareCommit 1000/1 t-0 t-1 u-0; marks commit 1000/1 t-0 t-1 u-0; ok 1000/1
        add 1000/1 t-0 tv=2     =>
        marked                  => writes x CompleteCommit 1000/1; writes x Ongoing 1000/1 t-0; ok
    ",
    );
}

#[test]
fn waiting_broker_add_times_out() {
    check(
        r"
        init                    => writes x Empty 1000/0; ok 1000/0
        add 1000/0 t-0 tv=2     => writes x Ongoing 1000/0 t-0; ok
        markers hold            =>
        commit 1000/0           => writes x PrepareCommit 1000/1 t-0; marks commit 1000/1 t-0; ok 1000/1
        add 1000/1 t-0 tv=2     =>
        after 99ms              =>
        after 1ms               => CONCURRENT_TRANSACTIONS
        add 1000/1 t-1 tv=2     =>
        unload                  => NOT_COORDINATOR
    ",
    );
}
