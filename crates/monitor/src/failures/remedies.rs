//! The remedy for each error that requests keep getting.

use ottla_broker::metrics::failures::{FailureKey, Fault, Resource};
use ottla_protocol::api::ApiKey;
use ottla_protocol::error::ErrorCode;
use ottla_reports::format::shell_word;

/// Returns the remedy for the failures of `key`.
pub(super) fn remedy(key: &FailureKey) -> String {
    let topic = match &key.resource {
        Some(Resource::Topic(name)) => word(name, "TOPIC"),
        _ => "TOPIC".to_owned(),
    };

    match key.class().fault() {
        Some(Fault::Denied) => for_denial(key),
        Some(Fault::Cluster) => for_cluster(key.error, &topic),
        Some(Fault::Client) | None => for_client(key.error, &topic),
    }
}

fn for_cluster(error: ErrorCode, topic: &str) -> String {
    match error {
        ErrorCode::NOT_ENOUGH_REPLICAS | ErrorCode::NOT_ENOUGH_REPLICAS_AFTER_APPEND => format!(
            "Compare the ISRs with `min.insync.replicas` in `ottla topic describe {topic}`. Bring the missing \
             replicas back, or add replicas."
        ),
        ErrorCode::REQUEST_TIMED_OUT => {
            "Look for a slow follower, disk or controller with `ottla cluster`. If \
             there is none, raise the client's `request.timeout.ms`."
                .into()
        }
        ErrorCode::KAFKA_STORAGE_ERROR | ErrorCode::CORRUPT_MESSAGE => {
            "Check the broker's disks and its object store. `ottla events` shows the errors.".into()
        }
        ErrorCode::COORDINATOR_NOT_AVAILABLE | ErrorCode::COORDINATOR_LOAD_IN_PROGRESS => {
            "Check with `ottla cluster` that the internal topics have leaders and enough in-sync replicas. \
             `ottla events` shows a coordinator that cannot load or has no memory left."
                .into()
        }
        ErrorCode::LISTENER_NOT_FOUND => {
            "Add the client's listener to `listeners` and `advertised.listeners` of every broker.".into()
        }
        _ => format!("{} Look for the cause with `ottla cluster` and `ottla events`.", meaning(error)),
    }
}

fn for_client(error: ErrorCode, topic: &str) -> String {
    match error {
        ErrorCode::MESSAGE_TOO_LARGE => format!(
            "Send smaller or compressed batches, or raise the limit: \
             `ottla topic alter {topic} --set max.message.bytes=SIZE`."
        ),
        ErrorCode::UNKNOWN_TOPIC_OR_PARTITION => format!(
            "Correct the topic or the partition in the client, or create the topic: `ottla topic create {topic}`."
        ),
        ErrorCode::UNKNOWN_TOPIC_ID | ErrorCode::INCONSISTENT_TOPIC_ID => {
            "The client uses a topic that was deleted. Stop it, or restart it if the topic exists again.".into()
        }
        ErrorCode::NOT_LEADER_OR_FOLLOWER | ErrorCode::NOT_COORDINATOR | ErrorCode::FENCED_LEADER_EPOCH => {
            "Unless leaders keep moving, the client reaches the wrong broker or does not refresh its metadata. \
             Check that the `advertised.listeners` of each broker lead only to that broker, and restart the client."
                .into()
        }
        ErrorCode::OFFSET_OUT_OF_RANGE => format!(
            "Compare the consumer's position with the offsets in `ottla topic describe {topic}`. Set its \
             `auto.offset.reset`, or raise the retention if records are deleted before it reads them."
        ),
        ErrorCode::PRODUCER_FENCED | ErrorCode::INVALID_PRODUCER_EPOCH => "Give each producer its own \
             `transactional.id`, and end each transaction within `transaction.timeout.ms`."
            .into(),
        ErrorCode::FENCED_INSTANCE_ID | ErrorCode::UNRELEASED_INSTANCE_ID => {
            "Give each consumer its own `group.instance.id`.".into()
        }
        ErrorCode::UNKNOWN_MEMBER_ID | ErrorCode::ILLEGAL_GENERATION | ErrorCode::FENCED_MEMBER_EPOCH => {
            "The client is not a current member of the group. Check that it polls within `max.poll.interval.ms`, \
             and that no other application uses its `group.id`."
                .into()
        }
        ErrorCode::INCONSISTENT_GROUP_PROTOCOL | ErrorCode::GROUP_ID_NOT_FOUND => "Give all members the same type \
             of consumer and a common `partition.assignment.strategy`, or use another `group.id`."
            .into(),
        ErrorCode::INVALID_RECORD_STATE => {
            "Acknowledge records sooner, or raise the group's `share.record.lock.duration.ms`.".into()
        }
        ErrorCode::INVALID_TIMESTAMP => "Correct the producer's clock or the unit of its timestamps, or raise the \
             topic's `message.timestamp.before.max.ms` or `message.timestamp.after.max.ms`."
            .into(),
        ErrorCode::INVALID_RECORD => "Correct the records: a compacted topic needs keys, and a validated one a \
             registered schema. The line \"request rejected\" in `ottla events` has the reason, and so has \
             the response to an HTTP request."
            .into(),
        ErrorCode::UNSUPPORTED_VERSION => {
            "Upgrade the client's library, or remove a setting that pins its protocol version.".into()
        }
        _ => format!(
            "{} Correct the client. The line \"request rejected\" in `ottla events` may have details.",
            meaning(error)
        ),
    }
}

fn for_denial(key: &FailureKey) -> String {
    let resource = match (key.error, &key.resource) {
        (ErrorCode::TOPIC_AUTHORIZATION_FAILED, Some(Resource::Topic(name))) => {
            format!("--topic {}", word(name, "TOPIC"))
        }
        (ErrorCode::GROUP_AUTHORIZATION_FAILED, Some(Resource::Group(id))) => {
            format!("--group {}", word(id, "GROUP"))
        }
        (ErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED, Some(Resource::TransactionalId(id))) => {
            format!("--transactional-id {}", word(id, "ID"))
        }
        (ErrorCode::TOPIC_AUTHORIZATION_FAILED, _) => "--topic TOPIC".to_owned(),
        (ErrorCode::GROUP_AUTHORIZATION_FAILED, _) => "--group GROUP".to_owned(),
        (ErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED, _) => "--transactional-id ID".to_owned(),
        (ErrorCode::DELEGATION_TOKEN_AUTHORIZATION_FAILED, _) => "--user-principal OWNER".to_owned(),
        // The right to write any topic includes that to get a producer id.
        _ if key.api == ApiKey::InitProducerId => "--topic TOPIC".to_owned(),
        _ => "--cluster".to_owned(),
    };

    // A lookup does not show whether its client is going to read or to write.
    let operation = match key.api {
        ApiKey::Produce | ApiKey::InitProducerId | ApiKey::AddPartitionsToTxn | ApiKey::EndTxn => "write",
        ApiKey::Fetch | ApiKey::ShareFetch | ApiKey::JoinGroup | ApiKey::Heartbeat | ApiKey::OffsetCommit => {
            "read"
        }
        _ => "OPERATION",
    };

    let user = word(&key.user, "USER");
    format!(
        "If the client should have access, look for a denial in `ottla acl list`, or allow it: \
         `ottla acl add {user} --operation {operation} {resource}`. Otherwise stop the client. The log line \
         \"operation denied\" names the operation."
    )
}

/// Returns `name` as an argument that is safe to paste, or else `placeholder`. The client chose the name,
/// and must not obtain a command with a wildcard or an option.
fn word(name: &str, placeholder: &str) -> String {
    if name == "*" || name.starts_with('-') {
        return placeholder.to_owned();
    }
    shell_word(name).unwrap_or_else(|| placeholder.to_owned())
}

/// Returns Kafka's message for `error`, as a sentence.
fn meaning(error: ErrorCode) -> String {
    format!("{}.", error.message().trim_end_matches('.'))
}
