//! The limit on the size of the cluster metadata (docs/decisions/0032).
//!
//! Every node holds all metadata in memory, and several copies of it while it writes or loads a snapshot.
//! Without a limit, clients could create more than a node can load.

use ottla_metadata::image::MetadataImage;
use ottla_metadata::record::MetadataRecord;
use ottla_metadata::snapshot;

use crate::budget::ProcessMemory;

/// Tracks the encoded size of the metadata against a sixteenth of the node's memory.
#[derive(Debug)]
pub(in crate::node) struct MetadataSizeLimit {
    bytes_max: u64,
    /// The size at the last measurement plus all bytes committed since, so an upper bound.
    bytes_estimate: u64,
    is_exact: bool,
}

impl MetadataSizeLimit {
    pub(in crate::node) fn new(memory: ProcessMemory) -> Self {
        Self { bytes_max: memory.0 as u64 / 16, bytes_estimate: u64::MAX, is_exact: false }
    }

    /// Accounts for committed records of `bytes` bytes.
    pub(in crate::node) fn add_committed(&mut self, bytes: u64) {
        self.bytes_estimate = self.bytes_estimate.saturating_add(bytes);
        self.is_exact &= bytes == 0;
    }

    /// Returns `false` if `records` add to the metadata and `image` is at the limit. Deletions are always
    /// allowed.
    pub(in crate::node) fn allows(&mut self, records: &[MetadataRecord], image: &MetadataImage) -> bool {
        if self.bytes_estimate < self.bytes_max || !records.iter().any(|record| is_addition(record, image)) {
            return true;
        }
        if !self.is_exact {
            self.bytes_estimate = snapshot::encoded_size(&snapshot::snapshot_records(image));
            self.is_exact = true;
            if self.bytes_estimate >= self.bytes_max {
                tracing::error!(
                    bytes = self.bytes_estimate,
                    limit = self.bytes_max,
                    "metadata is too large for this node's memory: additions are rejected; delete topics, \
                     configs or ACLs, or give the controllers more memory"
                );
            }
        }
        self.bytes_estimate < self.bytes_max
    }
}

fn is_addition(record: &MetadataRecord, image: &MetadataImage) -> bool {
    match record {
        MetadataRecord::Config(config) => config.value.is_some(),
        MetadataRecord::ClientQuota(quota) => !quota.remove,
        MetadataRecord::DelegationToken(token) => {
            !image.delegation_tokens.by_id.contains_key(&*token.token_id)
        }
        MetadataRecord::Topic(_)
        | MetadataRecord::Partition(_)
        | MetadataRecord::AccessControlEntry(_)
        | MetadataRecord::UserScramCredential(_) => true,
        _ => false,
    }
}
