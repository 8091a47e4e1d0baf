//! Remedies for the errors of a cluster, and notices about operations that take long.

use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use anyhow::anyhow;
use ottla_client::{ApiError, BatchFault, ConnectError, ConnectFailure, ConsumeError, Error, ReadError};
use ottla_metadata::config::{group_defs, topic_defs};
use ottla_protocol::error::ErrorCode;

use super::lookup::suggestion;

/// Minimum time between two notices. One cause usually delays several operations.
const NOTICE_INTERVAL: Duration = Duration::from_secs(10);

/// Appends the remedy to an error of a cluster, if there is one.
pub fn with_remedy(error: anyhow::Error) -> anyhow::Error {
    let of_fetch = || error.chain().find_map(|cause| fetch_remedy(cause.downcast_ref()?));
    match cluster_error(&error).and_then(remedy).or_else(of_fetch) {
        Some(remedy) => anyhow!("{error:#}\n  {remedy}"),
        None => error,
    }
}

/// Returns the failed call to a cluster that has caused `error`, if there is one.
pub fn cluster_error(error: &anyhow::Error) -> Option<&Error> {
    error.chain().find_map(|cause| match cause.downcast_ref() {
        Some(ConsumeError::Cluster(error)) => Some(error),
        _ => cause.downcast_ref::<Error>(),
    })
}

/// Returns the remedy for a partition that cannot be read.
pub fn fetch_remedy(error: &ConsumeError) -> Option<String> {
    let remedy = match error {
        ConsumeError::Batch { fault: BatchFault::Read(ReadError::TooLarge { next_offset, .. }), .. } => {
            return Some(format!(
                "The batch is too large for this command. The next one starts at offset {next_offset}."
            ));
        }
        ConsumeError::Batch { .. } => {
            "The leader's log has changed in its memory. Restart that broker: it then verifies the log, and repairs it \
             from another replica."
        }
        ConsumeError::Partition { error: ApiError { code: ErrorCode::CORRUPT_MESSAGE, .. }, .. } => {
            "The leader's log, or an object in remote storage, is corrupt. `ottla diagnose` shows the remedy."
        }
        ConsumeError::Partition { error, .. } if error.code.is_retriable() => {
            "Check the leader with `ottla diagnose`, and read its log."
        }
        _ => return None,
    };
    Some(remedy.to_owned())
}

/// Prints an error that affects only a part of a command's result.
pub fn print_error(error: impl Into<anyhow::Error>) {
    eprintln!("error: {:#}", with_remedy(error.into()));
}

/// Prints what a command waits for, unless a notice was printed recently.
pub fn print_notice(text: &str) {
    static PRINTED_AT: Mutex<Option<Instant>> = Mutex::new(None);
    let mut printed_at = PRINTED_AT.lock().unwrap_or_else(PoisonError::into_inner);
    if printed_at.is_none_or(|at| at.elapsed() >= NOTICE_INTERVAL) {
        *printed_at = Some(Instant::now());
        eprintln!("waiting: {text}");
    }
}

/// Prints the notice for the client's call `what`, whose latest attempt failed with `last`.
pub fn print_slow_call(what: &str, last: &Error) {
    match last {
        // The wait for an unknown topic is short, and a more precise error follows it.
        _ if last.code() == Some(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION) => {}
        Error::Api { what, error } => print_notice(&format!("{what}: {error}")),
        _ => print_notice(&format!("{what}: {last}")),
    }
}

/// Returns the remedy for an error that occurs after the first connection to the cluster.
pub fn remedy(error: &Error) -> Option<String> {
    let remedy = match error {
        Error::TimedOut { last, .. } => return remedy(last),
        Error::Api { error, .. } => return remedy_of_code(error),
        Error::Connect(ConnectError {
            address,
            failure: ConnectFailure::Socket(_) | ConnectFailure::TimedOut(_),
        }) => {
            return Some(format!(
                "A broker advertises {address}. Start it if it has stopped. If it runs, that address must be \
                 reachable from here: correct its advertised.listeners (`ottla serve --advertise`)."
            ));
        }
        Error::Connect(ConnectError { failure: ConnectFailure::Silent(_), .. }) => FROZEN,
        Error::NoBroker { .. } => "The brokers have stopped, or the network has failed.",
        Error::NoLeader { .. } => {
            "Start a broker that has an in-sync replica; `ottla cluster` shows the brokers that are down."
        }
        Error::NoResponse | Error::UnknownBroker(_) => STALLED,
        Error::Request(error) if error.is_retriable() => STALLED,
        _ => return None,
    };
    Some(remedy.to_owned())
}

/// The remedy if a node accepts connections but does not respond.
pub const FROZEN: &str = "Its process is frozen or overloaded. Check its machine for a stopped process, a paused \
     container, swapping and CPU limits.";

/// The remedy if a broker does not respond.
pub const STALLED: &str =
    "Check the brokers with `ottla cluster` and `ottla diagnose`, or allow more time with --timeout.";

fn remedy_of_code(error: &ApiError) -> Option<String> {
    let remedy = match error.code {
        ErrorCode::COORDINATOR_NOT_AVAILABLE => {
            "The coordinator's internal topic is offline, or cannot be created with fewer brokers than its \
             replication factor (such as offsets.topic.replication.factor). Check `ottla cluster`."
        }
        ErrorCode::NOT_ENOUGH_REPLICAS | ErrorCode::NOT_ENOUGH_REPLICAS_AFTER_APPEND => {
            "Start the brokers that `ottla cluster` shows as down, or lower the topic's min.insync.replicas. \
             Lowering it needs a working quorum: a majority of the controllers must be running."
        }
        ErrorCode::KAFKA_STORAGE_ERROR => {
            "The broker's disk is full or has failed. `ottla diagnose` shows which, and the remedy."
        }
        ErrorCode::INVALID_CONFIG => {
            let (kind, key) =
                error.message.as_deref()?.strip_prefix("Unknown ")?.split_once(" config name: ")?;
            return match kind {
                "topic" => suggestion(key, topic_defs().map(|config| config.name)),
                "group" => suggestion(key, group_defs().map(|config| config.name)),
                _ => None,
            };
        }
        _ => return None,
    };
    Some(remedy.to_owned())
}
