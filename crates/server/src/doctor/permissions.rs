//! The check that the current user may use a data directory. A dry run cannot find that out, because its
//! writes go to memory.

use std::fs;
use std::path::{Path, PathBuf};

use ottla_broker::doctor::Finding;
use ottla_storage::layout::{CLUSTER_METADATA_DIR, FileKind, FileName, LOCK, ReplicaDirName};
use rustix::fs::{Access, access};
use rustix::io::Errno;

const FILE: Access = Access::READ_OK.union(Access::WRITE_OK);
const DIRECTORY: Access = FILE.union(Access::EXEC_OK);

/// Returns one finding for all paths in `dir` to which the broker would be denied access.
pub(crate) fn check(dir: &Path, is_metadata_dir: bool) -> Option<Finding> {
    // The broker needs the directory, its lock file, each log's directory, and the files in those.
    let mut needed = vec![(dir.to_path_buf(), DIRECTORY), (dir.join(LOCK), FILE)];
    let is_log = |name: &str| name == CLUSTER_METADATA_DIR || ReplicaDirName::parse(name).is_some();
    for (_, log) in entries(dir).filter(|(name, path)| is_log(name) && path.is_dir()) {
        needed.push((log.clone(), DIRECTORY));

        // Only the files of segments are written in place. Other files are replaced by a rename, and Kafka
        // makes its metadata snapshots read-only.
        let is_segment =
            |name: &str| FileName::parse(name).is_some_and(|file| FileKind::OF_SEGMENT.contains(&file.kind));
        for (name, file) in entries(&log) {
            let mode = if is_segment(&name) { FILE } else { Access::READ_OK };
            needed.push((file, mode));
        }
    }

    // Other errors, such as that of a missing lock file, are not about permissions.
    let denied = needed.into_iter().filter_map(|(path, mode)| match access(&path, mode) {
        Err(errno @ (Errno::ACCESS | Errno::PERM | Errno::ROFS)) => Some((path, errno)),
        _ => None,
    });
    let denied: Vec<_> = denied.collect();

    let (path, errno) = denied.first()?;
    let others =
        if denied.len() > 1 { format!(" and {} more paths", denied.len() - 1) } else { String::new() };
    let finding = Finding::problem(path, format!("this user cannot read and write it{others}: {errno}"));

    // Only a denial that concerns the metadata log is certain to prevent the start.
    let is_essential = |(path, _): &(PathBuf, Errno)| {
        *path == dir || *path == dir.join(LOCK) || path.starts_with(dir.join(CLUSTER_METADATA_DIR))
    };
    let finding = if is_metadata_dir && denied.iter().any(is_essential) {
        finding.preventing_start()
    } else {
        finding.with_start("the directory fails; if it has the metadata log, the broker exits")
    };

    let remedy = if *errno == Errno::ROFS {
        "mount the file system read-write".to_owned()
    } else {
        let dir = dir.display();
        format!("run this command as the broker's user; or give that user access to all of {dir}")
    };
    Some(finding.with_remedy(remedy))
}

/// Returns the name and the path of each entry of `dir`, or nothing if it cannot be read.
fn entries(dir: &Path) -> impl Iterator<Item = (String, PathBuf)> + use<> {
    let entries = fs::read_dir(dir).into_iter().flatten().flatten();
    entries.map(|entry| (entry.file_name().to_string_lossy().into_owned(), entry.path()))
}
