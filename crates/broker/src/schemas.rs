//! The broker's view of the schema registry, which the shell supplies (docs/design/schemas.md#registry).

use std::fmt;

use ottla_metadata::config::schemas::{SchemaRules, Verdict};
use ottla_protocol::budget::Tenant;
use ottla_protocol::record::RecordView;

/// The schemas that a node has read so far.
pub trait SchemaValidator: Send + Sync + fmt::Debug {
    /// Checks the records of a batch that `tenant` has produced. Unless the rules need only ids, this blocks
    /// for a worker, and so belongs in a job. No other method blocks.
    fn check(
        &self,
        rules: &SchemaRules,
        records: &mut dyn Iterator<Item = RecordView<'_>>,
        tenant: &Tenant,
    ) -> Verdict;

    /// Starts reading all schemas that were registered before this call.
    fn refresh(&self) -> Refresh;

    /// Returns `true` once that has finished.
    fn has_finished(&self, refresh: Refresh) -> bool;
}

/// The number of a call to [`SchemaValidator::refresh`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Refresh(pub u64);
