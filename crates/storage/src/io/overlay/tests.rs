//! Tests of the overlay disk.

use std::io::IoSlice;

use proptest::prelude::*;

use super::*;
use crate::io::simulated::SimulatedDisk;
use crate::io::{read_file, replace_file};

/// An operation on a few files in two directories.
#[derive(Clone, Debug)]
enum Work {
    Write { file: usize, position: u8, size: u8 },
    SetLen { file: usize, size: u8 },
    Replace { file: usize, size: u8 },
    Rename { from: usize, to: usize },
    Remove(usize),
    MoveDir,
    RemoveDir,
}

const FILES: [&str; 4] = ["/a/x", "/a/y", "/b/x", "/b/z"];

fn any_work() -> impl Strategy<Value = Work> {
    let file = || 0..FILES.len();
    prop_oneof![
        4 => (file(), any::<u8>(), 1..40_u8).prop_map(|(file, position, size)| Work::Write { file, position, size }),
        2 => (file(), any::<u8>()).prop_map(|(file, size)| Work::SetLen { file, size }),
        1 => (file(), any::<u8>()).prop_map(|(file, size)| Work::Replace { file, size }),
        2 => (file(), file()).prop_map(|(from, to)| Work::Rename { from, to }),
        1 => file().prop_map(Work::Remove),
        1 => Just(Work::MoveDir),
        1 => Just(Work::RemoveDir),
    ]
}

fn run(disk: &dyn Disk, work: &Work, seed: u8) -> bool {
    let path = |file: usize| Path::new(FILES[file]);
    let bytes = |size: u8| (0..size).map(|at| at ^ seed).collect::<Vec<u8>>();
    let result = match work {
        Work::Write { file, position, size } => disk
            .open(path(*file), OpenMode::Create)
            .and_then(|file| file.write_at(&[IoSlice::new(&bytes(*size))], u64::from(*position))),
        Work::SetLen { file, size } => {
            disk.open(path(*file), OpenMode::Existing).and_then(|file| file.set_len(u64::from(*size)))
        }
        Work::Replace { file, size } => replace_file(disk, path(*file), &bytes(*size)),
        Work::Rename { from, to } if from != to => disk.rename(path(*from), path(*to)),
        Work::Rename { .. } => Ok(()),
        Work::Remove(file) => disk.remove_file(path(*file)).map(drop),
        Work::MoveDir if disk.list(Path::new("/c")).is_err() => disk.rename(Path::new("/b"), Path::new("/c")),
        Work::MoveDir => Ok(()),
        Work::RemoveDir => disk.remove_dir_all(Path::new("/c")).map(drop),
    };
    result.is_ok()
}

/// Collects every file and directory below `dir`.
fn all(disk: &dyn Disk, dir: &Path, found: &mut Vec<(PathBuf, Option<Vec<u8>>)>) {
    for entry in disk.list(dir).unwrap() {
        let path = dir.join(&entry.name);
        if entry.kind == EntryKind::Directory {
            found.push((path.clone(), None));
            all(disk, &path, found);
        } else {
            let bytes = read_file(disk, &path, 1 << 20).unwrap().unwrap();
            assert_eq!(disk.stat(&path).unwrap().unwrap().size, bytes.len() as u64);
            found.push((path, Some(bytes)));
        }
    }
}

fn contents(disk: &dyn Disk) -> Vec<(PathBuf, Option<Vec<u8>>)> {
    let mut found = Vec::new();
    all(disk, Path::new("/"), &mut found);
    found
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 300, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn overlay_matches_disk_without_modifying_it(
        before in prop::collection::vec(any_work(), 0..12),
        after in prop::collection::vec(any_work(), 0..20),
    ) {
        let disk = SimulatedDisk::new(0);
        let twin = SimulatedDisk::new(0);
        for disk in [&disk, &twin] {
            disk.create_dir_all(Path::new("/a")).unwrap();
            disk.create_dir_all(Path::new("/b")).unwrap();
            for (seed, work) in before.iter().enumerate() {
                run(disk, work, seed as u8);
            }
        }
        let untouched = contents(&disk);
        let overlay = OverlayDisk::new(disk.shared());
        for (seed, work) in after.iter().enumerate() {
            prop_assert_eq!(run(&overlay, work, seed as u8 + 100), run(&twin, work, seed as u8 + 100), "{:?}", work);
            prop_assert_eq!(contents(&overlay), contents(&twin), "{:?}", work);
        }
        prop_assert_eq!(contents(&disk), untouched);
    }
}
