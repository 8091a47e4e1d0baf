//! The registry's part in the end of a mirror (docs/decisions/0077).

use std::time::Duration;

use anyhow::Context;
use ottla_registry::import::import_path;
use ottla_registry::{Registry, RegistryError, RequestPath};
use ottla_reports::Cluster;
use ottla_reports::mirrors::Mirror;
use serde_json::Value;
use tokio::time::sleep;

/// Number of retries of a request, and the pause before each. A broker may not know of the promotion yet.
const RETRY_COUNT: usize = 5;
const RETRY_BACKOFF: Duration = Duration::from_millis(200);

/// The knowledge about the source with which a mirror ends.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Ending {
    /// A planned promotion has just compared both registries.
    Complete,
    /// The source may have assigned further ids, and copied records may have them.
    Unchecked,
}

/// Lets the registry assign ids again, if `mirror` has imported schemas.
pub(super) async fn end_import(cluster: &Cluster, mirror: &Mirror, ending: Ending) -> anyhow::Result<()> {
    if !mirror.imports_schemas {
        return Ok(());
    }

    let path = import_path(&mirror.name).with("complete", ending == Ending::Complete);
    let result = delete(cluster, &path).await;
    result.with_context(|| format!("the registry accepts no new schemas until you send it `DELETE {path}`"))
}

/// Skips the ids that a promoted copy of `_schemas` may lack. Another registry may serve that topic, so a
/// failure is only a warning.
pub(super) async fn skip_unseen_ids(cluster: &Cluster, mirror: &Mirror) {
    let path = import_path(&mirror.name);
    if let Err(error) = delete(cluster, &path).await {
        eprintln!(
            "warning: new schemas may get the source's newest ids, until you send `DELETE {path}` to Ottla's \
             registry: {error}"
        );
    }
}

async fn delete(cluster: &Cluster, path: &RequestPath) -> Result<(), RegistryError> {
    let registry = Registry::of_cluster(cluster);
    let send = async || registry.call::<Value>("DELETE", path, &Value::Null).await.map(drop);

    for _ in 0..RETRY_COUNT {
        if send().await.is_ok() {
            return Ok(());
        }
        sleep(RETRY_BACKOFF).await;
    }
    send().await
}
