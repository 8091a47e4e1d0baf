//! The marks that the core reaches (`ottla_protocol::marks`), and the faults that are aimed at them.
//!
//! Many bugs need a fault within a short time after a rare step. A fault every few seconds seldom meets it.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::rc::Rc;
use std::{fs, io};

use crate::event::Event;
use crate::kernel::{MS, Phase};
use crate::parts::Part;
use crate::random::Random;
use crate::world::World;

/// Selects the generator that decides whether a seed aims at a mark.
const AIM_STREAM: u64 = 0xa13d << 32;
/// Share of the marks at which a seed aims, in thousandths. With more, the common ones would use up the
/// faults.
const AIMED_PERMILLE: u64 = 300;
/// The numbers of the aimed faults, for `--only`. The timed faults have lower ones.
const NUMBERS: std::ops::Range<u32> = 80..100;

/// The marks of one run.
#[derive(Debug)]
pub struct Marks {
    seed: u64,
    /// The number of times that each mark was reached.
    pub counts: BTreeMap<&'static str, u64>,
    next_number: u32,
}

impl Marks {
    /// Starts the recording of marks on this thread.
    #[must_use]
    pub fn new(seed: u64) -> Self {
        drop(ottla_protocol::marks::take());
        Self { seed, counts: BTreeMap::new(), next_number: NUMBERS.start }
    }

    /// Counts a mark. Returns the number and the generator of a fault, if one is aimed at this occurrence.
    fn count(&mut self, name: &'static str) -> Option<(u32, Random)> {
        let count = self.counts.entry(name).or_default();
        *count += 1;

        let stream = self.seed ^ AIM_STREAM ^ u64::from(crc32c::crc32c(name.as_bytes())) << 32;
        let is_aimed_at = Random::new(stream).chance(AIMED_PERMILLE);

        // The nth occurrence has a chance of 1 in 2n, so a common mark gets few more faults than a rare one.
        let mut random = Random::new(stream.wrapping_add(*count));
        if !is_aimed_at || random.range(0, 2 * *count) != 0 || self.next_number == NUMBERS.end {
            return None;
        }

        self.next_number += 1;
        Some((self.next_number - 1, random))
    }
}

impl World {
    /// Counts the marks that the node `index` has just reached, and aims faults at them.
    pub(crate) fn collect_marks(&mut self, index: usize) {
        let sim = Rc::clone(&self.sim);
        for name in ottla_protocol::marks::take() {
            let Some((number, mut random)) = self.marks.count(name) else { continue };
            if sim.phase() != Phase::Faults || !sim.is_enabled(Part::Fault(number)) {
                continue;
            }

            sim.log(|| format!("node {} has reached the mark \"{name}\"", index + 1));
            let delay_max = [MS, 20 * MS, 500 * MS][random.index(3)];
            sim.after(random.range(0, delay_max), Event::AimedFault { machine: index, number, random });
        }
    }
}

/// Returns the names of all marks in the source of this checkout. Errors: the source is unreadable.
pub fn in_source() -> io::Result<BTreeSet<String>> {
    let mut names = BTreeSet::new();
    let mut dirs = vec![Path::new(env!("CARGO_MANIFEST_DIR")).join("..")];

    while let Some(dir) = dirs.pop() {
        for entry in fs::read_dir(dir)? {
            let path = entry?.path();
            if path.is_dir() {
                dirs.push(path);
            } else if path.extension().is_some_and(|extension| extension == "rs") {
                let text = fs::read_to_string(path)?;
                let calls = text.lines().filter_map(|line| line.trim_start().strip_prefix("reach(\""));
                names.extend(calls.filter_map(|rest| rest.strip_suffix("\");")).map(str::to_owned));
            }
        }
    }
    Ok(names)
}
