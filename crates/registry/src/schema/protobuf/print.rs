//! The printer of `.proto` text.
//!
//! A record names its message by position, so the order of messages never changes. That includes the hidden
//! messages of maps and groups, which take their position from their field.

use std::collections::{BTreeSet, VecDeque};
use std::ops::RangeInclusive;

use ottla_protocol::collect::CollectTree;
use prost_reflect::prost_types::FieldDescriptorProto;
use prost_reflect::prost_types::field_descriptor_proto::{Label, Type};
use prost_reflect::{EnumDescriptor, ExtensionDescriptor, FileDescriptor, Kind, MessageDescriptor, Syntax};

use super::elements::{Options, quoted};

const FIELD_NUMBER_MAX: i64 = (1 << 29) - 1;

/// The order of fields, imports and options.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::schema) enum Order {
    Declared,
    Sorted,
}

/// The spelling of type names.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Names {
    /// Without the enclosing scopes that the field shares with the type.
    Short,
    Full,
}

pub(super) fn print(file: &FileDescriptor, options: &Options, names: Names, order: Order) -> String {
    let mut printer = Printer { file, options, names, order, text: String::new(), depth: 0 };
    printer.file();
    printer.text
}

struct Printer<'a> {
    file: &'a FileDescriptor,
    options: &'a Options,
    names: Names,
    order: Order,
    text: String,
    depth: usize,
}

/// A field or an extension.
struct Field<'a> {
    full_name: &'a str,
    proto: &'a FieldDescriptorProto,
    kind: Kind,
}

impl Printer<'_> {
    fn file(&mut self) {
        let file = self.file;
        let proto = self.file.file_descriptor_proto();
        self.line(if file.syntax() == Syntax::Proto3 {
            r#"syntax = "proto3";"#
        } else {
            r#"syntax = "proto2";"#
        });
        if !file.package_name().is_empty() {
            self.line(&format!("package {};", file.package_name()));
        }
        let imports = proto.dependency.iter().zip(0..).map(|(name, index)| {
            let modifiers = [(&proto.public_dependency, "public "), (&proto.weak_dependency, "weak ")];
            let modifier = modifiers.into_iter().find(|(indexes, _)| indexes.contains(&index));
            format!("import {}{};", modifier.map_or("", |it| it.1), quoted(name.as_bytes()))
        });
        let options = self.options_of("").into_iter().map(|option| format!("option {option};")).collect();
        for lines in [self.ordered(imports.collect()), options] {
            self.text += if lines.is_empty() { "" } else { "\n" };
            lines.iter().for_each(|line| self.line(line));
        }
        self.text.push('\n');
        let extensions: Vec<_> = file.extensions().collect();
        let mut messages = declared(file.messages(), extensions.iter().map(|it| (it.is_group(), it.kind())));
        messages.drain(..).for_each(|message| self.message(&message));
        file.enums().for_each(|it| self.enumeration(&it));
        extensions.iter().for_each(|extension| self.extension(extension));
        for service in file.services() {
            self.open(&format!("service {}", service.name()), service.full_name());
            for method in service.methods() {
                let [input, output] = [
                    (method.input(), method.is_client_streaming()),
                    (method.output(), method.is_server_streaming()),
                ]
                .map(|(it, is_stream)| {
                    let name = self.type_name(it.full_name(), service.full_name());
                    if is_stream { format!("stream {name}") } else { name }
                });
                let head = format!("rpc {} ({input}) returns ({output})", method.name());
                if self.options_of(method.full_name()).is_empty() {
                    self.line(&format!("{head};"));
                } else {
                    self.open(&head, method.full_name());
                    self.close();
                }
            }
            self.close();
        }
    }

    fn message(&mut self, message: &MessageDescriptor) {
        self.open(&format!("message {}", message.name()), message.full_name());
        self.body(message);
    }

    fn body(&mut self, message: &MessageDescriptor) {
        let proto = message.descriptor_proto();
        let widen = |range: std::ops::Range<u32>| i64::from(range.start)..=i64::from(range.end) - 1;
        self.ranges("reserved", message.reserved_ranges().map(widen), FIELD_NUMBER_MAX);
        self.reserved_names(&proto.reserved_name);
        self.ranges("extensions", message.extension_ranges().map(widen), FIELD_NUMBER_MAX);
        let mut fields: Vec<_> =
            proto.field.iter().filter_map(|it| message.get_field_by_name(it.name())).collect();
        let extensions: Vec<_> = message.child_extensions().collect();
        let hidden = fields.iter().map(|it| (it.is_map() || it.is_group(), it.kind()));
        let hidden = hidden.chain(extensions.iter().map(|it| (it.is_group(), it.kind())));
        let mut nested = declared(message.child_messages(), hidden);
        let has_only_maps = nested.is_empty() && fields.iter().all(|it| !it.is_group());
        if self.order == Order::Sorted && (has_only_maps || nested.len() == proto.nested_type.len()) {
            fields.sort_by_key(|field| field.number());
        }
        let mut printed_oneofs = BTreeSet::new();
        for field in &fields {
            let oneof =
                field.containing_oneof().filter(|_| !field.field_descriptor_proto().proto3_optional());
            if oneof.as_ref().is_some_and(|it| !printed_oneofs.insert(it.name().to_owned())) {
                continue;
            }
            let mut members = oneof.as_ref().map_or_else(|| vec![field.clone()], |it| it.fields().collect());
            if self.order == Order::Sorted && members.iter().all(|it| !it.is_group()) {
                members.sort_by_key(|field| field.number());
            }
            if let Some(Kind::Message(hidden)) =
                members.iter().find(|it| it.is_map() || it.is_group()).map(|it| it.kind())
            {
                while let Some(earlier) = nested.pop_front_if(|it| it.path() < hidden.path()) {
                    self.message(&earlier);
                }
            }
            oneof.iter().for_each(|it| self.open(&format!("oneof {}", it.name()), it.full_name()));
            for it in &members {
                self.field(&Field {
                    full_name: it.full_name(),
                    proto: it.field_descriptor_proto(),
                    kind: it.kind(),
                });
            }
            oneof.iter().for_each(|_| self.close());
        }
        if !fields.is_empty() && (!nested.is_empty() || !proto.enum_type.is_empty()) {
            self.text.push('\n');
        }
        nested.iter().for_each(|it| self.message(it));
        message.child_enums().for_each(|it| self.enumeration(&it));
        extensions.iter().for_each(|extension| self.extension(extension));
        self.close();
    }

    fn field(&mut self, Field { full_name, proto, kind }: &Field<'_>) {
        let name = proto.name();
        let number = proto.number();
        let mut options = self.options_of(full_name);
        if let Some(default) = &proto.default_value {
            options.insert(
                0,
                match kind {
                    Kind::String => format!("default = {}", quoted(default.as_bytes())),
                    // The descriptor holds it with its escapes.
                    Kind::Bytes => format!("default = \"{default}\""),
                    _ => format!(
                        "default = {}",
                        if kind.as_enum().is_some() { default.clone() } else { default.to_lowercase() }
                    ),
                },
            );
        }
        if let Some(json_name) = proto.json_name.as_ref().filter(|it| **it != camel_case(name)) {
            options.push(format!("json_name = {}", quoted(json_name.as_bytes())));
        }
        let options = if options.is_empty() { String::new() } else { format!(" [{}]", options.join(", ")) };
        let label = match proto.label() {
            Label::Repeated => "repeated ",
            Label::Required => "required ",
            _ if proto.proto3_optional() => "optional ",
            _ if self.file.syntax() == Syntax::Proto3 || proto.oneof_index.is_some() => "",
            Label::Optional => "optional ",
        };
        let type_name = |kind: &Kind| match kind {
            Kind::Message(it) => self.type_name(it.full_name(), full_name),
            Kind::Enum(it) => self.type_name(it.full_name(), full_name),
            scalar => format!("{scalar:?}"),
        };
        match kind {
            Kind::Message(entry) if entry.is_map_entry() => {
                let [key, value] = [entry.map_entry_key_field(), entry.map_entry_value_field()]
                    .map(|it| type_name(&it.kind()));
                self.line(&format!("map<{key}, {value}> {name} = {number}{options};"));
            }
            // A group that is not defined by its field could contain itself.
            Kind::Message(group) if proto.r#type() == Type::Group && is_defined_by(group, full_name) => {
                self.open(&format!("{label}group {} = {number}{options}", group.name()), group.full_name());
                self.body(group);
            }
            _ => self.line(&format!("{label}{} {name} = {number}{options};", type_name(kind))),
        }
    }

    fn extension(&mut self, it: &ExtensionDescriptor) {
        self.line(&format!(
            "extend {} {{",
            self.type_name(it.containing_message().full_name(), it.full_name())
        ));
        self.depth += 1;
        self.field(&Field { full_name: it.full_name(), proto: it.field_descriptor_proto(), kind: it.kind() });
        self.close();
    }

    fn enumeration(&mut self, enumeration: &EnumDescriptor) {
        let proto = enumeration.enum_descriptor_proto();
        self.open(&format!("enum {}", enumeration.name()), enumeration.full_name());
        let ranges = enumeration.reserved_ranges().map(|it| i64::from(*it.start())..=i64::from(*it.end()));
        self.ranges("reserved", ranges, i32::MAX.into());
        self.reserved_names(&proto.reserved_name);
        let mut values: Vec<_> = proto.value.iter().collect();
        // The first value is the default.
        if let (Order::Sorted, [_, rest @ ..]) = (self.order, &mut *values) {
            rest.sort_by_key(|value| value.number());
        }
        for value in values {
            let options = self.options_of(&format!("{}.{}", enumeration.full_name(), value.name()));
            let options =
                if options.is_empty() { String::new() } else { format!(" [{}]", options.join(", ")) };
            self.line(&format!("{} = {}{options};", value.name(), value.number()));
        }
        self.close();
    }

    fn ranges(&mut self, keyword: &str, ranges: impl Iterator<Item = RangeInclusive<i64>>, max: i64) {
        let mut ranges: Vec<_> = ranges.map(RangeInclusive::into_inner).collect();
        ranges.sort_unstable();
        let texts = ranges.into_iter().map(|(first, last)| match last {
            _ if last == first => first.to_string(),
            _ if last >= max => format!("{first} to max"),
            _ => format!("{first} to {last}"),
        });
        self.statement(keyword, &texts.collect::<Vec<_>>());
    }

    fn reserved_names(&mut self, names: &[String]) {
        self.statement("reserved", &self.ordered(names.iter().map(|name| quoted(name.as_bytes())).collect()));
    }

    fn statement(&mut self, keyword: &str, items: &[String]) {
        if !items.is_empty() {
            self.line(&format!("{keyword} {};", items.join(", ")));
        }
    }

    /// Returns the name under which the element `user` refers to the type `name`.
    fn type_name(&self, name: &str, user: &str) -> String {
        if self.names == Names::Full {
            return format!(".{name}");
        }
        let package = self.file.package_name();
        let mut scopes =
            user.rmatch_indices('.').map(|(at, _)| &user[..=at]).filter(|it| it.len() > package.len());
        scopes.find_map(|scope| name.strip_prefix(scope)).unwrap_or(name).to_owned()
    }

    fn options_of(&self, full_name: &str) -> Vec<String> {
        let name =
            full_name.strip_prefix(self.file.package_name()).unwrap_or(full_name).trim_start_matches('.');
        let mut options: Vec<_> = self.options.of(name).iter().collect();
        if self.order == Order::Sorted {
            // The values of a repeated option keep their order.
            options.sort_by_key(|(name, _)| name);
        }
        options.into_iter().map(|(name, value)| format!("{name} = {value}")).collect()
    }

    fn ordered(&self, mut items: Vec<String>) -> Vec<String> {
        if self.order == Order::Sorted {
            items.sort();
        }
        items
    }

    /// Starts the block of an element, with its options.
    fn open(&mut self, head: &str, full_name: &str) {
        self.line(&format!("{head} {{"));
        self.depth += 1;
        self.options_of(full_name).iter().for_each(|option| self.line(&format!("option {option};")));
    }

    fn close(&mut self) {
        self.depth -= 1;
        self.line("}");
    }

    fn line(&mut self, line: &str) {
        self.text.extend(std::iter::repeat_n("  ", self.depth).chain([line, "\n"]));
    }
}

/// Returns the messages that are not the type of a map or a group. `fields` tells which fields are those.
fn declared(
    messages: impl Iterator<Item = MessageDescriptor>,
    fields: impl Iterator<Item = (bool, Kind)>,
) -> VecDeque<MessageDescriptor> {
    let kinds = fields.filter_map(|(is_hidden, kind)| kind.as_message().filter(|_| is_hidden).cloned());
    let hidden = kinds.map(|it| it.full_name().to_owned()).collect_set();
    messages.filter(|it| !hidden.contains(it.full_name())).collect()
}

/// Returns `true` if `group` is in the scope of the field, and has its name.
fn is_defined_by(group: &MessageDescriptor, field: &str) -> bool {
    let scope = group.full_name().strip_suffix(group.name()).unwrap_or_default();
    field.strip_prefix(scope) == Some(&group.name().to_lowercase())
}

/// Returns the name that a field has in JSON by default.
fn camel_case(name: &str) -> String {
    let mut parts = name.split('_');
    let first = parts.next().unwrap_or_default().to_owned();
    parts.fold(first, |text, part| {
        text + &part.get(..1).unwrap_or_default().to_uppercase() + part.get(1..).unwrap_or_default()
    })
}
