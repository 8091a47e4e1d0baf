//! An operator who makes mistakes, and then follows the guide (docs/guide/backups.md).
//!
//! ```text
//! faults:  back up ─► one node at a time: restore, hide a disk, remove files, edit voters, replace, clone
//! audit:   all checkers, without any excuse
//! then:    restore or empty several nodes ─► let them run ─► recover the quorum ─► adopt, claim ─► read
//! ```
//!
//! At all times, each acknowledged record must have a copy, unless the operator has removed all of them.

use std::collections::BTreeSet;
use std::rc::Rc;

use copies::Copies;
use disaster::Disaster;
use mistakes::Mistake;
use ottla_metadata::image::MetadataImage;
use ottla_metadata::topic_name::REMOTE_LOG_METADATA;
use ottla_protocol::collect::CollectTree;
use ottla_protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest,
};
use ottla_protocol::planted::{Bug, has_bug};
use ottla_storage::io::simulated::SimulatedDisk;
use ottla_storage::remote::backup::{CLAIM_ID_CONFIG, Owner};

use crate::event::Event;
use crate::kernel::{MS, Phase, SECOND};
use crate::machine::{Machine, VOTERS_MAX};
use crate::network::Caller;
use crate::unclean_elections::needs_operator;
use crate::world::World;

mod copies;
mod disaster;
mod mistakes;

/// Time between two checks of the copies, in nanoseconds.
const CHECK_INTERVAL: u64 = 2 * SECOND;
/// The resource type of a broker's configs.
const BROKER: i8 = 4;

/// The state of the operator. It stays the default in a run without one.
#[derive(Default)]
pub struct Operator {
    /// The backups of each node, with their times.
    backups: [Vec<(u64, SimulatedDisk)>; VOTERS_MAX],
    mistake: Option<Mistake>,
    /// A second process with a node's id.
    pub twin: Option<Twin>,
    /// Whether a clone has run, and may have stopped the cluster's writes to the store.
    has_cloned: bool,
    /// The nodes that were restored, replaced or cloned. Another writer must confirm each of them.
    copied: BTreeSet<usize>,
    /// The nodes whose second disk has come back after they ran without it.
    remounted: BTreeSet<usize>,
    claim: Claim,
    disaster: Option<Disaster>,
    copies: Copies,
    /// The virtual time of the next check of the copies.
    next_check: u64,
}

/// The operator's latest `ottla remote claim`.
#[derive(Clone, Copy, Default)]
struct Claim {
    /// Number of claims so far, from which the id of the latest one is formed.
    number: u32,
    /// `true` until the cluster has written under the claim.
    is_pending: bool,
}

/// A replaced process, or a clone.
pub struct Twin {
    /// Its machine, which has the index of the node. New connections go to the node's other machine.
    pub machine: Machine,
    /// `true` for a clone, which runs as a cluster of its own.
    pub is_clone: bool,
}

impl Twin {
    /// Returns `true` if it runs this process.
    pub fn runs(&self, index: usize, incarnation: u64) -> bool {
        self.machine.index() == index && self.machine.incarnations == incarnation
    }

    /// Returns its incarnation, if it is a clone and the `caller`.
    pub fn clone_calling(&self, caller: Caller) -> Option<u64> {
        let Caller::Node { machine, incarnation } = caller else { return None };
        (self.is_clone && self.runs(machine, incarnation)).then_some(incarnation)
    }
}

impl Operator {
    /// Describes the mistake that is in progress, if there is one.
    pub fn unfinished_mistake(&self) -> Option<String> {
        self.mistake.as_ref().map(|mistake| format!("{mistake:?}"))
    }

    /// Returns `true` while the nodes' metadata may differ, so that a node may stop to protect its own.
    pub fn has_forked_cluster(&self) -> bool {
        self.disaster.as_ref().is_some_and(|disaster| disaster.voter().is_none())
    }

    /// Returns the only voter of a recovered quorum.
    pub fn recovered_voter(&self) -> Option<usize> {
        self.disaster.as_ref()?.voter()
    }

    /// Returns `true` once the cluster is checked after its recovery.
    pub fn is_done(&self) -> bool {
        self.disaster.as_ref().is_some_and(Disaster::is_over)
    }
}

impl World {
    /// Takes the operator's next step.
    pub(crate) fn operate(&mut self) {
        let sim = Rc::clone(&self.sim);
        sim.after(sim.range(100 * MS, 900 * MS), Event::Operate);

        if sim.phase() <= Phase::Healed && sim.chance(60) {
            for index in 0..VOTERS_MAX {
                self.back_up(index);
            }
        }

        self.continue_mistake();
        self.continue_disaster();

        // A clone may have stopped the cluster's writes to the store. Once it is gone, claim the prefix back.
        let is_contested = || self.prefix_owner().is_some_and(|owner| owner.is_contested);
        if sim.phase() > Phase::Faults
            && self.operator.has_cloned
            && self.operator.twin.is_none()
            && !self.operator.claim.is_pending
            && is_contested()
        {
            self.begin_claim();
        }

        // If only one broker has written to the store and its disk was discarded, no broker is left that
        // could confirm the others as writers. The same holds if all writers were copied. The operator must
        // then claim the prefix.
        if sim.phase() == Phase::Finishing && self.operator.claim.number == 0 && self.may_lack_writer() {
            self.begin_claim();
        }

        self.continue_claim();
        self.elect_stranded_leaders();

        if self.operator.next_check <= sim.now() {
            self.operator.next_check = sim.now() + CHECK_INTERVAL;
            self.check_copies();
        }
    }

    /// Sometimes backs up a node that is about to start.
    pub(crate) fn maybe_back_up(&mut self, index: usize) {
        if self.sim.has_operator && self.sim.phase() <= Phase::Healed && self.sim.chance(400) {
            self.back_up(index);
        }
    }

    fn back_up(&mut self, index: usize) {
        let machine = &self.machines[index];
        // A backup of a disk that is being tampered with would repeat that fault.
        let has_mistake = self.operator.mistake.as_ref().is_some_and(|mistake| mistake.node == index);
        if machine.incarnations > 0 && !has_mistake && !self.has_corruption(index) {
            self.operator.backups[index].push((self.sim.now(), machine.disk.copy(None)));
        }
    }

    /// Returns a copy of `disk`: file by file, or a snapshot of the device.
    fn copy_of(&self, disk: &SimulatedDisk) -> SimulatedDisk {
        disk.copy(self.sim.chance(500).then(|| self.sim.now() as i64))
    }

    /// Elects a leader for each partition whose last eligible replica was on a disk that the operator has
    /// taken away.
    fn elect_stranded_leaders(&self) {
        if self.sim.phase() == Phase::Finishing {
            self.elect_uncleanly(needs_operator);
        }
    }

    /// Returns `true` if only one broker has written to the store, or all that have were copied.
    fn may_lack_writer(&self) -> bool {
        let objects = self.sim.tiering.as_ref().map(|tiering| tiering.store.objects()).unwrap_or_default();
        let ids =
            objects.keys().filter_map(|key| key.split_once("/writers/")?.1.split_once('/')?.0.parse().ok());
        let ids: BTreeSet<usize> = ids.collect_set();

        let is_copied = |id: &usize| self.operator.copied.contains(&(id - 1));
        ids.len() == 1 || (!ids.is_empty() && ids.iter().all(is_copied))
    }

    fn prefix_owner(&self) -> Option<Owner> {
        self.sim.tiering.as_ref()?.storage().owner().ok()?
    }

    /// Begins `ottla remote claim`.
    fn begin_claim(&mut self) {
        self.operator.claim = Claim { number: self.operator.claim.number + 1, is_pending: true };
        self.context.history().count("claims", 1);
    }

    /// Takes the next step of a pending claim: sets its id in the cluster's config, and then takes the prefix
    /// over in the store.
    fn continue_claim(&mut self) {
        let Claim { number, is_pending } = self.operator.claim;
        if !is_pending || self.operator.has_forked_cluster() {
            return;
        }
        let Some(tiering) = &self.sim.tiering else { return };
        let Some(image) = self.newest_image() else { return };

        // The request may be lost, so it is repeated until the metadata has the claim's id.
        let claim_id = format!("claim{number}");
        let Some(owner) = owner_of(self.sim.cluster_id(), image).filter(|owner| owner.claim_id == claim_id)
        else {
            let configs = vec![AlterableConfig {
                name: CLAIM_ID_CONFIG.to_owned(),
                value: Some(claim_id),
                ..Default::default()
            }];
            let resources =
                vec![AlterConfigsResource { resource_type: BROKER, resource_name: String::new(), configs }];
            return self
                .spawn_request(IncrementalAlterConfigsRequest { resources, ..Default::default() }, drop);
        };

        let storage = tiering.storage();
        let has_written = storage.take_over(&owner).and_then(|()| storage.cluster_backup(&owner));
        self.operator.claim.is_pending = !has_written.is_ok_and(|backup| backup.is_some());
    }

    /// Fails the run, unless a planted bug is meant to be found by its effect on the records.
    fn fail_early(&self, rule: &'static str, detail: String) {
        if !has_bug(Bug::SweepUnknownSegments) && !has_bug(Bug::AdoptSuccessorEpoch) {
            self.context.history().fail(rule, detail);
        }
    }
}

/// Returns the cluster with this metadata as the owner of a prefix.
fn owner_of(cluster_id: &str, image: &MetadataImage) -> Option<Owner> {
    let configs = image.configs.get_or_empty(&ottla_metadata::image::ConfigResource::cluster_default());
    Some(Owner {
        cluster_id: cluster_id.to_owned(),
        metadata_topic_id: image.topics.by_name(REMOTE_LOG_METADATA)?.id.to_string(),
        claim_id: configs.get(CLAIM_ID_CONFIG).map(ToString::to_string).unwrap_or_default(),
        is_contested: false,
    })
}
