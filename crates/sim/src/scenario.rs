//! The optional features of a cluster's run. Each seed gets only some, because each one slows the run.

use crate::faults::ClusterFault;
use crate::machine::VOTERS_MAX;
use crate::random::Random;
use crate::world::RunOptions;

/// Selects the generator of the scenario, so that it does not shift the kernel's draws.
const SCENARIO_STREAM: u64 = 0x5ce2 << 32;

const CORRUPTION_FAULTS: [ClusterFault; 3] =
    [ClusterFault::BitFlip, ClusterFault::BadSector, ClusterFault::LostSegment];
const MOVE_FAULTS: [ClusterFault; 3] = [ClusterFault::LowSpace, ClusterFault::Drain, ClusterFault::Rebuild];

/// The features of one run. A cluster of fewer than three nodes has only corruption.
#[derive(Clone, Copy, Debug, Default)]
pub struct Scenario {
    /// Whether logs are corrupted. The workload then has a compacted topic, and values full of zeros.
    pub has_corruption: bool,
    /// Whether the disks are limited, and a topic has two replicas, so that moves copy records.
    pub has_moves: bool,
    /// Whether each node has two log directories. The settings of tiered storage can also demand that.
    pub has_second_log_dir: bool,
    /// Whether a follower's fetch waits for seconds, so that its silence does not reveal a short pause.
    pub has_long_fetch_wait: bool,
    /// Whether each start of a broker mounts its disk again, as a container and the systemd unit do.
    pub has_new_mounts: bool,
    /// Whether `ottla.two.copies.enable` is on, as it is without a Kafka configuration.
    pub has_two_copies: bool,
}

impl Scenario {
    /// Draws the scenario of a seed. It has the features that a forced fault needs.
    #[must_use]
    pub fn choose(seed: u64, options: RunOptions) -> Self {
        let mut random = Random::new(seed ^ SCENARIO_STREAM);
        let is_forced =
            |kinds: &[ClusterFault]| options.forced_fault.is_some_and(|kind| kinds.contains(&kind));
        let has_corruption = random.chance(250) || is_forced(&CORRUPTION_FAULTS);
        if options.nodes < VOTERS_MAX {
            return Self { has_corruption: has_corruption && options.nodes == 1, ..Self::default() };
        }

        let has_moves = random.chance(250) || is_forced(&MOVE_FAULTS);
        let has_second_log_dir = random.chance(500) && has_moves;
        let has_long_fetch_wait = random.chance(400);
        let has_new_mounts = random.chance(400);
        let has_two_copies = random.chance(300);

        let drawn = Self {
            has_corruption,
            has_moves,
            has_second_log_dir,
            has_long_fetch_wait,
            has_new_mounts,
            has_two_copies,
        };
        if options.is_small {
            // Moves take long.
            return Self { has_corruption, has_new_mounts, has_two_copies, ..Self::default() };
        }
        drawn
    }

    /// Adds the scenario's faults to `kinds`, so often that most of its runs get each of them.
    pub(crate) fn add_faults(self, kinds: &mut Vec<ClusterFault>) {
        let count = kinds.len();
        if self.has_corruption {
            kinds.extend(CORRUPTION_FAULTS.repeat(count.div_ceil(3)));
            kinds.extend([ClusterFault::MetadataFlip].repeat(count.div_ceil(3)));
        }
        if self.has_moves {
            kinds.extend(MOVE_FAULTS.repeat(count.div_ceil(4)));
        }
        if self.has_long_fetch_wait {
            kinds.extend([ClusterFault::Pause].repeat(count.div_ceil(5)));
        }
    }
}
