//! One Parquet file that is being written in memory.

use std::rc::Rc;
use std::sync::Arc;

use bytes::{Buf, Bytes};
use parquet::column::writer::{ColumnWriter, ColumnWriterImpl, get_column_writer};
use parquet::data_type::{ByteArray, DataType};
use parquet::file::statistics::Statistics;
use parquet::file::writer::{SerializedFileWriter, SerializedPageWriter, TrackedWrite};

use super::layout::{Layout, Leaf};
use super::shred::{Binding, LeafBuffer};
use super::statistics::BOUND_SIZE_MAX;
use super::{DataFile, Partition, statistics};

/// Number of cells after which a call to the library ends at the next row. It bounds the converted values.
const CALL_CELL_COUNT: usize = 8_192;
/// Estimated bytes of the metadata that the library keeps for each leaf of each row group.
const CHUNK_METADATA_SIZE: usize = 1 << 10;

pub(super) struct ParquetFile {
    layout: Rc<Layout>,
    writer: SerializedFileWriter<Vec<u8>>,
    /// The rows of the next row group, with one buffer for each leaf of `layout`.
    buffers: Vec<LeafBuffer>,
    buffered_size: usize,
    row_count: u64,
}

impl ParquetFile {
    pub fn new(layout: Rc<Layout>) -> anyhow::Result<Self> {
        let schema = Arc::clone(&layout.parquet_schema);
        let writer = SerializedFileWriter::new(Vec::new(), schema, Arc::clone(&layout.properties))?;

        let buffers = vec![LeafBuffer::default(); layout.leaves.len()];
        Ok(Self { layout, writer, buffers, buffered_size: 0, row_count: 0 })
    }

    pub const fn row_count(&self) -> u64 {
        self.row_count
    }

    /// Returns the bytes of the rows that are in no row group yet.
    pub const fn buffered_size(&self) -> usize {
        self.buffered_size
    }

    /// Returns the bytes of the row groups and their metadata.
    pub fn encoded_size(&self) -> usize {
        let chunk_count = self.writer.flushed_row_groups().len() * self.layout.leaves.len();
        self.writer.bytes_written() + chunk_count * CHUNK_METADATA_SIZE
    }

    /// Adds a row, and returns the increase of [`Self::buffered_size`].
    pub fn append(&mut self, binding: &Binding, row: &[u8]) -> anyhow::Result<usize> {
        let size = binding.shred(row, &mut self.buffers)?;
        self.buffered_size += size;
        self.row_count += 1;
        Ok(size)
    }

    /// Encodes the buffered rows as a row group, and frees their buffers.
    pub fn flush(&mut self) -> anyhow::Result<()> {
        if self.buffered_size == 0 {
            return Ok(());
        }

        let columns = self.writer.schema_descr().columns().to_vec();
        let mut row_group = self.writer.next_row_group()?;
        for ((leaf, buffer), column) in self.layout.leaves.iter().zip(&mut self.buffers).zip(columns) {
            let mut chunk = TrackedWrite::new(Vec::new());
            let pages = Box::new(SerializedPageWriter::new(&mut chunk));
            let mut writer = get_column_writer(column, Arc::clone(&self.layout.properties), pages);
            write_leaf(&mut writer, *leaf, std::mem::take(buffer))?;

            // The library cannot shorten a maximum that starts with bytes of 0xFF. It would keep the whole
            // value in memory and in the footer, for each row group.
            let mut closed = writer.close()?;
            let maximum = closed.metadata.statistics().and_then(Statistics::max_bytes_opt);
            if maximum.is_some_and(|maximum| maximum.len() > BOUND_SIZE_MAX) {
                closed.metadata = closed.metadata.into_builder().clear_statistics().build()?;
            }
            row_group.append_column(&Bytes::from(chunk.into_inner()?), closed)?;
        }
        row_group.close()?;

        self.buffered_size = 0;
        Ok(())
    }

    /// Returns the complete file, which will be stored under `key`.
    pub fn close(mut self, key: String, partition: Partition) -> anyhow::Result<(DataFile, Bytes)> {
        self.flush()?;

        let row_groups = self.writer.flushed_row_groups();
        let columns = statistics::of_file(&self.layout.leaves, row_groups);
        let split_offsets =
            row_groups.iter().map(|group| group.column(0).byte_range().0.cast_signed()).collect();

        let bytes = Bytes::from(self.writer.into_inner()?);
        let size = bytes.len() as u64;
        Ok((DataFile { key, partition, row_count: self.row_count, size, split_offsets, columns }, bytes))
    }
}

fn write_leaf(column: &mut ColumnWriter<'_>, leaf: Leaf, buffer: LeafBuffer) -> anyhow::Result<()> {
    match column {
        ColumnWriter::BoolColumnWriter(writer) => {
            write_cells(writer, leaf, buffer, |values| values.get_u8() != 0)
        }
        ColumnWriter::Int32ColumnWriter(writer) => write_cells(writer, leaf, buffer, Bytes::get_i32_le),
        ColumnWriter::Int64ColumnWriter(writer) => write_cells(writer, leaf, buffer, Bytes::get_i64_le),
        ColumnWriter::FloatColumnWriter(writer) => write_cells(writer, leaf, buffer, Bytes::get_f32_le),
        ColumnWriter::DoubleColumnWriter(writer) => write_cells(writer, leaf, buffer, Bytes::get_f64_le),
        ColumnWriter::ByteArrayColumnWriter(writer) => write_cells(writer, leaf, buffer, |values| {
            let size = values.get_u32_le() as usize;
            ByteArray::from(values.split_to(size))
        }),
        ColumnWriter::FixedLenByteArrayColumnWriter(writer) => {
            let size = writer.get_descriptor().type_length() as usize;
            write_cells(writer, leaf, buffer, |values| ByteArray::from(values.split_to(size)).into())
        }
        ColumnWriter::Int96ColumnWriter(_) => unreachable!("no layout has this type"),
    }
}

/// Passes a buffer to the library. `take` removes the first value from the buffer's values.
fn write_cells<T: DataType>(
    writer: &mut ColumnWriterImpl<'_, T>,
    leaf: Leaf,
    LeafBuffer { definitions, repetitions, values }: LeafBuffer,
    take: impl Fn(&mut Bytes) -> T::T,
) -> anyhow::Result<()> {
    let mut values = Bytes::from(values);
    let mut converted = Vec::new();

    let mut start = 0;
    while start < definitions.len() {
        // The library needs whole rows.
        let mut end = definitions.len().min(start + CALL_CELL_COUNT);
        while repetitions.get(end).is_some_and(|level| *level > 0) {
            end += 1;
        }

        let value_count =
            definitions[start..end].iter().filter(|level| **level == leaf.definition_max).count();
        converted.clear();
        converted.extend((0..value_count).map(|_| take(&mut values)));

        let repetitions = leaf.is_repeated.then(|| &repetitions[start..end]);
        writer.write_batch(&converted, Some(&definitions[start..end]), repetitions)?;
        start = end;
    }

    debug_assert!(values.is_empty(), "each value has a cell");
    Ok(())
}
