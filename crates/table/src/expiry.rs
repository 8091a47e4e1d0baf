//! The expiry of snapshots, and the deletion of the manifests that only they had.
//!
//! Data files are never deleted here. Ottla only adds those, so each of its snapshots has all of them, unless
//! another engine has replaced some.

use std::collections::BTreeSet;

use ottla_protocol::planted::{Bug, has_bug};

use crate::commit::is_own;
use crate::host::Host;
use crate::manifest_list::ManifestList;
use crate::metadata::{Metadata, Snapshot};
use crate::warehouse::Warehouse;

/// Maximum number of snapshots that expire with one commit.
const EXPIRED_COUNT_MAX: usize = 10;

/// Returns the snapshots that expire with a commit at the Unix time `now_ms`, after which the main branch
/// keeps `kept_count`. The standard properties of a table, and those of its branch, can only keep more.
pub(crate) fn select(metadata: &Metadata, kept_count: usize, now_ms: i64) -> Vec<Snapshot> {
    let property = |key: &str| metadata.properties.get(key).map(|value| value.trim());
    if property("gc.enabled").is_some_and(|value| value.eq_ignore_ascii_case("false")) {
        return Vec::new();
    }

    let number = |key| property(key)?.parse::<i64>().ok();
    let main = metadata.refs.get(crate::metadata::MAIN).cloned().unwrap_or_default();
    let count_min = main.min_snapshots_to_keep.max(number("history.expire.min-snapshots-to-keep"));
    let age_ms_max = main.max_snapshot_age_ms.max(number("history.expire.max-snapshot-age-ms"));
    let kept_count = kept_count.max(count_min.and_then(|count| count.try_into().ok()).unwrap_or(0));

    // The new snapshot is one of those that are kept, and its parent always is.
    let ancestors = metadata.ancestors();
    let Some(oldest_kept) = ancestors.get(kept_count.saturating_sub(2)) else { return Vec::new() };

    let mut ancestor_ids = BTreeSet::new();
    ancestor_ids.extend(ancestors.iter().map(|snapshot| snapshot.snapshot_id));
    let is_expired = |snapshot: &&Snapshot| {
        let id = snapshot.snapshot_id;
        let is_young =
            age_ms_max.is_some_and(|age_ms| now_ms.saturating_sub(snapshot.timestamp_ms) <= age_ms);
        let is_named = metadata.refs.values().any(|named| named.snapshot_id == id);

        // Another engine's snapshot that is no ancestor may be staged work, or on another branch.
        let may_expire = ancestor_ids.contains(&id) || is_own(snapshot);
        snapshot.sequence_number < oldest_kept.sequence_number && may_expire && !is_young && !is_named
    };

    // The oldest go first, so that the others stay ancestors.
    let mut expired: Vec<_> = metadata.snapshots.iter().filter(is_expired).collect();
    expired.sort_unstable_by_key(|snapshot| snapshot.sequence_number);
    expired.into_iter().take(EXPIRED_COUNT_MAX).cloned().collect()
}

/// Deletes the files of the `expired` snapshots that no snapshot of `metadata` has. `table_key` is the
/// table's directory, outside which nothing is deleted.
///
/// A snapshot gets a manifest by adding it, or from its parent. So if a remaining snapshot has a manifest,
/// then following its parents leads to the snapshot that has added it, or to one whose parent has expired.
/// Only the lists of the latter are read.
///
/// Errors: a list is unreadable, or the store has failed. The files then stay.
pub(crate) async fn delete_files(
    expired: &[Snapshot],
    metadata: &Metadata,
    table_key: &str,
    warehouse: &Warehouse,
    host: &dyn Host,
) -> anyhow::Result<()> {
    let mut remaining_ids = BTreeSet::new();
    remaining_ids.extend(metadata.snapshots.iter().map(|snapshot| snapshot.snapshot_id));

    let mut urls = BTreeSet::new();
    for snapshot in expired.iter().filter(|snapshot| !remaining_ids.contains(&snapshot.snapshot_id)) {
        let manifests = ManifestList::load(snapshot, warehouse, host).await?.manifests.into_iter();
        let unowned = manifests.filter(|manifest| !remaining_ids.contains(&manifest.added_snapshot_id));
        urls.extend(unowned.map(|manifest| manifest.url));
        urls.insert(snapshot.manifest_list.clone());
    }
    if urls.is_empty() {
        return Ok(());
    }

    // Engines spell a URL in different ways, so the keys are compared.
    let mut keys = BTreeSet::new();
    keys.extend(urls.iter().filter_map(|url| warehouse.key_of(url).ok()));
    let mut keep = |url: &str| warehouse.key_of(url).map(|key| keys.remove(&key));

    for snapshot in &metadata.snapshots {
        keep(&snapshot.manifest_list)?;
        let has_parent = snapshot.parent_snapshot_id.is_some_and(|parent| remaining_ids.contains(&parent));
        if !has_parent && !has_bug(Bug::DeleteInheritedManifests) {
            for manifest in ManifestList::load(snapshot, warehouse, host).await?.manifests {
                keep(&manifest.url)?;
            }
        }
    }

    let directory = format!("{table_key}/metadata/");
    host.delete(
        keys.into_iter().filter(|key| key.starts_with(&directory) && key.ends_with(".avro")).collect(),
    )
    .await
}
