//! The mount table of the process.

use std::path::PathBuf;

/// One line of `/proc/self/mountinfo`. Source: proc_pid_mountinfo(5).
pub struct Mount {
    /// The directory of the file system that is visible at `point`.
    pub root: PathBuf,
    /// The mount point.
    pub point: PathBuf,
    /// The type of the file system, such as `cgroup2`.
    pub file_system: String,
    /// The options of the file system, separated by commas.
    pub options: String,
}

/// Returns the mounts of this process, or none if `/proc` is missing.
pub fn of_process() -> Vec<Mount> {
    parse(&String::from_utf8_lossy(&std::fs::read("/proc/self/mountinfo").unwrap_or_default()))
}

/// Parses the text of `mountinfo`, and skips malformed lines.
pub fn parse(text: &str) -> Vec<Mount> {
    let mount = |line: &str| {
        let (mount, file_system) = line.split_once(" - ")?;
        let mut mount = mount.split(' ');
        let mut file_system = file_system.split(' ');
        Some(Mount {
            root: unescape(mount.nth(3)?),
            point: unescape(mount.next()?),
            file_system: file_system.next()?.to_owned(),
            options: file_system.nth(1)?.to_owned(),
        })
    };
    text.lines().filter_map(mount).collect()
}

fn unescape(path: &str) -> PathBuf {
    // The backslash is last, so that its replacement cannot start another escape.
    let escapes = [(r"\040", " "), (r"\011", "\t"), (r"\012", "\n"), (r"\134", r"\")];
    escapes.iter().fold(path.to_owned(), |path, (escape, character)| path.replace(escape, character)).into()
}
