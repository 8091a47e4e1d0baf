//! The end of a process whose node id another incarnation has registered.
//!
//! A process that was paused or cut off may have been replaced meanwhile. It must not act under its
//! successor's broker epoch (KIP-903), and must not register again, so it stops.

use ottla_metadata::image::MetadataImage;
use ottla_metadata::record::MetadataRecord;
use ottla_protocol::planted::{Bug, has_bug};
use ottla_protocol::types::Uuid;

use crate::node::metadata_log::LoadedBatch;
use crate::node::{Node, NodeFailure};

impl Node {
    /// Fails if `image` has a later registration of this node than that of this process.
    pub(in crate::node) fn check_not_replaced(&mut self, image: &MetadataImage) -> Result<(), NodeFailure> {
        let id = self.identity.node_id;
        if let Some(broker) = image.cluster.broker(id) {
            self.check_broker_registration(broker.incarnation_id, broker.epoch.0)?;
        }

        // Only a node without the broker role checks its controller's registration. The active controller
        // accepts every such registration, even that of a second process whose broker it rejects, and that
        // must not stop the first process.
        let channel = self.controller_channel.as_mut().filter(|channel| channel.broker.is_none());
        let own = channel.and_then(|channel| channel.controller.as_mut());
        if let (Some(own), Some(registered)) = (own, image.cluster.controllers.get(&id)) {
            let is_own = registered.incarnation_id == own.registration.incarnation_id;
            let was_own = std::mem::replace(&mut own.was_registered, is_own);
            if was_own && !is_own {
                return Err(NodeFailure::Replaced(id));
            }
        }
        Ok(())
    }

    /// Like [`Self::check_not_replaced`], for the broker's registration in records that may not be committed
    /// yet.
    pub(in crate::node) fn check_fetched_registrations(
        &self,
        batch: &LoadedBatch,
    ) -> Result<(), NodeFailure> {
        batch.records.iter().try_for_each(|(_, record)| match record {
            MetadataRecord::RegisterBroker(record) if record.broker_id == self.identity.node_id.0 => {
                self.check_broker_registration(record.incarnation_id, record.broker_epoch)
            }
            _ => Ok(()),
        })
    }

    /// Registers again if the controller rejects the broker epoch, once the metadata shows that no successor
    /// is the reason: the broker was unregistered, or the controller has another registration of it.
    pub(in crate::node) fn maybe_register_again(&mut self) {
        let registered = self.published.cluster.broker(self.identity.node_id).map(|broker| broker.epoch.0);
        if let Some(broker) = self.controller_channel.as_mut().and_then(|channel| channel.broker.as_mut())
            && broker.is_epoch_rejected()
            && registered != broker.broker_epoch()
        {
            broker.register_again(self.now.mono);
        }
    }

    /// Fails if a registration of this node's id has a later epoch than this process, and another
    /// incarnation.
    fn check_broker_registration(&self, incarnation_id: Uuid, epoch: i64) -> Result<(), NodeFailure> {
        let own = self.controller_channel.as_ref().and_then(|channel| channel.broker.as_ref());
        let is_later = self.broker_epoch >= 0 && epoch > self.broker_epoch;
        if is_later
            && own.is_some_and(|own| own.incarnation_id() != incarnation_id)
            && !has_bug(Bug::AdoptSuccessorEpoch)
        {
            return Err(NodeFailure::Replaced(self.identity.node_id));
        }
        Ok(())
    }
}
