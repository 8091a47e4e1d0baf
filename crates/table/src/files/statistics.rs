//! The statistics of a data file's columns, with which engines skip files.
//!
//! A wrong bound hides rows from queries, so a bound is omitted unless every row group has one.
//! Source: Iceberg's table specification, "Manifests" and appendix D.

use std::cmp::Ordering;

use parquet::file::metadata::{ColumnChunkMetaData, RowGroupMetaData};
use parquet::file::statistics::Statistics;

use super::layout::Leaf;
use crate::row::Primitive;

/// Maximum size in bytes of a bound. Parquet's library shortens those of strings to it.
pub(super) const BOUND_SIZE_MAX: usize = 32;
/// Maximum number of columns with statistics. It is Iceberg's default too.
const COLUMN_COUNT_MAX: usize = 100;

/// The statistics of a primitive column that is in no list or map.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ColumnStatistics {
    pub id: i32,
    /// Compressed size in bytes.
    pub size: i64,
    pub null_count: Option<i64>,
    /// `None` unless the column has floating-point numbers.
    pub nan_count: Option<i64>,
    /// A value that is at most the least one, apart from NaN, in Iceberg's binary form.
    pub lower_bound: Option<Vec<u8>>,
    /// A value that is at least the greatest one.
    pub upper_bound: Option<Vec<u8>>,
}

pub(super) fn of_file(leaves: &[Leaf], row_groups: &[RowGroupMetaData]) -> Vec<ColumnStatistics> {
    let plain = leaves.iter().enumerate().filter(|(_, leaf)| !leaf.is_repeated).take(COLUMN_COUNT_MAX);
    let of_leaf = |(index, leaf): (usize, &Leaf)| {
        let chunks: Vec<_> = row_groups.iter().map(|group| group.column(index)).collect();
        of_column(*leaf, &chunks)
    };
    plain.map(of_leaf).collect()
}

fn of_column(leaf: Leaf, chunks: &[&ColumnChunkMetaData]) -> ColumnStatistics {
    let null_count_of =
        |chunk: &ColumnChunkMetaData| Some(chunk.statistics()?.null_count_opt()?.cast_signed());
    let with_values = || chunks.iter().filter(|chunk| null_count_of(chunk) != Some(chunk.num_values()));

    let mut nan_count = None;
    if matches!(leaf.primitive, Primitive::Float | Primitive::Double) {
        nan_count = with_values().map(|chunk| Some(chunk.statistics()?.nan_count_opt()?.cast_signed())).sum();
    }

    let bounds = |select: fn(&Statistics) -> Option<&[u8]>| {
        let bounds = with_values().map(|chunk| Bound::parse(chunk.statistics()?, select, leaf.primitive));
        bounds.collect::<Option<Vec<_>>>().unwrap_or_default()
    };
    let lower_bound = bounds(Statistics::min_bytes_opt).into_iter().min_by(Bound::compare);
    let upper_bound = bounds(Statistics::max_bytes_opt).into_iter().max_by(Bound::compare);

    // Some engines take one bound for the promise of the other.
    let both = lower_bound.zip(upper_bound);
    ColumnStatistics {
        id: leaf.id,
        size: chunks.iter().map(|chunk| chunk.compressed_size()).sum(),
        null_count: chunks.iter().map(|chunk| null_count_of(chunk)).sum(),
        nan_count,
        lower_bound: both.as_ref().map(|(lower, _)| lower.to_bytes(leaf.primitive)),
        upper_bound: both.as_ref().map(|(_, upper)| upper.to_bytes(leaf.primitive)),
    }
}

/// A bound of one row group. Those of a column have the same variant.
enum Bound {
    Integer(i128),
    Float(f64),
    /// A boolean, a string or a binary, whose bytes have the order of its values.
    Bytes(Vec<u8>),
}

impl Bound {
    /// Returns `None` if the bound is missing, is NaN, or could not be shortened.
    fn parse(
        statistics: &Statistics,
        select: fn(&Statistics) -> Option<&[u8]>,
        primitive: Primitive,
    ) -> Option<Self> {
        let bytes = select(statistics)?;
        let float = |number: f64| (!number.is_nan()).then_some(Self::Float(number));

        match (statistics, primitive) {
            (Statistics::Int32(_), _) => {
                Some(Self::Integer(i32::from_ne_bytes(bytes.try_into().ok()?).into()))
            }
            (Statistics::Int64(_), _) => {
                Some(Self::Integer(i64::from_ne_bytes(bytes.try_into().ok()?).into()))
            }
            (Statistics::Float(_), _) => float(f32::from_ne_bytes(bytes.try_into().ok()?).into()),
            (Statistics::Double(_), _) => float(f64::from_ne_bytes(bytes.try_into().ok()?)),
            (_, Primitive::Decimal { .. }) => {
                let sign = if bytes.first()?.cast_signed() < 0 { -1 } else { 0 };
                Some(Self::Integer(bytes.iter().fold(sign, |number, byte| number << 8 | i128::from(*byte))))
            }
            _ => (bytes.len() <= BOUND_SIZE_MAX).then(|| Self::Bytes(bytes.to_vec())),
        }
    }

    /// The order has -0.0 before 0.0, as in Iceberg.
    fn compare(&self, other: &Self) -> Ordering {
        match (self, other) {
            (Self::Integer(own), Self::Integer(other)) => own.cmp(other),
            (Self::Float(own), Self::Float(other)) => own.total_cmp(other),
            (Self::Bytes(own), Self::Bytes(other)) => own.cmp(other),
            _ => unreachable!("the bounds are of one column"),
        }
    }

    fn to_bytes(&self, primitive: Primitive) -> Vec<u8> {
        match (self, primitive) {
            // A decimal is big-endian, in the fewest bytes that keep its sign.
            (Self::Integer(number), Primitive::Decimal { .. }) => {
                let sign_bit_count = number.leading_zeros().max(number.leading_ones());
                number.to_be_bytes()[(sign_bit_count as usize - 1) / 8..].to_vec()
            }
            (Self::Integer(number), Primitive::Int | Primitive::Date) => {
                (*number as i32).to_le_bytes().to_vec()
            }
            (Self::Integer(number), _) => (*number as i64).to_le_bytes().to_vec(),
            (Self::Float(number), Primitive::Float) => (*number as f32).to_le_bytes().to_vec(),
            (Self::Float(number), _) => number.to_le_bytes().to_vec(),
            (Self::Bytes(bytes), _) => bytes.clone(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn decimal_bound_has_the_fewest_bytes_that_keep_its_sign() {
        let bytes = |number| Bound::Integer(number).to_bytes(Primitive::Decimal { precision: 38, scale: 0 });

        assert_eq!([0, 127, -1, -128].map(bytes), [[0], [0x7f], [0xff], [0x80]]);
        assert_eq!([128, -129].map(bytes), [[0, 0x80], [0xff, 0x7f]]);
    }
}
