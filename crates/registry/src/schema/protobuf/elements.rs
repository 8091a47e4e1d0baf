//! The elements of a file descriptor: their checks, and their options.
//!
//! `prost-reflect` trusts a descriptor as if `protoc` had produced it, and panics on others. So it gets only
//! a checked structure. Options are kept beside that as text, as they were written.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::LazyLock;

use prost_reflect::prost::Message;
use prost_reflect::prost_types::field_descriptor_proto::{Label, Type};
use prost_reflect::prost_types::{
    DescriptorProto, FieldDescriptorProto, FileDescriptorProto, UninterpretedOption,
};
use prost_reflect::text_format::FormatOptions;
use prost_reflect::{DescriptorPool, DynamicMessage, FileDescriptor, Kind, ReflectMessage, Value};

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
const STRUCTURAL_OPTIONS: [&str; 3] = ["map_entry", "packed", "allow_alias"];
const ELEMENT_COUNT_MAX: usize = 20_000;
/// Maximum number of imports, and of the reserved ranges and names of one element.
const LIST_LENGTH_MAX: usize = 500;
const IMPORT_PATH_COUNT_MAX: usize = 2_000;
/// Maximum size in bytes of a package, and of an element's name with those of its parents.
const NAME_SIZE_MAX: usize = 512;

/// `descriptor.proto` with Confluent's options.
static TRUSTED: LazyLock<DescriptorPool> = LazyLock::new(|| {
    let mut pool = DescriptorPool::new();
    built_in::add(&mut pool, built_in::META).expect("the built-in files compile");
    pool
});

/// The name and the value of each option, by the name of its element within the package. The name of an
/// enum's value includes that of the enum, and the name of the file is empty.
#[derive(Default)]
pub(super) struct Options(BTreeMap<String, Vec<(String, String)>>);

impl Options {
    /// Reads the options of a serialized file. Extensions that neither `pool` nor Confluent define are
    /// dropped.
    pub fn read(file: &[u8], pool: Option<&DescriptorPool>) -> Result<Self, Fault> {
        let mut all = Self::default();
        let mut file =
            pool.and_then(|pool| decode(pool, file).ok()).map_or_else(|| decode(&TRUSTED, file), Ok)?;
        visit(&mut file, "", 0, &mut |name, element| {
            let options = options_of(element).map(|options| as_text(&options)).unwrap_or_default();
            if !options.is_empty() {
                all.0.insert(name.to_owned(), options);
            }
            Ok(())
        })?;
        Ok(all)
    }

    pub fn of(&self, name: &str) -> &[(String, String)] {
        self.0.get(name).map_or(&[], Vec::as_slice)
    }

    /// Returns the file with its standard options and Confluent's. Other options exist only in its text.
    pub fn serialize(&self, file: &FileDescriptorProto) -> Vec<u8> {
        let plain = file.encode_to_vec();
        let Ok(mut file) = decode(&TRUSTED, &plain) else { return plain };
        let _ = visit(&mut file, "", 0, &mut |name, element| {
            for (option, value) in self.of(name).iter().filter(|(it, _)| !STRUCTURAL_OPTIONS.contains(&&**it))
            {
                let Some(Value::Message(options)) = element.get_field_by_name_mut("options") else { break };
                let text = match option.strip_prefix('(').and_then(|rest| rest.split_once(')')) {
                    Some((extension, "")) => format!("[{}]: {value}", extension.trim_start_matches('.')),
                    Some((extension, field)) => {
                        let [extension, field] = [extension, field].map(|it| it.trim_start_matches('.'));
                        format!("[{extension}] {{ {field}: {value} }}")
                    }
                    None => format!("{option}: {value}"),
                };
                if let Ok(parsed) = DynamicMessage::parse_text_format(options.descriptor(), &text) {
                    let _ = options.merge(&*parsed.encode_to_vec());
                }
            }
            Ok(())
        });
        file.encode_to_vec()
    }
}

/// Returns a serialized file without its options. Errors: it is malformed, or exceeds a limit.
pub(super) fn checked_structure(file: &[u8]) -> Result<FileDescriptorProto, Fault> {
    let mut file = decode(&DescriptorPool::global(), file)?;
    let mut count = 0;
    file.clear_field_by_name("source_code_info");
    visit(&mut file, "", 0, &mut |_, element| {
        count += 1;
        let is_long = |name| list(element, name).is_some_and(|length| length > LIST_LENGTH_MAX);
        let lists = ["dependency", "public_dependency", "reserved_range", "reserved_name", "extension_range"];
        if count > ELEMENT_COUNT_MAX || lists.into_iter().any(is_long) {
            return Err(Fault::limit(format!(
                "a schema may have {ELEMENT_COUNT_MAX} elements, and {LIST_LENGTH_MAX} imports or ranges in one"
            )));
        }
        if let Some(Value::List(ranges)) = element.get_field_by_name_mut("extension_range") {
            ranges
                .iter_mut()
                .filter_map(Value::as_message_mut)
                .for_each(|it| it.clear_field_by_name("options"));
        }
        let Some(options) = options_of(element) else { return Ok(()) };
        let mut kept = DynamicMessage::new(options.descriptor());
        for name in STRUCTURAL_OPTIONS {
            let text = as_text(&options).into_iter().find_map(|(it, value)| (it == name).then_some(value));
            let given = options.has_field_by_name(name).then(|| options.get_field_by_name(name)?.as_bool());
            if let Some(flag) = given.flatten().or_else(|| text?.parse().ok()) {
                let _ = kept.try_set_field_by_name(name, Value::Bool(flag));
            }
        }
        element.set_field_by_name("options", Value::Message(kept));
        Ok(())
    })?;
    let file: FileDescriptorProto = file.transcode_to().map_err(Fault::new)?;
    if let Some(syntax) = file.syntax.as_deref().filter(|it| !matches!(*it, "proto2" | "proto3")) {
        return Err(Fault::new(format!("the syntax is `{syntax}`, but must be proto2 or proto3")));
    }
    let package = file.package();
    if !package.is_empty() && (package.len() > NAME_SIZE_MAX || !package.split('.').all(is_identifier)) {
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

/// Checks what depends on the resolved names, and what the library takes for granted.
pub(super) fn check_resolved(file: &FileDescriptor) -> Result<(), Fault> {
    let is_entry = |kind: Kind| kind.as_message().is_some_and(|it| it.is_map_entry());
    let messages = all_messages(file);
    let mut fields = messages.iter().flat_map(|message| message.fields());
    let mut extensions = messages.iter().flat_map(|it| it.child_extensions()).chain(file.extensions());
    if fields.any(|it| is_entry(it.kind()) && (!it.is_map() || it.is_group()))
        || extensions.any(|it| is_entry(it.kind()))
    {
        return Err(Fault::new("only a map may have the type of a map's entries"));
    }
    let mut numbers = BTreeSet::new();
    for extension in file.parent_pool().all_extensions() {
        let message = extension.containing_message();
        let number = extension.number();
        if message.get_field(number).is_some() || !numbers.insert((message.full_name().to_owned(), number)) {
            return Err(Fault::new(format!("`{}` has two fields with the number {number}", message.name())));
        }
    }
    Ok(())
}

/// Bounds the paths through public imports, each of which the library follows. `pool` has all `imports`.
pub(super) fn check_import_paths(pool: &DescriptorPool, imports: &[String]) -> Result<(), Fault> {
    let mut pending: Vec<_> = imports.iter().filter_map(|name| pool.get_file_by_name(name)).collect();
    for _ in 0..=IMPORT_PATH_COUNT_MAX {
        let Some(file) = pending.pop() else { return Ok(()) };
        pending.extend(file.public_dependencies());
    }
    Err(Fault::limit(format!("the public imports may have {IMPORT_PATH_COUNT_MAX} paths")))
}

fn check_message(message: &DescriptorProto) -> Result<(), Fault> {
    if message.options.as_ref().is_some_and(|options| options.map_entry()) {
        let is_plain = |it: &FieldDescriptorProto| it.label() == Label::Optional && it.oneof_index.is_none();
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
    let is_named =
        matches!(field.r#type(), Type::Message | Type::Enum | Type::Group) || field.r#type.is_none();
    let has_known_type = field.r#type.is_none_or(|it| Type::try_from(it).is_ok());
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

/// Calls `visitor` for `element` and all elements within it. Errors: also an invalid name.
fn visit(
    element: &mut DynamicMessage,
    name: &str,
    depth: usize,
    visitor: &mut Visitor<'_>,
) -> Result<(), Fault> {
    if depth > NESTING_MAX || name.len() > NAME_SIZE_MAX {
        return Err(Fault::limit(format!("a name may have {NESTING_MAX} levels and {NAME_SIZE_MAX} bytes")));
    }
    visitor(name, element)?;
    for list in LISTS {
        let Some(Value::List(children)) = element.get_field_by_name_mut(list) else { continue };
        for child in children.iter_mut().filter_map(Value::as_message_mut) {
            let own = child.get_field_by_name("name").and_then(|it| it.as_str().map(str::to_owned));
            let own = own
                .filter(|it| is_identifier(it))
                .ok_or_else(|| Fault::new("a name is not an identifier"))?;
            visit(child, &if name.is_empty() { own } else { format!("{name}.{own}") }, depth + 1, visitor)?;
        }
    }
    Ok(())
}

fn is_identifier(name: &str) -> bool {
    name.starts_with(|first: char| !first.is_ascii_digit())
        && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_')
}

fn list(element: &DynamicMessage, name: &str) -> Option<usize> {
    element.get_field_by_name(name)?.as_list().map(<[_]>::len)
}

fn options_of(element: &DynamicMessage) -> Option<DynamicMessage> {
    element
        .has_field_by_name("options")
        .then(|| element.get_field_by_name("options")?.as_message().cloned())?
}

/// Returns the options of one element, without `map_entry`, which the syntax of a map implies.
fn as_text(options: &DynamicMessage) -> Vec<(String, String)> {
    let standard = options.fields().map(|(field, value)| (field.name().to_owned(), field.kind(), value));
    let extensions =
        options.extensions().map(|(it, value)| (format!("({})", it.full_name()), it.kind(), value));
    let mut texts = Vec::new();
    for (name, kind, value) in standard.chain(extensions).filter(|(name, ..)| name != "map_entry") {
        for value in value.as_list().unwrap_or(std::slice::from_ref(value)) {
            texts.extend(match value {
                Value::Message(it) if name == "uninterpreted_option" => {
                    it.transcode_to().ok().map(uninterpreted)
                }
                _ => literal(value, &kind).map(|text| (name.clone(), text)),
            });
        }
    }
    texts
}

fn uninterpreted(option: UninterpretedOption) -> (String, String) {
    let parts = option
        .name
        .into_iter()
        .map(|it| if it.is_extension { format!("({})", it.name_part) } else { it.name_part });
    let value = (option.identifier_value)
        .or(option.positive_int_value.map(|it| it.to_string()))
        .or(option.negative_int_value.map(|it| it.to_string()))
        .or(option.double_value.map(float))
        .or(option.string_value.map(|it| quoted(&it)))
        .unwrap_or_else(|| format!("{{ {} }}", option.aggregate_value.unwrap_or_default()));
    (parts.collect::<Vec<_>>().join("."), value)
}

fn literal(value: &Value, kind: &Kind) -> Option<String> {
    Some(match value {
        Value::Bool(it) => it.to_string(),
        Value::I32(it) => it.to_string(),
        Value::I64(it) => it.to_string(),
        Value::U32(it) => it.to_string(),
        Value::U64(it) => it.to_string(),
        Value::F32(it) => float((*it).into()),
        Value::F64(it) => float(*it),
        Value::String(it) => quoted(it.as_bytes()),
        Value::Bytes(it) => quoted(it),
        Value::EnumNumber(number) => kind.as_enum()?.get_value(*number)?.name().to_owned(),
        Value::Message(it) => {
            let format = FormatOptions::new().expand_any(false).skip_unknown_fields(true);
            format!("{{ {} }}", it.to_text_format_with_options(&format))
        }
        Value::List(_) | Value::Map(_) => return None,
    })
}

fn float(number: f64) -> String {
    format!("{number:?}").to_lowercase()
}

/// Returns a string literal of the Protobuf language.
pub(super) fn quoted(bytes: &[u8]) -> String {
    let mut text = String::from('"');
    for chunk in bytes.utf8_chunks() {
        for character in chunk.valid().chars() {
            match character {
                '"' | '\\' => text.extend(['\\', character]),
                _ if character.is_ascii_control() => text += &format!("\\{:03o}", u32::from(character)),
                _ => text.push(character),
            }
        }
        text.extend(chunk.invalid().iter().map(|byte| format!("\\{byte:03o}")));
    }
    text + "\""
}
