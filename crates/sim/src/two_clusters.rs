//! A run with two clusters, of which one mirrors the other. Each has its own kernel and faults, and their
//! events are handled in the order of one virtual time.

use std::panic::AssertUnwindSafe;

use crate::faults::ClusterFault;
use crate::kernel::{Phase, SECOND};
use crate::parts::{Clients, Parts};
use crate::workload::mirror;
use crate::world::{Outcome, RunOptions, World};

/// Distinguishes the source's seed from the target's.
const SOURCE_STREAM: u64 = 0x50c2 << 32;

/// Runs one seed. The target has `options.nodes`. A quarter of the sources have one node, whose power loss
/// removes records that were already fetched.
pub fn run(options: RunOptions, seed: u64, is_verbose: bool) -> Outcome {
    let only = options.only.with_clients(&[Clients::Balancer, Clients::Trash]);
    let target = World::new(RunOptions { only, ..options }, seed, is_verbose);

    let source_options = RunOptions {
        nodes: if seed % 4 == 3 { 1 } else { 3 },
        // ACLs follow only between two clusters that have them.
        authorizer_percent: if target.sim.has_authorizer { 100 } else { 0 },
        has_operator: false,
        has_mirror: false,
        only: options.only.with_clients(&[
            Clients::Producers,
            Clients::Transactions,
            Clients::Archive,
            Clients::Table,
        ]),
        ..options
    };
    let mut source = World::new(source_options, seed ^ SOURCE_STREAM, is_verbose);
    source.sim.set_label("source: ");

    // A record is fetched only milliseconds before it is synced, so other power losses seldom remove one.
    if source_options.nodes == 1 {
        let count = source.fault_kinds.len().div_ceil(2);
        source.fault_kinds.extend([ClusterFault::PowerLossAfterFetch].repeat(count));
    }

    let mut worlds = [source, target];
    let result = std::panic::catch_unwind(AssertUnwindSafe(|| run_both(&mut worlds, options.only)));

    let [source, target] = worlds;
    let source = source.finish(seed, Ok(()));
    let mut outcome = target.finish(seed, result);
    for (sums, counts) in [(&mut outcome.faults, source.faults), (&mut outcome.operations, source.operations)]
    {
        for (name, count) in counts {
            *sums.entry(name).or_default() += count;
        }
    }
    outcome.parts.extend(source.parts);

    Outcome {
        events: outcome.events + source.events,
        hash: outcome.hash ^ source.hash,
        violation: outcome.violation.or(source.violation),
        ..outcome
    }
}

/// Runs the source and the target, in this order in `worlds`, until both are over or one has a violation.
fn run_both(worlds: &mut [World; 2], parts: Parts) {
    let [source, target] = worlds;
    // A planned promotion follows the end of the source's clients, and should meet faults too.
    let source_duration = source.sim.range(30 * SECOND, 60 * SECOND);
    source.begin(|_| source_duration);
    target.begin(|sim| source_duration + sim.range(15 * SECOND, 60 * SECOND));
    let isr_size_min = target.machines[0].cluster_config.isr_size_min.min(target.sim.nodes());
    let mirror = mirror::begin(&source.context, &target.context, parts, isr_size_min, source_duration);

    let mut is_over = [false; 2];
    loop {
        // The checks of the copies read the source, whose last tests take its object store down. So the
        // source does not go on from its audit until the target has begun its own.
        let is_held = [worlds[0].sim.phase() == Phase::Audit && worlds[1].sim.phase() < Phase::Audit, false];
        for ((world, is_over), is_held) in worlds.iter_mut().zip(&mut is_over).zip(is_held) {
            world.sim.run_tasks();
            *is_over = *is_over || (!is_held && !world.settle());
        }

        if worlds.iter().any(|world| !world.context.history().is_clean()) {
            return;
        }
        if is_over == [true; 2] {
            let [_, target] = worlds;
            return target.compare_logs(&mirror.uncompacted_topics(), &mut target.context.history());
        }

        // A task of one cluster may have started or woken one of the other.
        if worlds.iter().any(|world| world.sim.has_ready()) {
            continue;
        }

        // Handle the earliest event of either cluster, and keep the other's clock in step.
        let Some((now, index)) =
            (0..2).filter_map(|index| Some((worlds[index].sim.next_time()?, index))).min()
        else {
            return;
        };
        worlds[1 - index].sim.advance_to(now);
        if !worlds[index].step() {
            return;
        }
    }
}
