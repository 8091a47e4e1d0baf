//! Tables without a catalog, in the layout of Iceberg's `HadoopCatalog`.
//!
//! The current version is the file `metadata/vN.metadata.json` with the highest N. A commit creates the next
//! one, if that is absent. Readers take N from `metadata/version-hint.text`, but the writer lists the files.

use std::collections::BTreeMap;

use anyhow::{Context, ensure};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use serde_json::json;
use serde_json::value::RawValue;

use super::{Catalog, StoredVersion, Table};
use crate::columns::raw;
use crate::host::Host;
use crate::metadata::{Change, FIRST_PARTITION_FIELD_ID, MAIN, METADATA_SIZE_MAX, Metadata, NewTable};

/// Number of earlier versions that are kept, for readers that have just read the hint.
const EARLIER_COUNT: usize = 20;
/// Maximum size in bytes of a hint.
const HINT_SIZE_MAX: usize = 1 << 10;

/// Returns the current version, or `None` if the table does not exist. It also corrects a missing or outdated
/// hint.
pub(super) async fn load(catalog: &Catalog, host: &dyn Host) -> anyhow::Result<Option<Table>> {
    let directory = format!("{}/metadata/", catalog.key());
    let keys = host.list(&directory).await.context("cannot list the warehouse")?;
    let names = || keys.iter().filter_map(|key| key.strip_prefix(&directory));

    let mut numbers: Vec<_> = names().filter_map(version_number).collect();
    numbers.sort_unstable();

    // A catalog names its versions `00007-UUID.metadata.json`, and Hadoop's can compress them. A second
    // history in the same directory would hide the rows of one from the readers of the other.
    let other = names().find(|name| {
        name.contains(".metadata.json") && !name.starts_with('.') && version_number(name).is_none()
    });
    if let Some(name) = other {
        anyhow::bail!(
            "{} has the version {name} of another catalog: set ottla.iceberg.catalog.url, or another \
             ottla.iceberg.namespace",
            catalog.warehouse.url_of(&directory)
        );
    }

    let Some(number) = numbers.pop() else { return Ok(None) };
    let key = version_key(catalog, number);
    let json =
        host.get(&key, METADATA_SIZE_MAX).await?.context("the table has changed while it was loaded")?;
    let table = table_of(catalog, StoredVersion { number, json, earlier: numbers })?;

    // The last writer may have been killed before it wrote the hint, or an earlier one may have written late.
    let hint = host.get(&hint_key(catalog), HINT_SIZE_MAX).await?;
    if hint.as_deref() != Some(number.to_string().as_bytes()) {
        write_hint(catalog, number, host).await?;
    }
    Ok(Some(table))
}

/// Writes version 1 of an empty table, unless it exists. The caller then loads the table, which writes the
/// hint.
pub(super) async fn create(catalog: &Catalog, table: &NewTable, host: &dyn Host) -> anyhow::Result<()> {
    let document = json!({
        "format-version": 2,
        "table-uuid": uuid(host.random()),
        "location": catalog.warehouse.url_of(&catalog.key()),
        "last-sequence-number": 0,
        "last-updated-ms": host.now().wall.0,
        "last-column-id": table.last_column_id,
        "current-schema-id": table.schema.id,
        "default-spec-id": table.spec.spec_id,
        "partition-specs": [table.spec],
        "last-partition-id": FIRST_PARTITION_FIELD_ID,
        "default-sort-order-id": 0,
        "sort-orders": [{ "order-id": 0, "fields": [] }],
        "properties": table.properties,
        "current-snapshot-id": -1,
        "refs": {},
        "snapshots": [],
        "snapshot-log": [],
        "metadata-log": [],
    });

    // The schema is already JSON text, which `set` inserts unchanged.
    let mut document = Document::parse(document.to_string().as_bytes())?;
    document.set("schemas", &[table.schema.to_json()]);

    // If another writer has created the file first, its table is used.
    host.create(&version_key(catalog, 1), document.into_bytes()).await.context("cannot create the table")?;
    Ok(())
}

/// Writes the version after `stored`, and returns it. Fails if another writer has changed the table.
pub(super) async fn commit(
    catalog: &Catalog,
    base: &Table,
    stored: &StoredVersion,
    change: &Change,
    host: &dyn Host,
) -> anyhow::Result<Table> {
    let json = apply(base, stored, change)?;
    let number = stored.number.checked_add(1).context("the table has no further version")?;
    let next = StoredVersion { number, json: json.clone(), earlier: Vec::new() };

    // A version that cannot be loaded would end the table.
    let table = table_of(catalog, next)?;
    let is_created = host.create(&version_key(catalog, number), json).await.context("cannot commit")?;
    ensure!(is_created, "another writer has committed first");

    // This writer may have been paused for so long that others have created its version, and deleted it
    // again. They have then deleted the base before it.
    let base_json = host.get(&version_key(catalog, stored.number), METADATA_SIZE_MAX).await?;
    if base_json.as_ref() != Some(&stored.json) {
        withdraw_if_last(catalog, number, host).await?;
        anyhow::bail!("the table has changed during the commit");
    }

    write_hint(catalog, number, host).await?;
    delete_old_versions(catalog, stored, host).await;
    Ok(table)
}

/// Deletes a version that has no base, if no later one exists. The table's directory was then removed during
/// the commit, and the version would pass for a table whose files are gone.
async fn withdraw_if_last(catalog: &Catalog, number: u64, host: &dyn Host) -> anyhow::Result<()> {
    let keys = host.list(&format!("{}/metadata/", catalog.key())).await?;
    let last = keys.iter().filter_map(|key| version_number(key.rsplit('/').next()?)).max();

    if last == Some(number) {
        host.delete(vec![version_key(catalog, number)]).await?;
    }
    Ok(())
}

/// Deletes in ascending order, on which [`commit`] relies. After a failure, the next commit continues.
async fn delete_old_versions(catalog: &Catalog, base: &StoredVersion, host: &dyn Host) {
    let old_count = (base.earlier.len() + 1).saturating_sub(EARLIER_COUNT);
    for number in &base.earlier[..old_count] {
        if let Err(error) = host.delete(vec![version_key(catalog, *number)]).await {
            tracing::debug!(table = catalog.name, %error, "failed to delete an old version of a table");
            break;
        }
    }
}

/// Returns the JSON of the next version. It keeps all fields that Ottla does not know.
fn apply(base: &Table, stored: &StoredVersion, change: &Change) -> anyhow::Result<Bytes> {
    let Change { snapshot, .. } = change;
    let mut document = Document::parse(&stored.json)?;

    if let Some((schema, last_column_id)) = &change.schema {
        document.push("schemas", &schema.to_json())?;
        document.set("current-schema-id", &schema.id);
        document.set("last-column-id", last_column_id);
    }
    if let Some(spec) = &change.spec {
        document.push("partition-specs", spec)?;
    }

    let mut properties = base.metadata.properties.clone();
    properties.extend(change.properties.clone());
    document.set("properties", &properties);

    let mut refs = base.metadata.refs.clone();
    refs.insert(MAIN.to_owned(), change.main_ref(&base.metadata));
    document.set("refs", &refs);
    document.set("current-snapshot-id", &snapshot.snapshot_id);
    document.set("last-sequence-number", &snapshot.sequence_number);
    document.set("last-updated-ms", &snapshot.timestamp_ms);
    document.push("snapshots", snapshot)?;

    let is_expired = |entry: &RawValue| {
        let id = serde_json::from_str::<SnapshotId>(entry.get()).map(|entry| entry.snapshot_id);
        id.is_ok_and(|id| change.expired.iter().any(|expired| expired.snapshot_id == id))
    };
    for name in ["snapshots", "statistics", "partition-statistics"] {
        let mut entries = document.list(name)?;
        entries.retain(|entry| !is_expired(entry));
        document.set(name, &entries);
    }

    // The log must have no gaps, or a query as of a time in a gap would get an older snapshot.
    let mut log = document.list("snapshot-log")?;
    log.push(raw(&json!({ "timestamp-ms": snapshot.timestamp_ms, "snapshot-id": snapshot.snapshot_id })));
    let first_kept = log.iter().rposition(|entry| is_expired(entry)).map_or(0, |index| index + 1);
    document.set("snapshot-log", &&log[first_kept..]);

    let mut log = document.list("metadata-log")?;
    log.push(raw(
        &json!({ "timestamp-ms": base.metadata.last_updated_ms, "metadata-file": base.metadata_location }),
    ));
    document.set("metadata-log", &&log[log.len().saturating_sub(EARLIER_COUNT)..]);

    Ok(document.into_bytes())
}

/// An entry of a list that belongs to a snapshot.
#[derive(Deserialize)]
#[serde(rename_all = "kebab-case")]
struct SnapshotId {
    snapshot_id: i64,
}

/// The fields of a metadata file.
struct Document(BTreeMap<String, Box<RawValue>>);

impl Document {
    fn parse(json: &[u8]) -> anyhow::Result<Self> {
        Ok(Self(serde_json::from_slice::<BTreeMap<String, Box<RawValue>>>(json)?))
    }

    fn set(&mut self, name: &str, value: &impl Serialize) {
        self.0.insert(name.to_owned(), raw(value));
    }

    fn list(&self, name: &str) -> anyhow::Result<Vec<Box<RawValue>>> {
        let json = self.0.get(name).map_or("[]", |json| json.get());
        serde_json::from_str::<Vec<Box<RawValue>>>(json)
            .with_context(|| format!("the table's {name} is no list"))
    }

    fn push(&mut self, name: &str, entry: &impl Serialize) -> anyhow::Result<()> {
        let mut entries = self.list(name)?;
        entries.push(raw(entry));
        self.set(name, &entries);
        Ok(())
    }

    fn into_bytes(self) -> Bytes {
        Bytes::copy_from_slice(raw(&self.0).get().as_bytes())
    }
}

fn table_of(catalog: &Catalog, stored: StoredVersion) -> anyhow::Result<Table> {
    let metadata_location = catalog.warehouse.url_of(&version_key(catalog, stored.number));
    let metadata =
        Metadata::parse(&stored.json).with_context(|| format!("cannot use {metadata_location}"))?;
    Ok(Table { metadata, metadata_location, stored: Some(stored) })
}

async fn write_hint(catalog: &Catalog, number: u64, host: &dyn Host) -> anyhow::Result<()> {
    host.put(&hint_key(catalog), number.to_string().into()).await.context("cannot write the version hint")
}

fn version_number(name: &str) -> Option<u64> {
    name.strip_prefix('v')?.strip_suffix(".metadata.json")?.parse().ok()
}

fn version_key(catalog: &Catalog, number: u64) -> String {
    format!("{}/metadata/v{number}.metadata.json", catalog.key())
}

fn hint_key(catalog: &Catalog) -> String {
    format!("{}/metadata/version-hint.text", catalog.key())
}

/// Returns a UUID of version 4. Source: RFC 9562, section 5.4.
fn uuid(random: u128) -> String {
    let hex = format!("{random:032x}");
    format!("{}-{}-4{}-8{}-{}", &hex[..8], &hex[8..12], &hex[13..16], &hex[17..20], &hex[20..])
}
