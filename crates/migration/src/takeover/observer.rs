//! Repeated reads of the znodes by a waiting node. Kafka's metadata can have millions of znodes, so it is
//! read again only if it may have changed.

use super::decision::running_kafka;
use crate::claim::{CLAIM_PATH, ROOT_PATH};
use crate::ensemble::{Ensemble, EnsembleError};
use crate::import::{Import, LocalNode, import};
use crate::tree::Tree;
use crate::znodes::paths;

/// The subtrees that show which program runs the cluster.
const STATUS: [&str; 5] =
    [paths::BROKER_IDS, "/cluster", paths::CONTROLLER, paths::CONTROLLER_EPOCH, ROOT_PATH];

/// The latest view of the znodes.
pub struct Observer<'a> {
    node: LocalNode<'a>,
    status: Option<Tree>,
    tree: Tree,
    import: Import,
}

impl<'a> Observer<'a> {
    /// Creates an observer that has read nothing yet.
    #[must_use]
    pub fn new(node: LocalNode<'a>) -> Self {
        let tree = Tree::default();
        Self { node, status: None, import: import(&tree, node), tree }
    }

    /// Returns the current znodes and their import. While Kafka runs an unclaimed cluster, its metadata is
    /// left out. If there is a claim, the metadata was read after it, when Kafka was fenced.
    ///
    /// Errors: those of [`Ensemble::read_subtrees`].
    pub async fn read(&mut self, ensemble: &Ensemble) -> Result<(&Tree, &Import), EnsembleError> {
        let mut status = ensemble.read_subtrees(&STATUS).await?;
        if self.status.as_ref() == Some(&status) {
            return Ok((&self.tree, &self.import));
        }

        // A read is not atomic, and could show the fence of a simultaneous claim without the claim. So it is
        // repeated until two reads agree.
        loop {
            let again = ensemble.read_subtrees(&STATUS).await?;
            if again == status {
                break;
            }
            status = again;
        }

        // Kafka's metadata is not needed while Kafka runs. Once it is fenced, one read for each claim
        // suffices.
        let claimed_at = |tree: &Tree| tree.get(CLAIM_PATH).map(|znode| znode.created_zxid);
        let is_fenced = claimed_at(&status).is_some();
        if !is_fenced && running_kafka(&status).is_some() {
            self.tree = Tree::default();
        } else if !is_fenced || claimed_at(&self.tree) != claimed_at(&status) {
            self.tree = ensemble.read_tree().await?;
            self.import = import(&self.tree, self.node);
        }

        // The status in the tree is replaced by the consistent one from above.
        let is_below = |path: &str, root: &str| {
            path.strip_prefix(root).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
        };
        self.tree.znodes.retain(|path, _| !STATUS.iter().any(|root| is_below(path, root)));
        self.tree.znodes.extend(status.znodes.clone());
        self.status = Some(status);
        Ok((&self.tree, &self.import))
    }
}
