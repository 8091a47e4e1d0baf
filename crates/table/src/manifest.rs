//! Manifests: the lists of data files. Source: Iceberg's table specification, "Manifests".
//!
//! Each commit adds one. To keep their number low, ten of a similar size are merged into one. A file is so
//! rewritten at most three times, and a commit's cost does not grow with the table's age.

use std::collections::BTreeMap;

use anyhow::{Context, bail, ensure};
use apache_avro::types::Value;

use crate::avro::{self, optional, record};
use crate::columns::evolution::DAY_FIELD;
use crate::columns::{Schema, raw};
use crate::files::statistics::ColumnStatistics;
use crate::files::{DataFile, Partition};
use crate::host::Host;
use crate::manifest_list::{Counts, ManifestFile, PartitionSummary};
use crate::metadata::PartitionSpec;
use crate::warehouse::Warehouse;

/// The start of the file name of each manifest that Ottla has written. No other manifest is parsed.
const NAME_PREFIX: &str = "ottla-manifest-";
/// Number of manifests that are merged into one.
const MERGED_COUNT: usize = 10;
/// Number of files from which a manifest is not merged again.
const FULL_FILE_COUNT: i32 = 1_000;

const STATUS_EXISTING: i32 = 0;
const STATUS_ADDED: i32 = 1;

/// The writer of the manifests of one snapshot.
pub(crate) struct Manifests<'a> {
    pub host: &'a dyn Host,
    pub warehouse: &'a Warehouse,
    /// The key of the table's directory.
    pub table_key: &'a str,
    pub schema: &'a Schema,
    pub snapshot_id: i64,
}

impl Manifests<'_> {
    /// Writes a manifest of new files, which all belong to `spec`. It has no sequence numbers yet, so it can
    /// be committed on top of any snapshot.
    pub async fn write_added(
        &self,
        spec: &PartitionSpec,
        files: &[&DataFile],
    ) -> anyhow::Result<ManifestFile> {
        let mut days = DayRange::default();
        for file in files {
            if let Partition::Day(day) = file.partition {
                days.add(day);
            }
        }

        let row_count = files.iter().map(|file| file.row_count.cast_signed()).sum();
        let added = Counts { file_count: files.len().try_into()?, row_count };
        let mut entries = files.iter().map(|file| Ok(self.added_entry(file)));
        Ok(ManifestFile { added, ..self.write(spec, &days, &mut entries).await? })
    }

    /// Writes one manifest with the files of `sources`, which [`select_for_merge`] has returned.
    pub async fn write_merged(
        &self,
        spec: &PartitionSpec,
        sources: &[&ManifestFile],
    ) -> anyhow::Result<ManifestFile> {
        let mut files = Vec::new();
        let mut days = DayRange::default();
        let mut existing = Counts::default();
        for source in sources {
            let key = self.warehouse.key_of(&source.url)?;
            let file = self.host.get(&key, avro::FILE_SIZE_MAX).await?;
            files.push(file.with_context(|| format!("the manifest {key} does not exist"))?);

            source.partitions.iter().flatten().try_for_each(|summary| days.add_summary(summary))?;
            existing.file_count += file_count(source);
            existing.row_count = existing.row_count.saturating_add(row_count(source));
        }

        // A merge that has lost a file would remove its rows from the table. The entries are limited first,
        // because a few bytes can stand for any number of them.
        let mut entry_count = 0;
        let readers =
            files.iter().map(|file| avro::Records::open(file)).collect::<anyhow::Result<Vec<_>>>()?;
        let entries = readers.into_iter().zip(sources).flat_map(|(reader, source)| {
            reader.take(FULL_FILE_COUNT as usize).map(|entry| existing_entry(entry?, source))
        });
        let merged = self.write(spec, &days, &mut entries.inspect(|_| entry_count += 1)).await?;
        ensure!(
            entry_count == existing.file_count,
            "the manifests do not have the files that their list counts"
        );

        let min_sequence_number =
            sources.iter().map(|source| source.min_sequence_number).min().unwrap_or_default();
        Ok(ManifestFile { existing, min_sequence_number, ..merged })
    }

    async fn write(
        &self,
        spec: &PartitionSpec,
        days: &DayRange,
        entries: &mut dyn Iterator<Item = anyhow::Result<Value>>,
    ) -> anyhow::Result<ManifestFile> {
        let schema = self.schema.to_json();
        let spec_fields = raw(&spec.fields);
        let metadata = [
            ("schema", schema.get()),
            ("schema-id", &self.schema.id.to_string()),
            ("partition-spec", spec_fields.get()),
            ("partition-spec-id", &spec.spec_id.to_string()),
            ("format-version", "2"),
            ("content", "data"),
        ];
        let bytes = avro::write(&entry_schema(spec), &metadata, self.host.random(), entries)?;

        let key = format!("{}/metadata/{NAME_PREFIX}{:032x}.avro", self.table_key, self.host.random());
        let size = bytes.len().try_into()?;
        self.host.put(&key, bytes).await.context("cannot write a manifest")?;

        Ok(ManifestFile {
            url: self.warehouse.url_of(&key),
            size,
            spec_id: spec.spec_id,
            added_snapshot_id: self.snapshot_id,
            partitions: Some(spec.fields.iter().map(|_| days.summary()).collect()),
            ..ManifestFile::default()
        })
    }

    fn added_entry(&self, file: &DataFile) -> Value {
        let partition = match file.partition {
            Partition::Day(day) => record([(DAY_FIELD, optional(day.map(Value::Date)))]),
            Partition::Mixed => record([]),
        };
        let by_column = |value_of: &dyn Fn(&ColumnStatistics) -> Option<Value>| {
            let entry = |column: &ColumnStatistics| {
                Some(record([("key", Value::Int(column.id)), ("value", value_of(column)?)]))
            };
            optional(Some(Value::Array(file.columns.iter().filter_map(entry).collect())))
        };

        let row_count = Value::Long(file.row_count.cast_signed());
        let split_offsets = file.split_offsets.iter().copied().map(Value::Long).collect();
        let data_file = record([
            ("content", Value::Int(0)),
            ("file_path", Value::String(self.warehouse.url_of(&file.key))),
            ("file_format", Value::String("PARQUET".to_owned())),
            ("partition", partition),
            ("record_count", row_count.clone()),
            ("file_size_in_bytes", Value::Long(file.size.cast_signed())),
            ("column_sizes", by_column(&|column| Some(Value::Long(column.size)))),
            ("value_counts", by_column(&|_| Some(row_count.clone()))),
            ("null_value_counts", by_column(&|column| column.null_count.map(Value::Long))),
            ("nan_value_counts", by_column(&|column| column.nan_count.map(Value::Long))),
            ("lower_bounds", by_column(&|column| column.lower_bound.clone().map(Value::Bytes))),
            ("upper_bounds", by_column(&|column| column.upper_bound.clone().map(Value::Bytes))),
            ("key_metadata", optional(None)),
            ("split_offsets", optional(Some(Value::Array(split_offsets)))),
            ("equality_ids", optional(None)),
            ("sort_order_id", optional(None)),
        ]);

        record([
            ("status", Value::Int(STATUS_ADDED)),
            ("snapshot_id", optional(Some(Value::Long(self.snapshot_id)))),
            ("sequence_number", optional(None)),
            ("file_sequence_number", optional(None)),
            ("data_file", data_file),
        ])
    }
}

/// Returns ten of Ottla's manifests that have the same spec, and whose numbers of files have as many digits.
pub(crate) fn select_for_merge(manifests: &[ManifestFile]) -> Option<Vec<&ManifestFile>> {
    let mut groups = BTreeMap::<(u32, i32), Vec<&ManifestFile>>::new();
    for manifest in manifests {
        let name = manifest.url.rsplit('/').next().unwrap_or_default();
        if name.starts_with(NAME_PREFIX) && (1..FULL_FILE_COUNT).contains(&file_count(manifest)) {
            groups.entry((file_count(manifest).ilog10(), manifest.spec_id)).or_default().push(manifest);
        }
    }

    // A commit adds to the group of the smallest manifests, so that one must not keep the others waiting.
    let mut group = groups.into_values().rfind(|group| group.len() >= MERGED_COUNT)?;
    group.truncate(MERGED_COUNT);
    Some(group)
}

const fn file_count(manifest: &ManifestFile) -> i32 {
    manifest.added.file_count.saturating_add(manifest.existing.file_count)
}

const fn row_count(manifest: &ManifestFile) -> i64 {
    manifest.added.row_count.saturating_add(manifest.existing.row_count)
}

/// Returns an entry of `source` for another manifest, from which it cannot inherit its sequence numbers.
/// Deletions by other engines apply to a file depending on those.
fn existing_entry(entry: Value, source: &ManifestFile) -> anyhow::Result<Value> {
    let Value::Record(mut fields) = entry else { bail!("an entry of {} is no record", source.url) };

    for (name, value) in &mut fields {
        match (name.as_str(), avro::branch(value)) {
            ("status", Value::Int(STATUS_ADDED | STATUS_EXISTING)) => *value = Value::Int(STATUS_EXISTING),
            ("status", _) => bail!("{} has a deleted file", source.url),
            ("sequence_number" | "file_sequence_number", Value::Null) => {
                *value = optional(Some(Value::Long(source.sequence_number)));
            }
            _ => {}
        }
    }
    Ok(Value::Record(fields))
}

/// The days of a manifest's files.
#[derive(Default)]
struct DayRange {
    has_null: bool,
    first: Option<i32>,
    last: Option<i32>,
}

impl DayRange {
    fn add(&mut self, day: Option<i32>) {
        let Some(day) = day else {
            self.has_null = true;
            return;
        };
        self.first = Some(self.first.map_or(day, |first| first.min(day)));
        self.last = Some(self.last.map_or(day, |last| last.max(day)));
    }

    fn add_summary(&mut self, summary: &PartitionSummary) -> anyhow::Result<()> {
        self.has_null |= summary.contains_null;
        for bound in summary.lower_bound.iter().chain(&summary.upper_bound) {
            self.add(Some(i32::from_le_bytes(bound.as_slice().try_into().context("a bound is no day")?)));
        }
        Ok(())
    }

    fn summary(&self) -> PartitionSummary {
        PartitionSummary {
            contains_null: self.has_null,
            contains_nan: Some(false),
            lower_bound: self.first.map(|day| day.to_le_bytes().to_vec()),
            upper_bound: self.last.map(|day| day.to_le_bytes().to_vec()),
        }
    }
}

/// Returns the Avro schema of the entries, for a spec that has the day or no field.
fn entry_schema(spec: &PartitionSpec) -> String {
    let nullable = |name: &str, id: i32, avro_type: &str| {
        format!(r#"{{"name":"{name}","type":["null",{avro_type}],"default":null,"field-id":{id}}}"#)
    };
    let list = |name, id, element_id: i32, element: &str| {
        nullable(name, id, &format!(r#"{{"type":"array","items":"{element}","element-id":{element_id}}}"#))
    };
    let map = |name, id, key_id: i32, value: &str| {
        let value_id = key_id + 1;
        let entry = format!(
            r#"{{"type":"record","name":"k{key_id}_v{value_id}","fields":[
            {{"name":"key","type":"int","field-id":{key_id}}},
            {{"name":"value","type":"{value}","field-id":{value_id}}}]}}"#
        );
        nullable(name, id, &format!(r#"{{"type":"array","logicalType":"map","items":{entry}}}"#))
    };

    let day = spec
        .fields
        .first()
        .map(|field| nullable(DAY_FIELD, field.field_id, r#"{"type":"int","logicalType":"date"}"#));
    let partition = format!(r#"{{"type":"record","name":"r102","fields":[{}]}}"#, day.unwrap_or_default());
    let data_file = [
        r#"{"name":"content","type":"int","field-id":134}"#.to_owned(),
        r#"{"name":"file_path","type":"string","field-id":100}"#.to_owned(),
        r#"{"name":"file_format","type":"string","field-id":101}"#.to_owned(),
        format!(r#"{{"name":"partition","type":{partition},"field-id":102}}"#),
        r#"{"name":"record_count","type":"long","field-id":103}"#.to_owned(),
        r#"{"name":"file_size_in_bytes","type":"long","field-id":104}"#.to_owned(),
        map("column_sizes", 108, 117, "long"),
        map("value_counts", 109, 119, "long"),
        map("null_value_counts", 110, 121, "long"),
        map("nan_value_counts", 137, 138, "long"),
        map("lower_bounds", 125, 126, "bytes"),
        map("upper_bounds", 128, 129, "bytes"),
        nullable("key_metadata", 131, r#""bytes""#),
        list("split_offsets", 132, 133, "long"),
        list("equality_ids", 135, 136, "int"),
        nullable("sort_order_id", 140, r#""int""#),
    ];
    let data_file = format!(r#"{{"type":"record","name":"r2","fields":[{}]}}"#, data_file.join(","));

    let entry = [
        r#"{"name":"status","type":"int","field-id":0}"#.to_owned(),
        nullable("snapshot_id", 1, r#""long""#),
        nullable("sequence_number", 3, r#""long""#),
        nullable("file_sequence_number", 4, r#""long""#),
        format!(r#"{{"name":"data_file","type":{data_file},"field-id":2}}"#),
    ];
    let schema = format!(r#"{{"type":"record","name":"manifest_entry","fields":[{}]}}"#, entry.join(","));
    schema.split_whitespace().collect()
}
