//! The import: a pure function from Kafka's znodes to the first records of the metadata log.
//!
//! Every node runs it on the same tree and computes the same topic ids. A tree that cannot be served as it is
//! yields blockers, never a panic. Source: KIP-866; Kafka `ZkMigrationClient`.

mod acls;
mod broker_configs;
mod cluster;
mod old_configs;
mod summary;
#[cfg(test)]
mod tests;
pub(crate) mod topic_configs;
mod topics;
mod users;
mod verify;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

pub use broker_configs::{is_imported_broker_config, is_listener_config};
pub(crate) use old_configs::is_old_format;
pub use old_configs::remove_derived_configs;
use ottla_config::problem::Problem;
use ottla_metadata::bootstrap::BootstrapMetadata;
use ottla_metadata::config::StaticConfig;
use ottla_metadata::image::{ConfigResource, MetadataImage};
use ottla_metadata::record::MetadataRecord;
use ottla_protocol::messages::config_record::ConfigRecord;
use ottla_protocol::types::{BrokerId, TopicId, Uuid};
use sha2::{Digest, Sha256};
pub use summary::{BrokerSummary, Summary};
pub use topics::derived_topic_id;

use crate::passwords::PasswordEncoder;
use crate::tree::Tree;
use crate::znodes::{self, Content};

/// Maximum size of a string in a metadata record. The encoder truncates a longer one.
const STRING_SIZE_MAX: usize = 32_767;
/// Subject of the blocker for records that do not replay. The image is then empty.
pub(crate) const REPLAY_SUBJECT: &str = "metadata";

/// The broker on whose behalf the import runs.
#[derive(Clone, Copy)]
pub struct LocalNode<'a> {
    /// The broker id, or `None` if it is unknown. Then the configs of every broker are treated as another's.
    pub id: Option<BrokerId>,
    /// The broker's static configuration, translated to KRaft's keys.
    pub config: &'a StaticConfig,
    /// The broker's password encoder.
    pub encoder: &'a PasswordEncoder,
}

/// The result of [`import`]. If [`Self::has_blockers`] is `true`, it is incomplete, and only fit for a
/// report. `Debug` omits the parts that contain passwords.
#[derive(Clone, PartialEq)]
pub struct Import {
    /// The cluster id. It is empty if ZooKeeper has none, which is a blocker.
    pub cluster_id: String,
    /// The records. No partition has a leader, and every directory is `MIGRATING`.
    pub bootstrap: BootstrapMetadata,
    /// The image of the records.
    pub image: MetadataImage,
    /// The topics by name, including those whose deletion is pending: that depends on the importing node's
    /// `delete.topic.enable`.
    pub topics: BTreeMap<String, ImportedTopic>,
    /// The decrypted passwords among the local node's dynamic configs, by key.
    pub own_passwords: BTreeMap<String, String>,
    /// The keys of other brokers' passwords that the local secret does not decrypt. The records lack them.
    pub undecrypted_passwords: BTreeMap<BrokerId, Vec<String>>,
    /// The other brokers that have passwords, if the local node has no secret at all.
    pub brokers_needing_secret: BTreeSet<BrokerId>,
    /// The counts of the imported objects.
    pub summary: Summary,
    /// The blockers, followed by the warnings.
    pub problems: Vec<Problem>,
}

/// The id and the assignment of a topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ImportedTopic {
    /// The id in ZooKeeper, or else the [`derived_topic_id`].
    pub id: TopicId,
    /// `true` if ZooKeeper has the id.
    pub is_id_stored: bool,
    /// The replicas by partition index.
    pub replicas: Vec<Vec<BrokerId>>,
    /// `true` if the records omit the topic, because its deletion is pending.
    pub is_deleted: bool,
}

impl Import {
    /// Returns `true` if the takeover must be refused.
    #[must_use]
    pub fn has_blockers(&self) -> bool {
        self.problems.iter().any(Problem::is_blocker)
    }
}

impl fmt::Debug for Import {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut fields = f.debug_struct("Import");
        fields.field("cluster_id", &self.cluster_id).field("summary", &self.summary);
        fields.field("problems", &self.problems).finish_non_exhaustive()
    }
}

/// Converts a tree to metadata records, and verifies that they replay. O(znodes × log znodes).
///
/// `/brokers/ids` and `/controller` are not examined, so the tree may be that of a running cluster.
#[must_use]
pub fn import(tree: &Tree, node: LocalNode<'_>) -> Import {
    let result = Import {
        cluster_id: String::new(),
        bootstrap: BootstrapMetadata { records: Vec::new() },
        image: MetadataImage::default(),
        topics: BTreeMap::new(),
        own_passwords: BTreeMap::new(),
        undecrypted_passwords: BTreeMap::new(),
        brokers_needing_secret: BTreeSet::new(),
        summary: Summary::default(),
        problems: Vec::new(),
    };
    let mut importer = Importer { tree, node, result };

    importer.import_cluster();
    importer.import_broker_configs();
    importer.import_topics();
    importer.import_topic_configs();
    importer.import_quotas_and_credentials();
    importer.import_tokens();
    importer.import_acls();

    // The replay builds the image, which the last check needs.
    importer.verify();
    importer.check_unclean_elections();

    let mut result = importer.result;
    result.summary = Summary::of(&result);
    result.problems.sort();
    result
}

/// An import in progress.
struct Importer<'a> {
    tree: &'a Tree,
    node: LocalNode<'a>,
    result: Import,
}

impl Importer<'_> {
    /// Decodes a znode. Returns `None` if it is absent, empty or, with a blocker, undecodable.
    fn read<T: Content>(&mut self, path: &str) -> Option<T> {
        znodes::read(self.tree, path).unwrap_or_else(|problem| {
            self.result.problems.push(problem);
            None
        })
    }

    fn push(&mut self, record: impl Into<MetadataRecord>) {
        self.result.bootstrap.records.push(record.into());
    }

    /// Adds the record for one config of the znode at `path`.
    fn push_config(&mut self, path: &str, resource: &ConfigResource, name: String, value: String) {
        if name.len().max(value.len()) > STRING_SIZE_MAX {
            let name: String = name.chars().take(100).collect();
            return self.block(path, format!("{name} exceeds {STRING_SIZE_MAX} bytes: shorten or delete it"));
        }

        let resource_type = resource.kind.id();
        let resource_name = resource.name.to_string();
        self.push(ConfigRecord { resource_type, resource_name, name, value: Some(value) });
    }

    fn block(&mut self, subject: impl fmt::Display, reason: impl Into<String>) {
        self.result.problems.push(Problem::blocker(subject, reason));
    }

    fn warn(&mut self, subject: impl fmt::Display, reason: impl Into<String>) {
        self.result.problems.push(Problem::warning(subject, reason));
    }
}

/// Returns an id that depends only on `parts`, and looks like one that Kafka generates.
fn hashed_id(parts: &[&[u8]]) -> Uuid {
    let mut hasher = Sha256::new();
    for part in parts {
        hasher.update((part.len() as u64).to_be_bytes());
        hasher.update(part);
    }

    // Kafka's generator rejects some ids. For those, the input is extended and hashed again.
    loop {
        let digest = hasher.clone().finalize();
        let bits = u128::from_be_bytes(digest[..16].try_into().expect("SHA-256 has 32 bytes"));
        if let Some(id) = Uuid::from_random_bits(bits) {
            return id;
        }
        hasher.update([0]);
    }
}

/// Lists the first few of `names`, so that a problem of many topics stays one short line.
pub(crate) fn abbreviated(names: &[impl AsRef<str>]) -> String {
    const LISTED_MAX: usize = 5;
    let listed: Vec<&str> = names.iter().take(LISTED_MAX).map(AsRef::as_ref).collect();
    match names.len() - listed.len() {
        0 => listed.join(", "),
        more => format!("{} and {more} more", listed.join(", ")),
    }
}
