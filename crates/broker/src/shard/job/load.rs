//! Reads for a coordinator that is loading its log.

use std::sync::Arc;

use ottla_storage::io::{DiskFile, StorageError};
use ottla_storage::log::ColdRead;

/// A read for a coordinator that is being loaded.
#[derive(Debug)]
pub enum LoadRead {
    /// Of what leads to the records.
    Index(ColdRead),
    /// Of the records.
    Records {
        /// The segment's file.
        file: Arc<dyn DiskFile>,
        /// Where they begin, in bytes.
        position: u64,
        /// Their size in bytes.
        size: u32,
    },
}

impl LoadRead {
    /// Reads: the records, or `None` if they must be looked for again. Waits for the disk.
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
