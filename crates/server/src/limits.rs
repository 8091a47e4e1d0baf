//! The CPUs and the memory that the process may use, which a container or a systemd unit can limit.
//!
//! The limits are read at startup. A later change takes effect with the next start.

use std::fs;
use std::num::NonZero;
use std::path::{Component, Path, PathBuf};

use ottla_broker::budget::ProcessMemory;
use ottla_config::mounts::{self, Mount};
use rustix::process::{Resource, getrlimit};

/// The limits from which the numbers of threads and the memory budgets derive.
#[derive(Clone, Copy)]
pub(crate) struct ProcessLimits {
    /// Number of CPUs, at least 1. A fractional quota is rounded down.
    pub cpu_count: usize,
    pub memory: ProcessMemory,
    /// The origin of `memory`, for the log.
    memory_source: &'static str,
}

impl ProcessLimits {
    /// Reads the limits of this process.
    pub(crate) fn read() -> Self {
        let info = rustix::system::sysinfo();
        let of_machine = (info.totalram as u64).saturating_mul(u64::from(info.mem_unit));
        let cgroups = fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
        let limits = [
            (cgroup_memory_bytes(&cgroups, &mounts::of_process()), "cgroup"),
            (getrlimit(Resource::Data).current, "RLIMIT_DATA"),
            (getrlimit(Resource::As).current, "RLIMIT_AS"),
        ];

        // The lowest limit applies.
        let (bytes, memory_source) = limits
            .into_iter()
            .filter_map(|(bytes, source)| Some((bytes?, source)))
            .fold((of_machine, "machine"), Ord::min);

        Self {
            // The standard library takes the minimum of the affinity mask, which reflects cpusets, and the
            // quotas of the process's cgroup and its ancestors, in both versions of cgroups.
            cpu_count: std::thread::available_parallelism().map_or(1, NonZero::get),
            memory: ProcessMemory(usize::try_from(bytes).unwrap_or(usize::MAX)),
            memory_source,
        }
    }

    /// Logs the limits.
    pub(crate) fn log(self) {
        let Self { cpu_count, memory, memory_source } = self;
        tracing::info!(cpu_count, memory_bytes = memory.0, memory_source, "resource limits");
    }
}

/// Returns the lowest memory limit of the process's cgroup and its ancestors. `cgroups` is the text of
/// `/proc/self/cgroup`.
///
/// Source: cgroups(7); Linux `admin-guide/cgroup-v2.rst` and `cgroup-v1/memory.rst`.
fn cgroup_memory_bytes(cgroups: &str, mounts: &[Mount]) -> Option<u64> {
    let has_memory = |list: &str| list.split(',').any(|name| name == "memory");
    let mut limits = Vec::new();
    for line in cgroups.lines() {
        // A line is `ID:CONTROLLERS:PATH`, such as `0::/system.slice` in version 2, or `4:memory:/app` in 1.
        let Some((controllers, cgroup)) = line.split_once(':').and_then(|(_, rest)| rest.split_once(':'))
        else {
            continue;
        };

        for mount in mounts {
            let dirs = visible_dirs(Path::new(cgroup), mount);
            match mount.file_system.as_str() {
                // Above `memory.high` the kernel throttles the process, so that is a limit too.
                "cgroup2" if controllers.is_empty() => limits.extend(
                    dirs.flat_map(|dir| ["memory.max", "memory.high"].map(|file| number(&dir, file, ""))),
                ),
                // This value includes the ancestors, also those that a container cannot see.
                "cgroup" if has_memory(controllers) && has_memory(&mount.options) => {
                    limits.extend(dirs.map(|dir| number(&dir, "memory.stat", "hierarchical_memory_limit ")));
                }
                _ => {}
            }
        }
    }

    limits.into_iter().flatten().min()
}

/// Returns the directories of `cgroup` and of its ancestors in `mount`, which may show only a subtree.
fn visible_dirs(cgroup: &Path, mount: &Mount) -> impl Iterator<Item = PathBuf> {
    // The path of a cgroup outside the process's cgroup namespace contains `..`.
    let is_inside = |path: &&Path| path.components().all(|part| part != Component::ParentDir);
    let relative = cgroup.strip_prefix(&mount.root).ok().filter(is_inside);
    relative.into_iter().flat_map(Path::ancestors).map(|path| mount.point.join(path))
}

/// Returns the number that follows `prefix` in a line of the file. The value `max` results in `None`.
fn number(dir: &Path, file: &str, prefix: &str) -> Option<u64> {
    fs::read_to_string(dir.join(file)).ok()?.lines().find_map(|line| line.strip_prefix(prefix))?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    const V1: &str = "cgroup cgroup rw,memory";
    const V2: &str = "cgroup2 cgroup2 rw,nsdelegate";

    /// Returns the limit for a hierarchy of type `kind` whose cgroup `root` is mounted and contains `files`.
    fn limit(cgroups: &str, root: &str, kind: &str, files: &[(&str, &str)]) -> Option<u64> {
        let dir = tempfile::TempDir::new().unwrap();
        for (name, text) in files {
            let path = dir.path().join("mount point").join(name);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, format!("{text}\n")).unwrap();
        }
        let point = dir.path().join(r"mount\040point");
        let table = format!("malformed\n30 24 0:26 {root} {} rw shared:4 - {kind}\n", point.display());
        cgroup_memory_bytes(cgroups, &mounts::parse(&table))
    }

    #[test]
    fn v2_container_has_its_limit_at_the_root_of_its_namespace() {
        assert_eq!(limit("0::/", "/", V2, &[("memory.max", "500"), ("memory.high", "max")]), Some(500));
        assert_eq!(limit("0::/", "/", V2, &[("memory.max", "max")]), None);
    }

    #[test]
    fn v2_service_gets_the_lowest_limit_of_its_cgroup_and_its_ancestors() {
        let files = [
            ("a.slice/memory.max", "700"),
            ("a.slice/small.service/memory.max", "300"),
            ("a.slice/large.service/memory.max", "900"),
            ("a.slice/high.service/memory.high", "400"),
        ];
        let limits = ["small", "large", "high", "unlimited"]
            .map(|name| limit(&format!("0::/a.slice/{name}.service"), "/", V2, &files));
        assert_eq!(limits, [Some(300), Some(700), Some(400), Some(700)]);
    }

    #[test]
    fn mount_of_a_subtree_applies_only_to_cgroups_inside_it() {
        let files = [("memory.max", "800"), ("inner/memory.max", "200")];
        assert_eq!(limit(r"0::/pod\x2d1/inner", r"/pod\134x2d1", V2, &files), Some(200));
        assert_eq!(limit("0::/other", "/pod", V2, &files), None);
        assert_eq!(limit("0::/../other", "/", V2, &files), None);
    }

    #[test]
    fn v1_limit_is_read_from_the_memory_hierarchy() {
        let files = [("memory.stat", "cache 7\nhierarchical_memory_limit 600")];
        assert_eq!(limit("5:cpu:/x\n4:memory:/docker/1\n0::/", "/docker/1", V1, &files), Some(600));
        assert_eq!(limit("5:cpu:/docker/1\n0::/docker/1", "/docker/1", V1, &files), None);
    }
}
