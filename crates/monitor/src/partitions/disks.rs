//! The size and the free space of the log directories.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};

use ottla_storage::io::posix::PosixDisk;
use ottla_storage::io::{Disk as _, DiskSpace};

use super::forecast::Forecast;
use super::lock;
use super::replicas::Replicas;
use crate::health::Disk;
use crate::host::Host;
use crate::sources::Sources;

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
    pub fn states(&self, replicas: &Replicas, sources: &Sources) -> Vec<Disk> {
        let mut states = BTreeMap::<&PathBuf, Disk>::new();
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
            state.sample_interval = sources.config.monitor.interval;
            state.report.path = path.display().to_string();
            if let Some(measurements) = disks.get(*path).filter(|_| !state.report.is_offline) {
                add_space(state, &lock(measurements), reserve);
            }
        }
        states.into_values().collect()
    }
}

fn add_space(disk: &mut Disk, measurements: &Measurements, reserve: u64) {
    let Some(DiskSpace { total, usable }) = measurements.space else { return };
    disk.report.total_bytes = total;
    disk.report.free_bytes = usable;
    disk.reserve = Disk::reserve(reserve, total);
    disk.shrink_rate = measurements.forecast.shrink_rate();
    let available = usable.saturating_sub(disk.reserve);
    disk.report.seconds_until_full = disk.shrink_rate.map(|rate| available as f64 / rate);
}
