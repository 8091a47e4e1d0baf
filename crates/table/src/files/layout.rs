//! The Parquet schema of a table's columns. Source: Iceberg's table specification, appendix A.

use std::sync::Arc;

use parquet::basic::{Compression, LogicalType, Repetition, TimeUnit, Type as PhysicalType, ZstdLevel};
use parquet::errors::Result;
use parquet::file::properties::{EnabledStatistics, WriterProperties};
use parquet::schema::types::{SchemaDescriptor, Type};

use super::statistics::BOUND_SIZE_MAX;
use crate::columns::{Column, ColumnType, Schema};
use crate::row::Primitive;

/// The columns whose values rarely repeat, so that a dictionary would only cost time.
const DISTINCT_COLUMNS: [&str; 2] = ["kafka_offset", "kafka_value"];

/// The structure of the data files for one schema.
pub(crate) struct Layout {
    pub(super) parquet_schema: Arc<Type>,
    pub(super) properties: Arc<WriterProperties>,
    /// The primitive columns, in the order of the file.
    pub(super) leaves: Vec<Leaf>,
}

/// A primitive column.
#[derive(Clone, Copy)]
pub(super) struct Leaf {
    pub id: i32,
    pub primitive: Primitive,
    /// The definition level of a value that is not null.
    pub definition_max: i16,
    /// `true` if it is within a list or a map.
    pub is_repeated: bool,
}

impl Layout {
    /// Errors: Parquet's library rejects the schema.
    pub fn new(schema: &Schema) -> anyhow::Result<Self> {
        let mut primitives = Vec::new();
        let fields = fields_of(&schema.columns, &mut primitives)?;
        let parquet_schema = Arc::new(Type::group_type_builder("table").with_fields(fields).build()?);

        let descriptor = SchemaDescriptor::new(Arc::clone(&parquet_schema));
        let leaves = descriptor.columns().iter().zip(primitives).map(|(column, primitive)| Leaf {
            id: column.self_type().get_basic_info().id(),
            primitive,
            definition_max: column.max_def_level(),
            is_repeated: column.max_rep_level() > 0,
        });

        let mut properties = WriterProperties::builder()
            .set_compression(Compression::ZSTD(ZstdLevel::default()))
            .set_statistics_enabled(EnabledStatistics::Chunk)
            .set_statistics_truncate_length(Some(BOUND_SIZE_MAX));
        for name in DISTINCT_COLUMNS {
            properties = properties.set_column_dictionary_enabled(name.into(), false);
        }

        Ok(Self { leaves: leaves.collect(), parquet_schema, properties: Arc::new(properties.build()) })
    }
}

/// Returns the number of bytes in which Parquet stores a decimal: 4 and 8 are its integers.
pub(super) fn decimal_size(precision: u8) -> usize {
    match precision {
        ..=9 => 4,
        10..=18 => 8,
        _ => {
            let largest = 10_u128.pow(precision.into()) - 1;
            let bit_count = u128::BITS - largest.leading_zeros() + 1;
            bit_count.div_ceil(8) as usize
        }
    }
}

fn fields_of(columns: &[Column], primitives: &mut Vec<Primitive>) -> Result<Vec<Arc<Type>>> {
    let written = columns.iter().filter(|column| !column.is_foreign());
    written.map(|column| field_of(column, Repetition::OPTIONAL, primitives)).collect()
}

/// Returns the field for `column`, and adds the types of its leaves to `primitives`.
fn field_of(column: &Column, repetition: Repetition, primitives: &mut Vec<Primitive>) -> Result<Arc<Type>> {
    let repeated = |name, fields| {
        let group = Type::group_type_builder(name).with_repetition(Repetition::REPEATED).with_fields(fields);
        group.build().map(|group| vec![Arc::new(group)])
    };

    let group = Type::group_type_builder(&column.name).with_repetition(repetition).with_id(Some(column.id));
    let group = match &column.column_type {
        ColumnType::Primitive(primitive) => {
            primitives.push(*primitive);
            return primitive_field(column, *primitive, repetition).map(Arc::new);
        }
        ColumnType::Struct(columns) => group.with_fields(fields_of(columns, primitives)?),
        ColumnType::List(element) => {
            let element = field_of(element, Repetition::OPTIONAL, primitives)?;
            group.with_logical_type(Some(LogicalType::List)).with_fields(repeated("list", vec![element])?)
        }
        ColumnType::Map(key, value) => {
            let key = field_of(key, Repetition::REQUIRED, primitives)?;
            let value = field_of(value, Repetition::OPTIONAL, primitives)?;
            group
                .with_logical_type(Some(LogicalType::Map))
                .with_fields(repeated("key_value", vec![key, value])?)
        }
        ColumnType::Foreign(_) => unreachable!("only a struct has foreign columns, and omits them"),
    };
    group.build().map(Arc::new)
}

fn primitive_field(column: &Column, primitive: Primitive, repetition: Repetition) -> Result<Type> {
    let field = |physical_type, logical_type| {
        let builder = Type::primitive_type_builder(&column.name, physical_type);
        builder.with_logical_type(logical_type).with_repetition(repetition).with_id(Some(column.id))
    };

    let builder = match primitive {
        Primitive::Boolean => field(PhysicalType::BOOLEAN, None),
        Primitive::Int => field(PhysicalType::INT32, None),
        Primitive::Long => field(PhysicalType::INT64, None),
        Primitive::Float => field(PhysicalType::FLOAT, None),
        Primitive::Double => field(PhysicalType::DOUBLE, None),
        Primitive::Date => field(PhysicalType::INT32, Some(LogicalType::Date)),
        Primitive::Timestamp => {
            field(PhysicalType::INT64, Some(LogicalType::timestamp(false, TimeUnit::MICROS)))
        }
        Primitive::TimestampTz => {
            field(PhysicalType::INT64, Some(LogicalType::timestamp(true, TimeUnit::MICROS)))
        }
        Primitive::String => field(PhysicalType::BYTE_ARRAY, Some(LogicalType::String)),
        Primitive::Binary => field(PhysicalType::BYTE_ARRAY, None),
        Primitive::Decimal { precision, scale } => {
            let logical_type = Some(LogicalType::decimal(scale.into(), precision.into()));
            let builder = match decimal_size(precision) {
                4 => field(PhysicalType::INT32, logical_type),
                8 => field(PhysicalType::INT64, logical_type),
                size => field(PhysicalType::FIXED_LEN_BYTE_ARRAY, logical_type).with_length(size as i32),
            };
            builder.with_precision(precision.into()).with_scale(scale.into())
        }
    };
    builder.build()
}
