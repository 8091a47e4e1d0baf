//! A file as it was declared, and the orders in which it is printed.
//!
//! The *local name* of an element is its full name without the package. An *implicit message* is the type of
//! a `map<>` or `group` field, which has no `message` declaration in the text.

use std::collections::{BTreeMap, BTreeSet};

use prost_reflect::prost_types::field_descriptor_proto::Type;
use prost_reflect::prost_types::{
    DescriptorProto, EnumDescriptorProto, FieldDescriptorProto, FileDescriptorProto,
};

use super::options::Options;
use crate::schema::Form;

pub(super) const FIELD_NUMBER_MAX: i32 = (1 << 29) - 1;

/// The content of a file.
#[derive(Clone, Default)]
pub(super) struct Definition {
    /// The structure, without imports. Its only options are `map_entry` and `packed`.
    pub file: FileDescriptorProto,
    pub imports: Vec<(ImportKind, String)>,
    pub options: Options,
    /// The local names of the implicit messages. A descriptor has none.
    pub implicit: BTreeSet<String>,
    /// `true` if it was read from `.proto` text.
    pub is_text: bool,
}

/// The modifier of an import.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum ImportKind {
    Plain,
    Public,
    Weak,
}

impl Definition {
    pub fn is_proto3(&self) -> bool {
        self.file.syntax() == "proto3"
    }

    /// Returns the structure with those imports for which `exists` returns `true`.
    pub fn descriptor(&self, exists: &dyn Fn(&str) -> bool) -> FileDescriptorProto {
        let mut file = self.file.clone();
        for (kind, name) in &self.imports {
            if !exists(name) || file.dependency.contains(name) {
                continue;
            }

            let index = file.dependency.len() as i32;
            match kind {
                ImportKind::Plain => {}
                ImportKind::Public => file.public_dependency.push(index),
                ImportKind::Weak => file.weak_dependency.push(index),
            }
            file.dependency.push(name.clone());
        }
        file
    }

    /// Returns the file as it is printed. Its type names must be resolved.
    pub fn arranged(&self, form: Form) -> Self {
        let mut arranged = self.clone();

        // These forms start from what `protoc` compiles: a descriptor, in which every message is declared.
        if matches!(form, Form::Compiled | Form::Unpositioned) {
            arranged.implicit.clear();
            arranged.is_text = false;
        }
        arranged.choose_implicit_messages(form);
        if form != Form::Declared {
            arranged.sort();
        }
        arranged
    }

    /// Removes the differences between the printers of registries and clients. For example, Confluent's
    /// prints oneofs after all other fields, and nested messages after all maps.
    pub fn canonicalize(&mut self) {
        self.imports.sort();
        self.imports.dedup();
        self.options.canonicalize(self.file.package());

        let implicit = &self.implicit;
        for_each_scope(&mut self.file, &mut |name, scope| {
            move_last(&mut scope.field, |field| oneof_index(field).is_some());
            move_last(&mut scope.nested_type, |nested| implicit.contains(&qualify(name, nested.name())));
            scope.extension.sort_by_cached_key(|field| (field.extendee.clone(), field.number));
            scope.reserved_name.sort();
        });
    }

    /// Sorts the values of all enums by number and name, as Confluent's normalization does. That can change a
    /// default, so it serves only to compare.
    pub fn sort_all_enum_values(&mut self) {
        for_each_scope(&mut self.file, &mut |_, scope| {
            for enumeration in &mut scope.enum_type {
                enumeration.value.sort_by_cached_key(|value| (value.number, value.name.clone()));
            }
        });
    }

    /// Returns `true` if the index that `protoc` gives to a message means another message in the text. For
    /// example, after one `map<>`, the first nested message has the index 1, which Java takes for the second.
    pub fn has_ambiguous_index(&self) -> bool {
        let mut is_ambiguous = false;
        for_each_scope(&mut self.file.clone(), &mut |scope_name, scope| {
            let is_declared = |name: &str| !self.implicit.contains(&qualify(scope_name, name));
            let compiled = scope.nested_type.iter().map(DescriptorProto::name);
            let declared = compiled.clone().filter(|name| is_declared(name));

            is_ambiguous |=
                compiled.zip(declared).any(|(written, read)| is_declared(written) && written != read);
        });
        is_ambiguous
    }

    /// Makes the types of maps and groups implicit, unless that would change the index of a later message.
    /// Java does not count an implicit message. So an entry that a declared message follows stays written
    /// out, if the form counts it.
    fn choose_implicit_messages(&mut self, form: Form) {
        // `map<>` can declare an entry only if no other field has that type.
        let mut use_counts = BTreeMap::<String, usize>::new();
        for_each_field(&mut self.file, &mut |field| {
            *use_counts.entry(field.type_name().to_owned()).or_default() += 1;
        });

        let package = self.file.package().to_owned();
        let is_text = self.is_text;
        let implicit = &mut self.implicit;
        for_each_scope(&mut self.file, &mut |scope_name, scope| {
            if form == Form::Normalized {
                // With `normalize.schemas`, Java skips even an entry that `map<>` cannot express. Such an
                // entry stays declared, so it moves to the end, where it changes no other index.
                let fields = &scope.field;
                move_last(&mut scope.nested_type, |nested| {
                    let type_name = type_name(&package, &qualify(scope_name, nested.name()));
                    is_map_entry(nested)
                        && !fields.iter().any(|field| defines(field, nested, &type_name, &use_counts))
                });
            }

            // The messages are visited from the last, so that it is known whether a declared one follows.
            let mut precedes_declaration = false;
            for nested in scope.nested_type.iter().rev() {
                let name = qualify(scope_name, nested.name());
                let type_name = type_name(&package, &name);
                let mut fields = scope.field.iter().chain(&scope.extension);
                let has_field = fields.any(|field| defines(field, nested, &type_name, &use_counts));

                let is_counted = match form {
                    Form::Declared | Form::Sorted | Form::Compiled => true,
                    Form::Normalized => !is_map_entry(nested),
                    Form::Unpositioned => false,
                };

                // Java does not count a `group`. So a group that a text has written out as a message stays
                // so.
                let may_be_implicit = has_field && (is_map_entry(nested) || !is_text);

                if may_be_implicit && !(precedes_declaration && is_counted) {
                    implicit.insert(name);
                } else if !implicit.contains(&name) {
                    precedes_declaration = true;
                }
            }
        });
    }

    /// Sorts everything whose order has no meaning. The messages keep their order, which gives their indexes.
    fn sort(&mut self) {
        self.imports.sort();
        self.imports.dedup();
        self.options.sort();

        for_each_scope(&mut self.file, &mut |_, scope| {
            scope.field.sort_by_key(FieldDescriptorProto::number);
            scope.reserved_name.sort();
            scope.enum_type.iter_mut().for_each(sort_enum);
        });
    }
}

fn sort_enum(enumeration: &mut EnumDescriptorProto) {
    enumeration.reserved_name.sort();

    // The first value is the default, so it keeps its place.
    if let [_, rest @ ..] = &mut enumeration.value[..] {
        rest.sort_by_key(|value| value.number());
    }
}

/// Returns `true` if `field`, written as a map or a group, can declare `message`, which is in its scope.
fn defines(
    field: &FieldDescriptorProto,
    message: &DescriptorProto,
    type_name: &str,
    use_counts: &BTreeMap<String, usize>,
) -> bool {
    if field.type_name() != type_name {
        return false;
    }

    if !has_only_fields(message) {
        return false;
    }
    if is_map_entry(message) { use_counts[type_name] == 1 } else { is_group_of(field, message) }
}

/// Returns `true` if `message` declares nothing but fields. Wire reads nothing else within a group.
pub(super) fn has_only_fields(message: &DescriptorProto) -> bool {
    message.nested_type.is_empty()
        && message.enum_type.is_empty()
        && message.oneof_decl.is_empty()
        && message.extension.is_empty()
        && message.extension_range.is_empty()
        && message.reserved_range.is_empty()
        && message.reserved_name.is_empty()
}

/// Returns `true` if `field`, whose type is `message`, has the encoding and the name of its group.
pub(super) fn is_group_of(field: &FieldDescriptorProto, message: &DescriptorProto) -> bool {
    field.r#type() == Type::Group && field.name() == message.name().to_lowercase()
}

/// Calls `visitor` with the local name and the content of the file, as a message without fields, and then
/// with those of each message.
pub(super) fn for_each_scope(
    file: &mut FileDescriptorProto,
    visitor: &mut dyn FnMut(&str, &mut DescriptorProto),
) {
    let mut root = take_root(file);

    let mut pending = vec![(String::new(), &mut root)];
    while let Some((name, scope)) = pending.pop() {
        visitor(&name, scope);
        pending.extend(scope.nested_type.iter_mut().map(|nested| (qualify(&name, nested.name()), nested)));
    }

    set_root(file, root);
}

/// Calls `visitor` for each field and extension.
pub(super) fn for_each_field(
    file: &mut FileDescriptorProto,
    visitor: &mut dyn FnMut(&mut FieldDescriptorProto),
) {
    for_each_scope(file, &mut |_, scope| {
        scope.field.iter_mut().chain(&mut scope.extension).for_each(&mut *visitor)
    });
}

/// Removes the messages, enums and extensions of a file, and returns them as the content of a message.
pub(super) fn take_root(file: &mut FileDescriptorProto) -> DescriptorProto {
    DescriptorProto {
        nested_type: std::mem::take(&mut file.message_type),
        enum_type: std::mem::take(&mut file.enum_type),
        extension: std::mem::take(&mut file.extension),
        ..DescriptorProto::default()
    }
}

/// Reverses [`take_root`].
pub(super) fn set_root(file: &mut FileDescriptorProto, root: DescriptorProto) {
    file.message_type = root.nested_type;
    file.enum_type = root.enum_type;
    file.extension = root.extension;
}

/// Moves the items for which `is_last` returns `true` to the end, in their order.
pub(super) fn move_last<T>(items: &mut Vec<T>, is_last: impl Fn(&T) -> bool) {
    let last = Vec::from_iter(items.extract_if(.., |item| is_last(item)));
    items.extend(last);
}

pub(super) fn is_map_entry(message: &DescriptorProto) -> bool {
    message.options.as_ref().is_some_and(|options| options.map_entry())
}

/// Returns the index of a field's oneof, unless that only marks the field as optional.
pub(super) fn oneof_index(field: &FieldDescriptorProto) -> Option<usize> {
    if field.proto3_optional() { None } else { usize::try_from(field.oneof_index?).ok() }
}

pub(super) fn qualify(scope: &str, name: &str) -> String {
    if scope.is_empty() { name.to_owned() } else { format!("{scope}.{name}") }
}

/// Returns the name with which a resolved descriptor refers to a type.
pub(super) fn type_name(package: &str, local_name: &str) -> String {
    format!(".{}", qualify(package, local_name))
}

/// Returns the name that a field has in JSON by default.
pub(super) fn camel_case(name: &str) -> String {
    let mut parts = name.split('_');
    let mut text = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let mut characters = part.chars();
        text.extend(characters.next().map(|first| first.to_ascii_uppercase()));
        text.extend(characters);
    }
    text
}
