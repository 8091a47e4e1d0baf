//! The messages of a node in *safe mode*, which runs none of its background services.

use ottla_metadata::authorizer::AclOperation;
use ottla_protocol::types::BrokerId;
use ottla_reports::report::{Finding, Severity, Subject};

use crate::sources::Sources;
use crate::viewer::Viewer;

/// Returns the error message for a request that needs a service of `node`.
#[must_use]
pub fn rejection(node: BrokerId) -> String {
    format!(
        "node {node} is in safe mode, and runs no schema registry, HTTP producer or mirror: use another broker, \
         or restart this one without --safe-mode"
    )
}

pub(crate) fn findings(sources: &Sources, viewer: &Viewer<'_>) -> Vec<Finding> {
    let node = &sources.config.node;
    if !node.is_in_safe_mode || viewer.check_cluster(AclOperation::Describe).is_err() {
        return Vec::new();
    }

    let evidence = [
        "Its schema registry and its HTTP producer reject all requests.",
        "The partitions that it leads release no delayed records, copy nothing from a mirror's source, and \
         accept no records if they validate schemas.",
        "It writes no table of a topic whose partition 0 it leads.",
        "The balancer does not run while this node is the active controller.",
    ];
    vec![Finding::new(
        "safe_mode",
        Severity::Warning,
        Subject::Broker(node.id.0),
        format!("Node {} is in safe mode, and runs no background service.", node.id),
        evidence.map(str::to_owned).into(),
        "Remove the cause of its crashes. Then restart it without `--safe-mode`, `OTTLA_SAFE_MODE` and \
         `ottla.safe.mode.enable`.",
    )]
}
