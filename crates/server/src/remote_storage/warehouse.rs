//! The warehouse of the Iceberg tables: an object store, and perhaps a REST catalog
//! (docs/design/copies.md#tables).
//!
//! Its settings are checked at the start. Its threads and its default directory come with the first table.

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use anyhow::{Context, bail, ensure};
use bytes::Bytes;
use ottla_config::Configuration;
use ottla_config::remote_storage::Provider;
use ottla_metadata::config::BrokerConfig;
use ottla_metadata::config::tables::WAREHOUSE_URL;
use ottla_reports::report::WarehouseReport;
use ottla_services::WarehouseAccess;
use ottla_storage::remote::{ObjectStore, RemoteErrorKind};
use ottla_table::{CatalogRequest, CatalogResponse, RestCatalog, Warehouse};

use super::backend::{Backend, ENDPOINTS};
use super::catalog::CatalogClient;
use super::config::StoreConfig;
use super::store::Store;
use super::url::parse_parts;
use crate::limits::ProcessLimits;

/// Maximum size in bytes of the parts of all uploads. They are slices of files that the tables have in
/// memory.
const UPLOAD_SIZE_MAX: usize = 256 << 20;
/// The object with which conditional writes are tested, below the namespace. No topic has such a name.
const PROBE_NAME: &str = "+conditional-write-test";

/// The warehouse of a node, or the reason why it has none, with the remedy.
pub(crate) type MaybeWarehouse = Result<Arc<dyn WarehouseAccess>, String>;

struct NodeWarehouse {
    warehouse: Warehouse,
    config: StoreConfig,
    /// `true` if the node has chosen the directory, and so may create it. One that the operator has named may
    /// be a mount that is missing.
    is_default: bool,
    catalog: Option<CatalogClient>,
    store: Mutex<Option<Arc<Store>>>,
    /// `true` once the store is known to honor conditional writes. A directory always does.
    has_conditional_writes: AtomicBool,
}

/// Returns the warehouse of a node that has booted, without a request to it.
///
/// Errors: those of [`check_warehouse`].
pub(crate) fn open_warehouse(
    configuration: &Configuration,
    is_cluster_mode: bool,
) -> anyhow::Result<MaybeWarehouse> {
    let node = configuration.resolve()?;
    let configured = configured_store(configuration, &node)?;
    let catalog = CatalogClient::new(&node.catalog, configuration.environment())?;

    let is_default = configured.is_none();
    let config = match configured {
        Some(config) => config,
        None if is_cluster_mode => {
            return Ok(Err(format!(
                "a cluster needs a warehouse that all its brokers share: set {WAREHOUSE_URL}, such as \
                 s3://BUCKET/PREFIX, and restart them"
            )));
        }
        None => match default_store(&node) {
            Ok(config) => config,
            Err(error) => return Ok(Err(format!("{error:#}: set {WAREHOUSE_URL}"))),
        },
    };

    let warehouse = Warehouse {
        location: location_of(&config)?,
        namespace: node.tables.namespace.clone(),
        catalog: catalog.as_ref().map(|_| RestCatalog { warehouse_name: node.catalog.warehouse.clone() }),
    };
    let has_conditional_writes = AtomicBool::new(config.provider == Provider::Directory);
    Ok(Ok(Arc::new(NodeWarehouse {
        warehouse,
        config,
        is_default,
        catalog,
        store: Mutex::default(),
        has_conditional_writes,
    })))
}

/// Checks the settings of the warehouse and its catalog, and the files that they name, without a request.
///
/// Errors: they are invalid, or the warehouse is within a log directory or the remote storage.
pub(crate) fn check_warehouse(configuration: &Configuration) -> anyhow::Result<()> {
    let node = configuration.resolve()?;
    configured_store(configuration, &node)?;
    CatalogClient::new(&node.catalog, configuration.environment()).map(drop)
}

/// Returns the store that `ottla.iceberg.warehouse.url` names, after checking it. Returns `None` if the key
/// is not set, or the node is not a broker.
fn configured_store(
    configuration: &Configuration,
    node: &BrokerConfig,
) -> anyhow::Result<Option<StoreConfig>> {
    let namespace = &node.tables.namespace;
    ensure!(
        namespace.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_-".contains(&byte)),
        "ottla.iceberg.namespace may have only ASCII letters, digits, `_` and `-`"
    );

    let Some(url) = &node.tables.warehouse_url else { return Ok(None) };
    let config = parse_parts(url.trim(), node.remote_storage.call_timeout);
    let config = config
        .with_context(|| format!("invalid {WAREHOUSE_URL}"))?
        .with_environment(configuration.environment());
    if !node.node.roles.broker {
        return Ok(None);
    }

    // Kafka takes each directory within a log directory for a partition.
    let tables = format!("{}/{}{namespace}/", config.bucket, config.prefix);
    let contains_tables =
        |dir: &&String| std::path::absolute(dir).is_ok_and(|dir| Path::new(&tables).starts_with(dir));
    if let Some(dir) = node.node.log_dirs.iter().chain([&node.node.metadata_log_dir]).find(contains_tables) {
        bail!("{WAREHOUSE_URL} is inside the log directory {dir}: use a directory outside");
    }

    // The warehouse and the remote storage must not overlap, because each deletes objects that it takes for
    // its own.
    if let Some(remote) = StoreConfig::of_node(configuration)? {
        let tables = format!("{config}{namespace}/");
        let segments = remote.to_string();
        ensure!(
            !tables.starts_with(&segments) && !segments.starts_with(&tables),
            "{WAREHOUSE_URL} overlaps the remote storage {remote}: give each its own prefix"
        );
    }

    Backend::new(&config)
        .and_then(|_| location_of(&config))
        .with_context(|| format!("invalid {WAREHOUSE_URL}"))?;
    Ok(Some(config))
}

/// Returns the directory `DATA-tables` beside the first log directory `DATA`.
fn default_store(node: &BrokerConfig) -> anyhow::Result<StoreConfig> {
    let data = node.node.log_dirs.first().context("the node has no log directory")?;
    let data: PathBuf = Path::new(data).canonicalize().with_context(|| format!("cannot find {data}"))?;

    let directory =
        format!("{}-tables", data.to_str().context("the path of the log directory is not UTF-8")?);
    StoreConfig::new(Provider::Directory, &directory, "", node.remote_storage.call_timeout)
}

/// Returns the URL by which engines know the store.
fn location_of(config: &StoreConfig) -> anyhow::Result<String> {
    let StoreConfig { provider, bucket, prefix, .. } = config;
    let root = match provider {
        Provider::Azure => {
            let account = config.options.get("azure_storage_account_name");
            let account = account.context("the name of the account is missing: add ?account_name=NAME")?;
            format!("abfss://{bucket}@{account}.dfs.core.windows.net")
        }
        _ => format!("{}://{bucket}", provider.scheme()),
    };
    Ok(format!("{root}/{prefix}").trim_end_matches('/').to_owned())
}

impl NodeWarehouse {
    /// Returns the store, which is opened at the first call. A directory is checked at every call.
    fn store(&self) -> anyhow::Result<Arc<Store>> {
        let directory = Path::new(&self.config.bucket);
        if self.config.provider == Provider::Directory && !directory.exists() {
            ensure!(
                self.is_default,
                "the directory {} does not exist: create it, or mount it",
                directory.display()
            );
            create_durably(directory).with_context(|| {
                format!("cannot create {}; create it, or set {WAREHOUSE_URL}", directory.display())
            })?;
        }

        let mut store = self.store.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(store) = &*store {
            return Ok(Arc::clone(store));
        }
        let new = Store::new(&self.config, UPLOAD_SIZE_MAX, ProcessLimits::read().cpu_count, None)?;
        Ok(Arc::clone(store.insert(Arc::new(new))))
    }

    fn full_key(&self, key: &str) -> String {
        format!("{}{key}", self.config.prefix)
    }

    /// Errors: the store ignores the condition of a write. Two writers could then both commit one version.
    fn check_conditional_writes(&self, store: &Store) -> anyhow::Result<()> {
        if self.has_conditional_writes.load(Ordering::Relaxed) {
            return Ok(());
        }

        // The test creates an object that exists, which must fail. The object is never deleted, because
        // another broker may be in the middle of the same test.
        let key = self.full_key(&format!("{}/{PROBE_NAME}", self.warehouse.namespace));
        store.put(&key, Bytes::new())?;
        ensure!(
            store.create_atomically(&key, Bytes::new())? == Some(false),
            "the store has no conditional writes, without which a commit could replace another: set \
             ottla.iceberg.catalog.url"
        );

        self.has_conditional_writes.store(true, Ordering::Relaxed);
        Ok(())
    }
}

fn create_durably(directory: &Path) -> std::io::Result<()> {
    std::fs::create_dir_all(directory)?;
    directory.parent().map_or(Ok(()), |parent| std::fs::File::open(parent)?.sync_all())
}

impl WarehouseAccess for NodeWarehouse {
    fn warehouse(&self) -> &Warehouse {
        &self.warehouse
    }

    fn report(&self) -> WarehouseReport {
        // A variable of the environment may have a password in its URL.
        let endpoint = ENDPOINTS.iter().find_map(|name| self.config.options.get(*name));
        WarehouseReport {
            location: self.warehouse.location.clone(),
            endpoint: endpoint.filter(|url| !url.contains('@')).cloned(),
            namespace: self.warehouse.namespace.clone(),
            catalog_url: self.catalog.as_ref().map(|catalog| catalog.url().to_owned()),
            catalog_warehouse: self
                .warehouse
                .catalog
                .as_ref()
                .and_then(|catalog| catalog.warehouse_name.clone()),
        }
    }

    fn get(&self, key: &str, size_max: usize) -> anyhow::Result<Option<Bytes>> {
        // One more byte is requested, to detect an object that is too large.
        match self.store()?.get(&self.full_key(key), Some(0..size_max as u64 + 1)) {
            Ok(bytes) if bytes.len() > size_max => bail!("{key} has more than {size_max} bytes"),
            Ok(bytes) => Ok(Some(bytes)),
            Err(error) if error.kind == RemoteErrorKind::Missing => Ok(None),
            Err(error) => Err(error.into()),
        }
    }

    fn exists(&self, key: &str) -> anyhow::Result<bool> {
        match self.store()?.get(&self.full_key(key), Some(0..1)) {
            Ok(_) => Ok(true),
            Err(error) if error.kind == RemoteErrorKind::Missing => Ok(false),
            Err(error) => Err(error.into()),
        }
    }

    fn put(&self, key: &str, bytes: Bytes) -> anyhow::Result<()> {
        // Each part of an upload has its own deadline, so a slow network can still write a large file.
        let part = |range: std::ops::Range<u64>| Ok(bytes.slice(range.start as usize..range.end as usize));
        Ok(self.store()?.upload(&self.full_key(key), bytes.len() as u64, &part)?)
    }

    fn create(&self, key: &str, bytes: Bytes) -> anyhow::Result<bool> {
        let store = self.store()?;
        self.check_conditional_writes(&store)?;
        store.create_atomically(&self.full_key(key), bytes)?.context("the store has no conditional writes")
    }

    fn list(&self, directory: &str) -> anyhow::Result<Vec<String>> {
        let objects = self.store()?.list(&self.full_key(directory))?;
        Ok(objects
            .into_iter()
            .filter_map(|object| Some(object.key.strip_prefix(&self.config.prefix)?.to_owned()))
            .collect())
    }

    fn delete(&self, keys: &[String]) -> anyhow::Result<()> {
        let keys: Vec<_> = keys.iter().map(|key| self.full_key(key)).collect();
        Ok(self.store()?.delete(&keys)?)
    }

    fn call_catalog(&self, request: &CatalogRequest) -> anyhow::Result<CatalogResponse> {
        self.catalog.as_ref().context("the node has no catalog")?.call(request)
    }
}
