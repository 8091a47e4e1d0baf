//! The parser of `.proto` text. It accepts the grammars of both `protoc` and Square's Wire, which Confluent's
//! registry uses. It resolves no names.

use ottla_protocol::collect::CollectTree;
use prost_reflect::prost_types::descriptor_proto::{ExtensionRange, ReservedRange};
use prost_reflect::prost_types::enum_descriptor_proto::EnumReservedRange;
use prost_reflect::prost_types::field_descriptor_proto::{Label, Type};
use prost_reflect::prost_types::{
    DescriptorProto, EnumDescriptorProto, EnumValueDescriptorProto, FieldDescriptorProto,
    MethodDescriptorProto, OneofDescriptorProto, ServiceDescriptorProto,
};

use super::definition::{Definition, FIELD_NUMBER_MAX, ImportKind, camel_case, qualify, set_root};
use super::elements::check_name_size;
use super::options::{Assignment, Constant, INHERITED_ENCODING};
use super::scanner::{Scanner, decimal, escape, into_string};
use crate::schema::Fault;

/// Errors: the first error of syntax, with its line; or a name or an option is nested too deeply.
pub(super) fn parse(text: &str) -> Result<Definition, Fault> {
    let mut parser = Parser { scanner: Scanner::new(text), definition: Definition::default() };
    parser.file()?;
    Ok(Definition { is_text: true, ..parser.definition })
}

/// Returns the type for a name such as `int32`.
pub(super) fn scalar_type(name: &str) -> Option<Type> {
    let kind = Type::from_str_name(&format!("TYPE_{}", name.to_uppercase()))?;
    let is_scalar = !matches!(kind, Type::Message | Type::Enum | Type::Group);
    if is_scalar && name == name.to_lowercase() { Some(kind) } else { None }
}

/// The state of the parser. A method starts after its statement's keyword. Its parameter `scope` is the local
/// name of the enclosing element.
struct Parser<'a> {
    scanner: Scanner<'a>,
    definition: Definition,
}

impl Parser<'_> {
    /// Reads the whole text. The syntax can only be its first statement.
    fn file(&mut self) -> Result<(), Fault> {
        if self.scanner.accept_keyword("edition") {
            return Err(self.scanner.fault("Java's clients cannot read an edition: use proto2 or proto3"));
        }
        if self.scanner.accept_keyword("syntax") {
            self.scanner.require('=')?;
            self.definition.file.syntax = Some(self.scanner.string()?);
            self.scanner.require(';')?;
        }

        // The declarations of the file are collected like those of a message.
        let mut root = DescriptorProto::default();
        while self.scanner.peek().is_some() {
            if self.scanner.accept(';') || self.maybe_declaration("", &mut root)? {
                continue;
            }

            if self.definition.file.package.is_none() && self.scanner.accept_keyword("package") {
                self.definition.file.package = Some(self.scanner.dotted_name()?);
                self.scanner.require(';')?;
            } else if self.scanner.accept_keyword("import") {
                self.import()?;
            } else if self.scanner.accept_keyword("option") {
                self.option("")?;
            } else if self.scanner.accept_keyword("service") {
                self.service()?;
            } else {
                return Err(self.scanner.expected("a declaration, such as `message`"));
            }
        }

        set_root(&mut self.definition.file, root);
        Ok(())
    }

    fn import(&mut self) -> Result<(), Fault> {
        let kind = if self.scanner.accept_keyword("public") {
            ImportKind::Public
        } else if self.scanner.accept_keyword("weak") {
            ImportKind::Weak
        } else {
            ImportKind::Plain
        };

        self.definition.imports.push((kind, self.scanner.string()?));
        self.scanner.require(';')
    }

    /// Reads a message, an enum or a block of extensions into `parent`. Returns `false` if none is next.
    fn maybe_declaration(&mut self, scope: &str, parent: &mut DescriptorProto) -> Result<bool, Fault> {
        if self.scanner.accept_keyword("message") {
            let name = self.scanner.word()?;
            parent.nested_type.push(self.message_body(scope, name)?);
        } else if self.scanner.accept_keyword("enum") {
            parent.enum_type.push(self.enumeration(scope)?);
        } else if self.scanner.accept_keyword("extend") {
            let extendee = self.scanner.dotted_name()?;
            self.scanner.require('{')?;
            while self.scanner.next_statement() {
                let field = self.labeled_field(scope, parent)?;
                parent.extension.push(FieldDescriptorProto { extendee: Some(extendee.clone()), ..field });
            }
        } else {
            return Ok(false);
        }
        Ok(true)
    }

    /// Consumes the brace that starts the block of an element, and returns the element's local name.
    fn open(&mut self, scope: &str, name: &str) -> Result<String, Fault> {
        let local_name = qualify(scope, name);
        check_name_size(&local_name)?;

        self.scanner.require('{')?;
        Ok(local_name)
    }

    /// Reads the block of a message or a group.
    fn message_body(&mut self, scope: &str, name: &str) -> Result<DescriptorProto, Fault> {
        let local_name = self.open(scope, name)?;
        let mut message = DescriptorProto { name: Some(name.to_owned()), ..Default::default() };

        while self.scanner.next_statement() {
            if self.scanner.accept_keyword("option") {
                let option = self.option(&local_name)?;
                if option.has_name("map_entry") {
                    message.options.get_or_insert_default().map_entry = Some(option.value.is_true());
                }
            } else if self.scanner.accept_keyword("oneof") {
                self.oneof(&local_name, &mut message)?;
            } else if self.scanner.accept_keyword("reserved") {
                // The last number of a range is inclusive in a text, but a message's descriptor has an
                // exclusive end.
                for (first, last) in self.reserved(FIELD_NUMBER_MAX, &mut message.reserved_name)? {
                    let end = Some(last.saturating_add(1));
                    message.reserved_range.push(ReservedRange { start: Some(first), end });
                }
            } else if self.scanner.accept_keyword("extensions") {
                self.extension_ranges(&mut message)?;
            } else if !self.maybe_declaration(&local_name, &mut message)? {
                let field = if self.accept_map() {
                    self.map(&local_name, &mut message)?
                } else {
                    self.labeled_field(&local_name, &mut message)?
                };
                message.field.push(field);
            }
        }

        add_synthetic_oneofs(&mut message);
        Ok(message)
    }

    fn oneof(&mut self, scope: &str, parent: &mut DescriptorProto) -> Result<(), Fault> {
        let name = self.scanner.word()?;
        let local_name = self.open(scope, name)?;
        let oneof_index = Some(parent.oneof_decl.len() as i32);
        let field_count = parent.field.len();

        while self.scanner.next_statement() {
            if self.scanner.accept_keyword("option") {
                self.option(&local_name)?;
            } else {
                let field = self.field(scope, parent)?;
                parent.field.push(FieldDescriptorProto { oneof_index, ..field });
            }
        }

        // Wire accepts an empty oneof, which is invalid in a descriptor.
        if parent.field.len() > field_count {
            parent.oneof_decl.push(OneofDescriptorProto { name: Some(name.to_owned()), options: None });
        }
        Ok(())
    }

    /// Reads a field from its label on. The label is optional only in proto3.
    fn labeled_field(
        &mut self,
        scope: &str,
        parent: &mut DescriptorProto,
    ) -> Result<FieldDescriptorProto, Fault> {
        let is_proto3 = self.definition.is_proto3();
        let labels =
            [("optional", Label::Optional), ("required", Label::Required), ("repeated", Label::Repeated)];
        let found = labels.into_iter().find(|(word, _)| self.scanner.accept_keyword(word));
        let label = found.map(|(_, label)| label);

        if label.is_none() && !is_proto3 {
            return Err(self
                .scanner
                .expected("`optional`, `required` or `repeated`, as the syntax is proto2"));
        }
        if label == Some(Label::Required) && is_proto3 {
            return Err(self.scanner.fault("proto3 has no required fields"));
        }

        let mut field = self.field(scope, parent)?;
        field.set_label(label.unwrap_or(Label::Optional));
        if is_proto3 && label == Some(Label::Optional) {
            field.proto3_optional = Some(true);
        }
        Ok(field)
    }

    /// Reads a field from its type on. The type of a group is added to `parent`.
    fn field(&mut self, scope: &str, parent: &mut DescriptorProto) -> Result<FieldDescriptorProto, Fault> {
        let type_name = self.scanner.dotted_name()?;
        let name = self.scanner.word()?;
        if type_name != "group" {
            let field = self.number_and_options(scope, new_field(name, &type_name))?;
            self.scanner.require(';')?;
            return Ok(field);
        }

        // A group declares both a message, and a field with that name in lower case.
        let mut field = self.number_and_options(scope, new_field(&name.to_lowercase(), name))?;
        field.set_type(Type::Group);
        parent.nested_type.push(self.message_body(scope, name)?);
        self.definition.implicit.insert(qualify(scope, name));
        Ok(field)
    }

    /// Consumes `map<`. Without the bracket, `map` is the name of a type.
    fn accept_map(&mut self) -> bool {
        let mut ahead = self.scanner;
        let is_map = ahead.accept_keyword("map") && ahead.accept('<');
        if is_map {
            self.scanner = ahead;
        }
        is_map
    }

    /// Reads a map, and adds the type of its entries to `parent`.
    fn map(&mut self, scope: &str, parent: &mut DescriptorProto) -> Result<FieldDescriptorProto, Fault> {
        let mut entry = DescriptorProto::default();
        entry.options.get_or_insert_default().map_entry = Some(true);
        for (name, number, end) in [("key", 1, ','), ("value", 2, '>')] {
            let field = new_field(name, &self.scanner.dotted_name()?);
            entry.field.push(FieldDescriptorProto { number: Some(number), ..field });
            self.scanner.require(end)?;
        }

        // The entry of `user_ids` is named `UserIdsEntry`.
        let name = self.scanner.word()?;
        entry.name = Some(camel_case(&format!("_{name}Entry")));
        let mut field = self.number_and_options(scope, new_field(name, entry.name()))?;
        field.set_label(Label::Repeated);
        self.scanner.require(';')?;

        self.definition.implicit.insert(qualify(scope, entry.name()));
        parent.nested_type.push(entry);
        Ok(field)
    }

    /// Reads `= 1 [options]`. The options that belong to the structure are set in `field`.
    fn number_and_options(
        &mut self,
        scope: &str,
        mut field: FieldDescriptorProto,
    ) -> Result<FieldDescriptorProto, Fault> {
        self.scanner.require('=')?;
        field.number = Some(self.scanner.integer()?);

        for option in self.bracketed_options()? {
            if option.is_delimited_encoding() && field.type_name.is_some() {
                field.set_type(Type::Group);
            }
            if option.has_name("packed") {
                field.options.get_or_insert_default().packed = Some(option.value.is_true());
            }

            // `default` and `json_name` look like options, but are fields of the descriptor.
            if option.has_name("default") {
                field.default_value = Some(default_value(&field, &option.value));
            } else if option.has_name("json_name") {
                field.json_name = Some(into_string(option.value.content()));
            } else {
                self.definition.options.add(&qualify(scope, field.name()), option);
            }
        }
        Ok(field)
    }

    fn enumeration(&mut self, scope: &str) -> Result<EnumDescriptorProto, Fault> {
        let name = self.scanner.word()?;
        let local_name = self.open(scope, name)?;
        let mut enumeration = EnumDescriptorProto { name: Some(name.to_owned()), ..Default::default() };

        while self.scanner.next_statement() {
            if self.scanner.accept_keyword("option") {
                self.option(&local_name)?;
            } else if self.scanner.accept_keyword("reserved") {
                for (first, last) in self.reserved(i32::MAX, &mut enumeration.reserved_name)? {
                    enumeration
                        .reserved_range
                        .push(EnumReservedRange { start: Some(first), end: Some(last) });
                }
            } else {
                enumeration.value.push(self.enum_value(&local_name)?);
            }
        }
        Ok(enumeration)
    }

    fn enum_value(&mut self, scope: &str) -> Result<EnumValueDescriptorProto, Fault> {
        let name = self.scanner.word()?;
        self.scanner.require('=')?;
        let number = self.scanner.integer()?;

        for option in self.bracketed_options()? {
            self.definition.options.add(&qualify(scope, name), option);
        }
        self.scanner.require(';')?;
        Ok(EnumValueDescriptorProto { name: Some(name.to_owned()), number: Some(number), options: None })
    }

    /// Returns the reserved ranges, and adds the reserved names to `names`. Wire allows both at once.
    fn reserved(&mut self, max: i32, names: &mut Vec<String>) -> Result<Vec<(i32, i32)>, Fault> {
        let mut ranges = Vec::new();
        loop {
            if self.scanner.is_at_string() {
                names.push(self.scanner.string()?);
            } else {
                ranges.push(self.range(max)?);
            }

            if !self.scanner.accept(',') {
                self.scanner.require(';')?;
                return Ok(ranges);
            }
        }
    }

    fn extension_ranges(&mut self, message: &mut DescriptorProto) -> Result<(), Fault> {
        loop {
            let (first, last) = self.range(FIELD_NUMBER_MAX)?;
            let end = Some(last.saturating_add(1));
            message.extension_range.push(ExtensionRange { start: Some(first), end, options: None });
            if !self.scanner.accept(',') {
                break;
            }
        }

        // These options are dropped: they serve only the compiler, and older versions of Wire refuse them.
        self.bracketed_options()?;
        self.scanner.require(';')
    }

    /// Returns the first and the last number of a range.
    fn range(&mut self, max: i32) -> Result<(i32, i32), Fault> {
        let first = self.scanner.integer()?;
        if !self.scanner.accept_keyword("to") {
            return Ok((first, first));
        }

        let last = if self.scanner.accept_keyword("max") { max } else { self.scanner.integer()? };
        Ok((first, last))
    }

    fn service(&mut self) -> Result<(), Fault> {
        let name = self.scanner.word()?;
        self.open("", name)?;
        let mut service = ServiceDescriptorProto { name: Some(name.to_owned()), ..Default::default() };

        while self.scanner.next_statement() {
            if self.scanner.accept_keyword("option") {
                self.option(name)?;
            } else {
                self.require_keyword("rpc")?;
                service.method.push(self.method(name)?);
            }
        }

        self.definition.file.service.push(service);
        Ok(())
    }

    fn method(&mut self, scope: &str) -> Result<MethodDescriptorProto, Fault> {
        let name = self.scanner.word()?;
        let mut method = MethodDescriptorProto { name: Some(name.to_owned()), ..Default::default() };

        self.scanner.require('(')?;
        if self.scanner.accept_keyword("stream") {
            method.client_streaming = Some(true);
        }
        method.input_type = Some(self.scanner.dotted_name()?);
        self.scanner.require(')')?;

        self.require_keyword("returns")?;
        self.scanner.require('(')?;
        if self.scanner.accept_keyword("stream") {
            method.server_streaming = Some(true);
        }
        method.output_type = Some(self.scanner.dotted_name()?);
        self.scanner.require(')')?;

        if !self.scanner.accept(';') {
            let local_name = self.open(scope, name)?;
            while self.scanner.next_statement() {
                self.require_keyword("option")?;
                self.option(&local_name)?;
            }
        }
        Ok(method)
    }

    /// Reads an option, and adds it to those of `element`.
    fn option(&mut self, element: &str) -> Result<Assignment, Fault> {
        let option = Assignment::parse(&mut self.scanner)?;
        self.scanner.require(';')?;
        if option.is_delimited_encoding() {
            return Err(self.scanner.fault(INHERITED_ENCODING));
        }

        self.definition.options.add(element, option.clone());
        Ok(option)
    }

    fn bracketed_options(&mut self) -> Result<Vec<Assignment>, Fault> {
        if !self.scanner.accept('[') {
            return Ok(Vec::new());
        }

        let mut options = vec![Assignment::parse(&mut self.scanner)?];
        while self.scanner.accept(',') {
            options.push(Assignment::parse(&mut self.scanner)?);
        }
        self.scanner.require(']')?;
        Ok(options)
    }

    fn require_keyword(&mut self, keyword: &str) -> Result<(), Fault> {
        if self.scanner.accept_keyword(keyword) {
            Ok(())
        } else {
            Err(self.scanner.expected(&format!("`{keyword}`")))
        }
    }
}

/// Returns an optional field without a number.
fn new_field(name: &str, type_name: &str) -> FieldDescriptorProto {
    let mut field = FieldDescriptorProto { name: Some(name.to_owned()), ..Default::default() };
    field.set_label(Label::Optional);
    match scalar_type(type_name) {
        Some(scalar) => field.set_type(scalar),
        None => field.type_name = Some(type_name.to_owned()),
    }
    field
}

/// Returns a default as a descriptor holds it.
fn default_value(field: &FieldDescriptorProto, value: &Constant) -> String {
    let content = value.content();
    match field.r#type() {
        Type::Bytes => escape(&content),
        Type::String => into_string(content),
        _ => decimal(&into_string(content)),
    }
}

/// Puts each `optional` field of proto3 into a oneof of its own, with the name that `protoc` chooses.
fn add_synthetic_oneofs(message: &mut DescriptorProto) {
    let field_names = message.field.iter().map(|field| field.name().to_owned());
    let oneof_names = message.oneof_decl.iter().map(|oneof| oneof.name().to_owned());
    let mut taken = field_names.chain(oneof_names).collect_set();

    for field in message.field.iter_mut().filter(|field| field.proto3_optional()) {
        let mut name = format!("_{}", field.name().strip_prefix('_').unwrap_or(field.name()));
        while !taken.insert(name.clone()) {
            name.insert(0, 'X');
        }

        field.oneof_index = Some(message.oneof_decl.len() as i32);
        message.oneof_decl.push(OneofDescriptorProto { name: Some(name), options: None });
    }
}
