//! The writes that turn one tree into another.

use std::fmt;

use crate::claim::ROOT_PATH;
use crate::tree::Tree;

/// Maximum size of a multi in bytes, unless it has only one operation. ZooKeeper's limit is 1 MB.
const BATCH_SIZE_MAX: usize = 512 << 10;
/// Upper bound on the bytes that an operation needs besides its path and content: the chroot, ACLs and
/// headers.
const OPERATION_OVERHEAD: usize = 512;

/// One write. `Debug` omits the content, which may be a secret.
#[derive(Clone, PartialEq, Eq)]
pub enum Operation {
    /// Creates a persistent znode with this path and content.
    Create(String, Vec<u8>),
    /// Replaces the content of a znode.
    Set(String, Vec<u8>),
    /// Deletes a znode without children.
    Delete(String),
}

impl Operation {
    /// Returns the path of the znode.
    #[must_use]
    pub fn path(&self) -> &str {
        match self {
            Self::Create(path, _) | Self::Set(path, _) | Self::Delete(path) => path,
        }
    }

    /// Returns `true` if the znode is one of Ottla's.
    #[must_use]
    pub fn is_internal(&self) -> bool {
        self.path().starts_with(ROOT_PATH)
    }

    fn size(&self) -> usize {
        let content_size = match self {
            Self::Create(_, data) | Self::Set(_, data) => data.len(),
            Self::Delete(_) => 0,
        };
        OPERATION_OVERHEAD + self.path().len() + content_size
    }
}

impl fmt::Debug for Operation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let verb = match self {
            Self::Create(..) => "create",
            Self::Set(..) => "set",
            Self::Delete(_) => "delete",
        };
        write!(f, "{verb} {}", self.path())
    }
}

/// Returns the operations that turn `before` into `after`. A znode whose version is higher in `after` is
/// written until it has that version.
///
/// Ottla's znodes are written first, because they record the ids of the topics that are then overwritten.
#[must_use]
pub fn operations(before: &Tree, after: &Tree) -> Vec<Operation> {
    // Each write raises a znode's version by 1, and a new znode has the version 0. The paths are sorted, so a
    // parent is created before its children.
    let mut operations = Vec::new();
    for (path, znode) in &after.znodes {
        let write_count = match before.get(path) {
            Some(old) => (znode.version - old.version).max((old.data != znode.data).into()),
            None => {
                operations.push(Operation::Create(path.clone(), znode.data.clone()));
                znode.version
            }
        };
        operations.extend((0..write_count).map(|_| Operation::Set(path.clone(), znode.data.clone())));
    }

    operations.sort_by_key(|operation| !operation.is_internal());

    // In reverse order, children are deleted before their parent.
    let deleted = before.znodes.keys().rev().filter(|path| after.get(path).is_none());
    operations.extend(deleted.cloned().map(Operation::Delete));
    operations
}

/// Splits operations into multis that ZooKeeper accepts.
pub fn batches(mut operations: &[Operation]) -> impl Iterator<Item = &[Operation]> {
    std::iter::from_fn(move || {
        let mut size = 0;
        let fits = |operation: &&Operation| {
            size += operation.size();
            size <= BATCH_SIZE_MAX
        };
        let count = operations.iter().take_while(fits).count();

        // An operation that exceeds the limit by itself gets its own multi.
        let (batch, rest) = operations.split_at_checked(count.max(1))?;
        operations = rest;
        Some(batch)
    })
}
