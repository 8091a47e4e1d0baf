//! Fault that enables or disables eligible leader replicas (KIP-966), once per seed, while other faults
//! continue.
//!
//! Records that were acknowledged with the feature on are not synced. Once it is off, they survive a power
//! loss only after the replicas have synced them (docs/design/durability.md#power-loss), so no further node
//! loses data until then.

use ottla_metadata::image::MetadataImage;
use ottla_protocol::messages::update_features_request::{FeatureUpdateKey, UpdateFeaturesRequest};

use crate::event::Event;
use crate::kernel::{MS, Phase};
use crate::machine::{Machine, broker_id};
use crate::world::World;

/// Name of the feature.
pub const ELR_FEATURE: &str = "eligible.leader.replicas.version";

/// Time between two steps, in nanoseconds.
const INTERVAL: u64 = 100 * MS;
/// `FeatureUpdate.UpgradeType`.
const UPGRADE: i8 = 1;
const SAFE_DOWNGRADE: i8 = 2;

/// Progress of the feature change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FeatureChange {
    /// The operator waits for the most dangerous moment.
    Planned,
    /// A request was sent; it may take effect at any time.
    Requested,
    /// All nodes act on the new level.
    Done,
}

impl World {
    pub(crate) fn begin_feature_change(&mut self) {
        if self.feature_change.is_none() {
            self.feature_change = Some(FeatureChange::Planned);
            self.sim.after(MS, Event::ChangeFeature);
        }
    }

    /// Returns `true` while replicas may hold unsynced records that the ELR no longer protects.
    pub(crate) fn is_disabling_elr(&self) -> bool {
        self.feature_change == Some(FeatureChange::Requested) && self.machines[0].cluster_config.has_elr
    }

    /// Takes the next step of the change, and schedules the one after it.
    pub(crate) fn change_feature(&mut self) {
        if self.sim.phase() != Phase::Faults || self.feature_change == Some(FeatureChange::Done) {
            return;
        }
        self.sim.after(INTERVAL, Event::ChangeFeature);

        let Some(image) = self.checker.committed_image() else { return };
        let enables = !self.machines[0].cluster_config.has_elr;
        if self.feature_change == Some(FeatureChange::Planned) && !self.is_time_to_change(&image) {
            return;
        }

        self.feature_change = Some(FeatureChange::Requested);

        // The request may be lost, so it is sent at every step until the committed metadata has the new
        // level. After that, enabling is complete at once, and disabling once every replica has synced its
        // records.
        if image.features.is_elr_enabled() != enables {
            self.sim.log(|| format!("the operator sets {ELR_FEATURE} to {}", i16::from(enables)));
            let update = FeatureUpdateKey {
                feature: ELR_FEATURE.to_owned(),
                max_version_level: i16::from(enables),
                upgrade_type: if enables { UPGRADE } else { SAFE_DOWNGRADE },
                ..Default::default()
            };
            let request = UpdateFeaturesRequest {
                timeout_ms: 5_000,
                feature_updates: vec![update],
                ..Default::default()
            };
            self.spawn_request(request, drop);
        } else if enables
            || (self.unhealthy_reason().is_none() && self.present().all(|(_, machine)| has_synced(machine)))
        {
            self.context.history().count("features changed", 1);
            self.feature_change = Some(FeatureChange::Done);
        }
    }

    /// Returns `true` if the operator should send the request now. That is never while a node is about to
    /// lose data, or has lost data and is still in an ISR. Otherwise it is at once if a partition depends on
    /// its ELR, and rarely if none does.
    fn is_time_to_change(&self, image: &MetadataImage) -> bool {
        let partitions = || image.topics.iter().flat_map(|topic| topic.partitions.values());
        let is_exposed = |(index, machine): (usize, &Machine)| {
            let is_in_sync = || partitions().any(|partition| partition.isr.contains(&broker_id(index)));
            machine.may_lose_data_soon() || (machine.has_lost_data && is_in_sync())
        };

        let depends_on_elr =
            partitions().any(|partition| partition.isr.is_empty() && !partition.elr.is_empty());

        !self.present().any(is_exposed) && (depends_on_elr || self.sim.chance(3))
    }
}

/// Returns `true` if the node has seen the feature disabled and has synced all committed records.
fn has_synced(machine: &Machine) -> bool {
    machine.process.as_ref().is_some_and(|process| {
        !process.image().features.is_elr_enabled()
            && process.replica_statuses().all(|status| status.recovery_point >= status.high_watermark)
    })
}
