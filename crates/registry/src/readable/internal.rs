//! The records of the coordinators' topics as JSON. Source: Kafka `CoordinatorRecordSerde`.

use std::fmt::Debug;

use ottla_protocol::message::{Message, StoredRecord};
use ottla_protocol::messages::*;
use ottla_protocol::wire::Reader;
use serde_json::json;

/// Returns the value if there is one, and otherwise the key. Returns `None` for other topics and unknown
/// types.
pub(super) fn decode(topic: &str, key: Option<&[u8]>, value: Option<&[u8]>) -> Option<String> {
    if !topic.starts_with("__") {
        return None;
    }

    // A key starts with the type of its record, and a value with its version.
    let (record_type, key) = key?.split_first_chunk()?;
    let record_type = i16::from_be_bytes(*record_type);

    macro_rules! decode_as {
        ($($topic:literal: $($key:ty, $value:ty;)*)*) => {$($(
            if topic == $topic && record_type == <$key>::RECORD_TYPE {
                let Some(value) = value else { return to_json::<$key>(key, 0) };
                let (version, value) = value.split_first_chunk()?;
                return to_json::<$value>(value, i16::from_be_bytes(*version));
            }
        )*)*};
    }

    decode_as! {
        "__consumer_offsets":
            consumer_group_current_member_assignment_key::ConsumerGroupCurrentMemberAssignmentKey,
                consumer_group_current_member_assignment_value::ConsumerGroupCurrentMemberAssignmentValue;
            consumer_group_member_metadata_key::ConsumerGroupMemberMetadataKey,
                consumer_group_member_metadata_value::ConsumerGroupMemberMetadataValue;
            consumer_group_metadata_key::ConsumerGroupMetadataKey,
                consumer_group_metadata_value::ConsumerGroupMetadataValue;
            consumer_group_partition_metadata_key::ConsumerGroupPartitionMetadataKey,
                consumer_group_partition_metadata_value::ConsumerGroupPartitionMetadataValue;
            consumer_group_regular_expression_key::ConsumerGroupRegularExpressionKey,
                consumer_group_regular_expression_value::ConsumerGroupRegularExpressionValue;
            consumer_group_target_assignment_member_key::ConsumerGroupTargetAssignmentMemberKey,
                consumer_group_target_assignment_member_value::ConsumerGroupTargetAssignmentMemberValue;
            consumer_group_target_assignment_metadata_key::ConsumerGroupTargetAssignmentMetadataKey,
                consumer_group_target_assignment_metadata_value::ConsumerGroupTargetAssignmentMetadataValue;
            group_metadata_key::GroupMetadataKey, group_metadata_value::GroupMetadataValue;
            legacy_offset_commit_key::LegacyOffsetCommitKey,
                legacy_offset_commit_value::LegacyOffsetCommitValue;
            offset_commit_key::OffsetCommitKey, offset_commit_value::OffsetCommitValue;
            share_group_current_member_assignment_key::ShareGroupCurrentMemberAssignmentKey,
                share_group_current_member_assignment_value::ShareGroupCurrentMemberAssignmentValue;
            share_group_member_metadata_key::ShareGroupMemberMetadataKey,
                share_group_member_metadata_value::ShareGroupMemberMetadataValue;
            share_group_metadata_key::ShareGroupMetadataKey,
                share_group_metadata_value::ShareGroupMetadataValue;
            share_group_state_partition_metadata_key::ShareGroupStatePartitionMetadataKey,
                share_group_state_partition_metadata_value::ShareGroupStatePartitionMetadataValue;
            share_group_target_assignment_member_key::ShareGroupTargetAssignmentMemberKey,
                share_group_target_assignment_member_value::ShareGroupTargetAssignmentMemberValue;
            share_group_target_assignment_metadata_key::ShareGroupTargetAssignmentMetadataKey,
                share_group_target_assignment_metadata_value::ShareGroupTargetAssignmentMetadataValue;
            streams_group_current_member_assignment_key::StreamsGroupCurrentMemberAssignmentKey,
                streams_group_current_member_assignment_value::StreamsGroupCurrentMemberAssignmentValue;
            streams_group_member_metadata_key::StreamsGroupMemberMetadataKey,
                streams_group_member_metadata_value::StreamsGroupMemberMetadataValue;
            streams_group_metadata_key::StreamsGroupMetadataKey,
                streams_group_metadata_value::StreamsGroupMetadataValue;
            streams_group_target_assignment_member_key::StreamsGroupTargetAssignmentMemberKey,
                streams_group_target_assignment_member_value::StreamsGroupTargetAssignmentMemberValue;
            streams_group_target_assignment_metadata_key::StreamsGroupTargetAssignmentMetadataKey,
                streams_group_target_assignment_metadata_value::StreamsGroupTargetAssignmentMetadataValue;
            streams_group_topology_key::StreamsGroupTopologyKey,
                streams_group_topology_value::StreamsGroupTopologyValue;
        "__share_group_state":
            share_snapshot_key::ShareSnapshotKey, share_snapshot_value::ShareSnapshotValue;
            share_update_key::ShareUpdateKey, share_update_value::ShareUpdateValue;
        "__transaction_state":
            transaction_log_key::TransactionLogKey, transaction_log_value::TransactionLogValue;
    }
    None
}

fn to_json<M: Message + Debug>(bytes: &[u8], version: i16) -> Option<String> {
    let message = M::decode(&mut Reader::new(bytes), version).ok()?;
    let fields = debug_to_json(&format!("{message:?}"))?;
    Some(format!(r#"{{"record":"{}",{}"#, M::NAME, fields.strip_prefix('{')?))
}

/// Converts the derived `Debug` text of a generated message: `Key { id: Some(1) }` becomes `{"id":1}`.
///
/// Deriving `Serialize` too would add a dependency and code to `protocol`, which everything else waits for.
fn debug_to_json(mut text: &str) -> Option<String> {
    let mut json = String::new();
    while let Some(first) = text.chars().next() {
        let is_word =
            |character: char| character.is_ascii_alphanumeric() || character == '_' || character == '-';
        if let Some(rest) = text.strip_prefix('"').or_else(|| text.strip_prefix("b\"")) {
            let (string, rest) = read_string(rest)?;
            json = json + &json!(string).to_string();
            text = rest;
        } else if is_word(first) {
            let (word, rest) = text.split_at(text.find(|character| !is_word(character))?);
            text = rest;
            match word {
                // The name of a struct, or `Some`.
                _ if rest.starts_with(" {") || rest.starts_with('(') => {}
                "None" => json += "null",
                "true" | "false" => json += word,
                _ if word.parse::<i64>().is_ok() => json += word,
                // The name of a field, or a UUID.
                _ => json += &json!(word).to_string(),
            }
        } else {
            // Braces, brackets, colons and commas are the same in JSON.
            if !" ()".contains(first) {
                json.push(first);
            }
            text = &text[first.len_utf8()..];
        }
    }
    Some(json)
}

/// Reads a Rust literal after its opening quote. A byte becomes the character with its number.
fn read_string(text: &str) -> Option<(String, &str)> {
    let mut string = String::new();
    let mut rest = text.chars();
    loop {
        let hex = |digits: &str| char::from_u32(u32::from_str_radix(digits, 16).ok()?);
        string.push(match rest.next()? {
            '"' => return Some((string, rest.as_str())),
            '\\' => match rest.next()? {
                'n' => '\n',
                'r' => '\r',
                't' => '\t',
                '0' => '\0',
                'x' => hex(&rest.by_ref().take(2).collect::<String>())?,
                'u' => hex(&rest.by_ref().skip(1).take_while(|digit| *digit != '}').collect::<String>())?,
                other => other,
            },
            other => other,
        });
    }
}

#[test]
fn committed_offset_is_json() {
    let key =
        offset_commit_key::OffsetCommitKey { group: "a \"b\"\u{7}".into(), topic: "t".into(), partition: 3 };
    let key = [&[0, 1], &*key.to_vec(0)].concat();
    assert_eq!(
        decode("__consumer_offsets", Some(&key), None).unwrap(),
        r#"{"record":"OffsetCommitKey","group":"a \"b\"\u0007","topic":"t","partition":3}"#
    );
    let member =
        group_metadata_value::MemberMetadata { subscription: vec![0, 200].into(), ..Default::default() };
    let value = group_metadata_value::GroupMetadataValue { members: vec![member], ..Default::default() };
    let json =
        decode("__consumer_offsets", Some(&[0, 2]), Some(&[&[0, 3], &*value.to_vec(3)].concat())).unwrap();
    let json: serde_json::Value = serde_json::from_str(&json).unwrap();
    assert_eq!(
        (&json["members"][0]["subscription"], &json["members"][0]["group_instance_id"]),
        (&json!("\0È"), &json!(null))
    );
}
