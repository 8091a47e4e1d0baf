//! The check of the store at the start of a broker or of a restore. A mistake in the configuration ends the
//! start, but an outage does not.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{bail, ensure};
use bytes::Bytes;
use ottla_config::remote_storage::Provider;
use ottla_config::{Configuration, Environment};
use ottla_metadata::config::RemoteStorageConfig;
use ottla_storage::remote::backup::Owner;
use ottla_storage::remote::{RemoteError, RemoteErrorKind, RemoteStorage};

use super::config::StoreConfig;
use super::errors;
use super::url::parse_url;
use crate::seed::random_seed;

/// Maximum duration of each of the check's calls. The first that fails is the last.
const CALL_TIMEOUT: Duration = Duration::from_secs(4);
/// Time after which the check does not retry a request. It leaves time within [`CALL_TIMEOUT`] for the
/// connect timeouts of a metadata service that does not exist.
const RETRY_TIMEOUT: Duration = Duration::from_millis(500);
/// Parts of the URLs of the providers' metadata services, which are the last source of credentials.
const METADATA_SERVICES: [&str; 3] = ["/latest/api/token", "/computeMetadata/", "/metadata/identity/"];

/// Reads from the node's store, writes to it, and returns the owner of its prefix. Returns `None` if there is
/// no owner or no store, or if the store is unavailable.
///
/// Errors: the configuration is invalid, there are no credentials, the store rejects a read or a write, or
/// the bucket does not exist.
pub(crate) fn check_access(configuration: &Configuration) -> anyhow::Result<Option<Owner>> {
    let Some(config) = StoreConfig::of_node(configuration)? else { return Ok(None) };
    let awaits_restore = configuration.resolve()?.remote_storage.is_restore_enabled;
    let Some(owner) = read_owner(&config)? else { return Ok(None) };

    // A node that waits for a restore writes nothing, because the store still belongs to the old cluster.
    if !awaits_restore {
        check_writable(&config)?;
    }
    Ok(owner)
}

/// Checks that a node's store can be read, if it has one and it is available.
///
/// Errors: the configuration is invalid, there are no credentials, the store rejects them, or the bucket does
/// not exist.
pub fn check_readable(configuration: &Configuration) -> anyhow::Result<()> {
    StoreConfig::of_node(configuration)?.map_or(Ok(()), |config| read_owner(&config).map(drop))
}

/// Like [`check_readable`], with the arguments of [`open_url`](super::open_url).
pub fn check_url_readable(url: &str, environment: &Environment) -> anyhow::Result<()> {
    read_owner(&parse_url(url, CALL_TIMEOUT)?.with_environment(environment)).map(drop)
}

fn open(config: &StoreConfig) -> anyhow::Result<Arc<RemoteStorage>> {
    let config = StoreConfig { call_timeout: CALL_TIMEOUT, retry_timeout: RETRY_TIMEOUT, ..config.clone() };
    super::open_store(&config, None, None)
}

/// Returns the result of [`RemoteStorage::owner`], or `None` if the store is unavailable.
fn read_owner(config: &StoreConfig) -> anyhow::Result<Option<Option<Owner>>> {
    let storage = open(config)?;
    // No key has this prefix. Unlike a read, a listing distinguishes a missing bucket with every provider.
    let listed = storage.store().list(&format!("{}_ottla/none/", config.prefix));
    match listed.and_then(|_| storage.owner()) {
        Ok(owner) => Ok(Some(owner)),
        Err(error) => on_read_failed(config, &error).map(|()| None),
    }
}

/// Writes and deletes an empty object. Otherwise a read-only store would show only at the first upload.
fn check_writable(config: &StoreConfig) -> anyhow::Result<()> {
    let storage = open(config)?;
    let key = format!("{}_ottla-check-{:016x}", config.prefix, random_seed()?);
    let Err(error) = storage.store().put(&key, Bytes::new()).and_then(|()| storage.store().delete(&[key]))
    else {
        tracing::info!(location = %config, "remote storage is accessible");
        return Ok(());
    };

    let remedy = match config.provider {
        Provider::Directory => {
            "make the directory writable for this user. Under systemd, add it to ReadWritePaths; in a \
             container, mount a volume there"
        }
        _ => "allow the credentials to write and delete objects",
    };
    ensure!(
        error.kind != RemoteErrorKind::Denied,
        "cannot write to the remote storage {config}: {remedy}. The error was: {}",
        error.reason
    );
    tracing::warn!(location = %config, %error, "remote storage is unavailable; starting without the check");
    Ok(())
}

/// Logs an outage. Errors: `error` shows a mistake in the configuration.
fn on_read_failed(config: &StoreConfig, error: &RemoteError) -> anyhow::Result<()> {
    let reason = &error.reason;
    let variables = match config.provider {
        Provider::S3 => "AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY",
        Provider::Gcs => "GOOGLE_APPLICATION_CREDENTIALS",
        Provider::Azure => "AZURE_STORAGE_ACCOUNT_KEY",
        Provider::Directory => "",
    };

    // The metadata service is the last source of credentials, so its failure means that there are none. But
    // one that responds with these statuses exists, and is only overloaded.
    let is_overloaded = matches!(errors::status(reason), Some(429 | 500 | 503));
    ensure!(
        is_overloaded || !METADATA_SERVICES.iter().any(|part| reason.contains(part)),
        "found no credentials for the remote storage {config}: set {variables}, or give this machine a role \
         with access to the bucket. The last source, the machine's metadata service, failed: {reason}"
    );

    if error.kind != RemoteErrorKind::Denied {
        tracing::warn!(location = %config, %error, "remote storage is unavailable; starting without the check");
        return Ok(());
    }

    let remedy = match config.provider {
        Provider::Directory => "create or mount the directory, and give this user access to it".to_owned(),
        _ if ["NoSuchBucket", "ContainerNotFound"].iter().any(|code| reason.contains(code)) => {
            format!("the bucket {} does not exist; create it, or correct its name", config.bucket)
        }
        _ => format!(
            "check the credentials (such as {variables}), their permissions, the region and the endpoint"
        ),
    };
    bail!("cannot access the remote storage {config}: {remedy}. The error was: {reason}")
}

/// Checks the `owner` that [`check_access`] has returned.
///
/// Errors: it is another cluster, and `ottla.remote.storage.restore.enable` is not set.
pub(crate) fn check_owner(
    owner: Option<Owner>,
    cluster_id: &str,
    config: &RemoteStorageConfig,
) -> anyhow::Result<()> {
    let Some(owner) = owner.map(|owner| owner.cluster_id).filter(|id| id != cluster_id) else {
        return Ok(());
    };

    ensure!(
        config.is_restore_enabled,
        "the remote storage belongs to cluster {owner}, and this is cluster {cluster_id}: give each cluster its \
         own prefix. To replace a lost cluster, start with ottla.remote.storage.restore.enable=true, and run \
         `ottla restore`"
    );
    tracing::warn!(
        owner,
        "remote storage belongs to another cluster; nothing is copied until `ottla restore`"
    );
    Ok(())
}
