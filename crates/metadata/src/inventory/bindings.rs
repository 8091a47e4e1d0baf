//! The row of each stored format. No match here has a wildcard, so a new format does not compile until it
//! names its row. The registry's keys and the services name their rows where they are defined.

use ottla_protocol::message::StoredRecord;
use ottla_protocol::messages;
use ottla_protocol::messages::metadata_record::MetadataRecord;

use super::StateKind;
use crate::image::ConfigResourceType;

impl StateKind {
    /// Returns the kind that `record` changes, or `None` if the record holds no state.
    #[must_use]
    pub fn of_metadata_record(record: &MetadataRecord) -> Option<Self> {
        match record {
            MetadataRecord::Config(config) if crate::trash::topic_of_record(config).is_some() => {
                Some(Self::Trash)
            }
            MetadataRecord::Config(config) => {
                Self::of_configs(ConfigResourceType::from_id(config.resource_type)?)
            }
            MetadataRecord::Topic(_) | MetadataRecord::RemoveTopic(_) | MetadataRecord::Partition(_) => {
                Some(Self::Topics)
            }
            MetadataRecord::RegisterBroker(_)
            | MetadataRecord::UnregisterBroker(_)
            | MetadataRecord::FenceBroker(_)
            | MetadataRecord::UnfenceBroker(_)
            | MetadataRecord::BrokerRegistrationChange(_)
            | MetadataRecord::RegisterController(_)
            | MetadataRecord::UnregisterController(_)
            | MetadataRecord::PartitionChange(_)
            | MetadataRecord::ClearElr(_) => Some(Self::Placement),
            MetadataRecord::UserScramCredential(_)
            | MetadataRecord::RemoveUserScramCredential(_)
            | MetadataRecord::DelegationToken(_)
            | MetadataRecord::RemoveDelegationToken(_) => Some(Self::Users),
            MetadataRecord::AccessControlEntry(_) | MetadataRecord::RemoveAccessControlEntry(_) => {
                Some(Self::Acls)
            }
            MetadataRecord::FeatureLevel(_) | MetadataRecord::ZkMigrationState(_) => {
                Some(Self::FeatureLevels)
            }
            MetadataRecord::ClientQuota(_) => Some(Self::Quotas),
            MetadataRecord::ProducerIds(_) => Some(Self::ProducerIds),
            MetadataRecord::NoOp(_)
            | MetadataRecord::BeginTransaction(_)
            | MetadataRecord::EndTransaction(_)
            | MetadataRecord::AbortTransaction(_) => None,
        }
    }

    /// Returns the kind of a resource's configs, or `None` if they are not stored.
    const fn of_configs(resource_type: ConfigResourceType) -> Option<Self> {
        match resource_type {
            ConfigResourceType::Topic => Some(Self::TopicConfigs),
            ConfigResourceType::Group => Some(Self::GroupConfigs),
            ConfigResourceType::Broker | ConfigResourceType::ClientMetrics => Some(Self::ClusterConfigs),
            ConfigResourceType::BrokerLogger => None,
        }
    }
}

/// The key of a coordinator's record. The coordinators encode only keys that implement this trait.
pub trait CoordinatorKey: StoredRecord {
    /// The kind of state that the record holds.
    const STATE: StateKind;
}

macro_rules! coordinator_keys {
    ($($module:ident::$key:ident => $kind:ident,)*) => {
        $(impl CoordinatorKey for messages::$module::$key {
            const STATE: StateKind = StateKind::$kind;
        })*
    };
}

coordinator_keys! {
    consumer_group_current_member_assignment_key::ConsumerGroupCurrentMemberAssignmentKey => GroupMembers,
    consumer_group_member_metadata_key::ConsumerGroupMemberMetadataKey => GroupMembers,
    consumer_group_metadata_key::ConsumerGroupMetadataKey => GroupMembers,
    consumer_group_partition_metadata_key::ConsumerGroupPartitionMetadataKey => GroupMembers,
    consumer_group_regular_expression_key::ConsumerGroupRegularExpressionKey => GroupMembers,
    consumer_group_target_assignment_member_key::ConsumerGroupTargetAssignmentMemberKey => GroupMembers,
    consumer_group_target_assignment_metadata_key::ConsumerGroupTargetAssignmentMetadataKey => GroupMembers,
    group_metadata_key::GroupMetadataKey => GroupMembers,
    legacy_offset_commit_key::LegacyOffsetCommitKey => GroupOffsets,
    offset_commit_key::OffsetCommitKey => GroupOffsets,
    share_group_current_member_assignment_key::ShareGroupCurrentMemberAssignmentKey => GroupMembers,
    share_group_member_metadata_key::ShareGroupMemberMetadataKey => GroupMembers,
    share_group_metadata_key::ShareGroupMetadataKey => GroupMembers,
    share_group_state_partition_metadata_key::ShareGroupStatePartitionMetadataKey => ShareState,
    share_group_target_assignment_member_key::ShareGroupTargetAssignmentMemberKey => GroupMembers,
    share_group_target_assignment_metadata_key::ShareGroupTargetAssignmentMetadataKey => GroupMembers,
    share_snapshot_key::ShareSnapshotKey => ShareState,
    share_update_key::ShareUpdateKey => ShareState,
    streams_group_current_member_assignment_key::StreamsGroupCurrentMemberAssignmentKey => GroupMembers,
    streams_group_member_metadata_key::StreamsGroupMemberMetadataKey => GroupMembers,
    streams_group_metadata_key::StreamsGroupMetadataKey => GroupMembers,
    streams_group_target_assignment_member_key::StreamsGroupTargetAssignmentMemberKey => GroupMembers,
    streams_group_target_assignment_metadata_key::StreamsGroupTargetAssignmentMetadataKey => GroupMembers,
    streams_group_topology_key::StreamsGroupTopologyKey => GroupMembers,
    transaction_log_key::TransactionLogKey => Transactions,
}
