//! Topic name validation and the names of internal topics.
//!
//! Source: Kafka `Topic`.

/// Maximum length of a topic name in bytes. It leaves room for 100,000 partitions in a directory name.
pub const NAME_LENGTH_MAX: usize = 249;

/// Maximum length of a file name in bytes.
pub(crate) const FILE_NAME_LENGTH_MAX: usize = 255;

/// Committed offsets and group metadata.
pub const CONSUMER_OFFSETS: &str = "__consumer_offsets";
/// Transactional ids, their producers and transactions.
pub const TRANSACTION_STATE: &str = "__transaction_state";
/// Share groups' delivery state.
pub const SHARE_GROUP_STATE: &str = "__share_group_state";

/// Names of Kafka's internal topics, to which clients may not produce.
pub const INTERNAL_TOPICS: [&str; 3] = [CONSUMER_OFFSETS, TRANSACTION_STATE, SHARE_GROUP_STATE];

/// The topic with the states of the remote segments. As in Kafka, it is not one of [`INTERNAL_TOPICS`].
pub const REMOTE_LOG_METADATA: &str = "__remote_log_metadata";

/// The topic of the schema registry. It always has conditional append, which keeps the ids unique.
pub const SCHEMAS: &str = "_schemas";

/// The node-owned topic with the history of who has used which resource.
pub const USAGE: &str = "__ottla.usage";

/// The node-owned topic with the [audit log](crate::audit).
pub const AUDIT: &str = "__ottla.audit";

/// Returns the broker config key that provides the replication factor of `topic` if it is created without
/// one.
#[must_use]
pub fn replication_factor_key(topic: &str) -> &'static str {
    match topic {
        "__consumer_offsets" | REMOTE_LOG_METADATA | SCHEMAS => "offsets.topic.replication.factor",
        "__transaction_state" => "transaction.state.log.replication.factor",
        "__share_group_state" => "share.coordinator.state.topic.replication.factor",
        _ => "default.replication.factor",
    }
}

/// Name of the metadata log. It is not a regular topic.
pub const CLUSTER_METADATA: &str = "__cluster_metadata";

/// Returns `true` if `name` is one of [`INTERNAL_TOPICS`].
#[must_use]
pub fn is_internal(name: &str) -> bool {
    INTERNAL_TOPICS.contains(&name)
}

/// Returns `true` if `name` is reserved for a [node-owned topic](crate::node_topics).
#[must_use]
pub fn is_node_owned(name: &str) -> bool {
    crate::node_topics::find(name).is_some()
}

/// Returns `true` if Metadata flags the topic as internal, so that clients omit it from lists and patterns.
#[must_use]
pub fn is_listed_as_internal(name: &str) -> bool {
    is_internal(name) || is_node_owned(name)
}

/// Validates a topic name. The error messages are Kafka's.
///
/// Errors: the name is empty, `.` or `..`, is longer than [`NAME_LENGTH_MAX`], or contains characters other
/// than ASCII letters, digits, `.`, `_` and `-`.
pub fn validate(name: &str) -> Result<(), String> {
    let is_valid = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'.' | b'_' | b'-');
    let reason = if name.is_empty() {
        "the empty string is not allowed".to_string()
    } else if name == "." {
        "'.' is not allowed".to_string()
    } else if name == ".." {
        "'..' is not allowed".to_string()
    } else if name.encode_utf16().count() > NAME_LENGTH_MAX {
        format!("the length of '{name}' is longer than the max allowed length {NAME_LENGTH_MAX}")
    } else if !name.bytes().all(is_valid) {
        format!("'{name}' contains one or more characters other than ASCII alphanumerics, '.', '_' and '-'")
    } else {
        return Ok(());
    };
    Err(format!("Topic name is invalid: {reason}"))
}

/// Checks that each of `count` partitions of a topic can have a directory, `<name>-<partition>`.
///
/// Errors: the last one's name is too long. Kafka creates such a partition, and fails the log directory.
pub fn validate_partition_count(name: &str, count: usize) -> Result<(), String> {
    let digits = count.saturating_sub(1).to_string().len();
    if name.len() + 1 + digits <= FILE_NAME_LENGTH_MAX {
        return Ok(());
    }
    Err(format!(
        "A topic whose name has {} characters cannot have {count} partitions: the names of their directories \
         would be too long.",
        name.len()
    ))
}

/// Returns `true` if the name contains `.` or `_`, which are indistinguishable in metric names.
#[must_use]
pub fn has_collision_chars(name: &str) -> bool {
    name.contains(['.', '_'])
}

/// Returns the name as it appears in metric names. No two topics may map to the same result.
#[must_use]
pub fn unify_collision_chars(name: &str) -> String {
    name.replace('.', "_")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_exact_names_are_node_owned() {
        assert_eq!([USAGE, "__ottla.usage2", "__ottla.orders"].map(is_node_owned), [true, false, false]);
    }

    #[test]
    fn names_are_validated_as_in_kafka() {
        for name in ["a", "A.b_c-9", "__consumer_offsets", &"x".repeat(249)] {
            assert_eq!(validate(name), Ok(()), "{name}");
        }
        for (name, reason) in [
            ("", "the empty string is not allowed"),
            (".", "'.' is not allowed"),
            ("..", "'..' is not allowed"),
            ("a b", "'a b' contains one or more characters other than ASCII alphanumerics, '.', '_' and '-'"),
            ("ä", "'ä' contains one or more characters other than ASCII alphanumerics, '.', '_' and '-'"),
        ] {
            assert_eq!(validate(name), Err(format!("Topic name is invalid: {reason}")));
        }
        assert!(
            validate(&"x".repeat(250)).unwrap_err().ends_with("is longer than the max allowed length 249")
        );
    }

    #[test]
    fn partition_count_is_limited_by_the_length_of_directory_names() {
        let is_valid = |length, count| validate_partition_count(&"x".repeat(length), count).is_ok();
        assert_eq!(
            [is_valid(249, 100_000), is_valid(249, 100_001), is_valid(248, 100_001)],
            [true, false, true]
        );
    }

    #[test]
    fn dots_and_underscores_collide() {
        assert_eq!(unify_collision_chars("a.b_c"), "a_b_c");
        assert!(has_collision_chars("a_b") && has_collision_chars("a.b") && !has_collision_chars("a-b"));
    }
}
