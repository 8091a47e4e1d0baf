//! The check of the store at the start of a broker. A mistake in the configuration ends the start, but an
//! outage does not.

use std::time::Duration;

use anyhow::{bail, ensure};
use ottla_broker::config::RemoteStorageConfig;
use ottla_storage::remote::RemoteErrorKind;
use ottla_storage::remote::backup::Owner;

use super::config::{Provider, StoreConfig};
use crate::options::Configuration;

/// Maximum duration of each of the check's two calls. The second is made only if the first succeeds.
const CALL_TIMEOUT: Duration = Duration::from_secs(4);
/// It leaves time for the connect timeouts of a metadata service that does not exist.
const RETRY_TIMEOUT: Duration = Duration::from_millis(500);
/// Parts of the URLs of the providers' metadata services, which are the last source of credentials.
const METADATA_SERVICES: [&str; 3] = ["/latest/api/token", "/computeMetadata/", "/metadata/identity/"];

/// Reads from the node's store, and returns the owner of its prefix. Returns `None` if there is no owner or
/// no store, or if the store is unavailable.
///
/// Errors: the configuration is invalid, there are no credentials, the store rejects them, or the bucket does
/// not exist.
pub(crate) fn check_access(configuration: &Configuration) -> anyhow::Result<Option<Owner>> {
    let Some(mut config) = StoreConfig::of_node(configuration)? else { return Ok(None) };
    (config.call_timeout, config.retry_timeout) = (CALL_TIMEOUT, RETRY_TIMEOUT);
    let storage = super::open_store(&config, None, None)?;
    // No key has this prefix. Unlike a read, a listing distinguishes a missing bucket with every provider.
    let listed = storage.store().list(&format!("{}_ottla/none/", config.prefix));
    let error = match listed.and_then(|_| storage.owner()) {
        Ok(owner) => {
            tracing::info!(location = %config, "remote storage is accessible");
            return Ok(owner);
        }
        Err(error) => error,
    };
    let reason = &error.reason;
    let variables = match config.provider {
        Provider::S3 => "AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY",
        Provider::Gcs => "GOOGLE_APPLICATION_CREDENTIALS",
        Provider::Azure => "AZURE_STORAGE_ACCOUNT_KEY",
        Provider::Directory => "",
    };
    ensure!(
        !METADATA_SERVICES.iter().any(|part| reason.contains(part)),
        "found no credentials for the remote storage {config}: set {variables}, or give this machine a role \
         with access to the bucket. The last source, the machine's metadata service, failed: {reason}"
    );
    if error.kind != RemoteErrorKind::Denied {
        tracing::warn!(location = %config, %error, "remote storage is unavailable; starting without the check");
        return Ok(None);
    }
    let remedy = match config.provider {
        Provider::Directory => "create or mount the directory, and make it writable for this user".to_owned(),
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
