//! The combination of features that a seed draws. Each feature is drawn independently of the others, so every
//! pair meets within a few hundred seeds. The kernel draws tiered storage, the authorizer and the Iceberg
//! table in every run.

use crate::parts::Clients;
use crate::random::Random;
use crate::world::RunOptions;

/// Selects the generator of the combination, so that it does not shift the kernel's draws.
const COMBINATION_STREAM: u64 = 0xc0b1 << 32;

/// Shares of the seeds with a mirror and with an operator, in thousandths.
const MIRROR_PERMILLE: u64 = 350;
const OPERATOR_PERMILLE: u64 = 150;

/// The clients of each optional feature, and its share of the seeds in thousandths.
const FEATURES: [(&[Clients], u64); 6] = [
    (&[Clients::Delays], 500),
    (&[Clients::Ordered], 350),
    (&[Clients::Conditions], 350),
    (&[Clients::Compacted], 500),
    (&[Clients::Transactions, Clients::Pipeline], 650),
    (&[Clients::Balancer], 500),
];

/// Returns `options` with the features that `seed` draws. A part that `options` disables stays disabled.
pub fn draw(options: RunOptions, seed: u64) -> RunOptions {
    let mut random = Random::new(seed ^ COMBINATION_STREAM);
    let has_mirror = random.chance(MIRROR_PERMILLE);
    let has_operator = random.chance(OPERATOR_PERMILLE);

    let mut kinds = Clients::ALL.to_vec();
    for (clients, permille) in FEATURES {
        if !random.chance(permille) {
            kinds.retain(|kind| !clients.contains(kind));
        }
    }

    RunOptions { has_mirror, has_operator, only: options.only.with_clients(&kinds), ..options }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kernel::Kernel;
    use crate::parts::Part;

    #[test]
    fn every_pair_of_features_meets_within_200_seeds() {
        let features = |seed| {
            let options = draw(RunOptions::CLUSTER, seed);
            let has_tiering = Kernel::new(seed, options, false).tiering.is_some();
            let mut features = vec![options.has_mirror, options.has_operator, has_tiering];
            features.extend(FEATURES.map(|(clients, _)| options.only.has(Part::Clients(clients[0]))));
            features
        };
        let seeds: Vec<_> = (0..200).map(features).collect();

        for one in 0..seeds[0].len() {
            for other in 0..one {
                assert!(seeds.iter().any(|has| has[one] && has[other]), "{one} with {other}");
                assert!(seeds.iter().any(|has| has[one] && !has[other]), "{one} without {other}");
            }
        }
    }
}
