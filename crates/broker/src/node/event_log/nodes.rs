//! The changes of brokers, controllers and feature levels between two images. Each has its own line.

use ottla_metadata::delta::MetadataChanges;
use ottla_metadata::image::{BrokerRegistration, Endpoint, MetadataImage};
use tracing::{info, warn};

use super::CLUSTER_EVENT_TARGET as TARGET;
use super::change::list;

/// Logs the changes of brokers, controllers and feature levels from `before` to `after`.
pub(super) fn log(before: &MetadataImage, after: &MetadataImage, changes: &MetadataChanges) {
    for &broker in &changes.brokers {
        match (before.cluster.broker(broker), after.cluster.broker(broker)) {
            (old, Some(new)) => log_broker(old.map(|old| &**old), new),
            (Some(_), None) => info!(target: TARGET, %broker, "broker unregistered"),
            (None, None) => {}
        }
    }

    for controller in &changes.controllers {
        match after.cluster.controllers.get(controller) {
            Some(new) => {
                let listeners = listeners(&new.endpoints);
                info!(target: TARGET, %controller, listeners, "controller registered");
            }
            None => info!(target: TARGET, %controller, "controller unregistered"),
        }
    }

    // The initial levels of a new cluster are no change.
    if changes.features && before.features.metadata_version.is_some() {
        let mut names = before.features.finalized();
        names.append(&mut after.features.finalized());
        for feature in names.keys() {
            let from = before.features.level(feature);
            let to = after.features.level(feature);
            if from != to {
                info!(target: TARGET, feature = feature.as_str(), from, to, "feature level changed");
            }
        }
    }
}

/// Logs the changes of one broker. One image can combine several steps, such as the end of one incarnation
/// and the registration of the next, so each step is checked separately.
fn log_broker(old: Option<&BrokerRegistration>, new: &BrokerRegistration) {
    let broker = new.id;

    // `same` is the old registration if it belongs to the same incarnation.
    let same = old.filter(|old| old.epoch == new.epoch);

    // A new incarnation implies that the previous one was fenced.
    if let Some(old) = old
        && !old.fenced
        && (new.fenced || same.is_none())
    {
        if old.in_controlled_shutdown || new.in_controlled_shutdown {
            info!(target: TARGET, %broker, "broker fenced: it has shut down");
        } else {
            warn!(target: TARGET, %broker, "broker fenced: its session with the controller has ended");
        }
    }

    if same.is_none() {
        let listeners = listeners(&new.endpoints);
        let rack = new.rack.as_deref().filter(|rack| !rack.is_empty());
        info!(target: TARGET, %broker, epoch = new.epoch.0, listeners, rack, "broker registered");
    }

    if !new.fenced && same.is_none_or(|old| old.fenced) {
        info!(target: TARGET, %broker, "broker unfenced");
    }

    let Some(old) = same else { return };
    if new.in_controlled_shutdown && !old.in_controlled_shutdown && !new.fenced {
        info!(target: TARGET, %broker, "broker began a controlled shutdown");
    }

    // The controller removes a failed directory from the registration.
    let failed: Vec<_> = old.log_dirs.iter().filter(|dir| !new.log_dirs.contains(dir)).collect();
    if !failed.is_empty() {
        let directory_ids = list(failed);
        warn!(target: TARGET, %broker, %directory_ids, "broker reported a failed log directory");
    }
}

fn listeners(endpoints: &[Endpoint]) -> String {
    let addresses = endpoints
        .iter()
        .map(|endpoint| format!("{}://{}:{}", endpoint.listener, endpoint.host, endpoint.port));
    addresses.collect::<Vec<_>>().join(",")
}
