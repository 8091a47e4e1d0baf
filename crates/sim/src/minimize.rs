//! Minimization of a failing seed: removes faults and client kinds while the same invariant is still
//! violated.
//!
//! The remaining faults keep their times and nodes, but every delay after the first difference is drawn
//! again. A bug that needs a narrow race therefore keeps parts that are unrelated to it.

use crate::parts::Part;
use crate::world::{Outcome, RunOptions, run};

/// Returns options under which the seed violates the same invariant and from which no single part can be
/// removed, with their outcome. Returns `None` if the seed passes.
#[must_use]
pub fn minimize(options: RunOptions, seed: u64) -> Option<(RunOptions, Outcome)> {
    let with = |parts: &[Part]| RunOptions { only: parts.iter().copied().collect(), ..options };
    let mut smallest = run(options, seed, false);
    let rule = smallest.violation.as_ref()?.rule;

    let parts = reduce(smallest.parts.iter().map(|(part, _)| *part).collect(), |parts| {
        let outcome = run(with(parts), seed, false);
        let fails = outcome.violation.as_ref().is_some_and(|violation| violation.rule == rule);
        if fails {
            smallest = outcome;
        }
        fails
    });

    Some((with(&parts), smallest))
}

/// Removes halves, then quarters and so on, while the rest `fails`. Later parts are removed first, because
/// that leaves the run before them unchanged.
/// Source: Zeller and Hildebrandt, "Simplifying and isolating failure-inducing input".
fn reduce<T: Copy>(mut parts: Vec<T>, mut fails: impl FnMut(&[T]) -> bool) -> Vec<T> {
    let mut step = parts.len();
    loop {
        step = step.div_ceil(2).max(1);
        let count = parts.len();
        for start in (0..count).step_by(step).rev() {
            let rest = [&parts[..start], &parts[parts.len().min(start + step)..]].concat();
            if fails(&rest) {
                parts = rest;
            }
        }

        if step == 1 && parts.len() == count {
            return parts;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reduce_keeps_exactly_the_needed_parts() {
        for bits in 0..1 << 7 {
            let needed: Vec<u32> = (0..7).filter(|part| (bits >> part) & 1 == 1).collect();
            assert_eq!(
                reduce((0..7).collect(), |parts| needed.iter().all(|part| parts.contains(part))),
                needed
            );
        }
    }

    #[test]
    fn reduce_removes_part_needed_only_by_removed_part() {
        assert_eq!(reduce(vec![0, 1, 2], |parts| matches!(parts, [1, 2] | [1])), [1]);
    }

    #[test]
    fn removing_one_fault_leaves_others_unchanged() {
        let faults =
            |only: &str| run(RunOptions { only: only.parse().unwrap(), ..RunOptions::NODE }, 1, false).parts;
        assert_eq!(faults("0,1,2")[1..], faults("1,2"));
    }
}
