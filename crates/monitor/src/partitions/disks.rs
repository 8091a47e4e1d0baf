//! The size and the free space of the log directories.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

use ottla_broker::config::source::EffectiveTopicConfig;
use ottla_protocol::types::TopicId;
use ottla_reports::health::{Disk, TopicSize};
use ottla_reports::report::DiskState;
use ottla_storage::io::posix::PosixDisk;
use ottla_storage::io::{Disk as _, DiskSpace};

use super::forecast::Forecast;
use super::lock;
use super::replicas::Replicas;
use crate::host::Host;
use crate::sources::Sources;
use crate::viewer::Viewer;

/// Maximum number of topics of one directory whose configs are resolved.
const TOPICS_MAX: usize = 10;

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
        // The shards share the directories, so the list of any sampled shard will do.
        let mut lists = replicas.shards.iter().map(|shard| &shard.log_manager.dirs);
        let Some(dirs) = lists.find(|dirs| !dirs.is_empty()) else { return };

        for dir in dirs.iter().filter(|dir| !dir.is_offline) {
            let shared = Arc::clone(lock(&self.0).entry(dir.path.clone()).or_default());
            if std::mem::replace(&mut lock(&shared).is_in_progress, true) {
                continue;
            }

            let path = dir.path.clone();
            let measurements = Arc::clone(&shared);
            let host = Arc::clone(host);
            let measure = move || {
                let space = PosixDisk.space(&path).ok();
                let mut measurements = lock(&measurements);
                measurements.is_in_progress = false;
                measurements.space = space;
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
        // Add up the shards' parts of each directory.
        let mut states = BTreeMap::<&PathBuf, Disk>::new();
        for (dir, usage) in
            replicas.shards.iter().flat_map(|shard| shard.log_manager.dirs.iter().zip(&shard.dirs))
        {
            let state = states.entry(&dir.path).or_default();
            if dir.is_offline {
                state.report.state = DiskState::Offline;
            }
            state.report.log_bytes = state.report.log_bytes.saturating_add(usage.size);
            state.is_stalled |= dir.is_stalled;
            state.uncleanable_count += usage.uncleanable_count;
        }

        let dynamic = sources.config_resolver.broker(&sources.image());
        let config = dynamic.as_ref().unwrap_or(&sources.config);
        let disks = lock(&self.0);
        for (path, state) in &mut states {
            state.sample_interval = sources.config.monitor.interval;
            state.warning_percent = u8::try_from(config.monitor.disk_warning_percent).ok();
            state.report.path = path.display().to_string();
            if !state.report.is_offline()
                && let Some(measurements) = disks.get(*path)
            {
                add_space(state, &lock(measurements), config.log_manager.disk_reserve_bytes);
            }
        }

        states.into_values().collect()
    }
}

/// Returns the visible topics in the log directory at `path`. O(replicas).
pub(super) fn topics_in(
    path: &str,
    replicas: &Replicas,
    sources: &Sources,
    viewer: &Viewer<'_>,
) -> Vec<TopicSize> {
    let mut sizes = BTreeMap::<TopicId, u64>::new();
    for (id, size) in replicas.sizes_in(Path::new(path)) {
        *sizes.entry(id.topic_id).or_default() += size;
    }

    let mut sizes = Vec::from_iter(sizes);
    sizes.sort_unstable_by_key(|(_, size)| Reverse(*size));

    let describe = |(id, size_bytes)| {
        let name = &*viewer.image.topics.by_id(id).filter(|topic| viewer.sees_topic(&topic.name))?.name;
        let config = EffectiveTopicConfig::of_topic(name, &viewer.image, &sources.config).topic;
        let key = if config.remote_storage_enable { "local.retention.ms" } else { "retention.ms" };
        // The cluster needs every record of its own topics, whose names start with an underscore.
        let retention_key = (config.cleanup_policy.delete && !name.starts_with('_')).then_some(key);
        Some(TopicSize { name: name.to_owned(), size_bytes, retention_key })
    };
    sizes.into_iter().filter_map(describe).take(TOPICS_MAX).collect()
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
