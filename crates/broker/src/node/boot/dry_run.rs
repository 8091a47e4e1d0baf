//! A dry run of the startup, for `ottla doctor`.

use std::sync::Arc;

use ottla_metadata::config::{BrokerConfig, ConfigLayers};
use ottla_metadata::image::MetadataImage;
use ottla_protocol::time::Now;
use ottla_storage::io::Disk;
use ottla_storage::io::overlay::OverlayDisk;

use super::{BootError, NodeSetup};
use crate::node::lifecycle::controller_channel::UnscannedDirectories;
use crate::node::{Node, NodeEffect, NodeFailure};

/// The result of a dry run that has not failed.
pub(crate) struct DryRun {
    /// `true` if the metadata log or the configuration names a controller. A broker needs one to register.
    pub(crate) has_controllers: bool,
}

/// Runs the startup up to the point at which the shards open their logs. All writes go to memory, and all
/// locks are granted. `local_image` is the end of the local metadata log, which in cluster mode replaces the
/// image that the node would fetch.
///
/// Errors: those with which the node would fail to start.
pub(crate) fn dry_run(
    disk: &Arc<dyn Disk>,
    setup: &NodeSetup,
    local_image: &MetadataImage,
    now: Now,
) -> Result<DryRun, NodeFailure> {
    let layers = ConfigLayers::of_static(Arc::clone(&setup.static_config));
    let config = BrokerConfig::resolve(&layers).map_err(|error| Box::new(BootError::from(error)))?;

    let overlay = OverlayDisk::new(Arc::clone(disk)).shared();
    let mut node = Node::boot(overlay, setup, now, 0).map_err(Box::new)?.node;
    for effect in node.effects.drain(..) {
        if let NodeEffect::Fatal(failure) = effect {
            return Err(failure);
        }
    }

    // In cluster mode, `boot` leaves the scan of the log directories for later.
    let unscanned = node.controller_channel.as_mut().and_then(|channel| channel.unscanned.take());
    if let Some(UnscannedDirectories { directories, clean_shutdowns, .. }) = unscanned
        && config.node.roles.broker
    {
        node.open_log_dirs(&config, directories, clean_shutdowns, local_image).map_err(Box::new)?;
    }

    let has_voters = node.control().metadata_log.quorum().membership().voters().count() > 0;
    Ok(DryRun { has_controllers: has_voters || !config.quorum.bootstrap_servers.is_empty() })
}
