//! The object store and the table's current version. Every change is checked as it takes effect.

use std::collections::BTreeMap;

use bytes::Bytes;
use serde_json::Value as Json;

use super::check::Checker;
use super::files::{Checkpoint, Objects};
use crate::history::{ClientContext, Violation};

/// The URL below which the objects are.
pub const LOCATION: &str = "s3://lake/kafka";
pub const NAMESPACE: &str = "ottla";

/// One version of the table.
pub struct Version {
    /// It starts at 1.
    pub number: u64,
    pub metadata: Json,
}

pub struct Warehouse {
    /// The name of the topic and of its table.
    pub topic: &'static str,
    /// `true` if a REST catalog has the current version. Otherwise the highest metadata file is that.
    pub has_catalog: bool,
    /// `true` once the namespace was created in the catalog.
    pub has_namespace: bool,
    pub current: Option<Version>,
    pub checker: Checker,
    objects: Objects,
}

impl Warehouse {
    pub fn new(topic: &'static str, has_catalog: bool) -> Self {
        let checker = Checker::default();
        Self { topic, has_catalog, has_namespace: false, current: None, checker, objects: BTreeMap::new() }
    }

    pub fn get(&self, key: &str) -> Option<Bytes> {
        self.objects.get(key).cloned()
    }

    pub fn list(&self, directory: &str) -> Vec<String> {
        self.objects.keys().filter(|key| key.starts_with(directory)).cloned().collect()
    }

    pub fn put(&mut self, key: &str, bytes: Bytes, context: &ClientContext) {
        let is_changed = self.objects.get(key).is_some_and(|previous| *previous != bytes);
        if is_changed && key != self.hint_key() {
            context.history().fail("the files of a table are immutable", key);
        }
        self.objects.insert(key.to_owned(), bytes);
    }

    /// Creates a metadata file. Returns `false` if it exists.
    pub fn create(&mut self, key: &str, bytes: Bytes, context: &ClientContext) -> bool {
        if self.objects.contains_key(key) {
            return false;
        }
        let metadata = serde_json::from_slice(&bytes).expect("the metadata is JSON");
        self.objects.insert(key.to_owned(), bytes);

        let next = self.next_number();
        if key == self.version_key(next) {
            self.commit(metadata, context);
        } else if (1..next).any(|number| key == self.version_key(number)) {
            context.history().count("deleted table versions created again", 1);
        } else {
            context.history().fail("the versions of a table are consecutive", format!("{key} is not {next}"));
        }
        true
    }

    pub fn delete(&mut self, key: &str, context: &ClientContext) {
        let is_current = self.current.as_ref().is_some_and(|current| key == self.version_key(current.number));
        if is_current || self.checker.is_needed(key) {
            context.history().fail("no file of a table's snapshot is deleted", key);
        }

        if self.objects.remove(key).is_some() {
            let kind = match key.rsplit('.').next() {
                Some("json") => "table versions deleted",
                Some("avro") => "table manifests and lists deleted",
                _ => "uncommitted table files deleted",
            };
            context.history().count(kind, 1);
        }
    }

    /// Makes `metadata` the current version. Without a catalog, the caller has written its file.
    pub fn commit(&mut self, metadata: Json, context: &ClientContext) {
        let number = self.next_number();
        context.sim.log(|| format!("the table has the version {number}: {:?}", Checkpoint::of(&metadata)));

        let previous = self.current.as_ref().map(|current| &current.metadata);
        report(self.checker.check_commit(previous, &metadata, &self.objects, context), context);
        self.current = Some(Version { number, metadata });
    }

    /// Commits a version of another engine.
    pub fn commit_as_engine(&mut self, metadata: Json, context: &ClientContext) {
        if self.has_catalog {
            return self.commit(metadata, context);
        }

        let number = self.next_number();
        assert!(self.create(&self.version_key(number), metadata.to_string().into(), context));
        self.put(&self.hint_key(), number.to_string().into(), context);
    }

    /// Returns `true` if readers find a snapshot that has the offsets below `ends`, by partition.
    pub fn has_reached(&self, ends: &[i64]) -> bool {
        let Some(Version { number, metadata }) = &self.current else { return false };
        let has_hint = self.get(&self.hint_key()).is_some_and(|hint| hint == number.to_string());
        let offsets = self.checker.offsets(metadata);
        (self.has_catalog || has_hint) && offsets == ends
    }

    /// Compares the current snapshot with the logs that the auditor has read.
    pub fn compare_with_logs(&mut self, context: &ClientContext) {
        let current = self.current.as_ref().expect("the table has reached the ends of the logs");
        report(
            self.checker.compare_with_logs(self.topic, &current.metadata, &self.objects, context),
            context,
        );
    }

    fn next_number(&self) -> u64 {
        self.current.as_ref().map_or(1, |current| current.number + 1)
    }

    /// Returns the key of a file in the table's directory `metadata`.
    pub fn metadata_key(&self, name: &str) -> String {
        format!("{NAMESPACE}/{}/metadata/{name}", self.topic)
    }

    fn version_key(&self, number: u64) -> String {
        self.metadata_key(&format!("v{number}.metadata.json"))
    }

    fn hint_key(&self) -> String {
        self.metadata_key("version-hint.text")
    }
}

fn report(result: Result<(), Violation>, context: &ClientContext) {
    if let Err(Violation { rule, detail }) = result {
        context.history().fail(rule, detail);
    }
}
