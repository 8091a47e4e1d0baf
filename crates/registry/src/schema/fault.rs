//! The error of all work on schemas.

use std::fmt;

use serde::{Deserialize, Serialize};

/// Maximum number of bytes that a message quotes from its input in one place.
const QUOTE_SIZE_MAX: usize = 400;

/// The reason why a schema or a payload is not accepted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fault {
    /// The names and indexes from the root to the offending field, each after a `/`.
    path: String,
    reason: String,
    /// `true` if the input may be valid, but exceeds a limit.
    pub is_limit: bool,
}

impl Fault {
    /// Creates the fault of an invalid input.
    pub fn new(reason: impl fmt::Display) -> Self {
        Self { path: String::new(), reason: shortened(reason.to_string()), is_limit: false }
    }

    pub(crate) fn limit(reason: impl fmt::Display) -> Self {
        Self { is_limit: true, ..Self::new(reason) }
    }

    /// Returns the same fault as seen from the parent of the field or item `name`.
    pub(super) fn within(self, name: impl fmt::Display) -> Self {
        Self { path: shortened(format!("/{name}{}", self.path)), ..self }
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if !self.path.is_empty() {
            write!(f, "field {}: ", self.path)?;
        }
        f.write_str(&self.reason)
    }
}

impl std::error::Error for Fault {}

pub(super) fn shortened(text: String) -> String {
    if text.len() <= QUOTE_SIZE_MAX {
        return text;
    }
    format!("{}...", &text[..text.floor_char_boundary(QUOTE_SIZE_MAX)])
}
