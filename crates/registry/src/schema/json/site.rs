//! Typed access to the keywords of a schema. Each error names the place of a value that has the wrong type.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use super::resources::{Draft, ResourceId};
use super::value::{Json, Members, Number};
use crate::schema::Fault;
use crate::schema::fault::shortened;

/// The dynamic scope: for each dynamic anchor, the first resource on the way from the root that defines it.
pub(super) type Scope<'a> = Rc<BTreeMap<&'a str, ResourceId>>;

/// A value within a document, with the context that gives it its meaning.
#[derive(Clone)]
pub(super) struct Site<'a> {
    pub value: &'a Json,
    pub resource: ResourceId,
    pub draft: Draft,
    pub scope: Scope<'a>,
    /// The location for a message, as a reference.
    pub path: String,
    /// Number of schemas around the value, up to the root or to the target of a reference.
    pub depth: usize,
}

impl<'a> Site<'a> {
    /// Returns the value of a keyword of this schema, unless its draft lacks that keyword.
    pub fn keyword(&self, keyword: &str) -> Option<Self> {
        let value = self.value.get(keyword)?;
        let is_defined = match keyword {
            "const" | "contains" | "propertyNames" => self.draft >= Draft::V6,
            "if" => self.draft >= Draft::V7,
            "dependencies" => self.draft <= Draft::Mixed,
            "$dynamicRef"
            | "$recursiveRef"
            | "dependentRequired"
            | "dependentSchemas"
            | "maxContains"
            | "minContains"
            | "prefixItems"
            | "unevaluatedItems"
            | "unevaluatedProperties" => self.draft >= Draft::Mixed,
            _ => true,
        };
        if !is_defined {
            return None;
        }

        Some(Self { depth: self.depth + 1, ..self.nested(keyword, value) })
    }

    pub fn read<T>(&self, keyword: &str, convert: fn(&Self) -> Result<T, Fault>) -> Result<Option<T>, Fault> {
        self.keyword(keyword).as_ref().map(convert).transpose()
    }

    pub fn members_of(&self, keyword: &str) -> Result<Vec<(&'a str, Self)>, Fault> {
        let Some(site) = self.keyword(keyword) else { return Ok(Vec::new()) };
        Ok(site.object()?.iter().map(|(name, value)| (name.as_str(), site.nested(name, value))).collect())
    }

    pub fn items(&self) -> Result<Vec<Self>, Fault> {
        let items = self.array()?.iter().enumerate();
        Ok(items.map(|(index, item)| self.nested(&index.to_string(), item)).collect())
    }

    fn nested(&self, name: &str, value: &'a Json) -> Self {
        Self {
            value,
            path: shortened(format!("{}/{name}", self.path)),
            scope: Rc::clone(&self.scope),
            ..*self
        }
    }

    pub fn names(&self) -> Result<BTreeSet<String>, Fault> {
        let mut names = BTreeSet::new();
        for item in self.items()? {
            names.insert(item.string()?.to_owned());
        }
        Ok(names)
    }

    /// Returns a number as a count. It drops a fraction, as Confluent's parser does, and takes a negative
    /// number for 0.
    pub fn count(&self) -> Result<usize, Fault> {
        Ok(self.number()?.to_f64() as usize)
    }

    pub fn boolean(&self) -> Result<bool, Fault> {
        if let Json::Bool(flag) = self.value { Ok(*flag) } else { Err(self.invalid("a boolean")) }
    }

    pub fn number(&self) -> Result<Number, Fault> {
        if let Json::Number(number) = self.value { Ok(number.clone()) } else { Err(self.invalid("a number")) }
    }

    pub fn string(&self) -> Result<&'a str, Fault> {
        if let Json::String(text) = self.value { Ok(text) } else { Err(self.invalid("a string")) }
    }

    pub fn array(&self) -> Result<&'a [Json], Fault> {
        if let Json::Array(items) = self.value { Ok(items) } else { Err(self.invalid("an array")) }
    }

    fn object(&self) -> Result<&'a Members, Fault> {
        if let Json::Object(members) = self.value { Ok(members) } else { Err(self.invalid("an object")) }
    }

    pub fn invalid(&self, expected: &str) -> Fault {
        let path = self.path.trim_start_matches("#/");
        Fault::new(format!("`{path}` is invalid: expected {expected}, but found {}", self.value.summary()))
    }
}
