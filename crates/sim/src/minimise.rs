//! Makes a failing seed small: leaves out faults and kinds of clients as long as the same rule breaks.
//!
//! The faults that remain come when and where they came, but every delay behind the first difference is drawn anew. So a bug that needs a
//! narrow race keeps parts that have nothing to do with it.

use crate::parts::Part;
use crate::world::{Outcome, Setting, run};

/// A setting in which the seed breaks the rule that it breaks in this one, and of which no single part can be left out; and what comes
/// of it. `None` if the seed breaks no rule.
#[must_use]
pub fn minimise(setting: Setting, seed: u64) -> Option<(Setting, Outcome)> {
    let with = |parts: &[Part]| Setting { only: parts.iter().copied().collect(), ..setting };
    let mut smallest = run(setting, seed, false);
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

/// Leaves out halves, then quarters and so on, while the rest `fails`. The last go first: what is before them stays as it was.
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
    fn what_a_failure_needs_remains_and_nothing_else() {
        for bits in 0..1 << 7 {
            let needed: Vec<u32> = (0..7).filter(|part| (bits >> part) & 1 == 1).collect();
            assert_eq!(
                reduce((0..7).collect(), |parts| needed.iter().all(|part| parts.contains(part))),
                needed
            );
        }
    }

    #[test]
    fn a_part_goes_that_only_another_one_needed() {
        assert_eq!(reduce(vec![0, 1, 2], |parts| matches!(parts, [1, 2] | [1])), [1]);
    }

    #[test]
    fn faults_come_as_they_did_when_others_are_left_out() {
        let faults =
            |only: &str| run(Setting { only: only.parse().unwrap(), ..Setting::NODE }, 1, false).parts;
        assert_eq!(faults("0,1,2")[1..], faults("1,2"));
    }
}
