//! InitProducerId: assignment of producer ids and epochs.

use super::scenario::check;

#[test]
fn new_id_starts_at_epoch_0_and_each_init_bumps_it() {
    check(
        r"
        init                    => writes x Empty 1000/0; ok 1000/0
        init                    => writes x Empty 1000/1; ok 1000/1
        init id=y               => writes y Empty 1001/0; ok 1001/0
        describe x y z ''       => Empty 1000/1 | Empty 1001/0 | TRANSACTIONAL_ID_NOT_FOUND | INVALID_REQUEST
    ",
    );
}

#[test]
fn invalid_request_is_rejected() {
    check(
        r"
        config max=15m
        init id=''              => INVALID_REQUEST
        init epoch-only         => INVALID_REQUEST
        init as=7/-1            => INVALID_REQUEST
        init timeout=0s         => INVALID_TRANSACTION_TIMEOUT
        init timeout=15m        => writes x Empty 1000/0; ok 1000/0
        init timeout=900001ms   => INVALID_TRANSACTION_TIMEOUT
        init 2pc                => TRANSACTIONAL_ID_AUTHORIZATION_FAILED
        init keep               => UNSUPPORTED_VERSION
        loading                 =>
        init                    => COORDINATOR_LOAD_IN_PROGRESS
    ",
    );
}

#[test]
fn reinit_bumps_epoch_and_retry_returns_same_epoch() {
    check(
        r"
        init                    => writes x Empty 1000/0; ok 1000/0
        init as=1000/0          => writes x Empty 1000/1; ok 1000/1
        # The response was lost.
        init as=1000/0          => writes x Empty 1000/1; ok 1000/1
        init as=1000/1          => writes x Empty 1000/2; ok 1000/2
        init as=1000/0          => PRODUCER_FENCED
        init as=1000/0 v3       => INVALID_PRODUCER_EPOCH
        init as=7/2             => PRODUCER_FENCED
        # A new producer without an id and epoch fences the old one.
        init                    => writes x Empty 1000/3; ok 1000/3
        init as=1000/2          => PRODUCER_FENCED
    ",
    );
}

#[test]
fn restart_keeps_retry_apart_from_fenced_producer() {
    check(
        r"
        init                    => writes x Empty 1000/0; ok 1000/0
        init as=1000/0          => writes x Empty 1000/1; ok 1000/1
        restart                 =>
        init as=1000/0          => writes x Empty 1000/1; ok 1000/1
        init                    => writes x Empty 1000/2; ok 1000/2
        restart                 =>
        init as=1000/1          => PRODUCER_FENCED
    ",
    );
}

#[test]
fn expired_id_gets_new_producer_id() {
    check(
        r"
        init as=7/5             => writes x Empty 1000/0; ok 1000/0
    ",
    );
}

#[test]
fn open_transaction_is_aborted_first() {
    check(
        r"
        init                    => writes x Empty 1000/0; ok 1000/0
        add 1000/0 t-0 tv=2     => writes x Ongoing 1000/0 t-0; ok
        init                    => writes x PrepareAbort 1000/1 t-0; marks abort 1000/1 t-0; CONCURRENT_TRANSACTIONS
                                => writes x CompleteAbort 1000/1
        init                    => writes x Empty 1000/2; ok 1000/2
        add 1000/0 t-0 tv=2     => PRODUCER_FENCED
    ",
    );
}

#[test]
fn fencing_bumps_epoch_with_transaction_version_1() {
    check(
        r"
        config tv=1
        init                    => writes x Empty 1000/0; ok 1000/0
        add 1000/0 t-0          => writes x Ongoing 1000/0 t-0; ok
        init as=1000/0          => writes x PrepareAbort 1000/1 t-0; marks abort 1000/1 t-0; CONCURRENT_TRANSACTIONS
                                => writes x CompleteAbort 1000/1
        init as=1000/0          => PRODUCER_FENCED
        init                    => writes x Empty 1000/2; ok 1000/2
    ",
    );
}

#[test]
fn prepared_transaction_completes_first() {
    check(
        r"
        init                    => writes x Empty 1000/0; ok 1000/0
        add 1000/0 t-0 tv=2     => writes x Ongoing 1000/0 t-0; ok
        markers hold            =>
        commit 1000/0           => writes x PrepareCommit 1000/1 t-0; marks commit 1000/1 t-0; ok 1000/1
        init                    => CONCURRENT_TRANSACTIONS
        marked                  => writes x CompleteCommit 1000/1
        init                    => writes x Empty 1000/2; ok 1000/2
    ",
    );
}

#[test]
fn pending_transition_blocks_only_its_transactional_id() {
    check(
        r"
        log hold                =>
        init                    => writes x Empty 1000/0
        init                    => CONCURRENT_TRANSACTIONS
        init id=y               =>
        log takes               => writes y Empty 1001/0
        log commits             => ok 1000/0
        log takes               =>
        log commits             => ok 1001/0
    ",
    );
}

#[test]
fn exhausted_epoch_rotates_producer_id() {
    check(
        r"
        epoch 32765             =>
        init as=1000/32765      => writes x Empty 1000/32766; ok 1000/32766
        init as=1000/32766      => writes x Empty 1001/0; ok 1001/0
        # A retry carries the previous producer id with its last epoch.
        init as=1000/32766      => writes x Empty 1001/0; ok 1001/0
        init as=1000/5          => PRODUCER_FENCED
    ",
    );
    check(
        r"
        epoch 32766             =>
        init as=1000/7          => UNKNOWN_SERVER_ERROR
        init                    => writes x Empty 1001/0; ok 1001/0
    ",
    );
}

#[test]
fn unavailable_producer_id_gives_retriable_error() {
    check(
        r"
        no-ids                  =>
        init                    => COORDINATOR_LOAD_IN_PROGRESS
        list                    => ok
    ",
    );
}

#[test]
fn two_phase_commit_never_times_out() {
    check(
        r"
        config 2pc=true
        init 2pc timeout=60s    => writes x Empty 1000/0; ok 1000/0
        add 1000/0 t-0 tv=2     => writes x Ongoing 1000/0 t-0; ok
        after 6d                =>
        describe x              => Ongoing 1000/0 t-0
    ",
    );
}
