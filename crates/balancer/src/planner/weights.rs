//! The bytes and the traffic of each broker, as parts of the mean.
//!
//! A partition's *weight* has these two dimensions too. The *gap* between two brokers is their difference in
//! the direction of that weight. Moving the partition is an improvement if the gap is larger than the weight.
//! For example, take two brokers with 1.2 and 0.8 times the mean bytes, and no traffic. Their gap is 0.4.
//! Moving a partition of weight 0.1 reduces the gap to 0.2, while one of weight 0.5 would leave a gap of 0.6
//! in the other direction.

use std::collections::BTreeMap;

use ottla_protocol::collect::CollectTree;
use ottla_protocol::types::BrokerId;

use super::Move;

/// The gap from which a plan moves anything. A broker of four is then about a tenth from its share.
pub const GAP_TO_BEGIN: f64 = 0.15;
/// The gap from which a plan that has begun moves a partition.
pub const GAP_TO_CONTINUE: f64 = 0.06;
/// Maximum number of passes over the partitions.
pub const PASSES_MAX: usize = 8;
/// The largest gap that a move for the sake of the counts may leave.
const GAP_HARMLESS: f64 = 0.05;
/// The weight below which a partition counts as empty and idle.
const WEIGHT_MIN: f64 = 1e-4;
/// Ratio of the gap to the weight that a move needs, so that noise does not make it worth undoing.
const MARGIN: f64 = 1.25;
/// The brokers' mean size in bytes, and their mean traffic in bytes per second, below which that dimension is
/// ignored.
const MEANS_MIN: Vector = [1_048_576.0, 16_384.0];
/// The importance of the dimensions. Traffic varies more.
const IMPORTANCE: Vector = [1.0, 0.5];

/// A value for each dimension: size, then traffic.
type Vector = [f64; 2];

/// The thing that is balanced.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    Replica,
    Leader,
}

impl Role {
    /// Returns the brokers that will have this role.
    pub fn holders(self, step: &Move) -> &[BrokerId] {
        match self {
            Self::Replica => &step.to,
            Self::Leader => &step.to[..step.to.len().min(1)],
        }
    }
}

/// The loads of the brokers that accept replicas.
pub struct Weights {
    /// The weight of one byte, and of one byte per second.
    scale: Vector,
    /// The sum of the weights of the partitions in which each broker has the role.
    loads: BTreeMap<BrokerId, Vector>,
}

impl Weights {
    /// Computes the loads of `brokers` from the target replicas of `partitions`.
    pub fn new(role: Role, brokers: impl Iterator<Item = BrokerId>, partitions: &[Move]) -> Self {
        // With a scale of 1, the loads are first summed in bytes and in bytes per second.
        let mut weights = Self { scale: [1.0; 2], loads: brokers.map(|id| (id, [0.0; 2])).collect_map() };
        for step in partitions {
            for id in role.holders(step) {
                weights.transfer(step, None, *id);
            }
        }

        // Then they are converted to parts of the mean.
        weights.scale = std::array::from_fn(|at| {
            let mean = weights.loads.values().map(|load| load[at]).sum::<f64>() / weights.loads.len() as f64;
            if mean >= MEANS_MIN[at] { IMPORTANCE[at] / mean } else { 0.0 }
        });
        let scale = weights.scale;
        for load in weights.loads.values_mut() {
            *load = [load[0] * scale[0], load[1] * scale[1]];
        }
        weights
    }

    /// Returns the length of a partition's weight.
    pub fn magnitude(&self, step: &Move) -> f64 {
        let [size, traffic] = self.of(step);

        // `hypot` would make the binary need glibc 2.35, which RHEL 9 lacks. The squares cannot overflow.
        (size * size + traffic * traffic).sqrt()
    }

    /// Returns a broker's load in the direction of the partition's weight, in percent of the mean. It is 0
    /// for a partition without weight.
    pub fn rank(&self, step: &Move, broker: BrokerId) -> u64 {
        (self.project(step, broker).unwrap_or(0.0) * 100.0) as u64
    }

    /// Returns the gap between two brokers, if moving the partition clearly reduces it.
    pub fn reducible_gap(&self, step: &Move, from: BrokerId, to: BrokerId) -> Option<f64> {
        let gap = self.project(step, from)? - self.project(step, to)?;
        (gap > MARGIN * self.magnitude(step)).then_some(gap)
    }

    /// Returns `true` unless moving the partition leaves `to` clearly above `from`.
    pub fn is_harmless(&self, step: &Move, from: BrokerId, to: BrokerId) -> bool {
        let (Some(from), Some(to)) = (self.project(step, from), self.project(step, to)) else { return true };

        // The weight counts twice, because `from` loses it and `to` gains it.
        to - from + 2.0 * self.magnitude(step) <= GAP_HARMLESS
    }

    /// Adds a partition's weight to the load of `to`, and subtracts it from that of `from`, if there is one.
    pub fn transfer(&mut self, step: &Move, from: Option<BrokerId>, to: BrokerId) {
        let weight = self.of(step);
        for (broker, sign) in from.map(|from| (from, -1.0)).into_iter().chain([(to, 1.0)]) {
            if let Some(load) = self.loads.get_mut(&broker) {
                *load = [load[0] + sign * weight[0], load[1] + sign * weight[1]];
            }
        }
    }

    /// Returns a partition's weight.
    fn of(&self, step: &Move) -> Vector {
        [step.size as f64 * self.scale[0], step.traffic as f64 * self.scale[1]]
    }

    /// Returns a broker's load in the direction of the partition's weight, or `None` if the partition has no
    /// weight or the broker accepts no replicas.
    fn project(&self, step: &Move, broker: BrokerId) -> Option<f64> {
        let weight = self.of(step);
        let magnitude = self.magnitude(step);
        if magnitude < WEIGHT_MIN {
            return None;
        }

        self.loads.get(&broker).map(|load| (load[0] * weight[0] + load[1] * weight[1]) / magnitude)
    }
}
