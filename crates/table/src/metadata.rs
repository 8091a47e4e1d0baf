//! A table's metadata, and the change that one commit makes to it.
//!
//! Source: Iceberg's table specification, "Table Metadata" and appendix C.

use std::collections::BTreeMap;

use anyhow::{Context, ensure};
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use crate::columns::Schema;
use crate::columns::evolution::DAY_FIELD;

/// Maximum size in bytes of a table's metadata.
pub(crate) const METADATA_SIZE_MAX: usize = 32 << 20;
/// The branch to which rows are appended.
pub(crate) const MAIN: &str = "main";
/// The id of the first partition field.
pub(crate) const FIRST_PARTITION_FIELD_ID: i32 = 1_000;

/// The parts of a table's metadata that the writer reads.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) struct Metadata {
    format_version: i32,
    pub table_uuid: String,
    pub location: String,
    #[serde(default)]
    pub last_sequence_number: i64,
    pub last_updated_ms: i64,
    pub last_column_id: i32,
    pub current_schema_id: i32,
    schemas: Vec<Box<RawValue>>,
    pub partition_specs: Vec<PartitionSpec>,
    pub default_spec_id: i32,
    pub last_partition_id: i32,
    #[serde(default)]
    pub properties: BTreeMap<String, String>,
    /// Some engines write -1 for none.
    current_snapshot_id: Option<i64>,
    #[serde(default)]
    pub snapshots: Vec<Snapshot>,
    #[serde(default)]
    pub refs: BTreeMap<String, SnapshotRef>,
}

/// The state of a table's rows after one commit.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) struct Snapshot {
    pub snapshot_id: i64,
    /// It stays when the parent expires.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub parent_snapshot_id: Option<i64>,
    /// It is above those of all earlier snapshots of the table, on any branch.
    #[serde(default)]
    pub sequence_number: i64,
    pub timestamp_ms: i64,
    /// The URL of its manifest list.
    pub manifest_list: String,
    #[serde(default)]
    pub summary: BTreeMap<String, String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub schema_id: Option<i32>,
}

/// A branch or a tag, with the retention that another engine has given it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) struct SnapshotRef {
    pub snapshot_id: i64,
    #[serde(rename = "type")]
    pub kind: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub min_snapshots_to_keep: Option<i64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_snapshot_age_ms: Option<i64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_ref_age_ms: Option<i64>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) struct PartitionSpec {
    pub spec_id: i32,
    pub fields: Vec<PartitionField>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) struct PartitionField {
    pub name: String,
    pub transform: String,
    pub source_id: i32,
    pub field_id: i32,
}

impl PartitionSpec {
    /// Returns the spec of a new table, whose timestamp has the column `source_id`.
    pub fn by_day(source_id: i32) -> Self {
        let name = DAY_FIELD.to_owned();
        let day = PartitionField {
            name,
            transform: "day".to_owned(),
            source_id,
            field_id: FIRST_PARTITION_FIELD_ID,
        };
        Self { spec_id: 0, fields: vec![day] }
    }

    pub fn is_by_day(&self, source_id: i32) -> bool {
        matches!(&self.fields[..], [field] if field.transform == "day" && field.source_id == source_id)
    }
}

impl Snapshot {
    /// Returns a number of the summary, such as `total-records`.
    pub fn count(&self, key: &str) -> Option<u64> {
        self.summary.get(key)?.parse().ok()
    }

    /// Returns the number of rows in all its data files, if its summary states that.
    pub fn row_count(&self) -> Option<u64> {
        self.count("total-records")
    }
}

impl Metadata {
    /// Errors: the JSON is malformed, or is not of format 2.
    pub fn parse(json: &[u8]) -> anyhow::Result<Self> {
        ensure!(
            json.len() <= METADATA_SIZE_MAX,
            "the table's metadata has more than {METADATA_SIZE_MAX} bytes"
        );
        let metadata = serde_json::from_slice::<Self>(json).context("the table's metadata is malformed")?;

        let version = metadata.format_version;
        ensure!(version == 2, "the table has Iceberg's format {version}, and Ottla writes only format 2");

        // A commit without a parent would replace all rows.
        let has_current = metadata.current_snapshot_id.is_some_and(|id| id != -1);
        ensure!(
            !has_current || metadata.current_snapshot().is_some(),
            "the table's metadata lacks its current snapshot"
        );
        Ok(metadata)
    }

    /// Errors: the current schema is missing, or no row could be written with it.
    pub fn schema(&self) -> anyhow::Result<Schema> {
        let mut schemas = self.schema_ids().zip(&self.schemas);
        let (_, json) =
            schemas.find(|(id, _)| *id == self.current_schema_id).context("the table has no schema")?;
        Schema::parse(json).context("cannot write to the table")
    }

    /// Returns a positive number that stands for the table's UUID.
    pub fn table_id(&self) -> i64 {
        let digits = self.table_uuid.chars().filter_map(|character| character.to_digit(16));
        digits.take(15).fold(0, |id, digit| id << 4 | i64::from(digit)).max(1)
    }

    /// Returns the size in bytes of all versions of the schema.
    pub fn schemas_size(&self) -> usize {
        self.schemas.iter().map(|json| json.get().len()).sum()
    }

    /// Returns the id that a catalog gives to a new schema.
    pub fn next_schema_id(&self) -> i32 {
        self.schema_ids().max().unwrap_or_default().saturating_add(1)
    }

    fn schema_ids(&self) -> impl Iterator<Item = i32> {
        #[derive(Deserialize)]
        #[serde(rename_all = "kebab-case")]
        struct Id {
            schema_id: i32,
        }
        self.schemas.iter().map(|json| serde_json::from_str::<Id>(json.get()).map_or(-1, |id| id.schema_id))
    }

    pub fn snapshot(&self, id: i64) -> Option<&Snapshot> {
        self.snapshots.iter().find(|snapshot| snapshot.snapshot_id == id)
    }

    pub fn current_snapshot(&self) -> Option<&Snapshot> {
        self.snapshot(self.current_snapshot_id?)
    }

    /// Returns the current snapshot and then its ancestors, up to the first that has expired.
    pub fn ancestors(&self) -> Vec<&Snapshot> {
        let mut unvisited = BTreeMap::new();
        unvisited.extend(self.snapshots.iter().map(|snapshot| (snapshot.snapshot_id, snapshot)));

        let mut ancestors = Vec::new();
        let mut next = self.current_snapshot_id;
        while let Some(snapshot) = next.and_then(|id| unvisited.remove(&id)) {
            ancestors.push(snapshot);
            next = snapshot.parent_snapshot_id;
        }
        ancestors
    }

    /// Returns `true` if files that were written for this version of a table are valid for `other`.
    pub fn has_same_structure(&self, other: &Self) -> bool {
        self.table_uuid == other.table_uuid
            && self.location == other.location
            && self.current_schema_id == other.current_schema_id
            && self.last_column_id == other.last_column_id
            && self.partition_specs == other.partition_specs
    }
}

/// A table that is to be created.
pub(crate) struct NewTable {
    pub schema: Schema,
    pub last_column_id: i32,
    pub spec: PartitionSpec,
    pub properties: BTreeMap<String, String>,
}

/// The change that one commit makes. It applies only to the metadata for which it was computed.
#[derive(Debug)]
pub(crate) struct Change {
    /// The new current schema, with the highest id of a column.
    pub schema: Option<(Schema, i32)>,
    /// A spec to add. The default one stays.
    pub spec: Option<PartitionSpec>,
    /// The new current snapshot.
    pub snapshot: Snapshot,
    /// The properties to set.
    pub properties: BTreeMap<String, String>,
    /// The snapshots to remove.
    pub expired: Vec<Snapshot>,
}

impl Change {
    /// Returns the main branch after the change.
    pub fn main_ref(&self, base: &Metadata) -> SnapshotRef {
        let previous = base.refs.get(MAIN).cloned().unwrap_or_default();
        SnapshotRef { snapshot_id: self.snapshot.snapshot_id, kind: "branch".to_owned(), ..previous }
    }
}
