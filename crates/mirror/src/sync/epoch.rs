//! The claim of a synchronizer epoch, with which the local cluster refuses the requests of earlier ones.

use std::time::Duration;

use anyhow::ensure;
use ottla_metadata::config::mirrors::{EPOCH, SynchronizerId, group_id, synchronizer_epoch};
use ottla_metadata::image::ConfigResourceType;
use ottla_protocol::error::ErrorCode;

use super::cluster::Cluster;
use super::host::{Host, Side, code_of};
use super::round::Extent;

/// Maximum time until the host's image has a granted epoch, and the time between two checks.
const IMAGE_TIMEOUT: Duration = Duration::from_secs(5);
const IMAGE_INTERVAL: Duration = Duration::from_millis(10);

/// The last epoch that the controller has granted to a synchronizer.
#[derive(Default)]
pub(super) struct Epoch(Option<i64>);

impl Epoch {
    /// Makes `host` send the requests of the next round in an epoch that no other synchronizer has.
    pub async fn enter(&mut self, host: &dyn Host, mirror: &str, extent: Extent) -> anyhow::Result<()> {
        host.identify(None);

        // The round of a promotion must also fence the earlier rounds of this synchronizer.
        let is_current = self.0.is_some() && self.0 == synchronizer_epoch(&host.image().configs, mirror);
        if !is_current || extent == Extent::Everything {
            self.0 = match claim(host, mirror).await {
                // During an upgrade, the controller may not know the config yet.
                Err(error) if code_of(&error) == Some(ErrorCode::INVALID_CONFIG) => {
                    ensure!(extent == Extent::Changes, "the active controller needs an upgrade: {error}");
                    None
                }
                result => Some(result?),
            };
        }

        host.identify(self.0.map(|epoch| SynchronizerId { mirror, epoch }));
        Ok(())
    }
}

/// Claims a new epoch, and returns it once the host's image has it. That image then also has all the configs
/// that earlier epochs have written.
async fn claim(host: &dyn Host, mirror: &str) -> anyhow::Result<i64> {
    // The epoch is also above the metadata offset, so that a mirror that is deleted and started again does
    // not repeat an epoch.
    let image = host.image();
    let current = synchronizer_epoch(&image.configs, mirror).unwrap_or(0);
    let epoch = current.max(image.provenance.last_contained_offset.0).saturating_add(1);

    let local = Cluster::new(host, Side::Local);
    let changes = vec![(EPOCH.to_owned(), Some(epoch.to_string()))];
    local.alter_configs(ConfigResourceType::Group, &group_id(mirror), changes).await?;

    let deadline = host.now().mono + IMAGE_TIMEOUT;
    while synchronizer_epoch(&host.image().configs, mirror) < Some(epoch) {
        ensure!(host.now().mono < deadline, "the metadata of this broker lags");
        host.sleep(IMAGE_INTERVAL).await;
    }
    Ok(epoch)
}
