//! The host of an import of schemas, for a source that does not expose `_schemas`. It reads both registries,
//! and sends the changes of [`Plan`].

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context, anyhow, ensure};
use futures_util::future::join_all;
use ottla_client::Client;
use ottla_metadata::config::mirrors::MirrorSettings;
use ottla_metadata::inventory::StateKind;
use ottla_metadata::topic_name::SCHEMAS;
use ottla_mirror::sync::SchemaImport;
use ottla_protocol::budget::Tenant;
use ottla_protocol::collect::CollectTree;
use ottla_registry::import::{
    Change, Contents, Import, ListedSetting, ListedVersion, Plan, identity_of, import_path, setting_path,
};
use ottla_registry::record::Setting;
use ottla_registry::review::Review;
use ottla_registry::workers::Workers;
use ottla_registry::{Entry, Registry, RegistryError, RequestPath, subject};
use ottla_reports::Cluster;
use serde_json::{Value, json};
use tokio::time::timeout;

use super::Mirror;

/// Number of versions or settings in one response.
const PAGE_SIZE: usize = 500;
/// Maximum estimated memory in bytes of the versions of one registry.
const VERSIONS_SIZE_MAX: usize = 256 << 20;
/// Maximum estimated memory in bytes of the settings of one registry.
const SETTINGS_SIZE_MAX: usize = 64 << 20;
/// Maximum number of concurrent requests for settings.
const READS_MAX: usize = 12;
/// Maximum time of a review for reading the schemas, and again for parsing them. It is part of one query.
const REVIEW_TIMEOUT: Duration = Duration::from_secs(6);
/// Maximum decompressed size in bytes of a batch of the source's `_schemas`.
const BATCH_SIZE_MAX: usize = 16 << 20;

/// Runs one import. Errors: a registry is unavailable. Some changes may have been made.
pub(super) async fn import(mirror: &Mirror, source: &Registry) -> anyhow::Result<SchemaImport> {
    let local = Registry::of_cluster(&Cluster::new(mirror.node.client().await?.with_own_connections()));
    let import = serde_json::from_value::<Import>(local.get(&import_path(&mirror.name)).await?)?;

    // A promotion changes the settings before the generation, so they are read in the opposite order.
    let image = mirror.node.sources().image();
    ensure!(!MirrorSettings::of(&image.configs, &mirror.name).topics.is_empty(), "the mirror is promoted");
    if image.configs.mirror_topics().contains_key(SCHEMAS) {
        return compare(&local, source, import.owner(&mirror.name)).await;
    }

    // Records are copied even while the source's registry is down, so their ids must be protected first.
    let mut path = import_path(&mirror.name).with("generation", import.generation);
    if !import.is_active {
        local.call::<Value>("POST", &path, &json!(Change::Reserve(BTreeMap::new()))).await?;
    }

    let ours = read(&local, &["deleted", "owners"]).await?;
    let mut theirs = read(source, &["deleted"]).await?;
    theirs.highest_ids = read_highest_ids(source, &theirs).await?;

    // Not every registry has this request.
    let metadata = source.get::<Value>(&RequestPath::new(&["v1", "metadata", "id"])).await;
    let identity = metadata.ok().as_ref().and_then(identity_of);
    ensure!(
        import.is_from(identity),
        "the registry at mirror.schema.registry.url no longer reports the same cluster id. If it has moved, send \
         `DELETE {}` to Ottla's registry",
        import_path(&mirror.name)
    );
    if let Some(identity) = identity {
        path = path.with("source", identity);
    }

    let version_count = theirs.versions.len();
    let owner = import.owner(&mirror.name);
    let Plan { changes, mut verdicts } =
        tokio::task::spawn_blocking(move || Plan::new(&owner, &theirs, &ours)).await?;

    for change in changes {
        let kind =
            if matches!(change, Change::Set(_)) { StateKind::SchemaSettings } else { StateKind::Schemas };
        let item = change.item();

        if let Some(confirmation) = change.confirmation()
            && !change.is_confirmed_by(&unless_unavailable(source.get(&confirmation).await)?)
        {
            verdicts.unknown(
                kind,
                format!("the source neither lists {item} nor confirms its deletion: check the rights there"),
            );
            continue;
        }
        if let Err(error) = unless_unavailable(local.call("POST", &path, &json!(change)).await)? {
            verdicts.differs(kind, format!("cannot import {item}: {error}"));
        }
    }
    Ok(SchemaImport { version_count, verdicts })
}

/// Returns the [remarks](Review::remarks) on the source's registry, or else on its topic `_schemas`.
pub(super) async fn review(mirror: &Mirror, source: &Client) -> anyhow::Result<Vec<String>> {
    let definition = mirror.definition()?;
    let reading = async {
        if let Some(registry) = &definition.registry {
            let entries = list_versions(registry, &["deleted"]).await?.into_values().collect();
            Ok(tokio::task::spawn_blocking(move || Review::of_entries(entries)).await?)
        } else if source.cluster().topics.contains_key(SCHEMAS) {
            let reader = mirror.node.sources().budgets.record_reader(&Tenant::Cluster, BATCH_SIZE_MAX);
            Review::of_topic(&source.with_own_connections(), reader).await.map_err(|error| anyhow!(error))
        } else {
            Ok(Review::default())
        }
    };
    let review = timeout(REVIEW_TIMEOUT, reading).await.context("they were not read in time")??;

    let workers = Workers::new(&mirror.node.workers, Tenant::Cluster).with_timeout(REVIEW_TIMEOUT);
    Ok(tokio::task::spawn_blocking(move || review.remarks(&workers)).await?)
}

/// Only compares the registries. A pattern such as `.*` has selected `_schemas`, which is read-only.
async fn compare(local: &Registry, source: &Registry, owner: String) -> anyhow::Result<SchemaImport> {
    let theirs = read(source, &["deleted"]).await?;
    let ours = read(local, &["deleted"]).await?;

    let version_count = theirs.versions.len();
    let Plan { changes, mut verdicts } =
        tokio::task::spawn_blocking(move || Plan::new(&owner, &theirs, &ours)).await?;

    if let Some(change) = changes.iter().find(|change| !matches!(change, Change::Reserve(_))) {
        let text = format!(
            "the copy of {SCHEMAS} lacks {}; if that lasts, delete that copy, or remove mirror.schema.registry.url",
            change.item()
        );
        verdicts.differs(StateKind::Schemas, text);
    }
    Ok(SchemaImport { version_count, verdicts })
}

/// Returns a response or a refusal. Errors: the registry is unavailable, so further requests are pointless.
fn unless_unavailable(result: Result<Value, RegistryError>) -> anyhow::Result<Result<Value, RegistryError>> {
    match result {
        Err(error) if error.status() >= 500 || error.status() == 429 => Err(error.into()),
        result => Ok(result),
    }
}

/// Reads the versions and the settings. `flags` are those of the list of all versions.
async fn read(registry: &Registry, flags: &[&str]) -> anyhow::Result<Contents> {
    let all = list_versions(registry, flags).await?;
    let live = list_versions(registry, &["brief"]).await?;

    let mut contents = Contents::default();
    for (key, entry) in all {
        let is_deleted = !live.contains_key(&key);
        contents.versions.insert(key, ListedVersion { entry, is_deleted });
    }

    contents.settings = match list_settings(registry).await? {
        Some(settings) => settings,
        None => read_each_setting(registry, &contents).await?,
    };
    Ok(contents)
}

/// Returns the versions by subject and number. `flags` are the parameters that are set to `true`.
async fn list_versions(
    registry: &Registry,
    flags: &[&str],
) -> anyhow::Result<BTreeMap<(String, i32), Entry>> {
    let mut versions = BTreeMap::new();
    let mut size = 0;
    loop {
        let known_count = versions.len();
        let path = RequestPath::new(&["schemas"]).with("offset", known_count).with("limit", PAGE_SIZE);
        let path = flags.iter().fold(path, |path, flag| path.with(flag, true));
        for entry in registry.get::<Vec<Entry>>(&path).await? {
            size += entry.subject.len() + entry.memory();
            versions.insert((entry.subject.clone(), entry.version), entry);
        }
        ensure!(
            size <= VERSIONS_SIZE_MAX,
            "a registry has more than {} MiB of schemas",
            VERSIONS_SIZE_MAX >> 20
        );

        // Karapace ignores the paging, and returns all versions again.
        if versions.len() - known_count < PAGE_SIZE {
            return Ok(versions);
        }
    }
}

/// The settings that have been read, within their limit.
#[derive(Default)]
struct Settings {
    list: Vec<ListedSetting>,
    size: usize,
}

impl Settings {
    fn add(&mut self, setting: ListedSetting) -> anyhow::Result<()> {
        self.size += setting.memory();
        ensure!(
            self.size <= SETTINGS_SIZE_MAX,
            "a registry has more than {} MiB of settings",
            SETTINGS_SIZE_MAX >> 20
        );
        self.list.push(setting);
        Ok(())
    }
}

/// Returns all settings, or `None` if the registry cannot list them. Only Ottla's can.
async fn list_settings(registry: &Registry) -> anyhow::Result<Option<Vec<ListedSetting>>> {
    let mut settings = Settings::default();
    loop {
        let offset = settings.list.len();
        let path = RequestPath::new(&["ottla", "settings"]).with("offset", offset).with("limit", PAGE_SIZE);
        let Ok(Value::Array(page)) = unless_unavailable(registry.get(&path).await)? else { return Ok(None) };

        for item in page {
            settings.add(serde_json::from_value::<ListedSetting>(item)?)?;
        }
        if settings.list.len() - offset < PAGE_SIZE {
            return Ok(Some(settings.list));
        }
    }
}

/// Requests the global settings, and those of each context and subject of `contents`.
async fn read_each_setting(registry: &Registry, contents: &Contents) -> anyhow::Result<Vec<ListedSetting>> {
    let subjects = contents.versions.keys().map(|(name, _)| name.clone());
    let contexts = contents.versions.keys().map(|(name, _)| subject::qualify(subject::split(name).0, ""));
    let scopes =
        subjects.chain(contexts).chain([String::new(), subject::GLOBAL_SCOPE.to_owned()]).collect_set();
    let keys: Vec<_> =
        scopes.iter().flat_map(|scope| [(Setting::Config, scope), (Setting::Mode, scope)]).collect();

    let mut settings = Settings::default();
    for chunk in keys.chunks(READS_MAX) {
        for result in join_all(chunk.iter().map(|(kind, scope)| read_setting(registry, *kind, scope))).await {
            if let Some(setting) = result? {
                settings.add(setting)?;
            }
        }
    }
    Ok(settings.list)
}

async fn read_setting(
    registry: &Registry,
    kind: Setting,
    scope: &str,
) -> anyhow::Result<Option<ListedSetting>> {
    // Some registries have no modes, but each has a global config.
    let is_optional = kind == Setting::Mode || !scope.is_empty();

    let path = setting_path(kind, scope);
    match registry.get::<Value>(&path).await {
        Ok(value) => Ok(Some(ListedSetting { kind, scope: scope.to_owned(), value })),
        Err(error) if is_optional && error.status() == 404 => Ok(None),
        // Older registries take this for a subject, which is invalid or has no ACL.
        Err(error) if scope == subject::GLOBAL_SCOPE && matches!(error.status(), 400 | 403 | 422) => Ok(None),
        Err(error) => Err(error).with_context(|| format!("cannot read {path}")),
    }
}

/// Returns the highest id of each context of `contents` and the id floor, if the registry reports them.
async fn read_highest_ids(registry: &Registry, contents: &Contents) -> anyhow::Result<BTreeMap<String, i32>> {
    let entries = contents.versions.values().map(|version| &version.entry);
    let samples = entries.map(|entry| (subject::split(&entry.subject).0, entry)).collect_map();

    let mut paths = vec![(subject::ALL_CONTEXTS, RequestPath::new(&["ottla", "id-floor"]))];
    for (context, entry) in samples {
        let path = RequestPath::new(&["schemas", "ids", &entry.id.to_string()]);
        paths.push((context, path.with("subject", &entry.subject).with("fetchMaxId", true)));
    }

    let mut highest_ids = BTreeMap::new();
    for (context, path) in paths {
        let response = unless_unavailable(registry.get(&path).await)?.unwrap_or_default();
        if let Some(id) = response["maxId"].as_i64().and_then(|id| i32::try_from(id).ok()) {
            highest_ids.insert(context.to_owned(), id);
        }
    }
    Ok(highest_ids)
}
