//! The findings of the diagnosis.

use serde::{Deserialize, Serialize};

/// A query for the findings of one node. Several nodes may report the same `kind` and `subject`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct FindingsQuery {}

/// A problem, with its evidence and a remedy.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Finding {
    /// The stable name of the rule, such as `stalled_consumer`.
    pub kind: String,
    /// The urgency.
    pub severity: Severity,
    /// The affected resource.
    pub subject: Subject,
    /// The problem in one sentence.
    pub summary: String,
    /// The measurements that show it, one sentence each.
    pub evidence: Vec<String>,
    /// The action to take. Commands and config keys are in backticks.
    pub remedy: String,
    /// The record at which a consumer is stuck, if the finding is about one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub record: Option<RecordLocation>,
    /// The brokers, topics and clients that are involved besides `subject`. They link a symptom to its cause.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub related: Vec<Subject>,
    /// The findings that this one explains, most severe first. They have no effects of their own. A rule
    /// leaves this empty, and the diagnosis fills it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub effects: Vec<Finding>,
}

/// The place of one record.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecordLocation {
    /// The name of the topic.
    pub topic: String,
    /// The index of the partition.
    pub partition: i32,
    /// The offset.
    pub offset: i64,
}

impl RecordLocation {
    /// Returns the path of the record's page in the console. Topic names need no escaping.
    #[must_use]
    pub fn console_path(&self) -> String {
        format!("/topics/{}/records/{}/{}", self.topic, self.partition, self.offset)
    }
}

impl Finding {
    /// Creates a finding.
    pub fn new(
        kind: &str,
        severity: Severity,
        subject: Subject,
        summary: impl Into<String>,
        evidence: Vec<String>,
        remedy: impl Into<String>,
    ) -> Self {
        Self {
            kind: kind.to_owned(),
            severity,
            subject,
            summary: summary.into(),
            evidence,
            remedy: remedy.into(),
            record: None,
            related: Vec::new(),
            effects: Vec::new(),
        }
    }

    /// Adds `subjects` to the resources that are involved. The reader must be allowed to see them.
    #[must_use]
    pub fn involving(mut self, subjects: impl IntoIterator<Item = Subject>) -> Self {
        self.related.extend(subjects);
        self
    }

    /// Returns this finding, followed by its effects.
    pub fn with_effects(&self) -> impl Iterator<Item = &Finding> {
        std::iter::once(self).chain(&self.effects)
    }

    /// Returns `true` for a warning or worse. The commands then exit with 1.
    #[must_use]
    pub fn is_problem(&self) -> bool {
        self.severity >= Severity::Warning
    }
}

/// The urgency of a finding, in ascending order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Severity {
    /// A risk that may be intended, such as a cluster of one node.
    Notice,
    /// A problem that needs attention.
    Warning,
    /// Records are unavailable, or about to be lost.
    Critical,
}

/// The resource that a finding is about.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(tag = "type", content = "name", rename_all = "snake_case")]
pub enum Subject {
    /// The whole cluster.
    Cluster,
    /// A broker, by id.
    Broker(i32),
    /// A topic, by name.
    Topic(String),
    /// A group, by id.
    Group(String),
    /// A client, by client id.
    Client(String),
}
