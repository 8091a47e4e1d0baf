//! The operations and resource types that ACLs apply to, with their codes on the wire.

use ottla_protocol::error::ErrorCode;

use AclOperation::{
    Alter, AlterConfigs, ClusterAction, Create, CreateTokens, Delete, Describe, DescribeConfigs,
    DescribeTokens, IdempotentWrite, Read, TwoPhaseCommit, Write,
};

/// The name of the only resource of type [`ResourceType::Cluster`].
pub const CLUSTER_NAME: &str = "kafka-cluster";

/// An operation that ACLs allow or deny. Source: Kafka `AclOperation`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum AclOperation {
    /// Consume from a topic, or be a member of a group.
    Read = 3,
    /// Produce to a topic, or use a transactional id.
    Write = 4,
    /// Create topics.
    Create = 5,
    /// Delete a topic, its records, or a group.
    Delete = 6,
    /// Add partitions to a topic, or administer the cluster.
    Alter = 7,
    /// See a resource and its state.
    Describe = 8,
    /// Send the requests of a node.
    ClusterAction = 9,
    /// Read configs.
    DescribeConfigs = 10,
    /// Change configs.
    AlterConfigs = 11,
    /// Get a producer id.
    IdempotentWrite = 12,
    /// Create delegation tokens for a user.
    CreateTokens = 13,
    /// See the delegation tokens of a user.
    DescribeTokens = 14,
    /// Use two-phase commit with a transactional id.
    TwoPhaseCommit = 15,
}

impl AclOperation {
    /// Every operation, in the order of the codes.
    pub const ALL: [Self; 13] = [
        Read,
        Write,
        Create,
        Delete,
        Alter,
        Describe,
        ClusterAction,
        DescribeConfigs,
        AlterConfigs,
        IdempotentWrite,
        CreateTokens,
        DescribeTokens,
        TwoPhaseCommit,
    ];

    /// Returns the operation with this code. The codes of ANY and ALL are not operations.
    #[must_use]
    pub fn from_code(code: i8) -> Option<Self> {
        Self::ALL.into_iter().find(|operation| *operation as i8 == code)
    }

    /// Returns Kafka's name, such as `DESCRIBE_CONFIGS`.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Read => "READ",
            Write => "WRITE",
            Create => "CREATE",
            Delete => "DELETE",
            Alter => "ALTER",
            Describe => "DESCRIBE",
            ClusterAction => "CLUSTER_ACTION",
            DescribeConfigs => "DESCRIBE_CONFIGS",
            AlterConfigs => "ALTER_CONFIGS",
            IdempotentWrite => "IDEMPOTENT_WRITE",
            CreateTokens => "CREATE_TOKENS",
            DescribeTokens => "DESCRIBE_TOKENS",
            TwoPhaseCommit => "TWO_PHASE_COMMIT",
        }
    }

    /// Returns the other operations whose ALLOW also allows this one. A DENY implies nothing.
    #[must_use]
    pub fn implied_by(self) -> &'static [Self] {
        match self {
            Describe => &[Read, Write, Delete, Alter],
            DescribeConfigs => &[AlterConfigs],
            _ => &[],
        }
    }
}

/// The type of a resource that ACLs protect. Source: Kafka `ResourceType`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ResourceType {
    /// A topic, by name.
    Topic = 2,
    /// A group of any kind, by id.
    Group = 3,
    /// The cluster, named [`CLUSTER_NAME`].
    Cluster = 4,
    /// A transactional id.
    TransactionalId = 5,
    /// A delegation token, by id.
    DelegationToken = 6,
    /// The owner of delegation tokens, as `User:<name>`.
    User = 7,
}

impl ResourceType {
    /// Every resource type, in the order of the codes.
    pub const ALL: [Self; 6] =
        [Self::Topic, Self::Group, Self::Cluster, Self::TransactionalId, Self::DelegationToken, Self::User];

    /// Returns the resource type with this code.
    #[must_use]
    pub fn from_code(code: i8) -> Option<Self> {
        Self::ALL.into_iter().find(|resource_type| *resource_type as i8 == code)
    }

    /// Returns the name in Kafka's audit log, such as `TransactionalId`.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Topic => "Topic",
            Self::Group => "Group",
            Self::Cluster => "Cluster",
            Self::TransactionalId => "TransactionalId",
            Self::DelegationToken => "DelegationToken",
            Self::User => "User",
        }
    }

    /// Returns the error for a denied operation on a resource of this type.
    #[must_use]
    pub fn denied_error(self) -> ErrorCode {
        match self {
            Self::Topic => ErrorCode::TOPIC_AUTHORIZATION_FAILED,
            Self::Group => ErrorCode::GROUP_AUTHORIZATION_FAILED,
            Self::Cluster => ErrorCode::CLUSTER_AUTHORIZATION_FAILED,
            Self::TransactionalId => ErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED,
            Self::DelegationToken | Self::User => ErrorCode::DELEGATION_TOKEN_AUTHORIZATION_FAILED,
        }
    }

    /// Returns the operations that apply to this type. Source: Kafka `AclEntry.supportedOperations`.
    #[must_use]
    pub const fn operations(self) -> &'static [AclOperation] {
        match self {
            Self::Topic => &[Read, Write, Create, Delete, Alter, Describe, DescribeConfigs, AlterConfigs],
            Self::Group => &[Read, Delete, Describe, DescribeConfigs, AlterConfigs],
            Self::Cluster => {
                &[Create, Alter, Describe, ClusterAction, DescribeConfigs, AlterConfigs, IdempotentWrite]
            }
            Self::TransactionalId => &[Write, Describe, TwoPhaseCommit],
            Self::DelegationToken => &[Describe],
            Self::User => &[CreateTokens, DescribeTokens],
        }
    }
}
