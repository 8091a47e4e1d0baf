//! The end of a run with an operator: several nodes lose their newest state, and the guide's recovery
//! follows.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;

use bytes::Bytes;
use ottla_protocol::collect::CollectTree;
use ottla_protocol::messages::delete_topics_request::{DeleteTopicState, DeleteTopicsRequest};
use ottla_protocol::messages::elect_leaders_request::ElectLeadersRequest;
use ottla_protocol::record::batches;
use ottla_protocol::types::Offset;
use ottla_storage::io::simulated::CrashMode;
use ottla_storage::remote::RemoteSegment;
use ottla_storage::remote::record::{SegmentEvent, SegmentState};

use super::copies::Replicas;
use crate::invariants::{InvariantChecker, synced_metadata_end};
use crate::kernel::{MS, Phase, SECOND};
use crate::machine::{DesiredState, Machine, Quorum, VOTERS_MAX};
use crate::workload::recovered::{self, Served};
use crate::workload::{CHURNED, DRAFTS, TOPICS};
use crate::world::World;

/// Maximum duration of a stage, in nanoseconds.
const STAGE_TIMEOUT: u64 = 120 * SECOND;
/// A duration in which every leader sweeps its partition, in nanoseconds.
const SWEEP_TIME: u64 = 35 * SECOND;
/// Time for the leaders to continue after adopted segments, in nanoseconds.
const ADOPTION_TIME: u64 = 5 * SECOND;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    /// The nodes run for this time without any procedure.
    Unattended(u64),
    /// The recovered node starts.
    Recovering,
    /// The others start, and offline partitions get leaders.
    Electing,
    /// The new leaders take over.
    Settling,
    Adopting,
    Claiming,
    /// Clients write and read, and the leaders sweep.
    Serving,
    Over,
}

/// The state of the disaster and of its recovery.
pub(super) struct Disaster {
    /// The current step of the recovery.
    stage: Stage,
    /// The virtual time at which the stage began.
    since: u64,
    /// The node with the newest metadata.
    survivor: usize,
    /// Whether the other nodes have lost their disks, or were restored.
    has_lost_others: bool,
    /// The segments in the store, if all nodes are behind it. They must stay the same until the claim.
    objects: Option<BTreeMap<String, Bytes>>,
    served: Served,
}

impl Disaster {
    /// Returns the only voter, once the quorum is recovered.
    pub fn voter(&self) -> Option<usize> {
        (!matches!(self.stage, Stage::Unattended(_))).then_some(self.survivor)
    }

    pub fn is_over(&self) -> bool {
        self.stage == Stage::Over
    }
}

impl World {
    /// Restores or empties two or three nodes. Returns `false` if this run has no disaster.
    pub(crate) fn begin_disaster(&mut self) -> bool {
        let sim = Rc::clone(&self.sim);
        // The recovery expects a replica of every partition on the survivor, and the audited topics.
        if sim.scenario.has_moves || sim.has_mirror || self.operator.backups.iter().any(Vec::is_empty) {
            return false;
        }

        sim.enter(Phase::Disaster);
        self.stop_all();
        for machine in &mut self.machines {
            machine.replica_to_remove = None;
        }

        // In three of five disasters all nodes are restored. In the others, all but the `intact` node are
        // restored, or lose their disks.
        let kind = sim.index(5);
        let intact = sim.index(VOTERS_MAX);
        let (name, restores_all) = match kind {
            0..=2 => ("all nodes restored", true),
            3 => ("majorities restored", false),
            _ => ("majorities lost", false),
        };
        let has_lost_others = kind == 4;
        self.context.history().count(name, 1);

        // Often the operator picks backups of the same time for all nodes. A node without one gets any
        // backup.
        let common = &self.operator.backups[intact];
        let common_time = sim.chance(600).then(|| common[sim.index(common.len())].0);
        for index in (0..VOTERS_MAX).filter(|index| restores_all || *index != intact) {
            let backups = &self.operator.backups[index];
            let common = backups.iter().find(|(at, _)| Some(*at) == common_time);
            let (at, backup) = common.unwrap_or(&backups[sim.index(backups.len())]);
            sim.log(|| format!("{name}: node {}, from second {}", index + 1, at / SECOND));
            let empty = || Machine::new(index, &sim, self.machines[index].cluster_config).disk;
            self.machines[index].disk = if has_lost_others { empty() } else { self.copy_of(backup) };
        }

        self.excuse_removed_records();

        // The nodes may run for a while before the operator recovers the quorum from the survivor.
        let survivor =
            (0..VOTERS_MAX).max_by_key(|index| synced_metadata_end(&self.machines[*index])).unwrap_or(intact);
        let duration = [0, 10 * SECOND, SWEEP_TIME][sim.index(3)];
        // The nodes with the older metadata may elect a leader before the survivor starts.
        let others_first = sim.chance(500);
        for index in (0..VOTERS_MAX).filter(|index| duration > 0 && (!others_first || *index != survivor)) {
            self.machines[index].release(&sim);
        }

        self.operator.disaster = Some(Disaster {
            stage: Stage::Unattended(duration),
            since: sim.now(),
            survivor,
            has_lost_others,
            objects: if restores_all { self.segment_objects() } else { None },
            served: Served::default(),
        });
        true
    }

    /// Takes the next step of the guide's recovery, if the current stage is complete. Fails the run if a
    /// stage exceeds its timeout.
    pub(super) fn continue_disaster(&mut self) {
        let sim = Rc::clone(&self.sim);
        let Some(disaster) = &self.operator.disaster else { return };
        let Disaster { stage, survivor, has_lost_others, .. } = *disaster;
        let elapsed = sim.now() - disaster.since;
        let served = Rc::clone(&disaster.served);

        if disaster.objects.is_some()
            && !matches!(stage, Stage::Claiming | Stage::Serving | Stage::Over)
            && disaster.objects != self.segment_objects()
        {
            self.fail_early("a restored cluster only reads the store", format!("{stage:?}"));
        }

        let next = match stage {
            Stage::Unattended(duration) if elapsed < duration => {
                return self.machines[survivor].release(&sim);
            }
            Stage::Unattended(_) => self.recover(survivor, has_lost_others),
            Stage::Recovering
                if self.machines[survivor].process.as_ref().is_some_and(|process| process.is_ready) =>
            {
                for machine in &mut self.machines {
                    machine.release(&sim);
                }
                Stage::Electing
            }
            Stage::Electing if self.has_all_leaders() && !sim.has_unfinished() => Stage::Settling,
            Stage::Settling if self.has_all_leaders() && elapsed > ADOPTION_TIME => {
                if sim.tiering.is_some() {
                    sim.spawn("adopt", recovered::adopt(self.context.clone(), self.segment_events()));
                }
                // The guide says to repeat the deletions that were made after the backup.
                let deletion =
                    |name: &str| DeleteTopicState { name: Some(name.to_owned()), ..Default::default() };
                let topics = vec![deletion(CHURNED), deletion(DRAFTS)];
                self.spawn_request(
                    DeleteTopicsRequest { topics, timeout_ms: 5_000, ..Default::default() },
                    drop,
                );
                Stage::Adopting
            }
            Stage::Electing if elapsed < STAGE_TIMEOUT && !self.has_all_leaders() => {
                if self
                    .machines
                    .iter()
                    .all(|machine| machine.process.as_ref().is_some_and(|process| process.is_ready))
                {
                    self.spawn_request(
                        ElectLeadersRequest {
                            election_type: crate::unclean_elections::UNCLEAN,
                            topic_partitions: None,
                            timeout_ms: 5_000,
                        },
                        drop,
                    );
                }
                return;
            }
            Stage::Adopting if !sim.has_unfinished() && elapsed > ADOPTION_TIME => {
                self.begin_claim();
                Stage::Claiming
            }
            Stage::Claiming
                if (sim.tiering.is_none() || !self.operator.claim.is_pending)
                    && self.unhealthy_reason().is_none() =>
            {
                self.start_recovered_clients(&served);
                Stage::Serving
            }
            Stage::Serving if !sim.has_unfinished() && (sim.tiering.is_none() || elapsed > SWEEP_TIME) => {
                // A record that is not served must be kept where the operator finds it.
                let hidden = self.records_without_copy(Replicas::None);
                if let Some((offset, value)) = hidden.difference(&served.borrow()).next() {
                    self.context
                        .history()
                        .fail("records are served or set aside", format!("{value} at {offset}"));
                }
                self.context.history().count("records served after a recovery", served.borrow().len() as u64);
                Stage::Over
            }
            _ if elapsed < STAGE_TIMEOUT => return,
            _ => {
                let waiting = self.unhealthy_reason().unwrap_or_else(|| sim.unfinished().join(", "));
                return self
                    .context
                    .history()
                    .fail("the guide's recovery succeeds", format!("{stage:?}: {waiting}"));
            }
        };

        sim.log(|| format!("recovery: {next:?}"));
        if let Some(disaster) = &mut self.operator.disaster {
            disaster.stage = next;
            disaster.since = sim.now();
        }
    }

    /// Starts a client for each partition of the audited topics that the recovered cluster has. It writes a
    /// record, and reads the partition into `served`.
    fn start_recovered_clients(&self, served: &Served) {
        let image = self.newest_image().cloned().unwrap_or_default();
        for (topic, count) in TOPICS.into_iter().filter(|(topic, _)| image.topics.by_name(topic).is_some()) {
            for partition in (0..count).map(|index| (topic.to_owned(), index)) {
                let name = format!("reader of {partition:?}");
                self.sim.spawn(
                    name,
                    recovered::write_and_read(self.context.clone(), partition, Rc::clone(served)),
                );
            }
        }
    }

    /// Returns `true` if all nodes serve, and every partition has a leader.
    fn has_all_leaders(&self) -> bool {
        let mut partitions = self
            .newest_image()
            .into_iter()
            .flat_map(|image| image.topics.iter())
            .flat_map(|topic| topic.partitions.values());
        self.machines.iter().all(|machine| machine.process.as_ref().is_some_and(|process| process.is_ready))
            && partitions.all(|partition| partition.has_leader())
    }

    fn stop_all(&mut self) {
        for index in 0..VOTERS_MAX {
            self.machines[index].desired_state = DesiredState::Held;
            self.crash(index, CrashMode::ProcessKill, MS);
        }
    }

    /// Makes the survivor the only voter, and starts it.
    fn recover(&mut self, survivor: usize, has_lost_others: bool) -> Stage {
        let sim = Rc::clone(&self.sim);
        self.stop_all();
        self.checker = InvariantChecker::default();

        for (index, machine) in self.machines.iter_mut().enumerate().filter(|(index, _)| *index != survivor) {
            machine.cluster_config.quorum = Quorum::Recovered;
            // A backup may be older than the node's first start.
            if has_lost_others || machine.disk.contents("/data/meta.properties".as_ref()).is_none() {
                machine.disk = Machine::new(index, &sim, machine.cluster_config).disk;
            }
        }

        match self.machines[survivor].recover_quorum(&sim) {
            Ok(()) => self.machines[survivor].release(&sim),
            // All backups are older than the cluster.
            Err(reason) if reason.contains("holds no metadata") => return Stage::Over,
            Err(reason) => self.context.history().fail("the guide's recovery succeeds", reason),
        }
        Stage::Recovering
    }

    fn segment_objects(&self) -> Option<BTreeMap<String, Bytes>> {
        let mut objects = self.sim.tiering.as_ref()?.store.objects();
        objects.retain(|key, _| !key.starts_with("_ottla/"));
        Some(objects)
    }

    /// Returns the events with which the operator adopts the complete segments in the store. Omits the
    /// segments that differ from the leader's log, and those that would continue one of these.
    fn segment_events(&self) -> Vec<SegmentEvent> {
        let (Some(tiering), Some(image)) = (&self.sim.tiering, self.newest_image()) else {
            return Vec::new();
        };
        let storage = tiering.storage();
        let objects = tiering.store.objects();
        let mut events = Vec::new();

        let checksums = |bytes: &[u8]| -> Vec<(Offset, u32)> {
            batches(bytes)
                .map_while(Result::ok)
                .map(|batch| (batch.header().base_offset, crc32c::crc32c(batch.bytes())))
                .collect()
        };

        for (partition, listed) in storage.list_partitions().expect("the store is healthy") {
            let Some(registration) = image.topics.partition(partition.id) else { continue };

            // Collect the checksums of the leader's local batches.
            let leader = &self.machines[registration.leader.0 as usize - 1];
            let dir = leader.replica_dir(&partition.topic, partition.id.partition);
            let names = leader.disk.names(&dir).into_iter().filter(|name| name.ends_with(".log"));
            let local =
                names.flat_map(|name| checksums(&leader.disk.contents(&dir.join(name)).unwrap_or_default()));
            let local = local.collect_map();

            let is_same = |(offset, checksum): (Offset, u32)| {
                local.get(&offset).is_none_or(|local_checksum| *local_checksum == checksum)
            };

            // After a segment that differs, only segments that match and start below the local log are
            // adopted.
            let complete = listed.segments.iter().filter(|segment| segment.is_complete());
            let local_start = local.keys().next().copied();
            let mut has_diverged = false;
            let same = complete.filter(|segment| {
                let differs =
                    !checksums(&objects[&format!("{}.log", segment.key_stem)]).into_iter().all(is_same);
                has_diverged |= differs;
                !has_diverged || (!differs && Some(segment.start_offset) < local_start)
            });
            for segment in same
                .filter_map(|segment| storage.describe(&partition, segment).ok())
                .map(Arc::<RemoteSegment>::new)
            {
                let states = [SegmentState::CopyStarted, SegmentState::CopyFinished];
                events.extend(states.map(|state| SegmentEvent::new(&segment, state)));
            }
        }

        // A recorded segment whose objects are gone is marked as deleted if an adopted one has its last
        // record.
        for missing in self.missing_segments() {
            let replaces = |event: &SegmentEvent| {
                matches!(event, SegmentEvent::Add(added) if added.partition == missing.partition
                    && added.start_offset < missing.end_offset && missing.end_offset <= added.end_offset)
            };
            if events.iter().any(replaces) {
                events.push(SegmentEvent::new(&missing, SegmentState::DeleteFinished));
            }
        }
        events
    }
}
