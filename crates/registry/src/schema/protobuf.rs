//! Protobuf schemas, as `.proto` text or as a serialized `FileDescriptorProto`.
//!
//! `protox-parse` parses the text, and `prost-reflect` resolves the names and converts payloads.

mod built_in;
mod compatibility;
mod elements;
mod from_json;
mod print;
mod to_json;
mod well_known;
mod wire;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use prost_reflect::prost::Message;
use prost_reflect::{DescriptorPool, FileDescriptor, MessageDescriptor};

use self::elements::Options;
pub(super) use self::print::Order;
use self::print::{Names, print};
pub(crate) use self::wire::{read_indexes, without_schema};
use super::document::Document;
use super::{Fault, Source, write_zigzag};

/// The name of the schema's own file in its pool.
const FILE_NAME: &str = "default";

pub(super) struct Protobuf {
    file: FileDescriptor,
    options: Options,
    /// The pool before the file was added.
    imports: DescriptorPool,
    /// `true` if a file may redefine a well-known type, whose fields the library takes for granted.
    has_own_well_known_types: bool,
}

impl Protobuf {
    pub fn parse(source: &Source) -> Result<Self, Fault> {
        let mut pool = DescriptorPool::new();
        let mut has_own = false;
        for (name, text) in &source.imports {
            if pool.get_file_by_name(name).is_none() && !built_in::add(&mut pool, name)? {
                let in_import = |fault| Fault::new(format!("in the reference `{name}`: {fault}"));
                has_own |= is_well_known(&add_file(&mut pool, name, text).map_err(in_import)?.0);
            }
        }
        Self::with_imports(pool, has_own, &source.text)
    }

    fn with_imports(imports: DescriptorPool, has_own: bool, text: &str) -> Result<Self, Fault> {
        let mut pool = imports.clone();
        let (file, original) = add_file(&mut pool, FILE_NAME, text)?;
        let has_own_well_known_types = has_own || is_well_known(&file);
        // Only the pool knows the extensions that serialized options use.
        let options = Options::read(&original, Some(&pool).filter(|_| !has_own_well_known_types))?;
        Ok(Self { file, options, imports, has_own_well_known_types })
    }

    /// Returns the text, with short type names unless one of them would mean another type.
    pub fn text(&self, order: Order) -> Result<String, Fault> {
        let structure = |it: &Self| print(&it.file, &Options::default(), Names::Full, order);
        let parse_again = |names| {
            let text = print(&self.file, &self.options, names, order);
            let parsed = Self::with_imports(self.imports.clone(), self.has_own_well_known_types, &text)?;
            if structure(&parsed) != structure(self)
                || message_order(&parsed.file) != message_order(&self.file)
            {
                return Err(Fault::new("the descriptor has no equivalent .proto text"));
            }
            // This gives options the same spelling, whether they came as text or serialized.
            Ok(print(&parsed.file, &parsed.options, names, order))
        };
        parse_again(Names::Short).or_else(|_| parse_again(Names::Full))
    }

    pub fn serialized(&self) -> String {
        STANDARD.encode(self.options.serialize(self.file.file_descriptor_proto()))
    }

    /// Returns the message at the position `indexes` among the file's messages and their nested ones.
    pub fn message(&self, indexes: &[usize]) -> Result<MessageDescriptor, Fault> {
        let (first, rest) = indexes.split_first().unwrap_or((&0, &[]));
        let top = self.file.messages().nth(*first);
        let found =
            top.and_then(|top| rest.iter().try_fold(top, |it, index| it.child_messages().nth(*index)));
        found.ok_or_else(|| Fault::new(format!("the schema has no message at the indexes {indexes:?}")))
    }

    pub fn validate(&self, indexes: &[usize], mut payload: &[u8]) -> Result<(), Fault> {
        wire::check_message(&self.message(indexes)?, &mut payload, None, 0)
    }

    pub fn decode(&self, indexes: &[usize], payload: &[u8]) -> Result<String, Fault> {
        self.check_convertible()?;
        to_json::to_json(&self.message(indexes)?, payload)
    }

    pub fn encode(&self, name: Option<&str>, value: &Document, out: &mut Vec<u8>) -> Result<(), Fault> {
        self.check_convertible()?;
        let descriptor = name.map_or_else(|| self.message(&[]), |name| self.find(name))?;
        let payload = from_json::from_json(&descriptor, value)?;

        // The path alternates between the number of a list in the descriptor and an index in that list.
        let indexes: Vec<_> = descriptor.path().iter().skip(1).step_by(2).collect();
        if indexes == [&0] {
            out.push(0);
        } else {
            write_zigzag(indexes.len() as i64, out);
            indexes.into_iter().for_each(|index| write_zigzag((*index).into(), out));
        }
        wire::check_message(&descriptor, &mut &*payload, None, 0)?;
        out.extend(payload);
        Ok(())
    }

    fn find(&self, name: &str) -> Result<MessageDescriptor, Fault> {
        let names = [name.to_owned(), format!("{}.{name}", self.file.package_name())];
        let mut found = names.iter().filter_map(|name| self.file.parent_pool().get_message_by_name(name));
        let own = found.find(|message| message.parent_file() == self.file);
        own.ok_or_else(|| Fault::new(format!("the schema has no message `{name}`")))
    }

    fn check_convertible(&self) -> Result<(), Fault> {
        if self.has_own_well_known_types {
            return Err(Fault::limit("a schema in the package google.protobuf has no JSON form"));
        }
        Ok(())
    }
}

/// Adds a file and the built-in files that it imports. Returns it with its serialized descriptor as given.
fn add_file(pool: &mut DescriptorPool, name: &str, text: &str) -> Result<(FileDescriptor, Vec<u8>), Fault> {
    // Every definition in a text has a `{` or a `;`, which base64 lacks.
    let original = match STANDARD.decode(text.trim()) {
        Ok(bytes) if !bytes.is_empty() => bytes,
        _ => {
            let mut file = protox_parse::parse(name, text).map_err(|error| {
                let line =
                    error.span().map(|span| text.bytes().take(span.start).filter(|it| *it == b'\n').count());
                Fault::new(format!("line {}: {error}", line.unwrap_or(0) + 1))
            })?;
            file.source_code_info = None;
            file.encode_to_vec()
        }
    };
    let mut file = elements::checked_structure(&original)?;
    file.name = Some(name.to_owned());
    for import in &file.dependency {
        if pool.get_file_by_name(import).is_none() && !built_in::add(pool, import)? {
            return Err(Fault::new(format!("the import `{import}` needs a reference with that name")));
        }
    }
    elements::check_import_paths(pool, &file.dependency)?;
    let duplicate = || Fault::new(format!("there are two files with the name `{name}`"));
    if pool.get_file_by_name(name).is_some() {
        return Err(duplicate());
    }
    pool.add_file_descriptor_proto(file).map_err(Fault::new)?;
    let file = pool.get_file_by_name(name).ok_or_else(duplicate)?;
    elements::check_resolved(&file)?;
    Ok((file, original))
}

fn is_well_known(file: &FileDescriptor) -> bool {
    let own = all_messages(file).into_iter().map(|it| it.full_name().to_owned());
    let enums = file.parent_pool().all_enums().filter(|it| it.parent_file() == *file);
    own.chain(enums.map(|it| it.full_name().to_owned())).any(|name| name.starts_with("google.protobuf."))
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

/// Returns the names that the indexes in records stand for.
fn message_order(file: &FileDescriptor) -> Vec<(String, Vec<i32>)> {
    let messages = all_messages(file).into_iter().filter(|it| !it.is_map_entry());
    messages.map(|it| (it.full_name().to_owned(), it.path().to_vec())).collect()
}
