//! The monitor's reports under the command line's names.
//!
//! Their own field names are those of OttlaQuery, which nodes of different versions must agree on.

use std::collections::BTreeMap;

use serde::{Serialize, Serializer};
use serde_json::{Value, json};

use crate::report::{
    BrokerReport, ClusterReport, DiskReport, GroupSummary, LagSample, PartitionLag, ReplicaReport,
    TopicSummary,
};

/// A report whose JSON for users differs from its JSON between nodes.
pub trait Public {
    /// Returns the JSON for users.
    fn to_json(&self) -> Value;
}

/// Serializes a field as [`Public::to_json`], for `#[serde(serialize_with = "public")]`. Errors: those of
/// `serializer`.
pub fn public<S: Serializer>(report: &impl Public, serializer: S) -> Result<S::Ok, S::Error> {
    report.to_json().serialize(serializer)
}

/// Returns the JSON of `report` with each field `(old, new)` renamed, and without the fields `omitted`.
fn renamed(report: &impl Serialize, names: &[(&str, &str)], omitted: &[&str]) -> Value {
    let Value::Object(fields) = json!(report) else { unreachable!("a report is a struct") };
    debug_assert!(names.iter().map(|(old, _)| old).chain(omitted).all(|name| fields.contains_key(*name)));
    let rename =
        |name: String| names.iter().find(|(old, _)| *old == name).map_or(name, |(_, new)| (*new).to_owned());
    let kept = fields.into_iter().filter(|(name, _)| !omitted.contains(&name.as_str()));
    kept.map(|(name, value)| (rename(name), value)).collect()
}

impl Public for ClusterReport {
    fn to_json(&self) -> Value {
        let mut json = renamed(self, &[("reassigning_count", "moving")], &[]);
        json["brokers"] = self.brokers.to_json();
        json
    }
}

impl Public for BrokerReport {
    fn to_json(&self) -> Value {
        let names = [("leader_count", "leaders"), ("replica_count", "replicas")];
        let mut json = renamed(self, &names, &["is_fenced"]);
        json["state"] = if self.is_fenced { "fenced" } else { "up" }.into();
        json
    }
}

impl Public for DiskReport {
    fn to_json(&self) -> Value {
        let names = [("log_bytes", "size_bytes"), ("free_bytes", "usable_bytes")];
        let mut json = renamed(self, &names, &["is_offline"]);
        json["state"] = if self.is_offline { "offline" } else { "online" }.into();
        json
    }
}

impl Public for TopicSummary {
    fn to_json(&self) -> Value {
        renamed(self, &[("name", "topic"), ("partition_count", "partitions")], &[])
    }
}

impl Public for ReplicaReport {
    fn to_json(&self) -> Value {
        renamed(self, &[("log_start_offset", "earliest_offset"), ("high_watermark", "latest_offset")], &[])
    }
}

impl Public for GroupSummary {
    fn to_json(&self) -> Value {
        renamed(self, &[("id", "group"), ("kind", "type"), ("lag_seconds", "behind_seconds")], &[])
    }
}

impl Public for PartitionLag {
    fn to_json(&self) -> Value {
        renamed(
            self,
            &[
                ("offset", "committed_offset"),
                ("log_start_offset", "earliest_offset"),
                ("lag_seconds", "behind_seconds"),
            ],
            &[],
        )
    }
}

impl Public for LagSample {
    fn to_json(&self) -> Value {
        renamed(self, &[("lag_seconds", "behind_seconds")], &[])
    }
}

impl<T: Public> Public for Option<T> {
    fn to_json(&self) -> Value {
        self.as_ref().map_or(Value::Null, Public::to_json)
    }
}

impl<T: Public> Public for Vec<T> {
    fn to_json(&self) -> Value {
        self.iter().map(Public::to_json).collect()
    }
}

impl<T: Public> Public for BTreeMap<i32, T> {
    fn to_json(&self) -> Value {
        self.iter().map(|(id, report)| (id.to_string(), report.to_json())).collect()
    }
}
