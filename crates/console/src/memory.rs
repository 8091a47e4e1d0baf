//! The console's memory for decompressed records, which all pages and users share.

use std::sync::LazyLock;

use ottla_protocol::budget::Budget;
use ottla_protocol::record::reader::RecordReader;

/// The limit in bytes. A scan can decompress its largest batch while two others read theirs.
const MEMORY_MAX: usize = 176 << 20;

static BUDGET: LazyLock<Budget> = LazyLock::new(Budget::default);

/// Returns a reader of batches of up to `size_max` decompressed bytes.
pub(crate) fn record_reader(size_max: usize) -> RecordReader {
    RecordReader::new(BUDGET.clone(), MEMORY_MAX, size_max)
}
