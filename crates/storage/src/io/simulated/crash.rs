//! Computes the state of the simulated disk after a crash.

use std::collections::{BTreeMap, BTreeSet};

use ottla_protocol::random::Random;

use super::faults::CrashMode;
use super::state::{Change, Directory, InodeId, ROOT, State, put};

impl State {
    /// Restarts the machine, or only the process. `mode` determines which unsynced changes survive.
    pub(super) fn crash(&mut self, mode: CrashMode) {
        self.faults.clear();
        self.faults.set_failed(false);
        self.boot += 1;
        self.locks.clear();
        self.volumes.usable_min = 0;

        if mode == CrashMode::ProcessKill {
            // Only the process died, so unsynced data stays in the page cache.
            return;
        }

        self.losses += 1;
        self.has_lost_writes = false;
        self.has_lost_entries = false;

        // The changes of the operations before `cutoff` survive. The draw includes the number after the last
        // operation, so that all of them may survive.
        let cutoff = match mode {
            CrashMode::ProcessKill | CrashMode::LoseUnsynced => 0,
            CrashMode::KeepPrefix | CrashMode::KeepSectors { .. } => self.draw(self.faults.operations() + 2),
        };

        self.survive_entries(mode, cutoff);
        let inodes: Vec<_> = self.files.keys().copied().collect();
        for inode in inodes {
            self.survive_bytes(inode, mode, cutoff);
        }

        self.current = self.durable.clone();
        self.collect_garbage();
    }

    /// Applies the unsynced changes of directory entries that survive: those before `cutoff`, or with
    /// `KeepSectors` those before a separate random cutoff for each directory.
    fn survive_entries(&mut self, mode: CrashMode, cutoff: u64) {
        let changes = std::mem::take(&mut self.entry_changes);
        let mut cutoffs: BTreeMap<InodeId, u64> = BTreeMap::new();
        for change in changes {
            let dir =
                change.set.as_ref().map(|(dir, ..)| *dir).or(change.unset.as_ref().map(|(dir, _)| *dir));
            let cutoff = match (mode, dir) {
                (CrashMode::KeepSectors { .. }, Some(dir)) => {
                    let range = self.faults.operations() + 2;
                    *cutoffs.entry(dir).or_insert_with(|| draw(&mut self.random, range))
                }
                _ => cutoff,
            };
            if change.at < cutoff {
                change.apply(&mut self.durable);
            }
        }
    }

    /// Applies the unsynced changes of one file that survive.
    fn survive_bytes(&mut self, inode: InodeId, mode: CrashMode, cutoff: u64) {
        let mut random = self.random.clone();
        let file = self.file(inode);
        let changes = std::mem::take(&mut file.changes);
        let mut content = std::mem::take(&mut file.durable);

        match mode {
            CrashMode::ProcessKill | CrashMode::LoseUnsynced => {}
            CrashMode::KeepPrefix => {
                // The write at the cutoff keeps a random prefix. A change of the length at the cutoff is
                // lost.
                for change in changes.iter().take_while(|change| change.at() <= cutoff) {
                    let size = if let Change::Write { bytes, .. } = change { bytes.len() } else { 0 };
                    let is_torn = change.at() == cutoff;
                    let kept = if is_torn { draw(&mut random, size as u64 + 1) as usize } else { size };
                    if size > 0 || !is_torn {
                        change.apply(&mut content, kept);
                    }
                }
            }
            CrashMode::KeepSectors { size } => {
                survive_sectors(&mut random, &changes, &mut content, size as usize)
            }
        }

        if matches!(mode, CrashMode::KeepSectors { .. }) && draw(&mut random, 4) == 0 {
            // The new length was persisted, but the bytes were not.
            let size = content.len().max(file.current.len());
            content.resize(size, 0);
        }

        file.current.clone_from(&content);
        file.durable = content;
        file.evict();
        self.random = random;
    }

    /// Drops unreachable inodes: unlinked files that were still open, and directories detached from the root.
    fn collect_garbage(&mut self) {
        let mut reached = BTreeSet::from([ROOT]);
        let mut pending = vec![ROOT];
        while let Some(dir) = pending.pop() {
            for inode in self.current.get(&dir).into_iter().flat_map(Directory::values) {
                if reached.insert(*inode) {
                    pending.push(*inode);
                }
            }
        }

        self.files.retain(|inode, _| reached.contains(inode));
        self.current.retain(|inode, _| reached.contains(inode));
        self.durable.retain(|inode, _| reached.contains(inode));
    }

    fn draw(&mut self, range: u64) -> u64 {
        draw(&mut self.random, range)
    }
}

/// Retains, for each sector, the writes up to a random point in time. As with a file system journal, a lost
/// length change also loses all later changes.
fn survive_sectors(random: &mut Random, changes: &[Change], content: &mut Vec<u8>, sector: usize) {
    let keeps_everything = draw(random, 4) == 0;

    // These sectors have lost a write, and so lose all later ones too.
    let mut closed = BTreeSet::new();

    for change in changes {
        match change {
            Change::SetLen { .. } => {
                if !keeps_everything && draw(random, 2) == 0 {
                    return;
                }
                change.apply(content, usize::MAX);
            }
            Change::Write { position, bytes, .. } => {
                let mut from = 0;
                while from < bytes.len() {
                    let number = (position + from) / sector;
                    let to = bytes.len().min((number + 1) * sector - position);
                    if !keeps_everything && !closed.contains(&number) && draw(random, 3) == 0 {
                        closed.insert(number);
                    }
                    if !closed.contains(&number) {
                        put(content, position + from, &bytes[from..to]);
                    }
                    from = to;
                }
            }
        }
    }
}

/// Returns a random number below `range`, or 0 if `range` is 0.
fn draw(random: &mut Random, range: u64) -> u64 {
    random.next_u64() % range.max(1)
}
