//! The conversion of records to the rows of a table (docs/guide/tables.md#columns).
//!
//! Each row starts with the *envelope*, the fields that every record has. The fields of its decoded value
//! follow. Both get their columns by the same rules.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use anyhow::Context;
use ottla_metadata::config::tables::TableMode;
use ottla_protocol::time::Timestamp;
use serde::de::IgnoredAny;

use crate::chunk::{Chunk, Record};
use crate::columns::evolution::{Evolution, ORIGINS_PROPERTY, Origins, TooWide};
use crate::files::{Binding, DataFiles, Layout, Partition};
use crate::host::{Decoded, Host, RowType};
use crate::metadata::{METADATA_SIZE_MAX, Metadata, NewTable, PartitionSpec};
use crate::row::{Field, Primitive, RowWriter, Type};

/// The last millisecond of the year 9999. Many engines fail on a later time.
const TIMESTAMP_MAX: i64 = 253_402_300_799_999;
const MILLISECONDS_PER_DAY: i64 = 86_400_000;
/// The index of `kafka_timestamp` in the envelope.
const TIMESTAMP_INDEX: usize = 2;
/// Maximum number of bindings that are kept.
const BINDING_COUNT_MAX: usize = 256;
/// Maximum capacity in bytes that the buffer of a row keeps.
const ROW_CAPACITY_MAX: usize = 1 << 20;

fn envelope() -> Vec<Field> {
    vec![
        Field::new("kafka_partition", Primitive::Int),
        Field::new("kafka_offset", Primitive::Long),
        Field::new("kafka_timestamp", Primitive::TimestampTz),
        Field::new("kafka_key", Primitive::Binary),
        Field::new("kafka_value", Primitive::Binary),
        Field::new("kafka_headers", headers_type(Primitive::Binary)),
        Field::new("kafka_schema_id", Primitive::String),
        Field::new("kafka_error", Primitive::String),
    ]
}

/// The fields that follow the envelope in the mode `json`.
fn text_fields() -> Vec<Field> {
    vec![
        Field::new("key", Primitive::String),
        Field::new("value", Primitive::String),
        Field::new("headers", headers_type(Primitive::String)),
    ]
}

fn headers_type(value: Primitive) -> Type {
    Type::List(Box::new(Type::Struct(vec![Field::new("key", Primitive::String), Field::new("value", value)])))
}

/// Returns the columns and the partitioning of a new table.
pub(crate) fn new_table(mode: TableMode, properties: BTreeMap<String, String>) -> NewTable {
    let shape = if mode == TableMode::Json { Shape::Text } else { Shape::Bytes };
    let mut evolution = Evolution::default();
    evolution.assign(&shape.fields()).expect("the envelope is within the limits");

    let Evolution { schema, last_column_id, .. } = evolution;
    let spec = PartitionSpec::by_day(schema.columns[TIMESTAMP_INDEX].id);
    NewTable { schema, last_column_id, spec, properties }
}

/// The fields of a row.
#[derive(Clone, Copy)]
enum Shape<'a> {
    /// Only the envelope.
    Bytes,
    /// The envelope and [`text_fields`].
    Text,
    /// The envelope and the fields of a schema.
    Decoded(&'a RowType),
}

/// The identity of a [`Shape`].
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum ShapeId {
    Bytes,
    Text,
    Decoded(u64),
}

impl Shape<'_> {
    const fn id(self) -> ShapeId {
        match self {
            Self::Bytes => ShapeId::Bytes,
            Self::Text => ShapeId::Text,
            Self::Decoded(row_type) => ShapeId::Decoded(row_type.number),
        }
    }

    fn fields(self) -> Vec<Field> {
        let mut fields = envelope();
        match self {
            Self::Bytes => {}
            Self::Text => fields.extend(text_fields()),
            Self::Decoded(row_type) => fields.extend_from_slice(&row_type.fields),
        }
        fields
    }
}

/// A record that is to become a row.
#[derive(Clone, Copy)]
pub(crate) struct Input<'a> {
    pub chunk: &'a Chunk,
    pub partition: usize,
    pub record: &'a Record,
    /// The result of the decoder, if the table's mode is `schema` and the record has a value.
    pub decoded: Option<&'a Decoded>,
}

/// The rows of one commit, and the columns that they need.
pub(crate) struct Rows {
    pub evolution: Evolution,
    pub files: DataFiles,
    /// The table's spec for the day of `kafka_timestamp`. Another engine may have removed it.
    pub day_spec: Option<PartitionSpec>,
    pub error_row_count: u64,
    /// The id that the schema gets if it changes.
    next_schema_id: i32,
    /// The bindings for the current schema.
    bindings: BTreeMap<ShapeId, Result<Rc<Binding>, TooWide>>,
    /// The buffer of one row.
    row: Vec<u8>,
}

impl Rows {
    /// Errors: no row can be written to the table.
    pub fn new(metadata: &Metadata, table_key: &str) -> anyhow::Result<Self> {
        let origins =
            metadata.properties.get(ORIGINS_PROPERTY).map(|text| serde_json::from_str::<Origins>(text));
        let origins =
            origins.transpose().with_context(|| format!("the table's {ORIGINS_PROPERTY} is malformed"))?;
        let mut evolution = Evolution {
            schema: metadata.schema()?,
            origins: origins.unwrap_or_default(),
            last_column_id: metadata.last_column_id,
            change_count: 0,
            is_frozen: false,
        };

        // The envelope gets its columns first, so that there is always room for a record's bytes.
        let assignments =
            evolution.assign(&envelope()).context("the table has no room for a record's bytes")?;
        let timestamp_id = evolution.schema.columns[assignments[TIMESTAMP_INDEX].index].id;
        let day_spec = metadata.partition_specs.iter().find(|spec| spec.is_by_day(timestamp_id)).cloned();

        // The metadata keeps every version of the schema. Beyond its limit, no row could be committed.
        evolution.is_frozen = metadata.schemas_size() > METADATA_SIZE_MAX / 4;

        let next_schema_id = metadata.next_schema_id();
        if evolution.change_count > 0 {
            evolution.schema.id = next_schema_id;
        }
        let files = DataFiles::new(table_key.to_owned(), Layout::new(&evolution.schema)?);

        let bindings = BTreeMap::new();
        Ok(Self { evolution, files, day_spec, error_row_count: 0, next_schema_id, bindings, row: Vec::new() })
    }

    /// Adds the columns for all `decoded` values. Each change closes the open files, so that is cheaper
    /// before the first of their rows than between them.
    ///
    /// Errors: Parquet's library has failed. All files are then unusable.
    pub fn add_columns(&mut self, decoded: &[Decoded], host: &dyn Host) -> anyhow::Result<()> {
        let mut seen = BTreeSet::new();
        let mut shapes = Vec::new();
        for value in decoded {
            if let Decoded::Row(row_type, _) = value
                && seen.insert(row_type.number)
            {
                shapes.push(Shape::Decoded(row_type));
            }
        }
        if shapes.iter().all(|shape| self.bindings.contains_key(&shape.id())) {
            return Ok(());
        }

        // A row's columns must not depend on the later records that happen to be read with it. If they would,
        // each row adds its own columns.
        if !self.evolution.keeps_assignments(shapes.iter().map(|shape| shape.fields())) {
            return Ok(());
        }

        for shape in shapes {
            let _binding = self.binding(shape, host)?;
        }
        Ok(())
    }

    /// Adds the row of a record, and returns its `kafka_error`. `memory` is the table's budget in bytes.
    ///
    /// Errors: as for [`Self::add_columns`].
    pub fn append(
        &mut self,
        input: Input<'_>,
        mode: TableMode,
        memory: usize,
        host: &dyn Host,
    ) -> anyhow::Result<Option<String>> {
        let (shape, mut error) = self.interpret(input, mode);
        self.evolution.origins.has_schemas |= matches!(shape, Shape::Decoded(_));

        let binding = match self.encode(input, shape, error.as_deref(), host)? {
            Ok(binding) => binding,
            Err(reason) => {
                let encoded = self.encode(input, Shape::Bytes, Some(error.insert(reason)), host)?;
                encoded.map_err(anyhow::Error::msg).context("cannot keep the bytes of a record")?
            }
        };

        let day = valid_timestamp(input.record.timestamp).map(|time| (time / MILLISECONDS_PER_DAY) as i32);
        let partition = if self.day_spec.is_some() { Partition::Day(day) } else { Partition::Mixed };
        self.files.append(partition, &binding, &self.row, memory, host)?;

        self.row.clear();
        self.row.shrink_to(ROW_CAPACITY_MAX);
        self.error_row_count += u64::from(error.is_some());
        Ok(error)
    }

    /// Returns the fields that a record has, and the reason why its value is not among them.
    fn interpret<'a>(&self, input: Input<'a>, mode: TableMode) -> (Shape<'a>, Option<String>) {
        let Input { chunk, record, decoded, .. } = input;
        if record.error.is_some() {
            return (Shape::Bytes, record.error.clone());
        }
        if mode == TableMode::Json {
            return (
                Shape::Text,
                chunk.nullable_bytes(record.value.as_ref()).and_then(|value| check_json(value).err()),
            );
        }

        match decoded {
            Some(Decoded::Row(row_type, _)) => (Shape::Decoded(row_type), None),
            Some(Decoded::Failed(reason)) => (Shape::Bytes, Some(reason.clone())),
            Some(Decoded::NoSchema(reason)) if self.evolution.origins.has_schemas => {
                (Shape::Bytes, Some(reason.clone()))
            }
            Some(Decoded::NoSchema(_)) | None => (Shape::Bytes, None),
        }
    }

    /// Puts a row into `self.row`, and returns its binding. The inner error is the reason why it does not
    /// fit.
    fn encode(
        &mut self,
        input: Input<'_>,
        shape: Shape<'_>,
        error: Option<&str>,
        host: &dyn Host,
    ) -> anyhow::Result<Result<Rc<Binding>, String>> {
        let binding = match self.binding(shape, host)? {
            Ok(binding) => binding,
            Err(too_wide) => return Ok(Err(too_wide.to_string())),
        };

        self.row.clear();
        self.row = write_row(std::mem::take(&mut self.row), input, shape, error);
        Ok(binding.check(&self.row).map(|()| binding).map_err(|reason| reason.to_string()))
    }

    fn binding(&mut self, shape: Shape<'_>, host: &dyn Host) -> anyhow::Result<Result<Rc<Binding>, TooWide>> {
        if let Some(known) = self.bindings.get(&shape.id()) {
            return Ok(known.clone());
        }

        let fields = shape.fields();
        let changes_before = self.evolution.change_count;
        let assignments = self.evolution.assign(&fields);

        // New columns move the leaves of the other bindings.
        if self.evolution.change_count > changes_before {
            self.evolution.schema.id = self.next_schema_id;
            self.files.set_layout(Layout::new(&self.evolution.schema)?, host)?;
            self.bindings.clear();
        }
        if self.bindings.len() >= BINDING_COUNT_MAX {
            self.bindings.clear();
        }

        let binding = assignments
            .map(|assignments| Rc::new(Binding::new(&self.evolution.schema, &fields, &assignments)));
        self.bindings.insert(shape.id(), binding.clone());
        Ok(binding)
    }
}

/// Returns the row of a record, in `buffer`. With an `error`, the value stays bytes.
fn write_row(buffer: Vec<u8>, input: Input<'_>, shape: Shape<'_>, error: Option<&str>) -> Vec<u8> {
    let Input { chunk, partition, record, decoded } = input;
    let key = chunk.nullable_bytes(record.key.as_ref());
    let value = chunk.nullable_bytes(record.value.as_ref());
    let headers = chunk.bytes(&record.headers);

    // Each part of the record is in one place: in the envelope as bytes, or after it.
    let is_text = matches!(shape, Shape::Text);
    let is_key_text = is_text && key.is_some_and(|key| str::from_utf8(key).is_ok());
    let is_value_bytes = matches!(shape, Shape::Bytes) || error.is_some();
    let has_text_headers = is_text && record.has_text_headers;

    let mut row = RowWriter::new(buffer);
    row.fixed((partition as i32).to_le_bytes());
    row.fixed(record.offset.0.to_le_bytes());
    match valid_timestamp(record.timestamp) {
        Some(milliseconds) => row.fixed((milliseconds * 1_000).to_le_bytes()),
        None => row.null(),
    }
    row.nullable_bytes(if is_key_text { None } else { key });
    row.nullable_bytes(if is_value_bytes { value } else { None });
    row.encoded(if has_text_headers { RowWriter::NULL } else { headers });
    row.nullable_bytes(if let Shape::Decoded(row_type) = shape {
        Some(row_type.schema_id.as_bytes())
    } else {
        None
    });
    row.nullable_bytes(error.map(str::as_bytes));

    match (shape, decoded) {
        (Shape::Text, _) => {
            row.nullable_bytes(if is_key_text { key } else { None });
            row.nullable_bytes(if is_value_bytes { None } else { value });
            row.encoded(if has_text_headers { headers } else { RowWriter::NULL });
        }
        (Shape::Decoded(_), Some(Decoded::Row(_, fields))) => row.encoded(fields),
        _ => {}
    }
    row.into_bytes()
}

/// Returns the Unix time in milliseconds, unless the record has none, or no engine could read it.
fn valid_timestamp(timestamp: Timestamp) -> Option<i64> {
    (0..=TIMESTAMP_MAX).contains(&timestamp.0).then_some(timestamp.0)
}

/// Errors: the reason why `value` is not JSON. The check builds no tree, and does not recurse.
fn check_json(value: &[u8]) -> Result<(), String> {
    let text = str::from_utf8(value).map_err(|error| format!("it is not JSON: {error}"))?;
    serde_json::from_str::<IgnoredAny>(text).map(drop).map_err(|error| format!("it is not JSON: {error}"))
}
