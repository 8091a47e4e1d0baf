//! Deferred deletion of directories with very many files. A file system that discards blocks as it frees them
//! takes milliseconds for each file, which would delay the following suites by many minutes.

use std::path::{Path, PathBuf};
use std::time::SystemTime;
use std::{fs, io, thread};

/// Number of concurrent deletions. They wait for the disk, not for a CPU.
const THREAD_COUNT: usize = 64;

fn trash_dir() -> PathBuf {
    crate::root().join("bench/.cache/trash")
}

/// Moves a directory under `bench/.cache` to the trash. Errors: the rename failed.
pub fn add(dir: &Path) -> io::Result<()> {
    let name = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_nanos();
    fs::create_dir_all(trash_dir())?;
    fs::rename(dir, trash_dir().join(name.to_string()))
}

/// Deletes everything in the trash, including what an interrupted run has left. Errors: a deletion failed.
pub fn empty() -> io::Result<()> {
    if trash_dir().exists() {
        println!("deleting {}; the results are complete, so this may be interrupted", trash_dir().display());
        remove_trees(&[trash_dir()])?;
    }
    Ok(())
}

/// Removes files and directories with all that they contain, the deepest level first.
fn remove_trees(paths: &[PathBuf]) -> io::Result<()> {
    if paths.is_empty() {
        return Ok(());
    }

    let is_dir = |path: &Path| path.symlink_metadata().is_ok_and(|metadata| metadata.is_dir());
    let mut children = Vec::new();
    for dir in paths.iter().filter(|path| is_dir(path)) {
        for entry in fs::read_dir(dir)? {
            children.push(entry?.path());
        }
    }
    remove_trees(&children)?;

    let remove = |path: &PathBuf| if is_dir(path) { fs::remove_dir(path) } else { fs::remove_file(path) };
    thread::scope(|scope| {
        let chunks = paths.chunks(paths.len().div_ceil(THREAD_COUNT));
        let threads: Vec<_> = chunks.map(|chunk| scope.spawn(|| chunk.iter().try_for_each(remove))).collect();
        threads.into_iter().try_for_each(|thread| thread.join().expect("a deletion does not panic"))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tree_is_removed_without_following_links() {
        let dir = tempfile::tempdir().unwrap();
        let [tree, kept] = ["tree", "kept"].map(|name| dir.path().join(name));
        for parent in [tree.join("a/b"), kept.clone()] {
            fs::create_dir_all(&parent).unwrap();
            fs::write(parent.join("file"), "").unwrap();
        }
        std::os::unix::fs::symlink(&kept, tree.join("link")).unwrap();
        remove_trees(std::slice::from_ref(&tree)).unwrap();
        assert_eq!([tree.exists(), kept.join("file").exists()], [false, true]);
    }
}
