//! Fault injection for the simulated disk.

use std::io;

use crate::io::Operation;

/// Kind of crash, which determines how much unsynced data survives.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CrashMode {
    /// Only the process dies. All unsynced data survives in the page cache.
    ProcessKill,
    /// A power loss that drops all unsynced data.
    LoseUnsynced,
    /// A power loss that retains all changes up to a random point in time, and a prefix of the write at that
    /// point.
    KeepPrefix,
    /// A power loss that retains changes up to a separate random point for each sector and each directory.
    /// Lost bytes that precede retained ones read as zeros.
    KeepSectors {
        /// Size of a sector in bytes.
        size: u32,
    },
}

/// The error that a fault causes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FaultKind {
    /// An I/O error (`EIO`). As on Linux, a failed sync permanently drops the unsynced data, and the next
    /// sync succeeds.
    Io {
        /// Number of bytes of a failed write that reach the page cache.
        torn: usize,
    },
    /// Too many files are open (`EMFILE`).
    TooManyFiles,
    /// The disk is full (`ENOSPC`).
    Full {
        /// Number of bytes of a failed write that reach the page cache.
        torn: usize,
    },
}

/// A scheduled fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Fault {
    /// The kind of operation that fails. `None` matches all.
    pub operation: Option<Operation>,
    /// Number of matching operations that succeed first.
    pub after: u64,
    /// Number of matching operations that fail.
    pub count: u64,
    /// The error to return.
    pub kind: FaultKind,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Faults {
    operations: u64,
    sync_count: u64,
    /// The number of the first operation that fails, and how many of its bytes reach the page cache.
    power_loss: Option<(u64, usize)>,
    pending: Vec<Fault>,
    /// Number of bytes of the current operation that reach the page cache, if it is a write that fails.
    torn: usize,
    is_powered_off: bool,
    has_failed: bool,
}

impl Faults {
    pub(super) const fn operations(&self) -> u64 {
        self.operations
    }

    pub(super) const fn sync_count(&self) -> u64 {
        self.sync_count
    }

    pub(super) fn lose_power_at(&mut self, operation: u64, torn: usize) {
        self.power_loss = Some((operation, torn));
    }

    pub(super) fn inject(&mut self, fault: Fault) {
        self.pending.push(fault);
    }

    pub(super) const fn has_any(&self) -> bool {
        !self.pending.is_empty()
    }

    /// Returns `true` if an operation has failed since the last restart, other than by a power loss.
    pub(super) const fn has_failed(&self) -> bool {
        self.has_failed
    }

    /// Records a failure, or clears the flag on a restart.
    pub(super) const fn set_failed(&mut self, has_failed: bool) {
        self.has_failed = has_failed;
    }

    pub(super) fn clear(&mut self) -> usize {
        let count = self.pending.len();
        self.pending.clear();
        self.power_loss = None;
        self.is_powered_off = false;
        self.torn = 0;
        count
    }

    /// Returns and resets the number of bytes of the last failed write that reach the page cache.
    pub(super) fn take_torn(&mut self) -> usize {
        std::mem::take(&mut self.torn)
    }

    /// Returns `true` if operations fail because of a power loss. Such a failed sync does not drop data,
    /// which the crash may still retain.
    pub(super) const fn is_powered_off(&self) -> bool {
        self.is_powered_off
    }

    /// Counts the next operation. Errors: a power loss or an injected fault makes it fail.
    pub(super) fn begin(&mut self, operation: Operation) -> io::Result<()> {
        self.operations += 1;
        self.sync_count += u64::from(matches!(operation, Operation::Sync | Operation::SyncDir));
        self.torn = 0;

        if let Some((at, torn)) = self.power_loss
            && self.operations >= at
        {
            if self.operations == at {
                self.torn = torn;
            }
            self.is_powered_off = true;
            return Err(io::Error::other("simulated power loss"));
        }

        // Every matching fault counts the operation toward its `after`, but only the first due one triggers.
        let matches = |fault: &Fault| fault.operation.is_none_or(|wanted| wanted == operation);
        let mut hit = None;
        for fault in self.pending.iter_mut().filter(|fault| matches(fault)) {
            if fault.after > 0 {
                fault.after -= 1;
            } else if fault.count > 0 && hit.is_none() {
                fault.count -= 1;
                hit = Some(fault.kind);
            }
        }
        self.pending.retain(|fault| fault.count > 0);
        self.has_failed |= hit.is_some();

        match hit {
            None => Ok(()),
            Some(FaultKind::Io { torn }) => {
                self.torn = torn;
                Err(io::Error::from_raw_os_error(rustix::io::Errno::IO.raw_os_error()))
            }
            Some(FaultKind::TooManyFiles) => {
                Err(io::Error::from_raw_os_error(rustix::io::Errno::MFILE.raw_os_error()))
            }
            Some(FaultKind::Full { torn }) => {
                self.torn = torn;
                Err(io::ErrorKind::StorageFull.into())
            }
        }
    }
}
