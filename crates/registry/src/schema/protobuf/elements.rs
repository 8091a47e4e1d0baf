//! The elements of a file descriptor: their checks, and their options.
//!
//! `prost-reflect` trusts a descriptor as if `protoc` had produced it, and panics on others. So it gets only
//! a checked structure. Options are kept beside that.

use std::collections::BTreeSet;
use std::sync::LazyLock;

use prost_reflect::prost::Message;
use prost_reflect::prost_types::field_descriptor_proto::{Label, Type};
use prost_reflect::prost_types::{DescriptorProto, FieldDescriptorProto, FileDescriptorProto};
use prost_reflect::{DescriptorPool, DynamicMessage, FileDescriptor, Kind, ReflectMessage, Value};

use super::definition::qualify;
use super::options::{Assignment, INHERITED_ENCODING, Options};
use super::{all_messages, built_in};
use crate::schema::{Fault, NESTING_MAX};

/// The fields of a descriptor that list its elements.
const LISTS: [&str; 9] = [
    "message_type",
    "nested_type",
    "enum_type",
    "value",
    "field",
    "extension",
    "oneof_decl",
    "service",
    "method",
];
/// The options that change the meaning of a structure.
const STRUCTURAL_OPTIONS: [&str; 2] = ["map_entry", "packed"];
const ELEMENT_COUNT_MAX: usize = 20_000;
/// Maximum number of imports, and of the reserved ranges and names of one element.
const LIST_LENGTH_MAX: usize = 500;
/// Maximum size in bytes of a package, and of an element's name with those of its parents.
const NAME_SIZE_MAX: usize = 512;

/// `descriptor.proto` with Confluent's options.
static TRUSTED: LazyLock<DescriptorPool> = LazyLock::new(|| {
    let mut pool = DescriptorPool::new();
    built_in::add(&mut pool, built_in::META).expect("the built-in files compile");
    pool
});

/// Reads the options of a serialized file. Extensions that neither `pool` nor Confluent define are dropped.
pub(super) fn read_options(file: &[u8], pool: Option<&DescriptorPool>) -> Result<Options, Fault> {
    let mut file =
        pool.and_then(|pool| decode(pool, file).ok()).map_or_else(|| decode(&TRUSTED, file), Ok)?;

    let mut all = Options::default();
    visit(&mut file, "", &mut |name, element| {
        if let Some(options) = options_of(element) {
            for option in Assignment::all_in(&options)? {
                all.add(name, option);
            }
        }
        Ok(())
    })?;
    Ok(all)
}

/// Returns the file with its standard options and Confluent's. Other options exist only in its text.
pub(super) fn serialize(file: &FileDescriptorProto, options: &Options) -> Vec<u8> {
    let plain = file.encode_to_vec();
    let Ok(mut file) = decode(&TRUSTED, &plain) else { return plain };

    // An option that does not parse is not one of those, and is omitted.
    let _ = visit(&mut file, "", &mut |name, element| {
        for option in options.of(name) {
            let Some(Value::Message(target)) = element.get_field_by_name_mut("options") else { break };
            if let Ok(parsed) = DynamicMessage::parse_text_format(target.descriptor(), &option.text_format())
            {
                let _ = target.merge(&*parsed.encode_to_vec());
            }
        }
        Ok(())
    });
    file.encode_to_vec()
}

/// Returns the structure of a serialized file, with only the [options that belong to it](STRUCTURAL_OPTIONS).
/// Errors: it is malformed, or exceeds a limit.
pub(super) fn checked_structure(file: &[u8]) -> Result<FileDescriptorProto, Fault> {
    let mut file = decode(&DescriptorPool::global(), file)?;
    file.clear_field_by_name("source_code_info");

    let mut count = 0;
    visit(&mut file, "", &mut |_, element| {
        count += 1;
        if count > ELEMENT_COUNT_MAX {
            return Err(Fault::limit(format!("a schema may have {ELEMENT_COUNT_MAX} elements")));
        }
        for name in ["dependency", "public_dependency", "reserved_range", "reserved_name", "extension_range"]
        {
            check_list_length(list(element, name).unwrap_or(0))?;
        }

        keep_structural_options(element)
    })?;

    // As in Confluent's registry, an edition becomes proto2, which can read all of its payloads.
    let mut file: FileDescriptorProto = file.transcode_to().map_err(Fault::new)?;
    file.syntax.take_if(|syntax| matches!(syntax.as_str(), "" | "proto2" | "editions"));
    if let Some(syntax) = file.syntax.as_deref().filter(|syntax| *syntax != "proto3") {
        return Err(Fault::new(format!("the syntax is `{syntax}`, but must be proto2 or proto3")));
    }

    // Wire allows hyphens.
    let package = file.package();
    if !package.is_empty()
        && (package.len() > NAME_SIZE_MAX || !package.replace('-', "_").split('.').all(is_identifier))
    {
        return Err(Fault::new(format!("invalid package `{package}`")));
    }

    let is_import = |index: &i32| usize::try_from(*index).is_ok_and(|index| index < file.dependency.len());
    if !file.public_dependency.iter().chain(&file.weak_dependency).all(is_import) {
        return Err(Fault::new("an index of an import is out of range"));
    }

    file.extension.iter().try_for_each(check_field)?;
    file.message_type.iter().try_for_each(check_message)?;
    Ok(file)
}

/// Removes all options of `element` but the [`STRUCTURAL_OPTIONS`]. A field that an edition encodes like a
/// group gets the type of a group instead.
fn keep_structural_options(element: &mut DynamicMessage) -> Result<(), Fault> {
    if let Some(Value::List(ranges)) = element.get_field_by_name_mut("extension_range") {
        for range in ranges.iter_mut().filter_map(Value::as_message_mut) {
            range.clear_field_by_name("options");
        }
    }

    let Some(options) = options_of(element) else { return Ok(()) };
    let mut kept = DynamicMessage::new(options.descriptor());
    for option in Assignment::all_in(&options)? {
        // Only a field has a type, so this fails if the option is a default of a message or a file.
        if option.is_delimited_encoding() {
            let group = Value::EnumNumber(Type::Group.into());
            element.try_set_field_by_name("type", group).map_err(|_| Fault::new(INHERITED_ENCODING))?;
        }
        if let Some(name) = STRUCTURAL_OPTIONS.into_iter().find(|name| option.has_name(name)) {
            let _ = kept.try_set_field_by_name(name, Value::Bool(option.value.is_true()));
        }
    }

    element.set_field_by_name("options", Value::Message(kept));
    Ok(())
}

/// Checks what depends on the resolved names, and what the library takes for granted.
pub(super) fn check_resolved(file: &FileDescriptor) -> Result<(), Fault> {
    let is_entry = |kind: Kind| kind.as_message().is_some_and(|message| message.is_map_entry());
    let messages = all_messages(file);
    let mut fields = messages.iter().flat_map(|message| message.fields());
    let mut extensions =
        messages.iter().flat_map(|message| message.child_extensions()).chain(file.extensions());
    if fields.any(|field| is_entry(field.kind()) && (!field.is_map() || field.is_group()))
        || extensions.any(|extension| is_entry(extension.kind()))
    {
        return Err(Fault::new("only a map may have the type of a map's entries"));
    }

    // An extension must not have the number of a field, or of another extension.
    let mut numbers = BTreeSet::new();
    for extension in file.parent_pool().all_extensions() {
        let message = extension.containing_message();
        let number = extension.number();

        // Unrelated libraries give their options the same number, and `protoc` only warns of that.
        let is_option = message.parent_file().name() == "google/protobuf/descriptor.proto";
        let is_repeated = !numbers.insert((message.full_name().to_owned(), number));
        if message.get_field(number).is_some() || (is_repeated && !is_option) {
            return Err(Fault::new(format!("`{}` has two fields with the number {number}", message.name())));
        }
    }
    Ok(())
}

/// Errors: an element has too many imports, ranges or reserved names.
pub(super) fn check_list_length(length: usize) -> Result<(), Fault> {
    if length > LIST_LENGTH_MAX {
        return Err(Fault::limit(format!("an element may have {LIST_LENGTH_MAX} imports or ranges")));
    }
    Ok(())
}

/// Errors: a local name is too long, or nested too deeply.
pub(super) fn check_name_size(name: &str) -> Result<(), Fault> {
    if name.len() > NAME_SIZE_MAX || name.split('.').count() > NESTING_MAX {
        return Err(Fault::limit(format!("a name may have {NESTING_MAX} levels and {NAME_SIZE_MAX} bytes")));
    }
    Ok(())
}

/// Checks the fields of a message and of its nested ones. The entry of a map must have a key with the number
/// 1 and a value with the number 2.
fn check_message(message: &DescriptorProto) -> Result<(), Fault> {
    if message.options.as_ref().is_some_and(|options| options.map_entry()) {
        let is_plain =
            |field: &FieldDescriptorProto| field.label() == Label::Optional && field.oneof_index.is_none();
        let is_valid = matches!(&*message.field, [key, value] if (key.number(), value.number()) == (1, 2)
            && is_plain(key) && is_plain(value) && key.type_name.is_none() && value.r#type() != Type::Group
            && !matches!(key.r#type(), Type::Double | Type::Float | Type::Bytes));
        if !is_valid {
            return Err(Fault::new(format!("`{}` is not a valid entry of a map", message.name())));
        }
    }

    message.field.iter().chain(&message.extension).try_for_each(check_field)?;
    message.nested_type.iter().try_for_each(check_message)
}

fn check_field(field: &FieldDescriptorProto) -> Result<(), Fault> {
    // A field has a type name exactly if its type is not a scalar. In a text, the kind of a named type is not
    // known yet.
    let is_named =
        matches!(field.r#type(), Type::Message | Type::Enum | Type::Group) || field.r#type.is_none();
    let has_known_type = field.r#type.is_none_or(|number| Type::try_from(number).is_ok());
    let is_repeated = field.label() == Label::Repeated;

    if !has_known_type
        || is_named == field.type_name().is_empty()
        || !(1..1 << 29).contains(&field.number())
        || (is_repeated && (field.default_value.is_some() || field.oneof_index.is_some()))
    {
        return Err(Fault::new(format!("the field `{}` has an invalid type, number or label", field.name())));
    }
    Ok(())
}

fn decode(pool: &DescriptorPool, file: &[u8]) -> Result<DynamicMessage, Fault> {
    let descriptor = pool.get_message_by_name("google.protobuf.FileDescriptorProto");
    let descriptor = descriptor.ok_or_else(|| Fault::new("descriptor.proto is not imported"))?;
    DynamicMessage::decode(descriptor, file)
        .map_err(|_| Fault::new("it is neither .proto text nor a FileDescriptorProto in base64"))
}

type Visitor<'a> = dyn FnMut(&str, &mut DynamicMessage) -> Result<(), Fault> + 'a;

/// Calls `visitor` for `element` and all elements within it, with their local names. Errors: those of
/// `visitor`, or a name is invalid.
fn visit(element: &mut DynamicMessage, name: &str, visitor: &mut Visitor<'_>) -> Result<(), Fault> {
    check_name_size(name)?;
    visitor(name, element)?;

    for list in LISTS {
        let Some(Value::List(children)) = element.get_field_by_name_mut(list) else { continue };
        for child in children.iter_mut().filter_map(Value::as_message_mut) {
            let own = child.get_field_by_name("name").and_then(|value| value.as_str().map(str::to_owned));
            let own = own
                .filter(|own| is_identifier(own))
                .ok_or_else(|| Fault::new("a name is not an identifier"))?;
            visit(child, &qualify(name, &own), visitor)?;
        }
    }
    Ok(())
}

fn is_identifier(name: &str) -> bool {
    name.starts_with(|first: char| !first.is_ascii_digit())
        && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_')
}

/// Returns the length of the list `name`, or `None` if `element` has no such field.
fn list(element: &DynamicMessage, name: &str) -> Option<usize> {
    element.get_field_by_name(name)?.as_list().map(<[_]>::len)
}

fn options_of(element: &DynamicMessage) -> Option<DynamicMessage> {
    if !element.has_field_by_name("options") {
        return None;
    }
    element.get_field_by_name("options")?.as_message().cloned()
}
