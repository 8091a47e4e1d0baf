//! Findings about a migration, which `ottla migrate check` prints and the takeover logs.

use std::fmt;

use serde::Serialize;

/// The effect of a [`Problem`] on the migration.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Severity {
    /// The migration is refused.
    Blocker,
    /// The migration is possible, but something behaves differently afterwards.
    Warning,
}

/// Something that the migration cannot carry over unchanged. No field contains a secret.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct Problem {
    /// The effect on the migration.
    pub severity: Severity,
    /// The affected znode, key, topic, directory or node.
    pub subject: String,
    /// The cause and, if there is one, the remedy.
    pub reason: String,
}

impl Problem {
    /// Creates a problem that prevents the migration.
    pub fn blocker(subject: impl fmt::Display, reason: impl Into<String>) -> Self {
        Self { severity: Severity::Blocker, subject: subject.to_string(), reason: reason.into() }
    }

    /// Creates a problem that does not prevent the migration.
    pub fn warning(subject: impl fmt::Display, reason: impl Into<String>) -> Self {
        Self { severity: Severity::Warning, subject: subject.to_string(), reason: reason.into() }
    }

    /// Returns `true` if the problem prevents the migration.
    #[must_use]
    pub fn is_blocker(&self) -> bool {
        self.severity == Severity::Blocker
    }
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.subject, self.reason)
    }
}
