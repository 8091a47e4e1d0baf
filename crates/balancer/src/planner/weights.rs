//! The bytes and the traffic of each broker, as parts of the mean.
//!
//! A partition's *weight* has these two dimensions too. The *gap* between two brokers is their difference in
//! the direction of that weight. Moving the partition is an improvement if the gap is larger than the weight.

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
/// The mean size in bytes, and the mean traffic in bytes per second, below which they are ignored.
const MEANS_MIN: Vector = [1_048_576.0, 16_384.0];
/// The importance of the dimensions. Traffic varies more.
const IMPORTANCE: Vector = [1.0, 0.5];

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
        &step.to[..if self == Self::Leader { step.to.len().min(1) } else { step.to.len() }]
    }
}

/// The loads of the brokers that accept replicas.
pub struct Weights {
    /// The weight of one byte, and of one byte per second.
    scale: Vector,
    loads: BTreeMap<BrokerId, Vector>,
}

impl Weights {
    pub fn new(role: Role, brokers: impl Iterator<Item = BrokerId>, partitions: &[Move]) -> Self {
        let mut weights = Self { scale: [1.0; 2], loads: brokers.map(|id| (id, [0.0; 2])).collect_map() };
        for step in partitions {
            role.holders(step).iter().for_each(|id| weights.transfer(step, None, *id));
        }
        weights.scale = std::array::from_fn(|at| {
            let mean = weights.loads.values().map(|load| load[at]).sum::<f64>() / weights.loads.len() as f64;
            if mean >= MEANS_MIN[at] { IMPORTANCE[at] / mean } else { 0.0 }
        });
        let scale = weights.scale;
        weights.loads.values_mut().for_each(|load| *load = [load[0] * scale[0], load[1] * scale[1]]);
        weights
    }

    /// Returns the length of a partition's weight.
    pub fn magnitude(&self, step: &Move) -> f64 {
        let [size, traffic] = self.of(step);
        size.hypot(traffic)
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
        to - from + 2.0 * self.magnitude(step) <= GAP_HARMLESS
    }

    pub fn transfer(&mut self, step: &Move, from: Option<BrokerId>, to: BrokerId) {
        let weight = self.of(step);
        for (broker, sign) in from.map(|from| (from, -1.0)).into_iter().chain([(to, 1.0)]) {
            if let Some(load) = self.loads.get_mut(&broker) {
                *load = [load[0] + sign * weight[0], load[1] + sign * weight[1]];
            }
        }
    }

    fn of(&self, step: &Move) -> Vector {
        [step.size as f64 * self.scale[0], step.traffic as f64 * self.scale[1]]
    }

    fn project(&self, step: &Move, broker: BrokerId) -> Option<f64> {
        let weight = self.of(step);
        let magnitude = Some(self.magnitude(step)).filter(|it| *it >= WEIGHT_MIN)?;
        self.loads.get(&broker).map(|load| (load[0] * weight[0] + load[1] * weight[1]) / magnitude)
    }
}
