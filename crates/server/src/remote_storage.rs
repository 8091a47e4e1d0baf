//! The object store of tiered storage: Amazon S3, Google Cloud Storage, Azure Blob Storage or a directory.
//!
//! ```text
//! ottla.remote.storage.url ── url ────┐
//!                                     ├─► StoreConfig ─► Store ─► the crate `object_store`
//! rsm.config.* ────────────── plugin ─┘
//! ```
//!
//! Every call to a store blocks its thread, so it must not be made in an async task.

mod backend;
mod calls;
mod config;
mod credentials;
mod errors;
pub(crate) mod plugin;
mod start_check;
mod store;
mod url;

use std::sync::Arc;
use std::time::Duration;

use ottla_storage::remote::RemoteStorage;

pub use self::calls::Cancellation;
use self::config::StoreConfig;
pub(crate) use self::start_check::{check_access, check_owner};
pub use self::start_check::{check_readable, check_url_readable};
use self::store::Store;
pub(crate) use self::url::KEY as URL_KEY;
use crate::options::{Configuration, Environment};
use crate::runtime::limits::ProcessLimits;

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
    open_store(&url::parse(url, call_timeout)?.with_environment(environment), None, None)
}

/// Checks a value of `ottla.remote.storage.url`. The error contains no secret.
pub(crate) fn check_url(url: &str) -> anyhow::Result<()> {
    url::parse(url, Duration::ZERO).map(drop)
}

/// Checks a node's configuration of the store, and the files that it names, without a request.
pub(crate) fn check_config(configuration: &Configuration) -> anyhow::Result<()> {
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
