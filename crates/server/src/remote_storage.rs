//! The object store of tiered storage: Amazon S3, Google Cloud Storage, Azure Blob Storage or a directory.
//!
//! It is reached through the crate `object_store`. So is the warehouse of the Iceberg tables, in `warehouse`.
//!
//! ```text
//! ottla.remote.storage.url ── url ────┐
//!                                     ├─► StoreConfig ──► Store
//! rsm.config.* ────────────── plugin ─┘
//! ```
//!
//! Every call to a store blocks its thread, so it must not be made in an async task.

mod backend;
mod buffers;
mod calls;
mod catalog;
mod config;
mod credentials;
mod errors;
mod plugin;
mod start_check;
mod store;
#[cfg(test)]
mod tests;
mod url;
mod warehouse;

use std::sync::Arc;
use std::time::Duration;

use ottla_config::{Configuration, Environment};
use ottla_storage::remote::RemoteStorage;

pub use self::calls::Cancellation;
use self::config::StoreConfig;
pub(crate) use self::plugin::check_class;
pub(crate) use self::start_check::{check_access, check_owner};
pub use self::start_check::{check_readable, check_url_readable};
use self::store::Store;
pub(crate) use self::url::check_url;
use self::url::parse_url;
pub(crate) use self::warehouse::{MaybeWarehouse, open_warehouse};
use crate::limits::ProcessLimits;

/// Maximum default size of the cache, in bytes.
const CACHE_SIZE_MAX: usize = 512 << 20;

/// Opens the remote storage of a node, without a request to it. Returns `None` if tiered storage is disabled,
/// or the node is not a broker. Its calls fail once `cancellation` is dropped or cancelled.
///
/// Errors: the URL or the plug-in's configs are invalid or unsupported, or a credentials file is unreadable.
pub fn open(
    configuration: &Configuration,
    cancellation: &Cancellation,
) -> anyhow::Result<Option<Arc<RemoteStorage>>> {
    let cache_bytes = configuration.resolve()?.remote_storage.cache_bytes;
    let config = StoreConfig::of_node(configuration)?;
    config.map(|config| open_store(&config, cache_bytes, Some(cancellation))).transpose()
}

/// Opens the remote storage at `url`, which has the syntax of `ottla.remote.storage.url`, without a request
/// to it. `environment` holds the provider's variables, such as `AWS_ACCESS_KEY_ID`. `call_timeout` is the
/// deadline of each call.
///
/// Errors: the URL is invalid, or a credentials file is unreadable.
pub fn open_url(
    url: &str,
    environment: &Environment,
    call_timeout: Duration,
) -> anyhow::Result<Arc<RemoteStorage>> {
    open_store(&parse_url(url, call_timeout)?.with_environment(environment), None, None)
}

/// Checks a node's configuration of the store and the warehouse, and the files that it names, without a
/// request.
pub(crate) fn check_config(configuration: &Configuration) -> anyhow::Result<()> {
    warehouse::check_warehouse(configuration)?;

    let Some(config) = StoreConfig::of_node(configuration)? else { return Ok(()) };
    backend::Backend::new(&config).map(drop)
}

fn open_store(
    config: &StoreConfig,
    cache_size: Option<usize>,
    cancellation: Option<&Cancellation>,
) -> anyhow::Result<Arc<RemoteStorage>> {
    let limits = ProcessLimits::read();
    let cache_size = cache_size.unwrap_or((limits.memory.0 / 8).min(CACHE_SIZE_MAX));
    let store = Store::new(config, cache_size / 4, limits.cpu_count, cancellation)?;
    Ok(Arc::new(RemoteStorage::new(Arc::new(store), &config.prefix, cache_size)))
}
