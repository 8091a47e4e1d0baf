//! The import of another registry's schemas, with their ids, for a source that does not expose `_schemas`.
//!
//! The local registry stays in the mode IMPORT until the mirror is promoted, so that it assigns no id that
//! the source may use next.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, ensure};
use ottla_metadata::config::mirrors::MirrorSettings;
use ottla_metadata::topic_name::SCHEMAS;
use ottla_registry::{Entry, Registry, RequestPath, config_path};
use ottla_reports::Cluster;
use serde_json::{Value, json};

use super::Mirror;

/// Number of versions in one response.
const PAGE_SIZE: usize = 500;
/// Maximum estimated memory in bytes of all versions.
const SIZE_MAX: usize = 256 << 20;

/// Versions by id, subject and number. A schema has a higher id than its references.
type Versions = BTreeMap<(i32, String, i32), Entry>;

/// Imports the versions that are missing. Returns the number of all.
pub(super) async fn import(mirror: &Mirror, source: &Registry) -> anyhow::Result<usize> {
    ensure!(
        !mirror.node.sources().image().configs.mirror_topics().contains_key(SCHEMAS),
        "{SCHEMAS} is mirrored too: remove mirror.schema.registry.url"
    );
    let local = Registry::of_cluster(&Cluster::new(mirror.node.client().await?.with_own_connections()));
    // Records can still have the id of a version that was deleted softly.
    let all = list(source, &["deleted"]).await?;
    let live = list(source, &[]).await?;
    let known = list(&local, &["deleted", "brief"]).await?;
    let known_live = list(&local, &["brief"]).await?;
    if local.get::<Value>(&RequestPath::new(&["mode"])).await?["mode"] != "IMPORT" {
        // A promotion may have ended the mode since this round began.
        let settings = MirrorSettings::of(&mirror.node.sources().image().configs, &mirror.name);
        ensure!(!settings.topics.is_empty(), "the mirror is promoted");
        let path = RequestPath::new(&["mode"]).with("force", true);
        local.call::<Value>("PUT", &path, &json!({ "mode": "IMPORT" })).await?;
    }
    // The empty subject stands for the global config.
    let mut configured_subjects = BTreeSet::from([""]);
    let mut first_error = None;
    for (key @ (_, subject, number), entry) in &all {
        let path = RequestPath::new(&["subjects", subject, "versions"]);
        let importing = async {
            if !known.contains_key(key) {
                local.call::<Value>("POST", &path, &serde_json::to_value(entry)?).await?;
                configured_subjects.insert(subject.as_str());
            }
            anyhow::Ok(())
        };
        let result = importing.await.with_context(|| format!("version {number} of the subject {subject}"));
        first_error = first_error.or(result.err());
    }
    for key @ (_, subject, number) in all.keys().rev().filter(|key| !live.contains_key(key)) {
        if known_live.contains_key(key) || !known.contains_key(key) {
            let path = RequestPath::new(&["subjects", subject, "versions", &number.to_string()]);
            first_error = first_error.or(local
                .call::<Value>("DELETE", &path, &Value::Null)
                .await
                .err()
                .map(Into::into));
        }
    }
    for path in configured_subjects.into_iter().map(config_path) {
        // A subject without a level of its own has no config.
        let level = async |registry: &Registry| {
            Some(registry.get::<Value>(&path).await.ok()?["compatibilityLevel"].take())
        };
        if let Some(wanted) = level(source).await.filter(Value::is_string)
            && level(&local).await.as_ref() != Some(&wanted)
        {
            local.call::<Value>("PUT", &path, &json!({ "compatibility": wanted })).await?;
        }
    }
    first_error.map_or(Ok(all.len()), Err)
}

/// Returns all versions. `flags` are the parameters that are set to `true`.
async fn list(registry: &Registry, flags: &[&str]) -> anyhow::Result<Versions> {
    let mut versions = Versions::new();
    let mut size = 0;
    loop {
        let known_count = versions.len();
        let path = RequestPath::new(&["schemas"]).with("offset", known_count).with("limit", PAGE_SIZE);
        let path = flags.iter().fold(path, |path, flag| path.with(flag, true));
        let page: Vec<Entry> = registry.get(&path).await?;
        for entry in page {
            size += entry.subject.len() + entry.memory();
            versions.insert((entry.id, entry.subject.clone(), entry.version), entry);
        }
        ensure!(size <= SIZE_MAX, "the source has more than {} MiB of schemas", SIZE_MAX >> 20);
        // Karapace ignores the paging, and returns all versions again.
        if versions.len() - known_count < PAGE_SIZE {
            return Ok(versions);
        }
    }
}
