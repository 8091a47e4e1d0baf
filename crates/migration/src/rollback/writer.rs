//! The writes of a rollback to ZooKeeper, each on the condition that no other node has written since the
//! read.

use std::time::{Duration, Instant};

use zookeeper_client::{Error, MultiWriteError};

use crate::claim::{CLAIM_PATH, Claim, ClaimState};
use crate::ensemble::{Ensemble, EnsembleError};
use crate::export::Operation;
use crate::tree::Tree;

/// Time without a write after which another node's run counts as interrupted.
const STALL_TIMEOUT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// A write that must be decided again from a new tree.
#[derive(Debug, thiserror::Error)]
#[error("ZooKeeper keeps changing, or keeps losing the connection: run the command again")]
pub(super) struct Conflict;

/// The right to write, for as long as the claim has the version that was read.
pub(super) struct Writer<'a> {
    ensemble: &'a Ensemble,
    claim_version: Option<i32>,
}

impl<'a> Writer<'a> {
    /// Reads a tree that no other rollback has changed during the read.
    pub(super) async fn read(ensemble: &'a Ensemble) -> Result<(Tree, Self), EnsembleError> {
        loop {
            let claim_version = claim_version(ensemble).await?;
            let tree = ensemble.read_tree().await?;
            if claim_version == self::claim_version(ensemble).await? {
                return Ok((tree, Self { ensemble, claim_version }));
            }
        }
    }

    /// Returns `true` as soon as another node writes, or `false` after [`STALL_TIMEOUT`].
    pub(super) async fn wait_for_change(&self) -> Result<bool, EnsembleError> {
        let started = Instant::now();
        while claim_version(self.ensemble).await? == self.claim_version {
            if started.elapsed() > STALL_TIMEOUT {
                return Ok(false);
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Ok(true)
    }

    /// Applies `operations` atomically, and marks the claim as rolling back.
    ///
    /// Errors: [`Conflict`], or ZooKeeper rejects an operation.
    pub(super) async fn commit(&mut self, claim: &Claim, operations: &[Operation]) -> anyhow::Result<()> {
        if operations.is_empty() {
            return Ok(());
        }

        // The first operation rewrites the claim at the version that was read, so that the multi fails if
        // another node has written since.
        let client = self.ensemble.client().await?;
        let mut multi = client.new_multi_writer();
        let claim = Claim { state: ClaimState::RollingBack, ..claim.clone() };
        multi
            .add_set_data(CLAIM_PATH, &claim.encode(), self.claim_version)
            .map_err(EnsembleError::at(CLAIM_PATH))?;
        for operation in operations {
            let added = match operation {
                Operation::Create(path, data) => {
                    multi.add_create(path, data, &self.ensemble.create_options(path))
                }
                Operation::Set(path, data) => multi.add_set_data(path, data, None),
                Operation::Delete(path) => multi.add_delete(path, None),
            };
            added.map_err(EnsembleError::at(operation.path()))?;
        }

        // After a lost connection, the multi may or may not have been applied. The next read shows which.
        let error = match multi.commit().await {
            Ok(_) => {
                self.claim_version = self.claim_version.map(|version| version.wrapping_add(1));
                return Ok(());
            }
            Err(MultiWriteError::OperationFailed { index: 0, source: Error::BadVersion | Error::NoNode }) => {
                return Err(Conflict.into());
            }
            Err(MultiWriteError::OperationFailed { index, source }) => {
                let operation = index.checked_sub(1).and_then(|index| operations.get(index));
                EnsembleError::at(operation.map_or(CLAIM_PATH, Operation::path))(source)
            }
            Err(MultiWriteError::RequestFailed { source }) => EnsembleError::at(CLAIM_PATH)(source),
        };
        Err(if error.is_connection_loss() { Conflict.into() } else { error.into() })
    }
}

async fn claim_version(ensemble: &Ensemble) -> Result<Option<i32>, EnsembleError> {
    Ok(ensemble.read_subtrees(&[CLAIM_PATH]).await?.get(CLAIM_PATH).map(|znode| znode.version))
}
