//! The creation of topics by `ottla restore`, and the producer ids of a restored cluster.

use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::create_topics_request::CreatableTopic;
use ottla_protocol::messages::metadata_record::MetadataRecord;
use ottla_protocol::messages::producer_ids_record::ProducerIdsRecord;

use super::{Controller, PRODUCER_ID_BLOCK_SIZE, TopicAccess};
use crate::api_error::ApiError;
use crate::config::validate::is_true;
use crate::config::{ConfigLayers, RemoteStorageConfig};
use crate::restore::{RESTORE_ENABLE, RestoredTopic};

impl Controller {
    /// Returns the identity that a request gives to `topic`, or `None` for a new topic.
    ///
    /// Errors: the principal or the cluster may not restore, or the identity is invalid.
    pub(super) fn restored_topic(
        &self,
        topic: &CreatableTopic,
        access: &dyn TopicAccess,
        layers: &ConfigLayers,
    ) -> Result<Option<RestoredTopic>, ApiError> {
        let Some(config) = topic.configs.iter().find(|config| config.name == RestoredTopic::KEY) else {
            return Ok(None);
        };

        // A restore creates the old cluster's ACLs first, which could lock any other principal out.
        if !access.is_super_user() {
            let reason = "Only a super user may restore a cluster.";
            return Err(ApiError::new(ErrorCode::CLUSTER_AUTHORIZATION_FAILED, reason));
        }
        if !self.is_restore_enabled() || !RemoteStorageConfig::is_enabled_in(layers) {
            return Err(ApiError::invalid_config(format!(
                "The cluster does not allow a restore. Start every node with ottla.remote.storage.url and \
                 {RESTORE_ENABLE}=true."
            )));
        }

        config.value.as_deref().unwrap_or_default().parse().map(Some).map_err(ApiError::invalid_config)
    }

    /// Returns the record that skips the producer ids of the old cluster, unless they are skipped already.
    pub(super) fn skip_producer_ids(&self, next_min: i64) -> Option<MetadataRecord> {
        let next_producer_id = next_min.max(self.next_producer_id());
        if self.latest.producer_ids.next_producer_id.is_some_and(|stored| stored.0 >= next_producer_id) {
            return None;
        }
        Some(ProducerIdsRecord { broker_id: -1, broker_epoch: -1, next_producer_id }.into())
    }

    /// Returns the first producer id of the next block.
    ///
    /// A producer with an id of the old cluster would inherit that producer's sequence numbers, and could
    /// commit its open transaction. Clients may request ids before the restore has read any backup, so the
    /// time provides the lower bound: no cluster allocates a block in every millisecond.
    pub(super) fn next_producer_id(&self) -> i64 {
        let next = self.latest.producer_ids.next_producer_id.map_or(0, |next| next.0);
        if !self.is_restore_enabled() {
            return next;
        }

        let now = self.latest.provenance.last_contained_log_timestamp;
        next.max(now.0.saturating_mul(PRODUCER_ID_BLOCK_SIZE.into()))
    }

    pub(super) fn is_restore_enabled(&self) -> bool {
        self.config.static_config.get(RESTORE_ENABLE).is_some_and(is_true)
    }
}
