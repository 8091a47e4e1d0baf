//! Manifest lists: the manifests of one snapshot. Source: Iceberg's table specification, "Manifest Lists".
//!
//! An append copies the entries of its parent's list, which another engine may have written. Engines name
//! the fields differently, so they are found by their ids.

use std::collections::BTreeMap;

use anyhow::{Context, bail, ensure};
use apache_avro::Schema;
use apache_avro::types::Value;
use bytes::Bytes;

use crate::avro::{self, optional, record};
use crate::checkpoint::CHECKPOINT_PROPERTY;
use crate::host::Host;
use crate::metadata::Snapshot;
use crate::warehouse::Warehouse;

/// Maximum number of manifests of a snapshot, and of partition fields in all of them.
const ENTRY_COUNT_MAX: usize = 100_000;

const SCHEMA: &str = r#"{"type":"record","name":"manifest_file","fields":[
{"name":"manifest_path","type":"string","field-id":500},
{"name":"manifest_length","type":"long","field-id":501},
{"name":"partition_spec_id","type":"int","field-id":502},
{"name":"content","type":"int","field-id":517},
{"name":"sequence_number","type":"long","field-id":515},
{"name":"min_sequence_number","type":"long","field-id":516},
{"name":"added_snapshot_id","type":"long","field-id":503},
{"name":"added_files_count","type":"int","field-id":504},
{"name":"existing_files_count","type":"int","field-id":505},
{"name":"deleted_files_count","type":"int","field-id":506},
{"name":"added_rows_count","type":"long","field-id":512},
{"name":"existing_rows_count","type":"long","field-id":513},
{"name":"deleted_rows_count","type":"long","field-id":514},
{"name":"partitions","default":null,"field-id":507,"type":["null",{"type":"array","element-id":508,"items":
  {"type":"record","name":"r508","fields":[
  {"name":"contains_null","type":"boolean","field-id":509},
  {"name":"contains_nan","type":["null","boolean"],"default":null,"field-id":518},
  {"name":"lower_bound","type":["null","bytes"],"default":null,"field-id":510},
  {"name":"upper_bound","type":["null","bytes"],"default":null,"field-id":511}]}}]},
{"name":"key_metadata","type":["null","bytes"],"default":null,"field-id":519}]}"#;

/// An entry of a manifest list.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct ManifestFile {
    pub url: String,
    /// Size in bytes.
    pub size: i64,
    pub spec_id: i32,
    /// 0 if it lists data files, and 1 for files of deletions.
    pub content: i32,
    /// That of the snapshot that has added the manifest. Its added files inherit it.
    pub sequence_number: i64,
    /// The lowest sequence number of its files.
    pub min_sequence_number: i64,
    pub added_snapshot_id: i64,
    pub added: Counts,
    pub existing: Counts,
    pub deleted: Counts,
    /// One for each field of the partition spec.
    pub partitions: Option<Vec<PartitionSummary>>,
    pub key_metadata: Option<Vec<u8>>,
}

/// The files of a manifest that have one status.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Counts {
    pub file_count: i32,
    pub row_count: i64,
}

/// The values that one partition field has in a manifest.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct PartitionSummary {
    pub contains_null: bool,
    pub contains_nan: Option<bool>,
    pub lower_bound: Option<Vec<u8>>,
    pub upper_bound: Option<Vec<u8>>,
}

/// The contents of a manifest list.
#[derive(Debug)]
pub(crate) struct ManifestList {
    pub manifests: Vec<ManifestFile>,
    /// The checkpoint that was committed with the snapshot, if Ottla has written it.
    pub checkpoint: Option<String>,
}

impl ManifestList {
    /// Errors: the file is missing, unreadable or malformed.
    pub async fn load(snapshot: &Snapshot, warehouse: &Warehouse, host: &dyn Host) -> anyhow::Result<Self> {
        let key = warehouse.key_of(&snapshot.manifest_list)?;
        let failure = || format!("cannot read the manifest list {key}");

        let file = host.get(&key, avro::FILE_SIZE_MAX).await.with_context(failure)?;
        file.context("it does not exist").and_then(|file| Self::parse(&file)).with_context(failure)
    }

    fn parse(file: &[u8]) -> anyhow::Result<Self> {
        let records = avro::Records::open(file)?;
        let checkpoint = records.reader.user_metadata().get(CHECKPOINT_PROPERTY);
        let checkpoint = checkpoint.map(|text| String::from_utf8_lossy(text).into_owned());

        let Schema::Record(schema) = records.reader.writer_schema() else { bail!("it has no records") };
        let mut positions = BTreeMap::new();
        for (position, field) in schema.fields.iter().enumerate() {
            positions.extend(
                field.custom_attributes.get("field-id").and_then(|id| Some((id.as_i64()?, position))),
            );
        }

        let mut manifests = Vec::new();
        let mut count = 0;
        let mut size = 0;
        for value in records {
            let Value::Record(fields) = value? else { bail!("an entry is no record") };
            let manifest = Entry { positions: &positions, fields: &fields }.parse()?;

            count += manifest.partitions.as_ref().map_or(1, |partitions| partitions.len().max(1));
            size += manifest.variable_size();
            ensure!(
                count <= ENTRY_COUNT_MAX && size <= avro::FILE_SIZE_MAX,
                "it has too many manifests: rewrite them"
            );
            manifests.push(manifest);
        }
        Ok(Self { manifests, checkpoint })
    }
}

impl ManifestFile {
    /// Returns the bytes of its texts and bounds.
    fn variable_size(&self) -> usize {
        let bounds =
            self.partitions.iter().flatten().flat_map(|summary| [&summary.lower_bound, &summary.upper_bound]);
        self.url.len() + bounds.chain([&self.key_metadata]).flatten().map(Vec::len).sum::<usize>()
    }
}

/// Returns the manifest list of `snapshot`.
pub(crate) fn encode(
    snapshot: &Snapshot,
    manifests: &[ManifestFile],
    checkpoint: &str,
    marker: u128,
) -> anyhow::Result<Bytes> {
    let parent = snapshot.parent_snapshot_id.map_or_else(|| "null".to_owned(), |id| id.to_string());
    let metadata = [
        ("snapshot-id", &*snapshot.snapshot_id.to_string()),
        ("parent-snapshot-id", &parent),
        ("sequence-number", &snapshot.sequence_number.to_string()),
        ("format-version", "2"),
        (CHECKPOINT_PROPERTY, checkpoint),
    ];
    avro::write(SCHEMA, &metadata, marker, &mut manifests.iter().map(|manifest| Ok(entry_value(manifest))))
}

fn entry_value(manifest: &ManifestFile) -> Value {
    let summaries = |partitions: &Vec<_>| Value::Array(partitions.iter().map(summary_value).collect());
    record([
        ("manifest_path", Value::String(manifest.url.clone())),
        ("manifest_length", Value::Long(manifest.size)),
        ("partition_spec_id", Value::Int(manifest.spec_id)),
        ("content", Value::Int(manifest.content)),
        ("sequence_number", Value::Long(manifest.sequence_number)),
        ("min_sequence_number", Value::Long(manifest.min_sequence_number)),
        ("added_snapshot_id", Value::Long(manifest.added_snapshot_id)),
        ("added_files_count", Value::Int(manifest.added.file_count)),
        ("existing_files_count", Value::Int(manifest.existing.file_count)),
        ("deleted_files_count", Value::Int(manifest.deleted.file_count)),
        ("added_rows_count", Value::Long(manifest.added.row_count)),
        ("existing_rows_count", Value::Long(manifest.existing.row_count)),
        ("deleted_rows_count", Value::Long(manifest.deleted.row_count)),
        ("partitions", optional(manifest.partitions.as_ref().map(summaries))),
        ("key_metadata", optional(manifest.key_metadata.clone().map(Value::Bytes))),
    ])
}

fn summary_value(summary: &PartitionSummary) -> Value {
    record([
        ("contains_null", Value::Boolean(summary.contains_null)),
        ("contains_nan", optional(summary.contains_nan.map(Value::Boolean))),
        ("lower_bound", optional(summary.lower_bound.clone().map(Value::Bytes))),
        ("upper_bound", optional(summary.upper_bound.clone().map(Value::Bytes))),
    ])
}

/// An entry as it was read.
struct Entry<'a> {
    /// The index in `fields` of each field's id.
    positions: &'a BTreeMap<i64, usize>,
    fields: &'a [(String, Value)],
}

impl Entry<'_> {
    fn parse(&self) -> anyhow::Result<ManifestFile> {
        let Some(Value::String(url)) = self.get(500) else { bail!("an entry has no path") };
        let partitions = match self.get(507) {
            Some(Value::Array(summaries)) => {
                Some(summaries.iter().map(parse_summary).collect::<anyhow::Result<_>>()?)
            }
            _ => None,
        };

        Ok(ManifestFile {
            url: url.clone(),
            size: self.number(501)?,
            spec_id: self.number(502)?,
            content: self.number(517)?,
            sequence_number: self.number(515)?,
            min_sequence_number: self.number(516)?,
            added_snapshot_id: self.number(503)?,
            added: Counts { file_count: self.number(504)?, row_count: self.number(512)? },
            existing: Counts { file_count: self.number(505)?, row_count: self.number(513)? },
            deleted: Counts { file_count: self.number(506)?, row_count: self.number(514)? },
            partitions,
            key_metadata: bytes_of(self.get(519)),
        })
    }

    fn get(&self, id: i64) -> Option<&Value> {
        let (_, value) = self.fields.get(*self.positions.get(&id)?)?;
        Some(avro::branch(value))
    }

    fn number<T: TryFrom<i64>>(&self, id: i64) -> anyhow::Result<T> {
        let number = match self.get(id) {
            Some(Value::Int(number)) => T::try_from(i64::from(*number)).ok(),
            Some(Value::Long(number)) => T::try_from(*number).ok(),
            _ => None,
        };
        number.with_context(|| format!("an entry lacks the field {id}"))
    }
}

fn parse_summary(value: &Value) -> anyhow::Result<PartitionSummary> {
    let flag =
        |name| if let Some(Value::Boolean(flag)) = avro::field(value, name) { Some(*flag) } else { None };
    Ok(PartitionSummary {
        contains_null: flag("contains_null").context("a partition lacks contains_null")?,
        contains_nan: flag("contains_nan"),
        lower_bound: bytes_of(avro::field(value, "lower_bound")),
        upper_bound: bytes_of(avro::field(value, "upper_bound")),
    })
}

fn bytes_of(value: Option<&Value>) -> Option<Vec<u8>> {
    if let Some(Value::Bytes(bytes)) = value { Some(bytes.clone()) } else { None }
}
