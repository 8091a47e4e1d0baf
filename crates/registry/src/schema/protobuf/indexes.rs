//! The message indexes of a record: the position of its message in the file, and in each enclosing message.
//!
//! Clients differ in which messages they count, and a record does not name its client
//! (docs/design/schemas.md#protobuf).
//!
//! ```text
//! message Events {                     text    descriptor
//!   map<string, string> labels = 1;            [0, 0]
//!   message Created { ... }            [0, 0]  [0, 1]
//!   message Deleted { ... }            [0, 1]  [0, 2]
//! }
//! ```

use std::collections::BTreeSet;

use prost_reflect::{FileDescriptor, MessageDescriptor};

use super::definition::Definition;
use super::wire;
use crate::schema::{Fault, write_zigzag};

/// The change to a schema after which all clients count its messages alike.
pub(super) const ORDER_ADVICE: &str = "declare nested messages before maps and groups";

/// The messages that have a position.
#[derive(Clone, Copy)]
enum Counting {
    /// The `message` declarations of the stored text. Java counts these.
    Text,
    /// All messages that `protoc` generates. Python, Go and .NET count these in their compiled classes.
    Descriptor,
    /// All but the entries of maps. JavaScript counts these, and Java with `normalize.schemas`.
    WithoutEntries,
}

/// The messages of a file that a record can name.
pub(super) struct Messages {
    file: FileDescriptor,
    /// The local names of the implicit messages.
    implicit: BTreeSet<String>,
}

impl Messages {
    pub fn new(file: FileDescriptor, definition: &Definition) -> Self {
        Self { file, implicit: definition.implicit.clone() }
    }

    /// Returns the file that declares the messages.
    pub const fn file(&self) -> &FileDescriptor {
        &self.file
    }

    /// Returns each message for which some client writes `indexes`.
    pub fn all_at(&self, indexes: &[usize]) -> Vec<MessageDescriptor> {
        self.at(indexes, &[Counting::Text, Counting::Descriptor, Counting::WithoutEntries])
    }

    /// Returns the messages that a record may have: one, or two if the payload does not decide between them.
    /// The payload is checked only if clients differ.
    ///
    /// Errors: no message has these indexes, or the payload fits none of several.
    pub fn resolve(&self, indexes: &[usize], payload: &[u8]) -> Result<Vec<MessageDescriptor>, Fault> {
        let all = self.all_at(indexes);
        match all.len() {
            0 => return Err(Fault::new(format!("the schema has no message at the indexes {indexes:?}"))),
            1 => return Ok(all),
            _ => {}
        }

        // Counting without entries agrees with neither the text nor the descriptor, so it is tried only if no
        // other message fits. Otherwise it would make the records of Java's default settings ambiguous.
        let check = |message: &MessageDescriptor| wire::check_message(message, &mut &*payload, None, 0);
        for countings in [&[Counting::Text, Counting::Descriptor][..], &[Counting::WithoutEntries]] {
            let mut fitting = self.at(indexes, countings);
            fitting.retain(|message| check(message).is_ok());
            if !fitting.is_empty() {
                return Ok(fitting);
            }
        }
        Err(check(&all[0]).expect_err("no message fits"))
    }

    /// Returns the message with a full or local `name`, or the first one.
    pub fn find(&self, name: Option<&str>) -> Result<MessageDescriptor, Fault> {
        let Some(name) = name else {
            return self
                .all_at(&[])
                .into_iter()
                .next()
                .ok_or_else(|| Fault::new("the schema has no message"));
        };

        let names = [name.to_owned(), format!("{}.{name}", self.file.package_name())];
        let mut found = names.iter().filter_map(|name| self.file.parent_pool().get_message_by_name(name));
        let own = found.find(|message| message.parent_file() == self.file && !message.is_map_entry());
        own.ok_or_else(|| {
            Fault::new(format!("the schema has no message `{name}`; write a nested one as `Outer.Inner`"))
        })
    }

    /// Appends the indexes of `message` to `out`.
    ///
    /// Errors: it is a group or within one, or some clients would take its indexes for another message.
    pub fn write_indexes(&self, message: &MessageDescriptor, out: &mut Vec<u8>) -> Result<(), Fault> {
        let indexes = self.indexes_of(message, Counting::Text)?;
        let compiled = self.indexes_of(message, Counting::Descriptor)?;
        if indexes != compiled {
            return Err(Fault::new(format!(
                "consumers could read {} as another message: its indexes are {indexes:?} in Java, but \
                 {compiled:?} in Python, Go and .NET; {ORDER_ADVICE}",
                message.full_name()
            )));
        }

        // The first message has a short form: a count of zero.
        if indexes == [0] {
            out.push(0);
        } else {
            write_zigzag(indexes.len() as i64, out);
            for index in indexes {
                write_zigzag(index as i64, out);
            }
        }
        Ok(())
    }

    /// Returns the indexes of `message`, the outermost first. Errors: it is in a group that is not counted.
    fn indexes_of(&self, message: &MessageDescriptor, counting: Counting) -> Result<Vec<usize>, Fault> {
        let mut indexes = Vec::new();
        for level in std::iter::successors(Some(message.clone()), MessageDescriptor::parent_message) {
            let parent = level.parent_message();
            let Some(index) = self.children(parent.as_ref(), counting).position(|other| other == level)
            else {
                return Err(Fault::new(format!("the group `{}` has no index", level.name())));
            };
            indexes.push(index);
        }

        indexes.reverse();
        Ok(indexes)
    }

    /// Returns the distinct messages that `indexes` mean in these `countings`. No indexes mean the first
    /// message.
    fn at(&self, indexes: &[usize], countings: &[Counting]) -> Vec<MessageDescriptor> {
        let (first, rest) = indexes.split_first().unwrap_or((&0, &[]));
        let follow = |counting: &Counting| {
            let top = self.children(None, *counting).nth(*first)?;
            rest.iter().try_fold(top, |parent, index| self.children(Some(&parent), *counting).nth(*index))
        };

        let mut found = Vec::new();
        for message in countings.iter().filter_map(follow) {
            // No client has a class for an entry.
            if !message.is_map_entry() && !found.contains(&message) {
                found.push(message);
            }
        }
        found
    }

    /// Returns the counted messages directly within `parent`, or within the file.
    fn children(
        &self,
        parent: Option<&MessageDescriptor>,
        counting: Counting,
    ) -> impl Iterator<Item = MessageDescriptor> {
        let top = if parent.is_none() { Some(self.file.messages()) } else { None };
        let nested = parent.into_iter().flat_map(MessageDescriptor::child_messages);

        top.into_iter().flatten().chain(nested).filter(move |message| match counting {
            Counting::Text => {
                let local_name = message.full_name()[message.package_name().len()..].trim_start_matches('.');
                !self.implicit.contains(local_name)
            }
            Counting::Descriptor => true,
            Counting::WithoutEntries => !message.is_map_entry(),
        })
    }
}
