//! One commit: the attempts to add a set of data files and their positions to a table, exactly once.
//!
//! Each attempt loads the table. Only its checkpoint tells what has become of the earlier attempts:
//!
//! | the table's checkpoint | meaning |
//! |---|---|
//! | has this commit's id | An attempt has succeeded. |
//! | is the one from which the rows were read | None has. The files are committed on the current snapshot. |
//! | is any other | Another writer has committed, before or after this one. Its positions apply. |
//!
//! An earlier attempt may still be in flight. It has the condition that the snapshot is unchanged, as does
//! this one, so at most one of them succeeds.

use std::collections::BTreeMap;

use anyhow::{Context, ensure};
use ottla_protocol::planted::{Bug, has_bug};

use crate::catalog::{Catalog, Table};
use crate::checkpoint::{CHECKPOINT_PROPERTY, Checkpoint};
use crate::columns::evolution::{Evolution, ORIGINS_PROPERTY};
use crate::columns::raw;
use crate::expiry;
use crate::files::{DataFile, Partition};
use crate::host::Host;
use crate::manifest::{self, Manifests};
use crate::manifest_list::{self, ManifestFile, ManifestList};
use crate::metadata::{Change, Metadata, PartitionSpec, Snapshot};
use crate::warehouse::Warehouse;

/// The entry of a snapshot's summary that marks it as Ottla's.
const ENGINE: (&str, &str) = ("engine-name", "ottla");

/// Returns `true` if Ottla has written the snapshot, whose manifest list then has a checkpoint.
pub(crate) fn is_own(snapshot: &Snapshot) -> bool {
    snapshot.summary.get(ENGINE.0).is_some_and(|name| name == ENGINE.1)
}

/// The table for which rows are written, as it was when their reading began.
pub(crate) struct Base {
    pub table: Table,
    pub checkpoint: Checkpoint,
    /// The key of the table's directory.
    pub key: String,
    /// `true` if the table was rolled back, and the operator has decided how it continues.
    pub is_rollback_accepted: bool,
}

/// The contents of a commit.
pub(crate) struct Contents {
    /// The new checkpoint. Each attempt sets its sequence number, its time and its count of rows.
    pub checkpoint: Checkpoint,
    pub evolution: Evolution,
    /// The spec of the files that have one day.
    pub day_spec: Option<PartitionSpec>,
    /// The files, which are in the warehouse.
    pub files: Vec<DataFile>,
}

/// A commit whose outcome is open. From now on its files may be in the table, and must not be deleted.
pub(crate) struct Commit {
    contents: Contents,
    /// The manifests of the files, once they are written.
    added: Option<Vec<ManifestFile>>,
    /// The last change that was sent, with the location of the metadata for which it was computed.
    sent: Option<(String, Change)>,
}

/// The end of a commit.
pub(crate) enum Outcome {
    /// The table has the files. This version has the commit's checkpoint.
    Committed(Box<Table>),
    /// The table has changed, so that the files can no longer be added. It may have them already.
    Superseded,
    /// The warehouse has lost the file with this key, so the commit would make the table unreadable.
    FileMissing(String),
}

/// The effects and the settings of an attempt.
pub(crate) struct Environment<'a> {
    pub host: &'a dyn Host,
    pub catalog: &'a mut Catalog,
    pub warehouse: &'a Warehouse,
    /// Number of snapshots to keep.
    pub snapshot_count: usize,
}

impl Commit {
    pub const fn new(contents: Contents) -> Self {
        Self { contents, added: None, sent: None }
    }

    /// Errors: the outcome is still open, and the call must be repeated.
    pub async fn attempt(
        &mut self,
        base: &Base,
        environment: &mut Environment<'_>,
    ) -> anyhow::Result<Outcome> {
        let host = environment.host;
        if self.added.is_none() {
            self.added = Some(self.write_added(base, environment).await?);
        }

        // This can take seconds. After the load, it would make a conflict with another engine more likely.
        if let Some(key) = find_missing(self.added_keys(environment.warehouse)?, host).await? {
            return Ok(Outcome::FileMissing(key));
        }

        let Some(table) = environment.catalog.load(host).await? else { return Ok(Outcome::Superseded) };
        let Ok(checkpoint) = Checkpoint::of(&table.metadata) else { return Ok(Outcome::Superseded) };
        if has_bug(Bug::CommitFilesAgain) && self.sent.is_some() {
            self.contents.checkpoint.commit_id = (self.contents.checkpoint.commit_id / 2).max(1);
            self.sent = None;
        } else if checkpoint.commit_id == self.contents.checkpoint.commit_id {
            return Ok(self.finish(table, base, environment).await);
        } else if !can_continue(base, &table.metadata, &checkpoint) {
            return Ok(Outcome::Superseded);
        }

        // A catalog that keeps rejecting the commit must not cause new files each time.
        if self.sent.as_ref().is_none_or(|(location, _)| *location != table.metadata_location) {
            let change = self.prepare(&table.metadata, base, environment).await?;
            self.sent = Some((table.metadata_location.clone(), change));
        }

        let (_, change) = self.sent.as_ref().expect("the change was prepared");
        let list_key = environment.warehouse.key_of(&change.snapshot.manifest_list)?;
        if let Some(key) = find_missing(vec![list_key], host).await? {
            return Ok(Outcome::FileMissing(key));
        }

        let table = environment.catalog.commit(&table, change, host).await?;
        Ok(self.finish(table, base, environment).await)
    }

    /// Returns the keys of the new data files, and of their manifests.
    fn added_keys(&self, warehouse: &Warehouse) -> anyhow::Result<Vec<String>> {
        let mut keys: Vec<_> = self.contents.files.iter().map(|file| file.key.clone()).collect();
        for manifest in self.added.iter().flatten() {
            keys.push(warehouse.key_of(&manifest.url)?);
        }
        Ok(keys)
    }

    async fn finish(&self, table: Table, base: &Base, environment: &Environment<'_>) -> Outcome {
        let Environment { host, warehouse, .. } = *environment;
        let expired = self.sent.as_ref().map_or(&[][..], |(_, change)| &change.expired);

        if let Err(error) = expiry::delete_files(expired, &table.metadata, &base.key, warehouse, host).await {
            let error = format!("{error:#}");
            tracing::warn!(
                table = base.key,
                error,
                "failed to delete the manifests of expired snapshots; they stay"
            );
        }
        Outcome::Committed(Box::new(table))
    }

    async fn write_added(
        &self,
        base: &Base,
        environment: &Environment<'_>,
    ) -> anyhow::Result<Vec<ManifestFile>> {
        let Contents { files, day_spec, .. } = &self.contents;
        let manifests = self.manifests(base, environment);
        let (mixed, by_day): (Vec<_>, Vec<_>) =
            files.iter().partition(|file| file.partition == Partition::Mixed);

        let mut added = Vec::new();
        if !by_day.is_empty() {
            let spec = day_spec.as_ref().expect("a file has a day only if the table has such a spec");
            added.push(manifests.write_added(spec, &by_day).await?);
        }
        if !mixed.is_empty() {
            added.push(manifests.write_added(&mixed_spec(&base.table.metadata), &mixed).await?);
        }
        Ok(added)
    }

    /// Writes the manifest list for the current version of the table, and returns the change that commits it.
    async fn prepare(
        &self,
        metadata: &Metadata,
        base: &Base,
        environment: &Environment<'_>,
    ) -> anyhow::Result<Change> {
        let Environment { host, warehouse, snapshot_count, .. } = *environment;
        let Contents { checkpoint, evolution, files, .. } = &self.contents;
        let parent = metadata.current_snapshot();

        // Engines reject a history whose times go back, and another writer's clock may be ahead.
        let last_time = metadata.last_updated_ms.max(parent.map_or(0, |parent| parent.timestamp_ms));
        let timestamp_ms = host.now().wall.0.max(last_time.saturating_add(1));
        let sequence_number = metadata.last_sequence_number.saturating_add(1);

        let list_key =
            format!("{}/metadata/snap-{}-{:032x}.avro", base.key, checkpoint.commit_id, host.random());
        let snapshot = Snapshot {
            snapshot_id: checkpoint.commit_id,
            parent_snapshot_id: parent.map(|parent| parent.snapshot_id),
            sequence_number,
            timestamp_ms,
            manifest_list: warehouse.url_of(&list_key),
            summary: summary(parent, files),
            schema_id: Some(evolution.schema.id),
        };

        let mut manifests = self.added.clone().expect("the manifests were written");
        for manifest in &mut manifests {
            manifest.sequence_number = sequence_number;
            manifest.min_sequence_number = sequence_number;
        }
        if let Some(parent) = parent {
            let inherited = ManifestList::load(parent, warehouse, host).await?.manifests;
            check_oldest_manifest(&inherited, warehouse, host).await?;
            manifests.extend(self.merge(inherited, sequence_number, base, environment).await);
        }

        let checkpoint = Checkpoint {
            sequence_number,
            committed_at: Some(timestamp_ms),
            row_count: snapshot.row_count(),
            ..checkpoint.clone()
        };
        let checkpoint = checkpoint.to_text();
        let list = manifest_list::encode(&snapshot, &manifests, &checkpoint, host.random())?;
        host.put(&list_key, list).await.context("cannot write a manifest list")?;

        let mut properties = BTreeMap::new();
        properties.insert(CHECKPOINT_PROPERTY.to_owned(), checkpoint);
        properties.insert(ORIGINS_PROPERTY.to_owned(), raw(&evolution.origins).get().to_owned());

        let mixed_spec = mixed_spec(metadata);
        let needs_spec = files.iter().any(|file| file.partition == Partition::Mixed)
            && !metadata.partition_specs.contains(&mixed_spec);
        Ok(Change {
            schema: (evolution.change_count > 0)
                .then(|| (evolution.schema.clone(), evolution.last_column_id)),
            spec: needs_spec.then_some(mixed_spec),
            snapshot,
            properties,
            expired: expiry::select(metadata, snapshot_count, timestamp_ms),
        })
    }

    /// Returns the parent's manifests, of which some may be merged. A merge that fails is left to a later
    /// commit, so that it never keeps rows out of the table.
    async fn merge(
        &self,
        mut inherited: Vec<ManifestFile>,
        sequence_number: i64,
        base: &Base,
        environment: &Environment<'_>,
    ) -> Vec<ManifestFile> {
        let Some(sources) = manifest::select_for_merge(&inherited) else { return inherited };
        let specs = &base.table.metadata.partition_specs;
        let Some(spec) = specs.iter().find(|spec| spec.spec_id == sources[0].spec_id) else {
            return inherited;
        };

        match self.manifests(base, environment).write_merged(spec, &sources).await {
            Ok(merged) => {
                let urls: Vec<_> = sources.iter().map(|source| source.url.clone()).collect();
                inherited.retain(|manifest| !urls.contains(&manifest.url));
                inherited.insert(0, ManifestFile { sequence_number, ..merged });
            }
            Err(error) => {
                let error = format!("{error:#}");
                tracing::warn!(
                    table = base.key,
                    error,
                    "failed to merge manifests; the next commit tries again"
                );
            }
        }
        inherited
    }

    fn manifests<'a>(&'a self, base: &'a Base, environment: &Environment<'a>) -> Manifests<'a> {
        Manifests {
            host: environment.host,
            warehouse: environment.warehouse,
            table_key: &base.key,
            schema: &self.contents.evolution.schema,
            snapshot_id: self.contents.checkpoint.commit_id,
        }
    }
}

/// Errors: the table has lost the last of its `manifests`, so no engine can read it.
///
/// A commit can land while an operator deletes the table's directory. Its version then survives, but older
/// files do not. Such a table must fail, and not look healthy while it gets more rows.
async fn check_oldest_manifest(
    manifests: &[ManifestFile],
    warehouse: &Warehouse,
    host: &dyn Host,
) -> anyhow::Result<()> {
    // Another engine may have written a manifest outside the warehouse, which the host cannot reach.
    let Some(Ok(key)) = manifests.last().map(|manifest| warehouse.key_of(&manifest.url)) else {
        return Ok(());
    };

    ensure!(
        host.exists(&key).await.context("cannot check a manifest")?,
        "the table has lost its manifest {key}, so no engine can read it: bring its files back, or stop the \
         table, drop it, and start it again"
    );
    Ok(())
}

/// Returns the first of `keys` whose file does not exist.
///
/// A catalog does not check the files of a commit. For example, its login may have failed for days, while
/// another engine has deleted them as orphans. Or they were written to a mount point without its mount.
async fn find_missing(keys: Vec<String>, host: &dyn Host) -> anyhow::Result<Option<String>> {
    for key in keys {
        if !host.exists(&key).await.context("cannot check the files of a commit")? {
            return Ok(Some(key));
        }
    }
    Ok(None)
}

/// Returns `true` if the rows that were read from `base` follow those of the table's current version.
fn can_continue(base: &Base, current: &Metadata, checkpoint: &Checkpoint) -> bool {
    if *checkpoint != base.checkpoint || !base.table.metadata.has_same_structure(current) {
        return false;
    }

    // The operator has decided about one rollback. Another one may have followed.
    if base.is_rollback_accepted {
        return base.table.metadata.current_snapshot() == current.current_snapshot();
    }
    !checkpoint.is_rolled_back(current)
}

/// Returns the table's spec without fields, or the one that a catalog would add.
fn mixed_spec(metadata: &Metadata) -> PartitionSpec {
    let specs = &metadata.partition_specs;
    specs.iter().find(|spec| spec.fields.is_empty()).cloned().unwrap_or_else(|| {
        let last_id = specs.iter().map(|spec| spec.spec_id).max().unwrap_or_default();
        PartitionSpec { spec_id: last_id.saturating_add(1), fields: Vec::new() }
    })
}

/// Source: the specification's appendix F. A total is omitted if the parent does not state it.
fn summary(parent: Option<&Snapshot>, files: &[DataFile]) -> BTreeMap<String, String> {
    let mut summary = BTreeMap::new();
    summary.insert("operation".to_owned(), "append".to_owned());
    summary.insert(ENGINE.0.to_owned(), ENGINE.1.to_owned());

    let added = [
        ("data-files", files.len() as u64),
        ("records", files.iter().map(|file| file.row_count).sum()),
        ("files-size", files.iter().map(|file| file.size).sum()),
        ("delete-files", 0),
        ("position-deletes", 0),
        ("equality-deletes", 0),
    ];
    for (name, count) in added {
        if count > 0 {
            summary.insert(format!("added-{name}"), count.to_string());
        }

        let key = format!("total-{name}");
        if let Some(total) = parent.map_or(Some(0), |parent| parent.count(&key)) {
            summary.insert(key, total.saturating_add(count).to_string());
        }
    }
    summary
}
