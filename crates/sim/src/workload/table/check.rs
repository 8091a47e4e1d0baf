//! The invariants of a table.
//!
//! * Each version has all files of all its snapshots, and no offset has two rows.
//! * At the end, the rows are exactly the committed records of the topic.
//!
//! A single node serves records before they are synced (docs/design/durability.md#acknowledgements), so its
//! table can have records that the log then loses. Once the operator has had a partition read again from some
//! offset, its rows from there on are *superseded*, and the invariants apply to all other rows.
//!
//! A record may be missing only if a broker has reported it as deleted, and then the table was created or the
//! operator has decided to skip it.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::rc::Rc;

use bytes::Bytes;
use ottla_metadata::config::tables::StopCause;
use ottla_protocol::collect::CollectTree;
use serde_json::Value as Json;

use super::PARTITION_COUNT;
use super::files::{self, Checkpoint, Objects, Position, Row, current_snapshot, items, number};
use crate::history::{ClientContext, Violation};

/// The `current-snapshot-id` of a new table.
const NO_SNAPSHOT: i64 = -1;

/// The key of a data file, and one of its rows.
type StoredRow = (Rc<str>, Row);

#[derive(Default)]
pub struct Checker {
    /// The commits that the other engine has rolled back while they were the last.
    pub rolled_back_commits: BTreeSet<i64>,
    /// The stops that the operator has resumed, each with the table's last commit.
    pub decisions: BTreeSet<(i64, StopCause)>,
    /// The highest log start offset that a broker has reported, by partition.
    log_starts: [i64; PARTITION_COUNT as usize],
    /// The progress of every snapshot that was ever committed, by its id. That of the new table has the ids
    /// [`NO_SNAPSHOT`] and that of its checkpoint.
    progress: BTreeMap<i64, Progress>,
    /// The keys of the files of the current version's snapshots.
    needed: BTreeSet<String>,
    manifest_lists: Parsed<String>,
    manifests: Parsed<String>,
    data_files: Parsed<Row>,
}

/// The records that a snapshot has.
#[derive(Clone)]
struct Progress {
    /// By partition.
    positions: Vec<Position>,
    /// The partitions and the offsets of the deleted records that it may lack.
    skipped: Vec<(i32, Range<i64>)>,
    superseded: Rc<BTreeSet<StoredRow>>,
}

/// The entries of the files that were read, by key. Files are immutable.
struct Parsed<T>(BTreeMap<String, Rc<[T]>>);

impl<T> Default for Parsed<T> {
    fn default() -> Self {
        Self(BTreeMap::new())
    }
}

impl<T> Parsed<T> {
    /// Errors: the file does not exist now.
    fn get(
        &mut self,
        key: &str,
        objects: &Objects,
        read: fn(&Bytes) -> Vec<T>,
    ) -> Result<Rc<[T]>, Violation> {
        let Some(file) = objects.get(key) else {
            return Err(Violation {
                rule: "every file of a table's snapshot exists",
                detail: key.to_owned(),
            });
        };
        Ok(Rc::clone(self.0.entry(key.to_owned()).or_insert_with(|| read(file).into())))
    }
}

impl Checker {
    pub fn is_needed(&self, key: &str) -> bool {
        self.needed.contains(key)
    }

    pub fn record_log_start(&mut self, partition: i32, offset: i64) {
        let highest = &mut self.log_starts[partition as usize];
        *highest = offset.max(*highest);
    }

    /// Returns the positions of a commit, or none if it has never taken effect.
    pub fn positions(&self, commit_id: i64) -> &[Position] {
        self.progress.get(&commit_id).map_or(&[], |progress| &progress.positions)
    }

    /// Returns `true` if some log has deleted the record that follows a commit.
    pub fn has_gap(&self, commit_id: i64) -> bool {
        self.positions(commit_id).iter().zip(self.log_starts).any(|(position, start)| position.offset < start)
    }

    /// Returns the first offset of each partition that the current snapshot does not have.
    pub fn offsets(&self, metadata: &Json) -> Vec<i64> {
        self.progress_of(metadata).positions.iter().map(|position| position.offset).collect()
    }

    /// Checks the version `metadata`, which replaces `previous`.
    pub fn check_commit(
        &mut self,
        previous: Option<&Json>,
        metadata: &Json,
        objects: &Objects,
        context: &ClientContext,
    ) -> Result<(), Violation> {
        self.needed.clear();
        for snapshot in items(&metadata["snapshots"]) {
            self.visit(snapshot, objects)?;
        }

        let Some(previous) = previous else {
            self.add_table(metadata);
            return Ok(());
        };
        let snapshot = current_snapshot(metadata).expect("a commit leaves a current snapshot");
        let rows = self.visit(snapshot, objects)?;

        // Only a rollback adds no snapshot.
        if items(&metadata["snapshots"]).last() != items(&previous["snapshots"]).last() {
            self.add_snapshot(previous, metadata, &rows, objects, context)?;
        }
        self.unique_rows(metadata, rows).map(drop)
    }

    /// Compares the current snapshot with the committed records that the auditor has read.
    pub fn compare_with_logs(
        &mut self,
        topic: &str,
        metadata: &Json,
        objects: &Objects,
        context: &ClientContext,
    ) -> Result<(), Violation> {
        let stored = current_snapshot(metadata).map(|snapshot| self.visit(snapshot, objects)).transpose()?;
        let rows = self.unique_rows(metadata, stored.unwrap_or_default())?;
        let mut history = context.history();
        history.count("table rows audited", rows.len() as u64);

        let mut records = BTreeSet::new();
        for partition in 0..PARTITION_COUNT {
            let known = history.committed_records(&(topic.to_owned(), partition));
            records.extend(known.into_iter().map(|(offset, value)| Row { partition, offset, value }));
        }

        let skipped = &self.progress_of(metadata).skipped;
        let is_skipped = |record: &Row| {
            skipped
                .iter()
                .any(|(partition, range)| *partition == record.partition && range.contains(&record.offset))
        };
        if let Some(record) = records.difference(&rows).find(|record| !is_skipped(record)) {
            return Err(Violation { rule: "every committed record is a row", detail: format!("{record:?}") });
        }

        // A record that has expired is unknown if its producer did not learn its offset or its outcome. Its
        // row must still agree with all that the clients have learned.
        for row in rows.difference(&records) {
            let partition = (topic.to_owned(), row.partition);
            if row.offset >= history.audited_start(&partition) {
                return Err(Violation {
                    rule: "every row is a committed record",
                    detail: format!("{row:?}"),
                });
            }
            history.read(&partition, row.offset, row.value);
        }
        Ok(())
    }

    /// Records the progress of a new table, which starts after the records that are already deleted.
    fn add_table(&mut self, metadata: &Json) {
        let Checkpoint { commit_id, positions } = Checkpoint::of(metadata);
        let skipped = self.deleted_ranges(&[0; PARTITION_COUNT as usize], &positions);
        let progress = Progress { positions, skipped, superseded: Rc::default() };

        self.progress.insert(NO_SNAPSHOT, progress.clone());
        self.progress.insert(commit_id, progress);
    }

    /// Returns the offsets of each partition between `from` and `to` that a broker has reported as deleted.
    fn deleted_ranges(&self, from: &[i64], to: &[Position]) -> Vec<(i32, Range<i64>)> {
        let range = |index: usize| from[index]..to[index].offset.min(self.log_starts[index]);
        (0..PARTITION_COUNT).map(|partition| (partition, range(partition as usize))).collect()
    }

    /// Checks the current snapshot of `metadata`, which is new and has `rows`, and records its progress.
    fn add_snapshot(
        &mut self,
        previous: &Json,
        metadata: &Json,
        rows: &[StoredRow],
        objects: &Objects,
        context: &ClientContext,
    ) -> Result<(), Violation> {
        let snapshot = current_snapshot(metadata).expect("the snapshot was added");
        let parent = current_snapshot(previous);
        if snapshot["parent-snapshot-id"] != parent.map_or(Json::Null, |parent| parent["snapshot-id"].clone())
        {
            let detail = format!("{snapshot} follows {}", previous["current-snapshot-id"]);
            return Err(Violation { rule: "a snapshot's parent is the one that it replaces", detail });
        }
        if snapshot["summary"]["total-records"].as_str() != Some(&rows.len().to_string()) {
            let detail = format!("{snapshot} has {} rows", rows.len());
            return Err(Violation { rule: "a snapshot's summary counts its rows", detail });
        }

        // The other engine's snapshots keep the progress. A writer's snapshot advances it, and applies the
        // operator's decision about the previous commit: to skip deleted records, or to read records again.
        let mut progress = self.progress_of(previous).clone();
        if files::is_append(snapshot) {
            let positions = Checkpoint::of(metadata).positions;
            let previous_id = Checkpoint::of(previous).commit_id;
            if self.decisions.contains(&(previous_id, StopCause::Gap)) {
                progress.skipped.extend(self.deleted_ranges(&self.offsets(previous), &positions));
            }
            if self.decisions.contains(&(previous_id, StopCause::Truncated)) {
                let is_beyond =
                    |(_, row): &&StoredRow| row.offset >= positions[row.partition as usize].offset;
                Rc::make_mut(&mut progress.superseded).extend(rows.iter().filter(is_beyond).cloned());
            }
            progress.positions = positions;

            let count_before = parent.map_or(Ok(0), |parent| self.manifest_count(parent, objects))?;
            let has_merged = self.manifest_count(snapshot, objects)? < count_before;
            context.history().count("table commits", 1);
            context.history().count("table manifest merges", has_merged.into());
        }
        self.progress.insert(number(&snapshot["snapshot-id"]), progress);
        Ok(())
    }

    fn progress_of(&self, metadata: &Json) -> &Progress {
        &self.progress[&number(&metadata["current-snapshot-id"])]
    }

    /// Returns those `stored` rows of the current snapshot that are not superseded.
    fn unique_rows(&self, metadata: &Json, stored: Vec<StoredRow>) -> Result<BTreeSet<Row>, Violation> {
        let superseded = &self.progress_of(metadata).superseded;
        let mut rows = BTreeMap::new();
        for (key, row) in stored.into_iter().filter(|stored| !superseded.contains(stored)) {
            if let Some((other, _)) = rows.insert((row.partition, row.offset), (Rc::clone(&key), row)) {
                let detail = format!("{row:?} is in {key}, and its offset also in {other}");
                return Err(Violation { rule: "an offset has one row", detail });
            }
        }
        Ok(rows.into_values().map(|(_, row)| row).collect_set())
    }

    fn manifest_count(&mut self, snapshot: &Json, objects: &Objects) -> Result<usize, Violation> {
        let key = files::key_of(files::text(&snapshot["manifest-list"]));
        Ok(self.manifest_lists.get(key, objects, files::read_manifest_list)?.len())
    }

    /// Returns the rows of a snapshot, and marks its files as needed.
    fn visit(&mut self, snapshot: &Json, objects: &Objects) -> Result<Vec<StoredRow>, Violation> {
        let list_key = files::key_of(files::text(&snapshot["manifest-list"]));
        self.needed.insert(list_key.to_owned());

        let mut rows = Vec::new();
        for manifest_key in &*self.manifest_lists.get(list_key, objects, files::read_manifest_list)? {
            self.needed.insert(manifest_key.clone());
            for file_key in &*self.manifests.get(manifest_key, objects, files::read_manifest)? {
                self.needed.insert(file_key.clone());

                let shared_key = Rc::<str>::from(file_key.as_str());
                let file = self.data_files.get(file_key, objects, files::read_data_file)?;
                rows.extend(file.iter().map(|row| (Rc::clone(&shared_key), *row)));
            }
        }
        Ok(rows)
    }
}
