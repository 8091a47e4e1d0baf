//! The changes of znodes that commit a step, as data, and their execution as one transaction.

use zookeeper_client::{Client, Error, MultiWriteError};

use crate::ensemble::{Ensemble, EnsembleError};
use crate::tree::Tree;

/// One operation of a ZooKeeper transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Write {
    /// Creates the persistent znode at this path with this content. The znode must not exist.
    Create(String, Vec<u8>),
    /// Replaces the content of the znode at this path, which must have this version.
    Set(String, Vec<u8>, i32),
    /// Requires that the znode at this path has this version.
    Check(String, i32),
}

impl Write {
    /// Returns the write that gives a znode this content, unless it has changed since `tree` was read.
    pub(super) fn put(tree: &Tree, path: &str, data: Vec<u8>) -> Self {
        match tree.get(path) {
            Some(znode) => Self::Set(path.to_owned(), data, znode.version),
            None => Self::Create(path.to_owned(), data),
        }
    }

    fn path(&self) -> &str {
        match self {
            Self::Create(path, _) | Self::Set(path, ..) | Self::Check(path, _) => path,
        }
    }
}

/// Applies all of `writes` or none. Returns `false` if a condition has failed: either another node was
/// faster, or the response to an earlier attempt was lost. The next read shows which.
///
/// Errors: an ACL denies a write, or the ensemble stays unreachable.
pub async fn commit(ensemble: &Ensemble, writes: &[Write]) -> Result<bool, EnsembleError> {
    let attempt = |client: Client| async move {
        let mut multi = client.new_multi_writer();
        for write in writes {
            let added = match write {
                Write::Create(path, data) => multi.add_create(path, data, &ensemble.create_options(path)),
                Write::Set(path, data, version) => multi.add_set_data(path, data, Some(*version)),
                Write::Check(path, version) => multi.add_check_version(path, *version),
            };
            added.map_err(EnsembleError::at(write.path()))?;
        }

        match multi.commit().await {
            Ok(_) => Ok(true),
            Err(MultiWriteError::OperationFailed {
                source: Error::NodeExists | Error::BadVersion | Error::NoNode,
                ..
            }) => Ok(false),
            Err(MultiWriteError::OperationFailed { index, source }) => {
                Err(EnsembleError::at(writes.get(index).map_or("/", Write::path))(source))
            }
            Err(MultiWriteError::RequestFailed { source }) => Err(EnsembleError::at("/")(source)),
        }
    };
    ensemble.retry(attempt).await
}
