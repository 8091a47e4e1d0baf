//! The *receipt*: the record that follows the records of a decision in their batch, and holds their events.
//!
//! It is a `NoOpRecord` with a tagged field, which Apache Kafka ignores. The field has the protocol's
//! flexible encoding:
//!
//! ```text
//! version: i8 (0)   record_count: u32   time_ms: i64   author   events
//! ```

use std::collections::BTreeMap;
use std::net::IpAddr;

use ottla_protocol::messages::no_op_record::NoOpRecord;
use ottla_protocol::types::{BrokerId, Uuid};
use ottla_protocol::wire::{Reader, Writer};

use super::{Action, Author, Change, Event, Outcome, Resource, Value};
use crate::image::{ClientQuotaEntity, StandardAcl};
use crate::record::MetadataRecord;

const VERSION: i8 = 0;
/// Upper bound in bytes for the encoding of a receipt without its events.
const HEADER_SIZE_MAX: usize = 128 + 2 * super::NAME_SIZE_MAX;
/// Upper bound in bytes for the encoding of the gap that stands for omitted events.
const GAP_SIZE_MAX: usize = 256;

/// The events of one decision.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Receipt {
    /// Number of records of the decision. They directly precede the receipt.
    pub record_count: usize,
    /// The bounded events, which all have the same time and author. A decision may have none.
    pub events: Vec<Event>,
}

impl Receipt {
    /// Returns the record, with a field of at most `size_max` bytes. A request must not fail because of its
    /// events, so they lose their changes if they do not fit, and then a gap replaces the last ones.
    ///
    /// Returns `None` if not even a gap fits. The copier then reports the records without a receipt.
    #[must_use]
    pub fn to_record(&self, size_max: usize) -> Option<MetadataRecord> {
        let events_size_max = size_max.checked_sub(HEADER_SIZE_MAX + GAP_SIZE_MAX)?;

        let mut encoded: Vec<Vec<u8>> = self.events.iter().map(encode_event).collect();
        if encoded.iter().map(Vec::len).sum::<usize>() > events_size_max {
            encoded = self.encode_without_changes(events_size_max);
        }

        let mut writer = new_writer();
        writer.i8(VERSION);
        writer.u32(u32::try_from(self.record_count).ok()?);
        if let Some(first) = self.events.first() {
            writer.i64(first.time_ms);
            write_author(&mut writer, &first.author);
        }
        for event in &encoded {
            writer.raw(event);
        }
        Some(NoOpRecord { ottla_audit_events: writer.into_vec().into() }.into())
    }

    /// Returns the receipt in `record`, or `None` if it has none that this version can decode.
    #[must_use]
    pub fn from_record(record: &MetadataRecord) -> Option<Self> {
        let MetadataRecord::NoOp(record) = record else { return None };
        let mut reader = Reader::new(&record.ottla_audit_events).trusted();
        reader.set_flexible(true);

        if reader.i8().ok()? != VERSION {
            return None;
        }
        let record_count = usize::try_from(reader.u32().ok()?).ok()?;

        let mut events = Vec::new();
        if reader.remaining() > 0 {
            let time_ms = reader.i64().ok()?;
            let author = read_author(&mut reader)?;
            while reader.remaining() > 0 {
                events.push(read_event(&mut reader, time_ms, &author)?.bounded());
            }
        }
        Some(Self { record_count, events })
    }

    /// Encodes the first events without their changes, in `size_max` bytes, and then a gap for the others.
    fn encode_without_changes(&self, size_max: usize) -> Vec<Vec<u8>> {
        let mut encoded = Vec::new();
        let mut size = 0;
        for (index, event) in self.events.iter().enumerate() {
            let bytes = encode_event(&event.clone().bounded_to(0));
            size += bytes.len();
            if size > size_max {
                let lost_count = (self.events.len() - index) as u64;
                let gap =
                    Event::gap(event.time_ms, lost_count, "the request was too large for all its events");
                encoded.push(encode_event(&gap));
                break;
            }
            encoded.push(bytes);
        }
        encoded
    }
}

fn new_writer() -> Writer {
    let mut writer = Writer::new();
    writer.set_flexible(true);
    writer
}

fn write_author(writer: &mut Writer, author: &Author) {
    writer.string(&author.principal);
    writer.nullable_string(author.address.map(|address| address.to_string()).as_deref());
    writer.nullable_string(author.client_id.as_deref());
}

fn read_author(reader: &mut Reader<'_>) -> Option<Author> {
    let principal = reader.string().ok()?;
    let address = reader.nullable_string().ok()?.map(|text| text.parse::<IpAddr>()).transpose().ok()?;
    let client_id = reader.nullable_string().ok()?;
    Some(Author { principal, address, client_id })
}

/// Encodes an event without its time and its author.
fn encode_event(event: &Event) -> Vec<u8> {
    let mut writer = new_writer();
    writer.string(event.action.name());
    write_resource(&mut writer, &event.resource);
    writer.string(event.outcome.name());
    writer.nullable_string(event.detail.as_deref());
    writer.unsigned_varlong(event.count);
    writer.bool(event.is_truncated);

    writer.unsigned_varlong(event.changes.len() as u64);
    for change in &event.changes {
        writer.string(&change.key);
        write_value(&mut writer, &change.before);
        write_value(&mut writer, &change.after);
        write_id(&mut writer, change.topic_id);
    }
    writer.into_vec()
}

fn read_event(reader: &mut Reader<'_>, time_ms: i64, author: &Author) -> Option<Event> {
    let action = Action::from_name(&reader.str().ok()?)?;
    let mut event = Event::new(time_ms, author.clone(), action, read_resource(reader)?);
    event.outcome = Outcome::from_name(&reader.str().ok()?)?;
    event.detail = reader.nullable_string().ok()?;
    event.count = reader.unsigned_varlong().ok()?;
    event.is_truncated = reader.bool().ok()?;

    for _ in 0..reader.unsigned_varlong().ok()? {
        let key = reader.string().ok()?;
        let before = read_value(reader)?;
        let after = read_value(reader)?;
        let topic_id = read_id(reader).ok()?;
        event.changes.push(Change { key, before, after, topic_id });
    }
    Some(event)
}

fn write_resource(writer: &mut Writer, resource: &Resource) {
    writer.string(resource.kind());
    match resource {
        Resource::Node(id) => writer.i32(id.0),
        Resource::Topic { name, id } => {
            writer.string(name);
            write_id(writer, *id);
        }
        Resource::Acl(acl) => {
            writer.i8(acl.resource_type);
            writer.string(&acl.resource_name);
            writer.i8(acl.pattern_type);
            writer.string(&acl.principal);
            writer.string(&acl.host);
            writer.i8(acl.operation);
            writer.i8(acl.permission_type);
        }
        Resource::Quota(entity) => {
            writer.unsigned_varlong(entity.entries.len() as u64);
            for (entity_type, name) in &entity.entries {
                writer.string(entity_type);
                writer.nullable_string(name.as_deref());
            }
        }
        _ => writer.string(&resource.name()),
    }
}

fn read_resource(reader: &mut Reader<'_>) -> Option<Resource> {
    let kind = reader.string().ok()?;
    Some(match kind.as_str() {
        "node" => Resource::Node(BrokerId(reader.i32().ok()?)),
        "topic" => Resource::Topic { name: reader.string().ok()?, id: read_id(reader).ok()? },
        "acl" => Resource::Acl(StandardAcl {
            resource_type: reader.i8().ok()?,
            resource_name: reader.string().ok()?,
            pattern_type: reader.i8().ok()?,
            principal: reader.string().ok()?,
            host: reader.string().ok()?,
            operation: reader.i8().ok()?,
            permission_type: reader.i8().ok()?,
        }),
        "quota" => {
            let mut entries = BTreeMap::new();
            for _ in 0..reader.unsigned_varlong().ok()? {
                entries.insert(reader.string().ok()?, reader.nullable_string().ok()?);
            }
            Resource::Quota(ClientQuotaEntity { entries })
        }
        _ => Resource::from_name(&kind, &reader.str().ok()?)?,
    })
}

fn write_value(writer: &mut Writer, value: &Value) {
    match value {
        Value::Absent => writer.i8(0),
        Value::Hidden => writer.i8(1),
        Value::Text(text) => {
            writer.i8(2);
            writer.string(text);
        }
    }
}

fn read_value(reader: &mut Reader<'_>) -> Option<Value> {
    match reader.i8().ok()? {
        0 => Some(Value::Absent),
        1 => Some(Value::Hidden),
        2 => reader.string().ok().map(Value::Text),
        _ => None,
    }
}

fn write_id(writer: &mut Writer, id: Option<Uuid>) {
    writer.bool(id.is_some());
    if let Some(id) = id {
        writer.uuid(id);
    }
}

fn read_id(reader: &mut Reader<'_>) -> Result<Option<Uuid>, ottla_protocol::wire::DecodeError> {
    if reader.bool()? { reader.uuid().map(Some) } else { Ok(None) }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::audit::NAME_SIZE_MAX;
    use crate::audit::bounds::CLIENT_ID_SIZE_MAX;

    fn receipt() -> Receipt {
        let acl = StandardAcl {
            resource_type: 2,
            resource_name: "orders".into(),
            pattern_type: 4,
            principal: "User:bob".into(),
            host: "*".into(),
            operation: 5,
            permission_type: 3,
        };
        let entries = BTreeMap::from([("user".into(), None), ("client-id".into(), Some("shop".into()))]);
        let resources = [
            Resource::Cluster,
            Resource::Node(BrokerId(3)),
            Resource::Topic { name: "orders".into(), id: Some(Uuid([7; 16])) },
            Resource::Group("g".repeat(500)),
            Resource::Acl(acl),
            Resource::Quota(ClientQuotaEntity { entries }),
        ];

        let author = Author {
            principal: "p".repeat(NAME_SIZE_MAX),
            address: "ffff:ffff:ffff:ffff:ffff:ffff:ffff:ffff".parse().ok(),
            client_id: Some("c".repeat(CLIENT_ID_SIZE_MAX)),
        };
        let changes = vec![
            Change::new("a", Value::Absent, Value::of("v".repeat(1000))),
            Change::new("b", Value::Hidden, Value::of("")),
        ];
        let event = |resource| Event {
            changes: changes.clone(),
            ..Event::new(5, author.clone(), Action::ConfigAlter, resource)
        };
        Receipt { record_count: 9, events: resources.map(event).to_vec() }
    }

    fn field(record: &MetadataRecord) -> Vec<u8> {
        let MetadataRecord::NoOp(record) = record else { panic!("{record:?}") };
        record.ottla_audit_events.to_vec()
    }

    #[test]
    fn receipts_round_trip() {
        for receipt in [receipt(), Receipt { record_count: 1, events: Vec::new() }] {
            assert_eq!(Receipt::from_record(&receipt.to_record(1 << 20).unwrap()), Some(receipt));
        }
    }

    #[test]
    fn events_that_do_not_fit_lose_their_changes() {
        let events = receipt().events.into_iter();
        let expected = events.map(|event| Event { changes: Vec::new(), is_truncated: true, ..event });

        let stored = Receipt::from_record(&receipt().to_record(5000).unwrap()).unwrap();
        assert_eq!(stored.events, expected.collect::<Vec<_>>());
    }

    #[test]
    fn receipt_never_exceeds_its_limit_and_accounts_for_every_event() {
        assert_eq!(receipt().to_record(HEADER_SIZE_MAX), None);

        for size_max in (HEADER_SIZE_MAX + GAP_SIZE_MAX..10_000).step_by(37) {
            let record = receipt().to_record(size_max).unwrap();
            let events = Receipt::from_record(&record).unwrap().events;

            assert!(field(&record).len() <= size_max);
            assert_eq!(events.iter().map(|event| event.count).sum::<u64>(), 6);
        }
    }

    proptest! {
        #[test]
        fn mutated_receipt_is_rejected_or_bounded(index: prop::sample::Index, byte: u8) {
            let mut bytes = field(&receipt().to_record(1 << 20).unwrap());
            *index.get_mut(&mut bytes) = byte;

            let decoded = Receipt::from_record(&NoOpRecord { ottla_audit_events: bytes.into() }.into());
            for event in decoded.into_iter().flat_map(|receipt| receipt.events) {
                prop_assert_eq!(event.clone().bounded(), event);
            }
        }
    }
}
