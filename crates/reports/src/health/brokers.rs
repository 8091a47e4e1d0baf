//! The rules for brokers that are fenced, unreachable or cordoned.

use ottla_protocol::types::BrokerId;

use super::{BrokerState, SUBJECTS_MAX, Snapshot};
use crate::format::plural;
use crate::report::{Finding, Severity, Subject};

/// Returns a finding for each of the first brokers that is not fully in service.
pub(super) fn findings(cluster: &Snapshot<'_>) -> Vec<Finding> {
    let findings = cluster.brokers.iter().filter_map(|(&id, broker)| match &broker.state {
        BrokerState::Fenced { has_shut_down } => Some(fenced(cluster, id, *has_shut_down)),
        BrokerState::Unreachable { error, is_silent: true } => Some(silent(id, error)),
        BrokerState::Unreachable { error, is_silent: false } => Some(unreachable(id, error)),
        BrokerState::Up | BrokerState::ShuttingDown => None,
    });

    let cordoned_ids =
        cluster.brokers.iter().filter(|(id, broker)| broker.is_cordoned && cluster.is_up(**id));
    let cordoned = cordoned_ids.map(|(id, _)| cordoned(cluster, *id));

    findings.take(SUBJECTS_MAX).chain(cordoned.take(SUBJECTS_MAX)).collect()
}

/// Returns the finding for an unfenced broker to which a request has failed with `error`.
pub(crate) fn unreachable(id: BrokerId, error: &str) -> Finding {
    Finding::new(
        "unreachable_node",
        Severity::Warning,
        Subject::Broker(id.0),
        format!("Broker {id} does not respond, so its partitions, groups and disks were not checked."),
        vec![format!("The request failed: {}.", error.trim_end_matches('.'))],
        "Start the broker if it has stopped. If it runs, check that the address in its `advertised.listeners` \
         is reachable.",
    )
}

/// Returns the finding for an unfenced broker whose address is right, but to which a request has timed out.
pub(crate) fn silent(id: BrokerId, error: &str) -> Finding {
    Finding {
        summary: format!(
            "Broker {id} accepts connections but does not respond, so its partitions, groups and disks were \
             not checked."
        ),
        remedy: "Its process is frozen or overloaded. Check its machine for a stopped process, a paused container, \
                 swapping and CPU limits. Restart the broker if it does not recover."
            .to_owned(),
        ..unreachable(id, error)
    }
}

fn fenced(cluster: &Snapshot<'_>, id: BrokerId, has_shut_down: Option<bool>) -> Finding {
    let partitions = cluster.topics.iter().flat_map(|topic| &topic.partitions);
    let replica_count = partitions.filter(|partition| partition.replicas.contains(&id)).count();

    let cause = match has_shut_down {
        Some(true) => "It has completed a controlled shutdown.",
        Some(false) => "Its heartbeats have stopped, or it is still starting.",
        None => "It has shut down or failed, or it is still starting.",
    };
    let drain = if replica_count > 0 { format!("`ottla cluster drain {id}` and ") } else { String::new() };

    Finding::new(
        "fenced_broker",
        Severity::Warning,
        Subject::Broker(id.0),
        format!("Broker {id} is fenced, and serves no clients."),
        vec![cause.to_owned(), format!("It holds {}.", plural(replica_count, "replica"))],
        format!(
            "Start the broker, or check its log and its connection to the controllers. If it is gone for \
             good, start a replacement with `ottla serve --join HOST:PORT`, and then run \
             {drain}`ottla cluster remove {id}`."
        ),
    )
}

fn cordoned(cluster: &Snapshot<'_>, id: BrokerId) -> Finding {
    let open_count = cluster.open_broker_count();
    Finding::new(
        "cordoned_broker",
        if open_count > 0 { Severity::Notice } else { Severity::Warning },
        Subject::Broker(id.0),
        format!("Broker {id} is cordoned, and gets no new replicas."),
        vec![format!("New replicas can be placed on {}.", plural(open_count, "broker"))],
        format!(
            "Run `ottla cluster uncordon {id}`, or drain it, stop it and run `ottla cluster remove {id}`."
        ),
    )
}
