//! The registry's part in the end of a mirror (docs/design/schemas.md#imports).

use std::time::Duration;

use anyhow::Context;
use ottla_registry::import::{import_path, setting_path};
use ottla_registry::record::Setting;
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
    // The registry's URL may have been removed from the mirror's file. Nothing was compared in that case.
    let path = import_path(&mirror.name);
    if !mirror.imports_schemas {
        let import = Registry::of_cluster(cluster).get::<Value>(&path).await;
        if !import.is_ok_and(|import| import["isActive"] == true) {
            return Ok(());
        }
    }

    let path = path.with("complete", mirror.imports_schemas && ending == Ending::Complete);
    let result = delete(cluster, &path).await;
    result.with_context(|| format!("the registry accepts no new schemas until you send it `DELETE {path}`"))
}

/// Tells the registry whether its promoted copy of `_schemas` is complete.
pub(super) async fn end_copy(cluster: &Cluster, mirror: &Mirror, ending: Ending) {
    let path = import_path(&mirror.name).with("complete", ending == Ending::Complete);

    // Another registry may serve the topic. Ottla's skips ids by itself if this request is lost.
    drop(delete(cluster, &path).await);
}

/// Returns a warning if the registry has got a mode from its source in which it assigns no ids.
pub(super) async fn mode_warning(cluster: &Cluster) -> Option<String> {
    let setting = Registry::of_cluster(cluster).get::<Value>(&setting_path(Setting::Mode, "")).await.ok()?;
    let mode = setting["mode"].as_str().filter(|mode| *mode != "READWRITE")?;
    Some(format!(
        "the schema registry has the mode {mode}, and accepts no new schemas until you send it `PUT /mode` with \
         {{\"mode\": \"READWRITE\"}}"
    ))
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
