//! ACL operations, and the `AuthorizedOperations` bit fields of responses: bit n is the operation with code
//! n.
//!
//! Without an authorizer, every operation that a resource type supports is allowed.
//! Source: KIP-430; Kafka `AclEntry.supportedOperations`, `Utils.to32BitField`.

use AclOperation::{
    Alter, AlterConfigs, ClusterAction, Create, Delete, Describe, DescribeConfigs, IdempotentWrite, Read,
    Write,
};

/// An operation that ACLs allow or deny, with its code on the wire. Source: Kafka `AclOperation`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum AclOperation {
    Read = 3,
    Write = 4,
    Create = 5,
    Delete = 6,
    Alter = 7,
    Describe = 8,
    ClusterAction = 9,
    DescribeConfigs = 10,
    AlterConfigs = 11,
    IdempotentWrite = 12,
}

/// The value of the bit field if the client did not request it.
pub const NOT_REQUESTED: i32 = i32::MIN;
/// All operations on a topic.
pub const TOPIC: i32 = bits(&[Read, Write, Create, Delete, Alter, Describe, DescribeConfigs, AlterConfigs]);
/// All operations on a group.
pub const GROUP: i32 = bits(&[Read, Delete, Describe, DescribeConfigs, AlterConfigs]);
/// All operations on the cluster.
pub const CLUSTER: i32 =
    bits(&[Create, Alter, Describe, ClusterAction, DescribeConfigs, AlterConfigs, IdempotentWrite]);

const fn bits(operations: &[AclOperation]) -> i32 {
    let mut field = 0;
    let mut index = 0;
    while index < operations.len() {
        field |= 1 << operations[index] as u8;
        index += 1;
    }
    field
}
