//! The table of the inventory. It defines [`StateKind`] and generates docs/reference/state.md.

use super::Fate::{Follows, Rebuilt, StaysBehind, Unaffected};
use super::Row;

/// Defines the kinds together with their rows, so that no kind lacks a row or is missing from `ALL`.
macro_rules! inventory {
    ($($(#[$doc:meta])* $kind:ident { $($field:ident: $value:expr,)* })*) => {
        /// A kind of state that a cluster holds: a row of the inventory.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum StateKind {
            $($(#[$doc])* $kind,)*
        }

        impl StateKind {
            /// All kinds, in the order of the table.
            pub const ALL: &[Self] = &[$(Self::$kind,)*];

            pub(super) const fn row(self) -> Row {
                match self {
                    $(Self::$kind => Row { $($field: $value,)* },)*
                }
            }
        }
    };
}

inventory! {
    /// Topics, and the numbers of their partitions.
    Topics {
        name: "topics",
        mirror: Follows("Those that match `--topic` and not `--exclude`. The mirror never deletes one."),
        promotion: Follows("They become writable, under the copies' topic ids."),
        backup: Follows("A topic that was deleted since is back."),
        restore: Follows(""),
        topic_deletion: Follows(""),
    }

    /// The batches of the partitions' logs.
    Records {
        name: "records",
        mirror: Follows("With their offsets, timestamps and transaction markers."),
        promotion: Follows("A forced promotion loses those of the mirror's lag."),
        backup: Follows("`ottla remote adopt` adds the newer ones of tiered topics."),
        restore: Follows("Only those of tiered topics, up to the recovery point. The report names the other \
            topics."),
        topic_deletion: Follows(""),
    }

    /// The first offset of each partition.
    LogStartOffsets {
        name: "log start offsets",
        mirror: Follows("A copy begins at its source's start. It then has its own retention, and follows the \
            source's deletions only with `mirror.follow.log.start`."),
        promotion: Follows("A copy that starts after its source is refused. A planned promotion deletes the \
            records that the source has deleted if they have expired, and else asks for `--deleted-records`."),
        backup: Follows(""),
        restore: Follows("Those of tiered topics."),
        topic_deletion: Follows(""),
    }

    /// The configs of topics, with conditional append, validation and the links of delay topics.
    TopicConfigs {
        name: "topic configs",
        mirror: Follows("Those that concern records, their durability and queues, unless `--config` replaces \
            them. A lower retention waits for a day. `ottla mirror check` names the others."),
        promotion: Follows("The links of delay topics become active. A topic gets the delete protection of \
            its source."),
        backup: Follows(""),
        restore: Follows(""),
        topic_deletion: Follows(""),
    }

    /// The configs of groups, with their order, expiry and dead-letter topic.
    GroupConfigs {
        name: "group configs",
        mirror: Follows("Those of the copies' groups, or of those that match `--group`. A dead-letter topic \
            must be a copy of the same mirror."),
        promotion: Follows("The links to dead-letter topics become active."),
        backup: Follows(""),
        restore: Follows(""),
        topic_deletion: StaysBehind("A group still names its dead-letter topic."),
    }

    /// The committed offsets of classic, consumer and streams groups.
    GroupOffsets {
        name: "group offsets",
        mirror: Follows("Those of the selected groups, at most up to the copy's end, and also their \
            removal."),
        promotion: Follows("After a forced promotion, consumers may read records again."),
        backup: Follows("Consumers read the later records again."),
        restore: Follows("At most up to the recovery point."),
        topic_deletion: Follows(""),
    }

    /// The members, epochs, assignments and topologies of groups.
    GroupMembers {
        name: "group members",
        mirror: Rebuilt("Clients join the cluster that they connect to."),
        promotion: Rebuilt("Clients join again when they restart."),
        backup: Rebuilt("The stored members time out, and clients join again."),
        restore: Rebuilt("Clients join again."),
        topic_deletion: Rebuilt("The groups assign their other partitions again."),
    }

    /// The start offsets of share groups, and the delivery states of their records.
    ShareState {
        name: "share state",
        mirror: Follows("The progress of the selected groups, with their finished jobs and delivery \
            counts if the source reveals those."),
        promotion: Follows("A queue without lag repeats no job. After a forced promotion, jobs may run \
            again."),
        backup: Follows("Jobs that were finished since run again."),
        restore: StaysBehind("A group starts where its `share.auto.offset.reset` says."),
        topic_deletion: Follows(""),
    }

    /// The progress of the releases of delay topics.
    DelayCheckpoints {
        name: "delay checkpoints",
        mirror: Follows("If the target is a copy of the same mirror. A copy releases nothing."),
        promotion: Follows("Pending records are released. A forced promotion may repeat releases that the \
            mirror had not seen."),
        backup: Follows("Records that were released since are released again, unless they are found in \
            adopted segments."),
        restore: Rebuilt("A delay topic cannot be tiered, so it starts empty, and its pending records are \
            lost."),
        topic_deletion: Follows("With the delay topic."),
    }

    /// The dead letters that a redrive has sent back or skipped.
    RedriveProgress {
        name: "redrive progress",
        mirror: Follows("With its group and the dead-letter topic."),
        promotion: Follows("After a forced promotion, a redrive may send letters again."),
        backup: Follows("A redrive sends the letters since then again."),
        restore: Follows("Like group offsets."),
        topic_deletion: Follows("With the dead-letter topic."),
    }

    /// The Iceberg tables of topics, with the offsets up to which they have the records.
    Tables {
        name: "Iceberg tables",
        mirror: StaysBehind("A copy has no table until `ottla table start`. Give its cluster another namespace \
            while the source writes its own."),
        promotion: StaysBehind("To continue the source's table, stop it there, start it here in the same \
            warehouse and namespace, and run `ottla table resume --skip`."),
        backup: StaysBehind("They are in the warehouse. A table that has newer records than the backup stops \
            until `ottla table resume`."),
        restore: StaysBehind("They are in the warehouse. With the same one, each table stops until `ottla table \
            resume`."),
        topic_deletion: StaysBehind("A table keeps its rows. It continues if its topic returns from the trash, and \
            a new topic of that name needs `ottla table start` and `resume`."),
    }

    /// The subjects, versions and ids of the schema registry.
    Schemas {
        name: "schemas",
        mirror: Follows("With their ids, if `_schemas` is selected or `mirror.schema.registry.url` is \
            set."),
        promotion: Follows("The registry accepts new schemas again."),
        backup: Follows(""),
        restore: StaysBehind("`_schemas` is compacted, and so cannot be tiered."),
        topic_deletion: StaysBehind("The topic's subjects remain. Deleting `_schemas` deletes all, \
            so it is protected."),
    }

    /// The compatibility levels and modes of the schema registry.
    SchemaSettings {
        name: "schema settings",
        mirror: Follows("With the schemas."),
        promotion: Follows(""),
        backup: Follows(""),
        restore: StaysBehind("They are in `_schemas`."),
        topic_deletion: StaysBehind("Those of the topic's subjects remain."),
    }

    /// The access control entries.
    Acls {
        name: "ACLs",
        mirror: Follows("Only with `--acls`, and only those on the copies and their groups."),
        promotion: Follows(""),
        backup: Follows("A permission that was revoked since is valid again."),
        restore: Follows(""),
        topic_deletion: StaysBehind("They name the topic, and not its id."),
    }

    /// SCRAM credentials and delegation tokens.
    Users {
        name: "users",
        mirror: StaysBehind("Kafka's protocol does not reveal SCRAM credentials. Delegation tokens stay \
            behind too."),
        promotion: StaysBehind("Create them with `ottla user`."),
        backup: Follows("A user that was deleted since is back."),
        restore: StaysBehind("The bucket has no secrets. Create them with `ottla user`."),
        topic_deletion: Unaffected,
    }

    /// The quotas of users, client ids and addresses.
    Quotas {
        name: "quotas",
        mirror: StaysBehind(""),
        promotion: StaysBehind("Set them with `ottla quota`."),
        backup: Follows(""),
        restore: StaysBehind("Set them with `ottla quota`."),
        topic_deletion: Unaffected,
    }

    /// Transactional ids, with their epochs and open transactions.
    Transactions {
        name: "transactional ids",
        mirror: StaysBehind(""),
        promotion: StaysBehind("An open transaction holds up a planned promotion, and a forced one aborts \
            it."),
        backup: Follows(""),
        restore: StaysBehind("A transaction that is open at a recovery point is aborted there."),
        topic_deletion: Unaffected,
    }

    /// The allocated producer ids, and their sequence numbers in each partition.
    ProducerIds {
        name: "producer ids",
        mirror: Rebuilt("Each cluster allocates its own."),
        promotion: Rebuilt("The reset batch makes a log forget the source's producers."),
        backup: Rebuilt("`ottla storage recover-quorum` skips those that may have been used since."),
        restore: Rebuilt("New ids are above those of the old cluster."),
        topic_deletion: Unaffected,
    }

    /// The settings of mirrors, the states of their partitions, and their lists of what they have written.
    Mirrors {
        name: "mirrors",
        mirror: StaysBehind("The source's own mirrors. Their copies can be mirrored like other topics."),
        promotion: StaysBehind("The source's own mirrors. The promoted one ends."),
        backup: Follows(""),
        restore: Follows("Their settings and copies. The nodes need the mirrors' files."),
        topic_deletion: Rebuilt("A mirror that still selects the topic makes a new copy."),
    }

    /// Dynamic broker configs, which include the balancer's and the policies, and subscriptions to client
    /// metrics.
    ClusterConfigs {
        name: "broker configs",
        mirror: StaysBehind(""),
        promotion: StaysBehind(""),
        backup: Follows(""),
        restore: Follows("Only the cluster-wide ones, without secrets and subscriptions to client \
            metrics."),
        topic_deletion: Unaffected,
    }

    /// The finalized feature levels, and the state of a migration from ZooKeeper.
    FeatureLevels {
        name: "feature levels",
        mirror: StaysBehind(""),
        promotion: StaysBehind("Raise them with `ottla cluster upgrade`."),
        backup: Follows(""),
        restore: StaysBehind("The new cluster keeps those that it was formatted with."),
        topic_deletion: Unaffected,
    }

    /// The objects of tiered topics, and their states in `__remote_log_metadata`.
    RemoteSegments {
        name: "remote segments",
        mirror: Rebuilt("The mirror fetches their records. A tiered copy uploads its own segments."),
        promotion: Rebuilt("A tiered copy keeps its own."),
        backup: StaysBehind("They are in the bucket. The backup has only the list of those that existed."),
        restore: Follows("They stay in place, and the new cluster owns them."),
        topic_deletion: Follows(""),
    }

    /// The deleted topics that can be restored, with their records, configs and offsets.
    Trash {
        name: "the trash",
        mirror: StaysBehind(""),
        promotion: StaysBehind(""),
        backup: Follows("A topic that has expired since is erased after the start."),
        restore: StaysBehind("The objects of its tiered topics stay in the bucket, and the report names them."),
        topic_deletion: Follows("If the trash is on, it keeps all that is deleted with the topic. That is erased \
            when the entry expires, when the trash needs the space, or with `ottla trash empty`."),
    }

    /// The registrations of nodes, and the replicas, leaders and ISRs of partitions.
    Placement {
        name: "placement",
        mirror: Rebuilt("Each cluster places its own replicas."),
        promotion: Rebuilt("The copies keep their replicas."),
        backup: Follows(""),
        restore: Rebuilt("The new cluster places the replicas."),
        topic_deletion: Follows(""),
    }

    /// The records of `__ottla.usage`.
    UsageHistory {
        name: "usage history",
        mirror: StaysBehind("Each cluster counts its own clients."),
        promotion: StaysBehind("Each cluster counts its own clients."),
        backup: Follows(""),
        restore: StaysBehind("The new cluster starts a new history."),
        topic_deletion: Rebuilt("A new topic of that name starts a new history. The old one expires."),
    }

    /// The records of `__ottla.audit`.
    AuditLog {
        name: "audit log",
        mirror: StaysBehind("Each cluster records its own changes."),
        promotion: StaysBehind("Each cluster records its own changes."),
        backup: Follows(""),
        restore: StaysBehind("The new cluster starts a new audit log."),
        topic_deletion: Unaffected,
    }

    /// The nodes' static configs, key stores, and files of mirrors.
    NodeFiles {
        name: "configuration files",
        mirror: StaysBehind(""),
        promotion: StaysBehind(""),
        backup: StaysBehind("Static configs, key stores and the files of mirrors, unless they are in a \
            copied directory."),
        restore: StaysBehind("Static configs, key stores and the files of mirrors."),
        topic_deletion: Unaffected,
    }
}
