//! The resolution of a file's imports and type names, by `prost-reflect`.
//!
//! That library enforces rules that Confluent's registry lacks, and some that even `protoc` has dropped. So
//! it gets a *relaxed* copy of the file, which describes the same payloads and cannot violate them.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use ottla_protocol::collect::CollectTree;
use prost_reflect::prost::Message;
use prost_reflect::prost_types::field_descriptor_proto::Label;
use prost_reflect::prost_types::{DescriptorProto, FileDescriptorProto};
use prost_reflect::{DescriptorPool, EnumDescriptor, EnumValueDescriptor, FieldDescriptor, FileDescriptor};

use super::definition::{Definition, ImportKind, camel_case, for_each_field, for_each_scope, qualify};
use super::{built_in, elements, parse};
use crate::schema::Fault;

/// Maximum number of paths from a file through its imports, and on through public ones.
const IMPORT_PATH_COUNT_MAX: usize = 2_000;

/// Returns the serialized descriptor in `text`, or `None` if that is `.proto` text.
pub(super) fn as_descriptor(text: &str) -> Option<Vec<u8>> {
    // Every definition in a text has a `{` or a `;`, which base64 lacks.
    STANDARD.decode(text.trim()).ok().filter(|bytes| !bytes.is_empty())
}

/// Adds a file and the built-in files that it imports. Returns the relaxed file, and the declared one with
/// resolved names. The options of a serialized descriptor are not read.
pub(super) fn add_file(
    pool: &mut DescriptorPool,
    name: &str,
    text: &str,
) -> Result<(FileDescriptor, Definition), Fault> {
    let mut definition = read(text)?;
    definition.file.name = Some(name.to_owned());

    // As in Confluent's registry, an import needs no reference if none of its types is used. So a missing one
    // only adds a hint to an error.
    let mut missing = None;
    for (_, import) in &definition.imports {
        if !built_in::add(pool, import)? {
            missing = missing.or(Some(import));
        }
    }

    let mut relaxed = definition.descriptor(&|import| pool.get_file_by_name(import).is_some());
    add_indirect_imports(pool, &mut relaxed)?;
    relax(&mut relaxed);

    let duplicate = || Fault::new(format!("there are two files with the name `{name}`"));
    if pool.get_file_by_name(name).is_some() {
        return Err(duplicate());
    }
    pool.add_file_descriptor_proto(relaxed).map_err(|error| match missing {
        Some(import) => {
            Fault::new(format!("{error}; the import `{import}` needs a reference with that name"))
        }
        None => Fault::new(error),
    })?;
    let file = pool.get_file_by_name(name).ok_or_else(duplicate)?;
    elements::check_resolved(&file)?;

    copy_resolved_names(file.file_descriptor_proto().clone(), &mut definition.file);
    check_enum_defaults(pool, &mut definition.file)?;
    Ok((file, definition))
}

/// Returns the declared name of an enum's value.
pub(super) fn value_name(value: &EnumValueDescriptor) -> &str {
    value.name().rsplit('.').next().unwrap_or_default()
}

/// Returns the value with the declared `name`.
pub(super) fn find_value(values: &EnumDescriptor, name: &str) -> Option<EnumValueDescriptor> {
    // The well-known files are not relaxed.
    let found =
        values.get_value_by_name(&qualify(values.name(), name)).or_else(|| values.get_value_by_name(name));
    found.filter(|value| value_name(value) == name)
}

/// Returns `true` if a payload distinguishes the absence of `field` from its default.
pub(super) fn has_presence(field: &FieldDescriptor) -> bool {
    let was_plain_in_proto3 = field.field_descriptor_proto().proto3_optional == Some(false);
    if was_plain_in_proto3 { field.kind().as_message().is_some() } else { field.supports_presence() }
}

/// Returns `true` if the strings of `field` may hold any bytes, because its file was declared as proto2.
pub(super) fn allows_invalid_utf8(field: &FieldDescriptor) -> bool {
    field.parent_file().file_descriptor_proto().syntax() == "proto2"
}

/// Reads a text or a descriptor. Both pass the same checks of the structure.
fn read(text: &str) -> Result<Definition, Fault> {
    let Some(descriptor) = as_descriptor(text) else {
        let mut definition = parse::parse(text)?;
        elements::check_list_length(definition.imports.len())?;
        definition.file = elements::checked_structure(&definition.file.encode_to_vec())?;
        return Ok(definition);
    };

    // The imports move from the descriptor to the definition, each with its kind.
    let mut file = elements::checked_structure(&descriptor)?;
    let public = std::mem::take(&mut file.public_dependency);
    let weak = std::mem::take(&mut file.weak_dependency);
    let imports = file.dependency.drain(..).zip(0..).map(|(name, index)| match index {
        _ if public.contains(&index) => (ImportKind::Public, name),
        _ if weak.contains(&index) => (ImportKind::Weak, name),
        _ => (ImportKind::Plain, name),
    });
    Ok(Definition { imports: imports.collect(), file, ..Definition::default() })
}

/// Imports every file that a chain of public imports leads to. The library can miss the end of a chain.
///
/// Errors: there are too many paths, each of which the library may follow.
fn add_indirect_imports(pool: &DescriptorPool, file: &mut FileDescriptorProto) -> Result<(), Fault> {
    let mut pending = Vec::from_iter(file.dependency.iter().filter_map(|name| pool.get_file_by_name(name)));
    for _ in 0..=IMPORT_PATH_COUNT_MAX {
        let Some(import) = pending.pop() else { return Ok(()) };
        pending.extend(import.public_dependencies());

        if !file.dependency.iter().any(|name| name == import.name()) {
            file.dependency.push(import.name().to_owned());
        }
    }
    Err(Fault::limit(format!("the public imports may have {IMPORT_PATH_COUNT_MAX} paths")))
}

/// Changes a file so that the library accepts it, without changing which payloads it describes.
fn relax(file: &mut FileDescriptorProto) {
    let mut needs_proto2 = false;
    for_each_scope(file, &mut |_, scope| {
        needs_proto2 |= is_refused_in_proto3(scope);
        separate_json_names(scope);
        separate_oneof_names(scope);

        // The library enforces reserved numbers, and refuses two enum values with one number.
        scope.reserved_range.clear();
        for enumeration in &mut scope.enum_type {
            enumeration.reserved_range.clear();
            enumeration.options.get_or_insert_default().allow_alias = Some(true);

            // In Java the scope of a value is its enum, so two enums may both have `UNKNOWN`.
            let enum_name = enumeration.name().to_owned();
            for value in &mut enumeration.value {
                value.name = Some(qualify(&enum_name, value.name()));
            }
        }
    });

    // A proto3 file that the library would refuse is converted to proto2. It then has no syntax, which means
    // proto2 as well. A file that was declared as proto2 names it, so `allows_invalid_utf8` can tell the two
    // apart.
    let is_converted = needs_proto2 && file.syntax() == "proto3";
    if is_converted {
        file.syntax = None;
    } else if file.syntax.is_none() {
        file.syntax = Some("proto2".to_owned());
    }

    for_each_field(file, &mut |field| {
        // The library would not find an enum's default, because the values were renamed above.
        // `check_enum_defaults` checks it instead.
        if !field.type_name().is_empty() {
            field.default_value = None;
        }

        // An explicit `false` is reserved for `has_presence`.
        field.proto3_optional.take_if(|is_optional| !*is_optional);

        // A converted file keeps the rules of proto3: repeated fields are packed, and plain fields have no
        // presence.
        if is_converted && field.label() == Label::Repeated {
            field.options.get_or_insert_default().packed.get_or_insert(true);
        } else if is_converted && field.oneof_index.is_none() {
            field.proto3_optional = Some(false);
        }
    });
}

/// Returns `true` if two fields differ only in case and underscores, or an enum does not start with 0.
/// Confluent's normalization causes the latter, as it sorts a negative value first.
fn is_refused_in_proto3(scope: &DescriptorProto) -> bool {
    let names = scope.field.iter().map(|field| field.name().replace('_', "").to_lowercase()).collect_set();
    let mut first_values = scope.enum_type.iter().filter_map(|enumeration| enumeration.value.first());

    names.len() < scope.field.len() || first_values.any(|value| value.number() != 0)
}

/// Replaces a JSON name that would also mean another field, as for `user_id` beside `userId`, with the
/// field's own name.
fn separate_json_names(message: &mut DescriptorProto) {
    let mut taken = message.field.iter().map(|field| field.name().to_owned()).collect_set();
    for field in &mut message.field {
        let json_name = field.json_name.clone().unwrap_or_else(|| camel_case(field.name()));
        if !taken.insert(json_name) {
            field.json_name = field.name.clone();
        }
    }
}

/// Renames a oneof that has the name of a field, which Java allows.
fn separate_oneof_names(message: &mut DescriptorProto) {
    let taken = message.field.iter().map(|field| field.name().to_owned()).collect_set();
    for oneof in &mut message.oneof_decl {
        if taken.contains(oneof.name()) {
            oneof.name = Some(format!("({})", oneof.name()));
        }
    }
}

/// Checks the defaults that the relaxed file lacks. The type names must be resolved.
fn check_enum_defaults(pool: &DescriptorPool, file: &mut FileDescriptorProto) -> Result<(), Fault> {
    let mut result = Ok(());
    for_each_field(file, &mut |field| {
        if let Some(default) = &field.default_value
            && let Some(type_name) = field.type_name().strip_prefix('.')
            && pool.get_enum_by_name(type_name).and_then(|values| find_value(&values, default)).is_none()
        {
            result = Err(Fault::new(format!("the default `{default}` is not a value of `{type_name}`")));
        }
    });
    result
}

/// Copies the types that the library has resolved from the relaxed file to the declared one. Both have the
/// same fields in the same order.
fn copy_resolved_names(mut resolved: FileDescriptorProto, declared: &mut FileDescriptorProto) {
    let mut fields = Vec::new();
    for_each_field(&mut resolved, &mut |field| fields.push(std::mem::take(field)));

    let mut fields = fields.into_iter();
    for_each_field(declared, &mut |field| {
        let source = fields.next().expect("a relaxed file has the same fields");
        field.r#type = source.r#type;
        field.type_name = source.type_name;
        field.extendee = source.extendee;
        if field.json_name.is_none() {
            field.json_name = Some(camel_case(field.name()));
        }
    });
    declared.service = resolved.service;
}
