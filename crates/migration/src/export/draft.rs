//! A tree that is being changed in memory.

use std::fmt;

use ottla_config::problem::Problem;

use crate::tree::{Tree, Znode};
use crate::znodes::{self, Content};

/// Maximum size of a znode's content in bytes. It leaves room for a request's other fields below the default
/// of ZooKeeper's `jute.maxbuffer`.
const ZNODE_SIZE_MAX: usize = 1_040_000;

/// The intended state of the znodes, and the problems that were found on the way to it.
#[derive(Clone)]
pub struct Draft {
    /// The znodes. Changing a content does not change the version.
    pub tree: Tree,
    /// The blockers and the warnings, in the order in which they were found.
    pub problems: Vec<Problem>,
}

impl Draft {
    /// Starts from `tree`.
    #[must_use]
    pub fn new(tree: Tree) -> Self {
        Self { tree, problems: Vec::new() }
    }

    /// Decodes a znode. Returns `None` if it is absent, empty or undecodable, so that it is overwritten.
    #[must_use]
    pub fn read<T: Content>(&self, path: &str) -> Option<T> {
        znodes::read(&self.tree, path).ok().flatten()
    }

    /// Sets the content of a znode, unless it has the same meaning already.
    pub fn put<T: Content + PartialEq>(&mut self, path: &str, content: &T) {
        if self.read(path).as_ref() == Some(content) {
            return;
        }

        let data = content.encode();
        if data.len() > ZNODE_SIZE_MAX {
            let reason =
                format!("{} bytes are too many for a znode: start Ottla, and delete some", data.len());
            self.block(path, reason);
        }
        self.znode(path).data = data;
    }

    /// Returns a znode, after creating it and its parents if they are missing.
    pub fn znode(&mut self, path: &str) -> &mut Znode {
        for (end, _) in path.rmatch_indices('/').filter(|(end, _)| *end > 0) {
            if self.tree.get(&path[..end]).is_some() {
                break;
            }
            self.tree.znodes.insert(path[..end].to_owned(), Znode::default());
        }
        self.tree.znodes.entry(path.to_owned()).or_default()
    }

    /// Removes a znode with its descendants.
    pub fn remove(&mut self, path: &str) {
        for descendant in self.descendants(path) {
            self.tree.znodes.remove(&descendant);
        }
        self.tree.znodes.remove(path);
    }

    /// Returns the names of the children of `path`.
    #[must_use]
    pub fn names(&self, path: &str) -> Vec<String> {
        self.tree.children(path).map(|(name, _)| name.to_owned()).collect()
    }

    /// Returns the paths below `path`, each before its descendants.
    #[must_use]
    pub fn descendants(&self, path: &str) -> Vec<String> {
        let prefix = format!("{path}/");
        let below = self.tree.znodes.range(prefix.clone()..).map(|(path, _)| path);
        below.take_while(|path| path.starts_with(&prefix)).cloned().collect()
    }

    /// Adds a problem that prevents the rollback.
    pub fn block(&mut self, subject: impl fmt::Display, reason: impl Into<String>) {
        self.problems.push(Problem::blocker(subject, reason));
    }

    /// Adds a problem that does not prevent the rollback.
    pub fn warn(&mut self, subject: impl fmt::Display, reason: impl Into<String>) {
        self.problems.push(Problem::warning(subject, reason));
    }
}

/// Returns `true` if ZooKeeper accepts `name` as the name of one znode. Java checks UTF-16 code units, so it
/// rejects all characters outside the basic plane. Source: ZooKeeper `PathUtils.validatePath`.
pub(super) fn is_znode_name(name: &str) -> bool {
    let is_illegal =
        |c: char| c == '/' || c.is_control() || matches!(c, '\u{e000}'..='\u{f8ff}' | '\u{fff0}'..);
    !["", ".", ".."].contains(&name) && !name.contains(is_illegal)
}
