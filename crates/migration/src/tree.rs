//! A copy of Kafka's znodes in memory, on which the import and the export decide without I/O.

use std::collections::BTreeMap;

/// One znode.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Znode {
    /// The content. It is empty if ZooKeeper has null.
    pub data: Vec<u8>,
    /// Number of changes of the content.
    pub version: i32,
    /// Id of the ZooKeeper transaction that created the znode.
    pub created_zxid: i64,
    /// `true` if the znode is deleted when its creator's session ends.
    pub is_ephemeral: bool,
}

/// Znodes by their absolute path below the chroot, such as `/brokers/topics/orders`. Every parent of a znode
/// is in the tree too, except for `/`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Tree {
    /// The znodes by path. The order puts each znode before its descendants.
    pub znodes: BTreeMap<String, Znode>,
}

impl Tree {
    /// Returns the znode at `path`.
    #[must_use]
    pub fn get(&self, path: &str) -> Option<&Znode> {
        self.znodes.get(path)
    }

    /// Returns the direct children of `path`, each with its name, sorted by name.
    pub fn children<'a>(&'a self, path: &str) -> impl Iterator<Item = (&'a str, &'a Znode)> + use<'a> {
        let prefix = format!("{path}/");
        let below = self.znodes.range(prefix.clone()..);
        let below = below.map_while(move |(path, znode)| Some((path.strip_prefix(&prefix)?, znode)));
        below.filter(|(name, _)| !name.contains('/'))
    }
}
