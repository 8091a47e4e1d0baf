//! The size and the free space of the log directories.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};

use ottla_storage::io::posix::PosixDisk;
use ottla_storage::io::{Disk, DiskSpace};

use super::forecast::Forecast;
use super::lock;
use super::replicas::Replicas;
use crate::host::Host;
use crate::report::DiskReport;
use crate::sources::Sources;

/// The reserve is at most the size of the file system divided by this number, as on the shards.
const RESERVE_DIVISOR: u64 = 20;

/// The measurements of each log directory, by path.
#[derive(Default)]
pub(super) struct Disks(Mutex<BTreeMap<PathBuf, Arc<Mutex<Measurements>>>>);

#[derive(Default)]
struct Measurements {
    is_in_progress: bool,
    /// The latest result, or `None` if the measurement has failed.
    space: Option<DiskSpace>,
    forecast: Forecast,
}

/// The state of one log directory, over all shards.
#[derive(Clone, Debug, Default)]
pub(super) struct DiskState {
    /// The values for the console. The sizes of the file system are 0 while they are unknown.
    pub report: DiskReport,
    /// `true` if a job in the directory is overdue.
    pub is_stalled: bool,
    /// The free bytes below which produced records are rejected.
    pub reserve: u64,
    /// Bytes per second by which the free space keeps shrinking.
    pub shrink_rate: Option<f64>,
    pub uncleanable_count: usize,
}

impl Disks {
    /// Starts a measurement of each online directory, unless the previous one is still in progress.
    ///
    /// `statvfs` can hang on a bad disk. Each call therefore gets its own thread, which nothing waits for.
    pub fn measure(&self, replicas: &Replicas, host: &Arc<dyn Host>) {
        let Some(dirs) = replicas.shards.iter().map(|it| &it.log_manager.dirs).find(|it| !it.is_empty())
        else {
            return;
        };
        for dir in dirs.iter().filter(|dir| !dir.is_offline) {
            let shared = Arc::clone(lock(&self.0).entry(dir.path.clone()).or_default());
            if std::mem::replace(&mut lock(&shared).is_in_progress, true) {
                continue;
            }
            let (path, measurements) = (dir.path.clone(), Arc::clone(&shared));
            let host = Arc::clone(host);
            let measure = move || {
                let space = PosixDisk.space(&path).ok();
                let mut measurements = lock(&measurements);
                (measurements.is_in_progress, measurements.space) = (false, space);
                if let Some(DiskSpace { total, usable }) = space {
                    measurements.forecast.record(host.now().mono, total, usable);
                }
            };
            if std::thread::Builder::new().name("disk-space".to_owned()).spawn(measure).is_err() {
                lock(&shared).is_in_progress = false;
            }
        }
    }

    /// Returns the state of each log directory.
    pub fn states(&self, replicas: &Replicas, sources: &Sources) -> Vec<DiskState> {
        let mut states = BTreeMap::<&PathBuf, DiskState>::new();
        for (dir, usage) in replicas.shards.iter().flat_map(|it| it.log_manager.dirs.iter().zip(&it.dirs)) {
            let state = states.entry(&dir.path).or_default();
            state.report.is_offline |= dir.is_offline;
            state.report.log_bytes = state.report.log_bytes.saturating_add(usage.size);
            state.is_stalled |= dir.is_stalled;
            state.uncleanable_count += usage.uncleanable_count;
        }
        let dynamic = sources.config_resolver.broker(&sources.image());
        let reserve = dynamic.as_ref().unwrap_or(&sources.config).log_manager.disk_reserve_bytes;
        let disks = lock(&self.0);
        for (path, state) in &mut states {
            state.report.path = path.display().to_string();
            if let Some(measurements) = disks.get(*path).filter(|_| !state.report.is_offline) {
                state.add_space(&lock(measurements), reserve);
            }
        }
        states.into_values().collect()
    }
}

impl DiskState {
    fn add_space(&mut self, measurements: &Measurements, reserve: u64) {
        let Some(DiskSpace { total, usable }) = measurements.space else { return };
        (self.report.total_bytes, self.report.free_bytes) = (total, usable);
        self.reserve = reserve.min(total / RESERVE_DIVISOR);
        self.shrink_rate = measurements.forecast.shrink_rate();
        let available = usable.saturating_sub(self.reserve);
        self.report.seconds_until_full = self.shrink_rate.map(|rate| available as f64 / rate);
    }
}
