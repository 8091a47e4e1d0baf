//! The printer of `.proto` text, which Java's clients read with Square's Wire.
//!
//! A record names its message by position, so the order of messages never changes. For `protoc` an implicit
//! message has the position of its field, so the messages before it are printed before that field.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use prost_reflect::prost_types::field_descriptor_proto::{Label, Type};
use prost_reflect::prost_types::{
    DescriptorProto, EnumDescriptorProto, FieldDescriptorProto, ServiceDescriptorProto,
};

use super::definition::{
    Definition, FIELD_NUMBER_MAX, ImportKind, camel_case, is_group_of, is_map_entry, oneof_index, qualify,
    take_root, type_name,
};
use super::parse::scalar_type;
use super::scanner::{escape, quoted, unescape};

/// The words that some parser does not take for the start of a type's name.
const KEYWORDS: &str =
    "enum extend extensions group map message oneof option optional repeated required reserved stream";

/// The spelling of type names.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Names {
    /// Without the enclosing scopes that the field shares with the type.
    Short,
    Full,
}

/// Returns the text of a file whose type names are resolved.
pub(super) fn print(definition: &Definition, names: Names) -> String {
    let mut printer = Printer { definition, names, text: String::new(), depth: 0 };
    printer.file();
    printer.text
}

struct Printer<'a> {
    definition: &'a Definition,
    names: Names,
    text: String,
    depth: usize,
}

/// The file or the message whose content is being printed.
struct Scope<'a> {
    local_name: &'a str,
    /// The implicit messages, by their type names.
    implicit: BTreeMap<String, &'a DescriptorProto>,
    /// The messages that remain to be printed, with `None` at the position of an implicit one.
    pending: VecDeque<Option<&'a DescriptorProto>>,
}

impl<'a> Scope<'a> {
    fn new(definition: &Definition, local_name: &'a str, content: &'a DescriptorProto) -> Self {
        let mut scope = Self { local_name, implicit: BTreeMap::new(), pending: VecDeque::new() };
        for nested in &content.nested_type {
            let name = qualify(local_name, nested.name());
            if definition.implicit.contains(&name) {
                scope.implicit.insert(type_name(definition.file.package(), &name), nested);
                scope.pending.push_back(None);
            } else {
                scope.pending.push_back(Some(nested));
            }
        }
        scope
    }

    /// Returns the implicit message that `field` declares.
    fn declared_by(&self, field: &FieldDescriptorProto) -> Option<&'a DescriptorProto> {
        let message = *self.implicit.get(field.type_name())?;
        if is_map_entry(message) || is_group_of(field, message) { Some(message) } else { None }
    }
}

impl Printer<'_> {
    fn file(&mut self) {
        let definition = self.definition;
        let syntax = if definition.is_proto3() { "proto3" } else { "proto2" };
        self.line(&format!("syntax = \"{syntax}\";"));
        if !definition.file.package().is_empty() {
            self.line(&format!("package {};", definition.file.package()));
        }

        if !definition.imports.is_empty() {
            self.text.push('\n');
        }
        for (kind, name) in &definition.imports {
            let modifier = match kind {
                ImportKind::Plain => "",
                ImportKind::Public => "public ",
                ImportKind::Weak => "weak ",
            };
            self.line(&format!("import {modifier}{};", quoted(name.as_bytes())));
        }

        if !definition.options.of("").is_empty() {
            self.text.push('\n');
        }
        self.option_statements("");

        self.text.push('\n');
        self.content("", &take_root(&mut definition.file.clone()));
        for service in &definition.file.service {
            self.service(service);
        }
    }

    fn message(&mut self, scope: &str, message: &DescriptorProto) {
        self.message_block(&format!("message {}", message.name()), scope, message);
    }

    fn message_block(&mut self, head: &str, scope: &str, message: &DescriptorProto) {
        let local_name = qualify(scope, message.name());
        self.open(head);
        self.option_statements(&local_name);
        if is_map_entry(message) {
            self.line("option map_entry = true;");
        }

        // The ranges of a message have an exclusive end in a descriptor, and an inclusive one in a text.
        let reserved =
            message.reserved_range.iter().map(|range| (range.start(), range.end().saturating_sub(1)));
        self.ranges("reserved", reserved.collect(), FIELD_NUMBER_MAX);
        self.reserved_names(&message.reserved_name);
        let extensions =
            message.extension_range.iter().map(|range| (range.start(), range.end().saturating_sub(1)));
        self.ranges("extensions", extensions.collect(), FIELD_NUMBER_MAX);

        self.content(&local_name, message);
        self.close();
    }

    /// Prints the fields, the types and the extensions of a message or of the file.
    fn content(&mut self, local_name: &str, content: &DescriptorProto) {
        let mut scope = Scope::new(self.definition, local_name, content);

        // A oneof is printed as a whole, at the place of its first field.
        let mut printed_oneofs = BTreeSet::new();
        for field in &content.field {
            match oneof_index(field) {
                None => {
                    self.messages_before(&mut scope, field);
                    self.field(&scope, field);
                }
                Some(index) if printed_oneofs.insert(index) => self.oneof(&mut scope, content, index),
                Some(_) => {}
            }
        }

        // Extensions come last, except that a group among them must keep its position.
        let last_group = content.extension.iter().rposition(|field| scope.declared_by(field).is_some());
        let (early, late) = content.extension.split_at(last_group.map_or(0, |index| index + 1));
        for extension in early {
            self.extension(&mut scope, extension);
        }

        let has_types = !scope.pending.is_empty() || !content.enum_type.is_empty();
        if has_types && !content.field.is_empty() {
            self.text.push('\n');
        }
        for message in scope.pending.drain(..).flatten() {
            self.message(local_name, message);
        }
        for enumeration in &content.enum_type {
            self.enumeration(local_name, enumeration);
        }

        for extension in late {
            self.extension(&mut scope, extension);
        }
    }

    /// Prints the messages up to the next implicit one, if `field` declares one.
    fn messages_before(&mut self, scope: &mut Scope<'_>, field: &FieldDescriptorProto) {
        if scope.declared_by(field).is_some() {
            while let Some(Some(message)) = scope.pending.pop_front() {
                self.message(scope.local_name, message);
            }
        }
    }

    fn oneof(&mut self, scope: &mut Scope<'_>, message: &DescriptorProto, index: usize) {
        // A oneof cannot contain a message, so those that precede its groups are printed before it.
        let members = message.field.iter().filter(|field| oneof_index(field) == Some(index));
        for field in members.clone() {
            self.messages_before(scope, field);
        }

        let name = message.oneof_decl[index].name();
        self.open(&format!("oneof {name}"));
        self.option_statements(&qualify(scope.local_name, name));
        for field in members {
            self.field(scope, field);
        }
        self.close();
    }

    fn extension(&mut self, scope: &mut Scope<'_>, field: &FieldDescriptorProto) {
        self.messages_before(scope, field);

        self.open(&format!("extend {}", self.reference(field.extendee(), scope.local_name)));
        self.field(scope, field);
        self.close();
    }

    /// Prints a field: as `map<>` or `group` if it declares an implicit message, and otherwise with its
    /// type's name.
    fn field(&mut self, scope: &Scope<'_>, field: &FieldDescriptorProto) {
        let name = field.name();
        let label = match field.label() {
            Label::Repeated => "repeated ",
            Label::Required => "required ",
            _ if field.proto3_optional() => "optional ",
            _ if self.definition.is_proto3() || field.oneof_index.is_some() => "",
            Label::Optional => "optional ",
        };

        let mut options = Vec::from_iter(default_literal(field).map(|value| format!("default = {value}")));
        options.extend(self.options_of(&qualify(scope.local_name, name)));
        if field.json_name() != camel_case(name) {
            options.push(format!("json_name = {}", quoted(field.json_name().as_bytes())));
        }

        // A group whose type is written out as a message needs an option of editions to keep its encoding.
        // Java's clients honor that in any text, but only in this spelling.
        if field.r#type() == Type::Group && scope.declared_by(field).is_none() {
            options.push("features = { message_encoding: DELIMITED }".to_owned());
        }
        let tail = format!("= {}{}", field.number(), bracketed(&options));

        match scope.declared_by(field) {
            Some(entry) if is_map_entry(entry) => {
                let key = self.field_type(&entry.field[0], scope.local_name);
                let value = self.field_type(&entry.field[1], scope.local_name);
                self.line(&format!("map<{key}, {value}> {name} {tail};"));
            }
            Some(group) => {
                self.message_block(&format!("{label}group {} {tail}", group.name()), scope.local_name, group)
            }
            None => self.line(&format!("{label}{} {name} {tail};", self.field_type(field, scope.local_name))),
        }
    }

    fn enumeration(&mut self, scope: &str, enumeration: &EnumDescriptorProto) {
        let local_name = qualify(scope, enumeration.name());
        self.open(&format!("enum {}", enumeration.name()));
        self.option_statements(&local_name);

        let reserved = enumeration.reserved_range.iter().map(|range| (range.start(), range.end()));
        self.ranges("reserved", reserved.collect(), i32::MAX);
        self.reserved_names(&enumeration.reserved_name);

        for value in &enumeration.value {
            let options = self.options_of(&qualify(&local_name, value.name()));
            self.line(&format!("{} = {}{};", value.name(), value.number(), bracketed(&options)));
        }
        self.close();
    }

    fn service(&mut self, service: &ServiceDescriptorProto) {
        self.open(&format!("service {}", service.name()));
        self.option_statements(service.name());

        for method in &service.method {
            let argument = |type_name: &str, is_stream| {
                let mut name = self.reference(type_name, "");
                // For `protoc`, a method hides the message with its name.
                if service.method.iter().any(|other| other.name() == name) {
                    name = type_name.to_owned();
                }
                if is_stream { format!("stream {name}") } else { name }
            };
            let input = argument(method.input_type(), method.client_streaming());
            let output = argument(method.output_type(), method.server_streaming());
            let head = format!("rpc {} ({input}) returns ({output})", method.name());

            let local_name = qualify(service.name(), method.name());
            if self.definition.options.of(&local_name).is_empty() {
                self.line(&format!("{head};"));
            } else {
                self.open(&head);
                self.option_statements(&local_name);
                self.close();
            }
        }
        self.close();
    }

    /// Prints ranges, each of which is given as its first and its last number.
    fn ranges(&mut self, keyword: &str, mut ranges: Vec<(i32, i32)>, max: i32) {
        ranges.sort_unstable();
        let texts = ranges.into_iter().map(|(first, last)| match last {
            _ if last == first => first.to_string(),
            _ if last >= max => format!("{first} to max"),
            _ => format!("{first} to {last}"),
        });
        self.statement(keyword, &Vec::from_iter(texts));
    }

    fn reserved_names(&mut self, names: &[String]) {
        self.statement("reserved", &Vec::from_iter(names.iter().map(|name| quoted(name.as_bytes()))));
    }

    fn statement(&mut self, keyword: &str, items: &[String]) {
        if !items.is_empty() {
            self.line(&format!("{keyword} {};", items.join(", ")));
        }
    }

    fn field_type(&self, field: &FieldDescriptorProto, scope: &str) -> String {
        match field.type_name() {
            "" => field.r#type().as_str_name().trim_start_matches("TYPE_").to_lowercase(),
            name => self.reference(name, scope),
        }
    }

    /// Returns the name under which an element of `scope` refers to the type with the resolved name `target`.
    fn reference(&self, target: &str, scope: &str) -> String {
        // The longest run of scopes that the element shares with the type is dropped: within `A.B`, the type
        // `A.C` is `C`.
        let package_prefix = type_name(self.definition.file.package(), "");
        let short = match target.strip_prefix(&package_prefix) {
            Some(local_name) => {
                let inner = format!("{scope}.");
                let mut prefixes = inner.rmatch_indices('.').map(|(at, _)| &inner[..=at]);
                prefixes.find_map(|prefix| local_name.strip_prefix(prefix)).unwrap_or(local_name)
            }
            None => target.trim_start_matches('.'),
        };

        // A short name that starts like a keyword or a scalar would be parsed as that.
        let first = short.split('.').next().unwrap_or_default();
        let is_keyword = KEYWORDS.split(' ').any(|keyword| keyword == first) || scalar_type(first).is_some();
        if self.names == Names::Full || is_keyword { target.to_owned() } else { short.to_owned() }
    }

    fn options_of(&self, element: &str) -> Vec<String> {
        self.definition.options.of(element).iter().map(ToString::to_string).collect()
    }

    fn option_statements(&mut self, element: &str) {
        for option in self.options_of(element) {
            self.line(&format!("option {option};"));
        }
    }

    fn open(&mut self, head: &str) {
        self.line(&format!("{head} {{"));
        self.depth += 1;
    }

    fn close(&mut self) {
        self.depth -= 1;
        self.line("}");
    }

    fn line(&mut self, line: &str) {
        self.text.extend(std::iter::repeat_n("  ", self.depth).chain([line, "\n"]));
    }
}

fn bracketed(options: &[String]) -> String {
    if options.is_empty() { String::new() } else { format!(" [{}]", options.join(", ")) }
}

fn default_literal(field: &FieldDescriptorProto) -> Option<String> {
    let default = field.default_value.as_ref()?;
    Some(match field.r#type() {
        Type::String => quoted(default.as_bytes()),
        // The descriptor holds it with escapes, which differ between compilers.
        Type::Bytes => format!("\"{}\"", escape(&unescape(default.as_bytes()))),
        // A large number gets an exponent, without the `+` that Wire refuses.
        Type::Float | Type::Double => {
            format!("{:?}", default.parse::<f64>().ok()?).trim_end_matches(".0").to_lowercase()
        }
        _ => default.clone(),
    })
}
