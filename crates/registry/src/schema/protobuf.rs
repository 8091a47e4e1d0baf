//! Protobuf schemas, as `.proto` text or as a serialized `FileDescriptorProto`.
//!
//! Both forms are read into a [`Definition`], which is printed and serialized. `prost-reflect` resolves its
//! names, and decodes payloads. See docs/design/schemas.md#protobuf.

mod built_in;
mod compatibility;
mod definition;
mod elements;
mod from_json;
mod groups;
mod indexes;
mod link;
mod options;
mod parse;
mod print;
mod rows;
mod scanner;
mod to_json;
mod well_known;
mod wire;

use std::collections::BTreeMap;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use prost_reflect::{DescriptorPool, FileDescriptor, MessageDescriptor};

use self::definition::{Definition, ImportKind, for_each_scope, move_last, qualify};
use self::indexes::{Messages, ORDER_ADVICE};
use self::link::{add_file, as_descriptor};
use self::print::{Names, print};
pub(crate) use self::wire::{read_indexes, without_schema};
use super::document::Document;
use super::{Fault, Form, ImplicitPosition, Source};

/// The name of the schema's own file in its pool.
const FILE_NAME: &str = "default";

pub(super) struct Protobuf {
    /// The relaxed file (see [`link`]).
    file: FileDescriptor,
    definition: Definition,
    messages: Messages,
    /// The pool before the file was added.
    imports: DescriptorPool,
    /// `true` if a file may redefine a well-known type, whose fields the library takes for granted.
    has_own_well_known_types: bool,
}

impl Protobuf {
    /// Parses a schema after its imports. Errors: one of them is invalid, or exceeds a limit.
    pub fn parse(source: &Source) -> Result<Self, Fault> {
        let mut imports = DescriptorPool::new();
        let mut imported_messages = BTreeMap::new();
        let mut has_own_well_known_types = false;

        // A built-in file replaces a reference with the same name.
        for (name, text) in &source.imports {
            if !built_in::add(&mut imports, name)? {
                let in_import = |fault| Fault::new(format!("in the reference `{name}`: {fault}"));
                let (file, definition) = add_file(&mut imports, name, text).map_err(in_import)?;
                has_own_well_known_types |= is_well_known(&file);
                imported_messages.insert(name.clone(), Messages::new(file, &definition));
            }
        }

        let mut pool = imports.clone();
        let (file, mut definition) = add_file(&mut pool, FILE_NAME, &source.text)?;
        has_own_well_known_types |= is_well_known(&file);
        if let Some(descriptor) = as_descriptor(&source.text) {
            // Only the pool knows the extensions that serialized options use.
            let extensions = (!has_own_well_known_types).then_some(&pool);
            definition.options = elements::read_options(&descriptor, extensions)?;
        }

        // For Java, a file without messages whose only import is public has the messages of that import.
        let passed_on = match &definition.imports[..] {
            [(ImportKind::Public, name)] if definition.file.message_type.is_empty() => {
                pool.get_file_by_name(name)
            }
            _ => None,
        };
        let messages = match passed_on {
            Some(other) => imported_messages
                .remove(other.name())
                .unwrap_or_else(|| Messages::new(other, &Definition::default())),
            None => Messages::new(file.clone(), &definition),
        };

        Ok(Self { file, definition, messages, imports, has_own_well_known_types })
    }

    /// Returns the text, with short type names unless one of them would mean another type. To detect that, it
    /// parses the text again.
    pub fn text(&self, form: Form) -> Result<String, Fault> {
        let arranged = self.definition.arranged(form);
        let expected = canonical_text(arranged.clone());

        for names in [Names::Short, Names::Full] {
            let text = print(&arranged, names);
            let parsed = add_file(&mut self.imports.clone(), FILE_NAME, &text);
            if parsed.is_ok_and(|(_, definition)| canonical_text(definition) == expected) {
                return Ok(text);
            }
        }
        Err(Fault::new("the descriptor has no equivalent .proto text"))
    }

    /// Returns a text that all spellings of the schema share, if their messages have the same indexes.
    pub fn identity(&self, form: Form) -> String {
        let mut arranged = self.definition.arranged(form);
        if form != Form::Declared {
            arranged.sort_all_enum_values();
        }

        // If Java would mistake one of the messages for another, the marker makes the text differ from that
        // of every class.
        let text = canonical_text(arranged);
        if form == Form::Compiled && self.definition.has_ambiguous_index() {
            return format!("// ambiguous\n{text}");
        }
        text
    }

    /// Errors: Wire or `protoc` could not read the text, because of a group. Or clients would take one of its
    /// messages for another.
    pub fn check_new(&self) -> Result<(), Fault> {
        let printed = self.definition.arranged(Form::Declared);
        groups::check_portable(&printed)?;

        if printed.has_ambiguous_index() {
            return Err(Fault::new(format!(
                "Java counts the nested messages after a map or a group differently from Python, Go and .NET, \
                 so consumers could read one as another: {ORDER_ADVICE}, or set validateNewSchemas to false in \
                 the subject's config to register it regardless"
            )));
        }
        Ok(())
    }

    /// Returns the descriptor in base64.
    pub fn serialized(&self, position: ImplicitPosition) -> String {
        let definition = &self.definition;
        let mut file =
            definition.descriptor(&|name| self.file.dependencies().any(|import| import.name() == name));
        if position == ImplicitPosition::Last {
            for_each_scope(&mut file, &mut |name, scope| {
                move_last(&mut scope.nested_type, |nested| {
                    definition.implicit.contains(&qualify(name, nested.name()))
                });
            });
        }

        STANDARD.encode(elements::serialize(&file, &definition.options))
    }

    /// Returns the full name of each message for which some client writes `indexes`.
    pub fn message_names(&self, indexes: &[usize]) -> Vec<String> {
        self.messages.all_at(indexes).iter().map(|message| message.full_name().to_owned()).collect()
    }

    /// Checks a payload against the message that `indexes` select.
    pub fn validate(&self, indexes: &[usize], mut payload: &[u8]) -> Result<(), Fault> {
        let messages = self.messages.resolve(indexes, payload)?;
        wire::check_message(&messages[0], &mut payload, None, 0)
    }

    /// Returns a payload as JSON. Errors: it does not fit, or may have either of two messages, which would be
    /// shown differently.
    pub fn decode(&self, indexes: &[usize], payload: &[u8]) -> Result<String, Fault> {
        self.check_convertible()?;
        let messages = self.messages.resolve(indexes, payload)?;

        let text = decode_as(&messages[0], payload)?;
        if let [first, second] = &messages[..]
            && decode_as(second, payload)? != text
        {
            return Err(Fault::new(format!(
                "its message is ambiguous: the indexes {indexes:?} mean {} in Java, but {} in Python, Go and \
                 .NET; {ORDER_ADVICE}",
                first.full_name(),
                second.full_name()
            )));
        }
        Ok(text)
    }

    pub fn encode(&self, name: Option<&str>, value: &Document, out: &mut Vec<u8>) -> Result<(), Fault> {
        self.check_convertible()?;
        let message = self.messages.find(name)?;
        let payload = from_json::from_json(&message, value)?;
        wire::check_message(&message, &mut &*payload, None, 0)?;

        self.messages.write_indexes(&message, out)?;
        out.extend(payload);
        Ok(())
    }

    fn check_convertible(&self) -> Result<(), Fault> {
        if self.has_own_well_known_types {
            return Err(Fault::limit("a schema in the package google.protobuf has no JSON form"));
        }
        Ok(())
    }
}

/// Returns `true` if `text` is base64, as a serialized descriptor is. It does not parse the content.
pub(crate) fn is_descriptor(text: &str) -> bool {
    as_descriptor(text).is_some()
}

fn canonical_text(mut definition: Definition) -> String {
    definition.canonicalize();
    print(&definition, Names::Full)
}

/// Returns a payload as JSON. If that fails, it tries again with a length before each group that the schema
/// declares as a message.
fn decode_as(message: &MessageDescriptor, mut payload: &[u8]) -> Result<String, Fault> {
    to_json::to_json(message, payload).or_else(|fault| {
        match wire::with_declared_framing(message, &mut payload, None, 0) {
            Ok(reframed) if !fault.is_limit => to_json::to_json(message, &reframed),
            _ => Err(fault),
        }
    })
}

fn is_well_known(file: &FileDescriptor) -> bool {
    let own = all_messages(file).into_iter().map(|message| message.full_name().to_owned());
    let enums = file.parent_pool().all_enums().filter(|enumeration| enumeration.parent_file() == *file);
    own.chain(enums.map(|enumeration| enumeration.full_name().to_owned()))
        .any(|name| name.starts_with("google.protobuf."))
}

/// Returns the messages of a file, each before its nested ones.
fn all_messages(file: &FileDescriptor) -> Vec<MessageDescriptor> {
    let mut all = Vec::from_iter(file.messages());
    let mut next = 0;
    while let Some(message) = all.get(next).cloned() {
        all.extend(message.child_messages());
        next += 1;
    }
    all
}
