//! The comparison of Protobuf schemas, by the rules of Confluent's registry. Fields and extensions are
//! matched by number.

use std::collections::{BTreeMap, BTreeSet};

use ottla_protocol::collect::CollectTree;
use prost_reflect::{Cardinality, ExtensionDescriptor, FieldDescriptor, Kind, MessageDescriptor};

use super::{Protobuf, all_messages};
use crate::schema::fault::shortened;
use crate::schema::{Fault, MESSAGE_COUNT_MAX};

impl Protobuf {
    /// Returns the reasons why this schema cannot read the messages of `writer`. Messages are matched by
    /// their full names.
    pub fn read_problems(&self, writer: &Self) -> Result<Vec<String>, Fault> {
        let package = self.file.package_name();
        let written_package = writer.file.package_name();
        if package != written_package {
            return Ok(vec![format!(
                "the reader's package is `{package}`, but the writer's is `{written_package}`"
            )]);
        }

        // The records of a file that only passes on an import have the messages of that import.
        let pending = all_messages(writer.messages.file());
        let mut comparison = Comparison { pending, ..Comparison::default() };
        comparison.pending.retain(|message| !message.is_map_entry());
        comparison.pending.reverse();

        // A field may add the message of its type to `pending`, which can be one of an import.
        let mut compared = BTreeSet::new();
        while let Some(written) = comparison.pending.pop() {
            if comparison.problems.len() >= MESSAGE_COUNT_MAX {
                break;
            }
            if !compared.insert(written.full_name().to_owned()) {
                continue;
            }

            // A message may have moved to an import, so it is searched in the whole pool.
            match self.file.parent_pool().get_message_by_name(written.full_name()) {
                Some(message) => {
                    comparison.compare(&message, &written);
                }
                None => comparison.report(written.full_name(), "the reader lacks this message"),
            }
        }
        Ok(comparison.problems)
    }
}

/// The properties of a field or an extension that determine its encoding.
struct FieldType {
    kind: Kind,
    is_group: bool,
    is_list: bool,
}

impl FieldType {
    fn of_field(field: &FieldDescriptor) -> Self {
        Self { kind: field.kind(), is_group: field.is_group(), is_list: field.is_list() }
    }

    fn of_extension(extension: &ExtensionDescriptor) -> Self {
        Self { kind: extension.kind(), is_group: extension.is_group(), is_list: extension.is_list() }
    }

    /// Returns the type of the field or the extension of `message` that has `number`.
    fn find(message: &MessageDescriptor, number: u32) -> Option<Self> {
        match message.get_field(number) {
            Some(field) => Some(Self::of_field(&field)),
            None => message.get_extension(number).as_ref().map(Self::of_extension),
        }
    }
}

#[derive(Default)]
struct Comparison {
    /// The writer's messages that remain to be compared.
    pending: Vec<MessageDescriptor>,
    problems: Vec<String>,
}

impl Comparison {
    fn compare(&mut self, reader: &MessageDescriptor, writer: &MessageDescriptor) {
        for field in reader.fields() {
            if let Some(written) = FieldType::find(writer, field.number()) {
                self.compare_types(&FieldType::of_field(&field), &written, field.full_name());
            }
        }
        for extension in reader.extensions() {
            if let Some(written) = FieldType::find(writer, extension.number()) {
                self.compare_types(&FieldType::of_extension(&extension), &written, extension.full_name());
            }
        }

        self.compare_presence(reader, writer);
    }

    /// Compares which fields are required, and which exclude each other in a oneof.
    fn compare_presence(&mut self, reader: &MessageDescriptor, writer: &MessageDescriptor) {
        let oneofs =
            |message: &MessageDescriptor| message.fields().filter_map(|field| oneof_of(&field)).collect_set();
        let own_oneofs = oneofs(reader);
        let written_oneofs = oneofs(writer);

        // A field of the writer must stay required, and must stay in its oneof if the reader has that oneof.
        for written in writer.fields() {
            let field = reader.get_field(written.number());
            if is_required(&written) && !field.as_ref().is_some_and(is_required) {
                self.report(written.full_name(), "the writer requires it, but the reader does not");
            }
            if let Some(oneof) = oneof_of(&written).filter(|name| own_oneofs.contains(name))
                && field.as_ref().and_then(oneof_of).as_ref() != Some(&oneof)
            {
                self.report(written.full_name(), &format!("it is no longer in the oneof {oneof}"));
            }
        }

        // For each new oneof, the origin of its latest field: a oneof of the writer, or none.
        let mut origins = BTreeMap::new();
        for field in reader.fields() {
            let written = writer.get_field(field.number());
            if is_required(&field) && !written.as_ref().is_some_and(is_required) {
                self.report(field.full_name(), "the reader requires it, but the writer does not");
            }

            let Some(written) = written else { continue };
            let Some(oneof) = oneof_of(&field) else { continue };
            let origin = oneof_of(&written);
            if origin.as_ref() == Some(&oneof) {
                continue;
            }

            // The field has moved into `oneof`, of which the reader keeps only one field. So the writer must
            // never set two of them. That holds for one field in a new oneof, and for a renamed oneof.
            if written_oneofs.contains(&oneof) {
                self.report(field.full_name(), &format!("it has moved into the existing oneof {oneof}"));
            } else if let Some(earlier_origin) = origins.insert(oneof.clone(), origin.clone())
                && (earlier_origin.is_none() || earlier_origin != origin)
            {
                self.report(field.full_name(), &format!("several fields have moved into the oneof {oneof}"));
            }
        }
    }

    /// Reports if the reader's `field` cannot read the writer's field with the same number.
    fn compare_types(&mut self, field: &FieldType, written: &FieldType, name: &str) {
        let kind = &field.kind;
        let written_kind = &written.kind;
        let is_readable = match (kind, written_kind) {
            // The name of a map's entry type does not matter, only its key and its value.
            (Kind::Message(own), Kind::Message(other)) if own.is_map_entry() && other.is_map_entry() => {
                for (own, other) in own.fields().zip(other.fields()) {
                    self.compare_types(&FieldType::of_field(&own), &FieldType::of_field(&other), name);
                }
                true
            }
            (Kind::Message(own), Kind::Message(other)) => {
                if !other.is_map_entry() {
                    self.pending.push(other.clone());
                }
                own.full_name() == other.full_name() && field.is_group == written.is_group
            }
            _ => encoding(kind) == encoding(written_kind),
        };

        // Repeated numbers may be packed, which a single field cannot read. Strings, bytes and messages never
        // are.
        let is_number = !matches!(kind, Kind::String | Kind::Bytes | Kind::Message(_));
        if !is_readable {
            self.report(name, &format!("the reader's {kind:?} cannot read the writer's {written_kind:?}"));
        } else if is_number && field.is_list != written.is_list {
            self.report(name, "a number is repeated in only one of the schemas");
        }
    }

    fn report(&mut self, name: &str, reason: &str) {
        self.problems.push(format!("{name}: {}", shortened(reason.to_owned())));
    }
}

/// Returns a number that is equal for the types that can read each other.
const fn encoding(kind: &Kind) -> u8 {
    match kind {
        Kind::Int32 | Kind::Int64 | Kind::Uint32 | Kind::Uint64 | Kind::Bool | Kind::Enum(_) => 0,
        Kind::Sint32 | Kind::Sint64 => 1,
        Kind::String | Kind::Bytes => 2,
        Kind::Fixed32 | Kind::Sfixed32 => 3,
        Kind::Fixed64 | Kind::Sfixed64 => 4,
        Kind::Float => 5,
        Kind::Double => 6,
        Kind::Message(_) => 7,
    }
}

fn is_required(field: &FieldDescriptor) -> bool {
    field.cardinality() == Cardinality::Required
}

/// Returns the name of a field's oneof, unless that only marks the field as optional.
fn oneof_of(field: &FieldDescriptor) -> Option<String> {
    if field.field_descriptor_proto().proto3_optional() {
        return None;
    }
    field.containing_oneof().map(|oneof| oneof.name().to_owned())
}
