//! The division of a row into the values and levels of Parquet's columns.
//!
//! Each leaf gets at least one *cell* for each row. A cell's definition level counts the optional and
//! repeated fields on the leaf's path that are present. Its repetition level is 0 at the start of a row, and
//! otherwise the depth of the list or map of which the cell starts a further item.
//!
//! Source: Parquet's format, "Nested Encoding"; Melnik et al., "Dremel", section 4.

use std::ops::Range;

use super::layout::decimal_size;
use crate::columns::evolution::Assignment;
use crate::columns::{Column, ColumnType, Schema};
use crate::row::{Field, MalformedRow, Primitive, RowReader, Type};

/// Maximum number of cells of a row. One byte can be the null of a struct with a thousand leaves.
const CELL_COUNT_MAX: usize = 1_000_000;

/// The cells of one leaf that are not encoded yet.
#[derive(Clone, Default)]
pub(super) struct LeafBuffer {
    pub definitions: Vec<i16>,
    pub repetitions: Vec<i16>,
    /// The values that are not null, in the format of a row, without their first byte. A decimal has the size
    /// and the byte order in which Parquet stores it.
    pub values: Vec<u8>,
}

/// The reason why a row cannot be added.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum ShredError {
    #[error("its row would have more than {CELL_COUNT_MAX} values and nulls")]
    TooLarge,
    #[error(transparent)]
    Malformed(#[from] MalformedRow),
}

/// The leaves to which the values of one type of rows go. It is valid for one schema.
#[derive(Debug)]
pub(crate) struct Binding(Fields);

#[derive(Debug)]
struct Fields {
    /// One for each field of the row's type.
    present: Vec<Node>,
    /// The leaves of the struct's other columns.
    absent: Vec<usize>,
}

#[derive(Debug)]
struct Node {
    /// All leaves of the column.
    leaves: Range<usize>,
    kind: Kind,
}

#[derive(Debug)]
enum Kind {
    Primitive {
        field: Primitive,
        column: Primitive,
    },
    Struct(Fields),
    List(Box<Node>),
    /// The type of the key, which is the first leaf, and the value.
    Map(Primitive, Box<Node>),
}

/// The levels of the next cell, if the value at this place is null.
#[derive(Clone, Copy)]
struct Levels {
    definition: i16,
    repetition: i16,
    /// Number of lists and maps around the place.
    depth: i16,
}

impl Levels {
    const fn present(self) -> Self {
        Self { definition: self.definition + 1, ..self }
    }

    /// Returns the levels within the item with this index, of a list or a map that is present.
    const fn item(self, index: usize) -> Self {
        let depth = self.depth + 1;
        let repetition = if index == 0 { self.repetition } else { depth };
        Self { definition: self.definition + 1, repetition, depth }
    }
}

impl Binding {
    /// `assignments` must be those that the evolution of `schema` has returned for `fields`.
    pub fn new(schema: &Schema, fields: &[Field], assignments: &[Assignment]) -> Self {
        Self(bind_fields(&schema.columns, 0, fields, assignments))
    }

    /// Checks that a row can be added, so that no leaf ever has a part of one.
    pub fn check(&self, row: &[u8]) -> Result<(), ShredError> {
        let mut counter = CellCounter(0);
        self.visit(row, &mut counter)
    }

    /// Adds a row that [`Self::check`] has accepted, and returns the number of bytes that it takes.
    pub(super) fn shred(&self, row: &[u8], leaves: &mut [LeafBuffer]) -> Result<usize, ShredError> {
        let mut shredder = Shredder { leaves, size: 0 };
        self.visit(row, &mut shredder)?;
        Ok(shredder.size)
    }

    fn visit(&self, row: &[u8], cells: &mut impl Cells) -> Result<(), ShredError> {
        let mut reader = RowReader(row);
        visit_fields(&self.0, &mut reader, Levels { definition: 0, repetition: 0, depth: 0 }, cells)?;

        if reader.0.is_empty() { Ok(()) } else { Err(MalformedRow.into()) }
    }
}

fn bind_fields(
    columns: &[Column],
    first_leaf: usize,
    fields: &[Field],
    assignments: &[Assignment],
) -> Fields {
    let mut leaves = Vec::new();
    let mut next_leaf = first_leaf;
    for column in columns {
        let end = next_leaf + column.leaf_count();
        leaves.push(next_leaf..end);
        next_leaf = end;
    }

    // Each field takes the leaves of its column, and so leaves those of the absent columns.
    let mut present = Vec::new();
    for (field, Assignment { index, fields: inner }) in fields.iter().zip(assignments) {
        let own = std::mem::take(&mut leaves[*index]);
        present.push(bind(&columns[*index], own, &field.field_type, inner));
    }
    Fields { present, absent: leaves.into_iter().flatten().collect() }
}

fn bind(column: &Column, leaves: Range<usize>, field_type: &Type, assignments: &[Assignment]) -> Node {
    let kind = match (&column.column_type, field_type) {
        (ColumnType::Primitive(column), Type::Primitive(field)) => {
            Kind::Primitive { field: *field, column: *column }
        }
        (ColumnType::Struct(columns), Type::Struct(fields)) => {
            Kind::Struct(bind_fields(columns, leaves.start, fields, assignments))
        }
        (ColumnType::List(column), Type::List(element)) => {
            Kind::List(Box::new(bind(column, leaves.clone(), element, assignments)))
        }
        (ColumnType::Map(_, column), Type::Map(key, value)) => {
            Kind::Map(*key, Box::new(bind(column, leaves.start + 1..leaves.end, value, assignments)))
        }
        _ => unreachable!("the column was assigned to the field"),
    };
    Node { leaves, kind }
}

/// A receiver of the cells of a row.
trait Cells {
    fn null(&mut self, leaf: usize, levels: Levels) -> Result<(), ShredError>;

    /// `bytes` have the type `field`, and the leaf has the same or a wider type, `column`.
    fn value(
        &mut self,
        leaf: usize,
        levels: Levels,
        bytes: &[u8],
        field: Primitive,
        column: Primitive,
    ) -> Result<(), ShredError>;
}

fn visit_fields(
    fields: &Fields,
    row: &mut RowReader<'_>,
    levels: Levels,
    cells: &mut impl Cells,
) -> Result<(), ShredError> {
    for node in &fields.present {
        visit(node, row, levels, cells)?;
    }
    fields.absent.iter().try_for_each(|leaf| cells.null(*leaf, levels))
}

fn visit(
    node: &Node,
    row: &mut RowReader<'_>,
    levels: Levels,
    cells: &mut impl Cells,
) -> Result<(), ShredError> {
    if !row.is_present()? {
        return node.leaves.clone().try_for_each(|leaf| cells.null(leaf, levels));
    }

    let levels = levels.present();
    let (key, item) = match &node.kind {
        Kind::Primitive { field, column } => {
            return cells.value(node.leaves.start, levels, row.primitive(*field)?, *field, *column);
        }
        Kind::Struct(fields) => return visit_fields(fields, row, levels, cells),
        Kind::List(element) => (None, element),
        Kind::Map(key, value) => (Some(*key), value),
    };

    let count = row.count()?;
    if count == 0 {
        return node.leaves.clone().try_for_each(|leaf| cells.null(leaf, levels));
    }
    for index in 0..count {
        let levels = levels.item(index);

        // A key is required, so it adds no definition level.
        if let Some(key) = key {
            if !row.is_present()? {
                return Err(MalformedRow.into());
            }
            cells.value(node.leaves.start, levels, row.primitive(key)?, key, key)?;
        }
        visit(item, row, levels, cells)?;
    }
    Ok(())
}

struct CellCounter(usize);

impl Cells for CellCounter {
    fn null(&mut self, _: usize, _: Levels) -> Result<(), ShredError> {
        self.0 += 1;
        if self.0 > CELL_COUNT_MAX { Err(ShredError::TooLarge) } else { Ok(()) }
    }

    fn value(
        &mut self,
        leaf: usize,
        levels: Levels,
        _: &[u8],
        _: Primitive,
        _: Primitive,
    ) -> Result<(), ShredError> {
        self.null(leaf, levels)
    }
}

struct Shredder<'a> {
    leaves: &'a mut [LeafBuffer],
    /// Number of bytes that were added to them.
    size: usize,
}

impl Cells for Shredder<'_> {
    fn null(&mut self, leaf: usize, levels: Levels) -> Result<(), ShredError> {
        let buffer = &mut self.leaves[leaf];
        buffer.definitions.push(levels.definition);
        buffer.repetitions.push(levels.repetition);
        self.size += 2 * size_of::<i16>();
        Ok(())
    }

    fn value(
        &mut self,
        leaf: usize,
        levels: Levels,
        bytes: &[u8],
        field: Primitive,
        column: Primitive,
    ) -> Result<(), ShredError> {
        self.null(leaf, levels)?;

        let values = &mut self.leaves[leaf].values;
        let size_before = values.len();
        let mut reader = RowReader(bytes);
        match (field, column) {
            (Primitive::Int, Primitive::Long) => {
                values.extend(i64::from(i32::from_le_bytes(reader.fixed()?)).to_le_bytes());
            }
            (Primitive::Float, Primitive::Double) => {
                values.extend(f64::from(f32::from_le_bytes(reader.fixed()?)).to_le_bytes());
            }
            // The number is within its precision, so the bytes that are omitted only repeat its sign.
            (_, Primitive::Decimal { precision, .. }) => match decimal_size(precision) {
                size @ (4 | 8) => values.extend_from_slice(&bytes[..size]),
                size => values.extend(bytes[..size].iter().rev()),
            },
            (_, Primitive::String | Primitive::Binary) => {
                values.extend((bytes.len() as u32).to_le_bytes());
                values.extend_from_slice(bytes);
            }
            _ => values.extend_from_slice(bytes),
        }

        self.size += values.len() - size_before;
        Ok(())
    }
}
