//! Reads of a log into memory, for a coordinator that is loading and for dead letters.

use std::path::Path;
use std::sync::Arc;

use ottla_storage::io::{DiskFile, StorageError};
use ottla_storage::log::ColdRead;

/// A read of a log into memory.
#[derive(Debug)]
pub enum LoadRead {
    /// A read of the index that locates the records.
    Index(ColdRead),
    /// A read of the records.
    Records {
        /// The segment's file.
        file: Arc<dyn DiskFile>,
        /// Position of the records in the file, in bytes.
        position: u64,
        /// Their size in bytes.
        size: u32,
    },
}

impl LoadRead {
    /// Returns the file that is read.
    pub fn path(&self) -> &Path {
        match self {
            Self::Index(cold) => cold.path(),
            Self::Records { file, .. } => file.path(),
        }
    }

    /// Returns the records, or `None` if only the index was read and the lookup must be repeated. Blocks on
    /// disk I/O.
    pub fn run(self) -> Result<Option<Vec<u8>>, StorageError> {
        match self {
            Self::Index(cold) => cold.run().map(|()| None),
            Self::Records { file, position, size } => {
                let mut bytes = vec![0; size as usize];
                ottla_storage::io::read_exact_at(&*file, &mut bytes, position)?;
                Ok(Some(bytes))
            }
        }
    }
}
