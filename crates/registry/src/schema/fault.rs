//! The error of all work on schemas, and the bound on that work.

use std::fmt;

use super::DEPTH_MAX;

/// Maximum number of bytes that a message quotes from its input in one place.
const QUOTE_SIZE_MAX: usize = 400;

/// The reason why a schema or a payload is not accepted.
#[derive(Clone, Debug, PartialEq, Eq)]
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

    pub(super) fn at(self, path: String) -> Self {
        Self { path: shortened(path), ..self }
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

/// The number of steps that some work may still take. A step takes about 100 ns.
///
/// Unlike a timeout, it gives the same result on every machine.
#[derive(Debug)]
pub struct Fuel(usize);

impl Fuel {
    /// Returns the fuel of one request to the registry, which lasts about two seconds.
    #[must_use]
    pub const fn for_request() -> Self {
        Self(20_000_000)
    }

    /// Returns the fuel for payloads with `size` bytes in total. It is at most that of a request.
    #[must_use]
    pub fn for_payloads(size: usize) -> Self {
        Self(Self::for_request().0.min(100_000 + 16 * size))
    }

    /// Errors: fewer than `steps` are left.
    pub(crate) fn spend(&mut self, steps: usize) -> Result<(), Fault> {
        let left = self.0.checked_sub(steps);
        self.0 = left.unwrap_or(0);
        left.map(drop).ok_or_else(|| Fault::limit("it takes too many steps"))
    }

    /// Spends one step at the nesting `depth`. Errors: that is too deep, or no step is left.
    pub(super) fn enter(&mut self, depth: usize) -> Result<(), Fault> {
        if depth > DEPTH_MAX {
            return Err(Fault::limit(format!("it is nested more than {DEPTH_MAX} levels deep")));
        }
        self.spend(1)
    }

    /// Runs `work` with at most `steps` of this fuel.
    pub(super) fn with_at_most<T>(&mut self, steps: usize, work: impl FnOnce(&mut Self) -> T) -> T {
        let mut part = Self(self.0.min(steps));
        self.0 -= part.0;
        let result = work(&mut part);
        self.0 += part.0;
        result
    }
}
