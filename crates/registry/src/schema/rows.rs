//! Payloads as the typed rows of a table (docs/guide/tables.md#columns).
//!
//! Each format turns a schema into a [`Conversion`]: a type, and a plan that writes a payload as a value of
//! that type. Both come from one walk over the schema, so they cannot disagree.

use std::ops::Range;

use ottla_table::row::{COLUMN_COUNT_MAX, Field, NESTING_MAX, Primitive, RowWriter, Type};

use super::{Fault, PAYLOAD_SIZE_MAX};

/// The microseconds since 1970 of the years 1 to 9999. One time outside them fails whole queries in
/// ClickHouse.
const TIME_RANGE: Range<i128> = -62_135_596_800_000_000..253_402_300_800_000_000;

/// The converter of the payloads of one schema, or for Protobuf of one message.
pub(super) trait Conversion {
    /// Returns the type of a payload.
    fn value_type(&self) -> &Type;

    /// Adds a payload to `row`, as one value. Errors: it does not fit the schema, or exceeds a limit.
    fn write(&self, payload: &[u8], row: &mut RowWriter) -> Result<(), Fault>;
}

/// Returns the fields of the rows of a conversion.
pub(super) fn fields(conversion: &dyn Conversion) -> Vec<Field> {
    match conversion.value_type() {
        Type::Struct(fields) => fields.clone(),
        other => vec![Field::new("value", other.clone())],
    }
}

/// Returns the byte `variant`, followed by the row of a payload. Errors: those of [`Conversion::write`].
pub(super) fn convert(conversion: &dyn Conversion, variant: u8, payload: &[u8]) -> Result<Vec<u8>, Fault> {
    let mut row = RowWriter::new(Vec::with_capacity(2 * payload.len().min(PAYLOAD_SIZE_MAX) + 64));
    conversion.write(payload, &mut row)?;
    let mut bytes = row.into_bytes();

    // The result has the variant in its first byte, and then the fields. A struct starts with a byte of its
    // own, which the variant replaces; if the struct is null, so is each field. Any other value is the only
    // field.
    match conversion.value_type() {
        Type::Struct(fields) if bytes == RowWriter::NULL => {
            bytes.extend(RowWriter::NULL.repeat(fields.len()))
        }
        Type::Struct(_) => {}
        _ => bytes.insert(0, 0),
    }
    bytes[0] = variant;
    Ok(bytes)
}

/// Errors: the row is already too large. A small payload can have a large row: one byte of an Avro enum
/// stands for a long symbol, and may be repeated many times.
pub(super) fn check_size(row: &RowWriter) -> Result<(), Fault> {
    if row.size() > PAYLOAD_SIZE_MAX {
        return Err(Fault::limit(format!("as a row it has more than {PAYLOAD_SIZE_MAX} bytes")));
    }
    Ok(())
}

/// The state of a walk over a schema. `Id` identifies a type that can contain itself.
pub(super) struct Walk<Id> {
    /// The structs, lists and maps around the current type, each with its id if it has one.
    path: Vec<Option<Id>>,
    leaf_count: usize,
}

impl<Id: PartialEq> Walk<Id> {
    /// Returns the plan and the type that `build` gives for the root of a schema.
    pub fn root<Plan>(
        build: impl Fn(&mut Self) -> Result<(Plan, Type), Fault>,
    ) -> Result<(Plan, Type), Fault> {
        let built = build(&mut Self { path: Vec::new(), leaf_count: 0 })?;
        if matches!(built.1, Type::Struct(_)) {
            return Ok(built);
        }

        // Any other type is a field of the row, and so is nested one level deeper.
        build(&mut Self { path: vec![None], leaf_count: 0 })
    }

    /// Counts a primitive column. Errors: there are too many. A named type can be used so often that a small
    /// schema has millions.
    pub fn leaf(&mut self, primitive: Primitive) -> Result<Type, Fault> {
        self.leaf_count += 1;
        if self.leaf_count > COLUMN_COUNT_MAX {
            return Err(Fault::limit(format!("the schema has more than {COLUMN_COUNT_MAX} columns")));
        }
        Ok(Type::Primitive(primitive))
    }

    /// Calls `build` for the parts of a struct, a list or a map. Returns `None` instead if the type is nested
    /// too deeply or contains itself, and so must become JSON text.
    pub fn within<T>(
        &mut self,
        id: Option<Id>,
        build: impl FnOnce(&mut Self) -> Result<T, Fault>,
    ) -> Result<Option<T>, Fault> {
        if self.path.len() >= NESTING_MAX || (id.is_some() && self.path.contains(&id)) {
            return Ok(None);
        }

        self.path.push(id);
        let built = build(self)?;
        self.path.pop();
        Ok(Some(built))
    }
}

/// Returns the microseconds of a time in nanoseconds, rounded down. Errors: it is outside [`TIME_RANGE`].
pub(super) fn microseconds(nanoseconds: i128) -> Result<i64, Fault> {
    let microseconds = nanoseconds.div_euclid(1_000);
    if !TIME_RANGE.contains(&microseconds) {
        return Err(Fault::new("the time is outside the years 1 to 9999"));
    }
    Ok(microseconds as i64)
}
