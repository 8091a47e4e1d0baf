//! The table of the operations that the audit log records.

/// Expands the rows to [`Action`] and its names.
macro_rules! actions {
    ($($(#[$doc:meta])* $variant:ident = $name:literal,)*) => {
        /// The operation of an [`Event`](super::Event). Each variant states its resource and the keys of its
        /// changes. A *partition key* is that of [`Change::of_partition`](super::Change::of_partition).
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum Action {
            $($(#[$doc])* $variant,)*
        }

        impl Action {
            /// Every action.
            pub const ALL: &[Self] = &[$(Self::$variant),*];

            /// Returns the stable name in the audit topic, such as `topic.alter`.
            #[must_use]
            pub const fn name(self) -> &'static str {
                match self {
                    $(Self::$variant => $name,)*
                }
            }
        }
    };
}

actions! {
    // Changes of the metadata.

    /// Creation of a topic. The keys are `partitions`, `replication.factor`, and those of its configs.
    TopicCreate = "topic.create",
    /// Deletion of a topic. The keys are those of [`Self::TopicCreate`], and `trash.expiration.ms` if the
    /// topic has gone to the trash.
    TopicDelete = "topic.delete",
    /// Restore of a topic from the trash. The keys are those of [`Self::TopicDelete`].
    TopicRestore = "topic.restore",
    /// Removal of a topic from the trash, which makes its deletion final. The key is `trash.expiration.ms`.
    TrashPurge = "trash.purge",
    /// Change of a topic's configs, by config key.
    TopicAlter = "topic.alter",
    /// New partitions of a topic. The key is `partitions`.
    PartitionsAdd = "topic.add-partitions",
    /// Start or cancellation of reassignments in a topic. Partition keys have the target replicas, as
    /// `1,2,3`.
    Reassign = "topic.reassign",
    /// A requested election in a topic. Partition keys have the leader.
    ElectLeaders = "topic.elect-leaders",
    /// Change of the configs of the cluster, a broker, a group or a metrics subscription, by config key.
    ConfigAlter = "config.alter",
    /// Creation, change or deletion of a mirror, by config key.
    MirrorAlter = "mirror.alter",
    /// Creation of the ACL that is the resource. It has no changes.
    AclCreate = "acl.create",
    /// Deletion of the ACL that is the resource. It has no changes.
    AclDelete = "acl.delete",
    /// Change of an entity's quotas, by quota key.
    QuotaAlter = "quota.alter",
    /// Change of a user's SCRAM credentials. The keys are the mechanisms, and the values are hidden.
    UserAlter = "user.alter",
    /// Creation of a delegation token for a user. The key is `expiration.ms`.
    TokenCreate = "token.create",
    /// Change of the expiration of a user's delegation token. The key is `expiration.ms`.
    TokenRenew = "token.renew",
    /// Removal of a user's delegation token. The key is `expiration.ms`.
    TokenDelete = "token.delete",
    /// Change of the cluster's feature levels, by feature.
    FeatureUpdate = "feature.update",
    /// Removal of the registration of a broker or a controller. It has no changes.
    NodeUnregister = "node.unregister",

    // Other changes.

    /// Reset of a group's offsets. Partition keys have the committed offset, or a share group's start offset.
    OffsetsReset = "offsets.reset",
    /// Deletion of a group's offsets. The keys are those of [`Self::OffsetsReset`].
    OffsetsDelete = "offsets.delete",
    /// Deletion of a group. The keys are those of [`Self::OffsetsReset`].
    GroupDelete = "group.delete",
    /// Like [`Self::OffsetsReset`], for a share group, which has other requests.
    ShareOffsetsReset = "share-offsets.reset",
    /// Like [`Self::OffsetsDelete`], for a share group.
    ShareOffsetsDelete = "share-offsets.delete",
    /// Deletion of a topic's first records. Partition keys have the log start offset.
    RecordsDelete = "records.delete",
    /// An operator's end of a transaction in a topic. Partition keys have the producer id.
    TransactionAbort = "transaction.abort",
    /// Move of a topic's replicas between a broker's log directories. Partition keys have the directory.
    ReplicaMove = "replica.move",
    /// Change of a broker's log levels, by logger.
    LoggerAlter = "logger.alter",
    /// Addition of the node that is the resource to the quorum's voters.
    VoterAdd = "voter.add",
    /// Removal of the node that is the resource from the quorum's voters.
    VoterRemove = "voter.remove",
    /// Registration of a schema under a subject. The keys are `version` and `id`.
    SchemaRegister = "schema.register",
    /// Deletion of a subject, or of one of its versions. The key is `version`.
    SchemaDelete = "schema.delete",
    /// Change of the settings of a subject or of the registry, such as `compatibility` and `mode`.
    SchemaConfigure = "schema.configure",

    // Events that are not changes.

    /// A denied operation on the resource. The detail names the operation.
    Authorize = "authorize",
    /// A login of the user that is the resource. The outcome distinguishes a failed one.
    Login = "login",
    /// A range of the partition in which events may be missing. The detail has the cause.
    Gap = "gap",
}

impl Action {
    /// Returns the action with this name.
    #[must_use]
    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.iter().copied().find(|action| action.name() == name)
    }

    /// Returns `true` if the action changes the state of the cluster.
    #[must_use]
    pub const fn is_change(self) -> bool {
        !matches!(self, Self::Authorize | Self::Login | Self::Gap)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_name_identifies_its_action() {
        for action in Action::ALL {
            assert_eq!(Action::from_name(action.name()), Some(*action));
        }
    }
}
