//! Parsing of the responses of a registry, within bounds on memory. The registry of a mirror is not trusted.

use ottla_security::json;
use serde::de::Error as _;
use serde_json::value::RawValue;
use serde_json::{Error, Value};

use crate::Entry;
use crate::record::{RECORD_VALUE_COUNT_MAX, memory_of_value};

/// Maximum number of JSON values in one item. A response has a few more fields than its record.
const ITEM_VALUE_COUNT_MAX: usize = RECORD_VALUE_COUNT_MAX + 100;
/// Maximum number of JSON values in a list.
const LIST_VALUE_COUNT_MAX: usize = 1_000_000;
/// Maximum estimated bytes of a parsed list of schemas.
const LIST_MEMORY_MAX: usize = 64 << 20;

/// A type that [`Registry::call`](crate::Registry::call) can return.
pub trait ResponseBody: Sized {
    /// Parses a body. Errors: it has another shape, or too many values.
    fn parse(body: &str) -> Result<Self, Error>;
}

impl ResponseBody for Value {
    fn parse(body: &str) -> Result<Self, Error> {
        json::parse(body.as_bytes(), ITEM_VALUE_COUNT_MAX)
    }
}

impl ResponseBody for Entry {
    fn parse(body: &str) -> Result<Self, Error> {
        json::check_value_count(body.as_bytes(), ITEM_VALUE_COUNT_MAX)?;
        serde_json::from_str::<Self>(body)
    }
}

impl ResponseBody for Box<RawValue> {
    fn parse(body: &str) -> Result<Self, Error> {
        json::check_value_count(body.as_bytes(), LIST_VALUE_COUNT_MAX)?;
        serde_json::from_str::<Self>(body)
    }
}

impl ResponseBody for Vec<i32> {
    fn parse(body: &str) -> Result<Self, Error> {
        json::check_value_count(body.as_bytes(), LIST_VALUE_COUNT_MAX)?;
        serde_json::from_str::<Self>(body)
    }
}

impl ResponseBody for Vec<String> {
    fn parse(body: &str) -> Result<Self, Error> {
        json::check_value_count(body.as_bytes(), LIST_VALUE_COUNT_MAX)?;
        serde_json::from_str::<Self>(body)
    }
}

impl ResponseBody for Vec<Entry> {
    fn parse(body: &str) -> Result<Self, Error> {
        json::check_value_count(body.as_bytes(), LIST_VALUE_COUNT_MAX)?;

        let mut entries = Self::new();
        let mut memory = 0;
        for item in serde_json::from_str::<Vec<&RawValue>>(body)? {
            let entry = Entry::parse(item.get())?;
            memory += entry.memory();
            if memory > LIST_MEMORY_MAX {
                return Err(Error::custom(format!("it needs more than {LIST_MEMORY_MAX} bytes of memory")));
            }
            entries.push(entry);
        }
        Ok(entries)
    }
}

impl Entry {
    /// Returns the estimated memory in bytes.
    #[must_use]
    pub fn memory(&self) -> usize {
        let texts = self.subject.len() + self.schema.len() + self.owner.len();
        let trees = memory_of_value(&self.metadata) + memory_of_value(&self.rule_set);
        let references = self
            .references
            .iter()
            .map(|reference| size_of_val(reference) + reference.name.len() + reference.subject.len());
        size_of::<Self>()
            + self.guid.as_ref().map_or(0, String::len)
            + texts
            + trees
            + references.sum::<usize>()
    }
}
