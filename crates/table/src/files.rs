//! The data files of one commit: those that are open, and those that were written to the warehouse.
//!
//! ```text
//! row ── shred ──► buffers of leaves ── flush ──► row groups ── close ──► bytes ── upload ──► warehouse
//! ```
//! All but the last step are in memory, so that a store that fails loses nothing.

mod layout;
mod parquet_file;
mod shred;
pub(crate) mod statistics;

use std::collections::{BTreeMap, VecDeque};
use std::rc::Rc;

use anyhow::Context;
use bytes::Bytes;
use jiff::SignedDuration;
use jiff::civil::Date;

pub(crate) use self::layout::Layout;
use self::parquet_file::ParquetFile;
pub(crate) use self::shred::Binding;
use self::statistics::ColumnStatistics;
use crate::host::Host;

/// Maximum number of days that have an open file.
const OPEN_DAY_COUNT_MAX: usize = 32;
/// Minimum number of rows of a file that is closed to make room for another day.
const EVICTED_ROW_COUNT_MIN: u64 = 10_000;
/// Maximum size in bytes of the rows that are not encoded yet, and so of a row group.
const BUFFERED_SIZE_MAX: usize = 64 << 20;
/// Maximum size in bytes of the open files, and so of one file.
const ENCODED_SIZE_MAX: usize = 128 << 20;

/// The partition of a data file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Partition {
    /// The days since 1970 of all its rows, or `None` if they have no timestamp.
    Day(Option<i32>),
    /// The rows are of any days. The file belongs to a partition spec without fields.
    Mixed,
}

/// A complete data file.
#[derive(Clone, Debug)]
pub(crate) struct DataFile {
    pub key: String,
    pub partition: Partition,
    pub row_count: u64,
    /// Size in bytes.
    pub size: u64,
    /// The position of each row group.
    pub split_offsets: Vec<i64>,
    pub columns: Vec<ColumnStatistics>,
}

/// The data files of one commit.
pub(crate) struct DataFiles {
    /// The key of the table's directory.
    table_key: String,
    layout: Rc<Layout>,
    open: BTreeMap<Partition, OpenFile>,
    /// The sum of [`ParquetFile::buffered_size`] over `open`.
    buffered_size: usize,
    /// Number of rows that were appended.
    row_count: u64,
    /// The closed files that are not in the warehouse yet.
    unwritten: VecDeque<(DataFile, Bytes)>,
    written: Vec<DataFile>,
}

struct OpenFile {
    file: ParquetFile,
    /// The value of [`DataFiles::row_count`] at the file's last row.
    last_row: u64,
}

impl DataFiles {
    pub fn new(table_key: String, layout: Layout) -> Self {
        Self {
            table_key,
            layout: Rc::new(layout),
            open: BTreeMap::new(),
            buffered_size: 0,
            row_count: 0,
            unwritten: VecDeque::new(),
            written: Vec::new(),
        }
    }

    pub const fn row_count(&self) -> u64 {
        self.row_count
    }

    /// Returns the files that are in the warehouse.
    pub fn written(&self) -> &[DataFile] {
        &self.written
    }

    pub fn has_unwritten(&self) -> bool {
        !self.unwritten.is_empty()
    }

    /// Gives later rows other columns. A file has one schema, so the open ones are closed.
    pub fn set_layout(&mut self, layout: Layout, host: &dyn Host) -> anyhow::Result<()> {
        self.close_all(host)?;
        self.layout = Rc::new(layout);
        Ok(())
    }

    /// Adds a row that [`Binding::check`] has accepted. The open files then use about half of `memory` bytes
    /// at most.
    ///
    /// Errors: Parquet's library has failed. All files are then unusable.
    pub fn append(
        &mut self,
        wanted: Partition,
        binding: &Binding,
        row: &[u8],
        memory: usize,
        host: &dyn Host,
    ) -> anyhow::Result<()> {
        let partition = self.open_file(wanted, host)?;
        let open = self.open.get_mut(&partition).expect("the file was opened");
        self.buffered_size += open.file.append(binding, row)?;
        self.row_count += 1;
        open.last_row = self.row_count;

        // A buffer that grows has up to twice the capacity that it uses.
        if self.buffered_size > BUFFERED_SIZE_MAX.min(memory / 16) {
            self.flush_largest()?;
            self.close_largest_beyond(ENCODED_SIZE_MAX.min(memory / 4), host)?;
        }
        Ok(())
    }

    /// Closes all open files. Errors: as for [`Self::append`].
    pub fn close_all(&mut self, host: &dyn Host) -> anyhow::Result<()> {
        while let Some(&partition) = self.open.keys().next() {
            self.close(partition, host)?;
        }
        assert_eq!(self.buffered_size, 0);
        Ok(())
    }

    /// Writes the closed files to the warehouse. Errors: the store has failed, and the call can be repeated.
    pub async fn upload(&mut self, host: &dyn Host) -> anyhow::Result<()> {
        while let Some((file, bytes)) = self.unwritten.front() {
            host.put(&file.key, bytes.clone()).await.context("cannot write a data file")?;
            self.written.extend(self.unwritten.pop_front().map(|(file, _)| file));
        }
        Ok(())
    }

    /// Returns the partition of an open file that can have a row of the partition `wanted`.
    ///
    /// A producer chooses the timestamps. If each new day closed a file, a topic with the records of many
    /// years in random order would get a file for each record.
    fn open_file(&mut self, wanted: Partition, host: &dyn Host) -> anyhow::Result<Partition> {
        if self.open.contains_key(&wanted) {
            return Ok(wanted);
        }

        let days = self.open.iter().filter(|(partition, _)| **partition != Partition::Mixed);
        let mut partition = wanted;
        if days.clone().count() >= OPEN_DAY_COUNT_MAX {
            let large = days.filter(|(_, open)| open.file.row_count() >= EVICTED_ROW_COUNT_MIN);
            match large.min_by_key(|(_, open)| open.last_row) {
                Some((&least_recent, _)) => self.close(least_recent, host)?,
                None => partition = Partition::Mixed,
            }
        }

        if !self.open.contains_key(&partition) {
            let file = ParquetFile::new(Rc::clone(&self.layout))?;
            self.open.insert(partition, OpenFile { file, last_row: self.row_count });
        }
        Ok(partition)
    }

    fn flush_largest(&mut self) -> anyhow::Result<()> {
        let largest = self.open.values_mut().max_by_key(|open| open.file.buffered_size());
        let file = &mut largest.expect("a file has the buffered rows").file;

        self.buffered_size -= file.buffered_size();
        file.flush()
    }

    fn close_largest_beyond(&mut self, size_max: usize, host: &dyn Host) -> anyhow::Result<()> {
        while self.open.values().map(|open| open.file.encoded_size()).sum::<usize>() > size_max {
            let largest = self.open.iter().max_by_key(|(_, open)| open.file.encoded_size());
            self.close(*largest.expect("the sum is positive").0, host)?;
        }
        Ok(())
    }

    fn close(&mut self, partition: Partition, host: &dyn Host) -> anyhow::Result<()> {
        let OpenFile { file, .. } = self.open.remove(&partition).expect("the file is open");
        self.buffered_size -= file.buffered_size();

        let key =
            format!("{}/data/{}/{:032x}.parquet", self.table_key, directory_name(partition), host.random());
        self.unwritten.push_back(file.close(key, partition)?);
        Ok(())
    }
}

/// Returns a name for people. Engines take the partition from the manifest.
fn directory_name(partition: Partition) -> String {
    let Partition::Day(Some(day)) = partition else { return "other".to_owned() };
    let date = Date::constant(1970, 1, 1).saturating_add(SignedDuration::from_hours(24 * i64::from(day)));
    date.to_string()
}
