//! The results of health checks. The HTTP probes return the same JSON.

use serde::{Deserialize, Serialize};

/// A query whether a node is safe to stop. It needs `DESCRIBE` on the cluster.
///
/// Any broker can respond for any node, including one that runs Apache Kafka. Only the node itself also
/// reports its log recovery.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct SafeToStopQuery {
    /// The id of the broker or controller to stop.
    pub node: i32,
}

/// The result of a health check.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Health {
    /// `true` if the check has passed.
    pub is_ok: bool,
    /// The reasons why it has failed.
    pub reasons: Vec<Reason>,
    /// The facts that the check could not confirm. They do not fail it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<Reason>,
}

/// One reason why a health check has failed.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Reason {
    /// A stable name, such as `under_min_isr`.
    pub kind: String,
    /// The explanation.
    pub message: String,
}

impl Reason {
    /// Creates a reason.
    pub fn new(kind: &str, message: impl Into<String>) -> Self {
        Self { kind: kind.to_owned(), message: message.into() }
    }
}

impl FromIterator<Reason> for Health {
    fn from_iter<I: IntoIterator<Item = Reason>>(reasons: I) -> Self {
        let reasons = Vec::from_iter(reasons);
        Self { is_ok: reasons.is_empty(), reasons, warnings: Vec::new() }
    }
}
