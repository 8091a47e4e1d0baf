//! The `AuthorizedOperations` bit fields of responses: bit n is the operation with code n.
//!
//! Without an authorizer, every operation that a resource type supports is allowed.
//! Source: KIP-430; Kafka `AclEntry.supportedOperations`, `Utils.to32BitField`.

pub(crate) use ottla_metadata::authorizer::AclOperation;
use ottla_metadata::authorizer::ResourceType;

/// The value of the bit field if the client did not request it.
pub const NOT_REQUESTED: i32 = i32::MIN;
/// All operations on a group.
pub const GROUP: i32 = bits(ResourceType::Group.operations());
/// All operations on the cluster.
pub const CLUSTER: i32 = bits(ResourceType::Cluster.operations());

const fn bits(operations: &[AclOperation]) -> i32 {
    let mut field = 0;
    let mut index = 0;
    while index < operations.len() {
        field |= 1 << operations[index] as u8;
        index += 1;
    }
    field
}
