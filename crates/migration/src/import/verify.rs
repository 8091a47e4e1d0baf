//! The replay of the imported records, so that a bad tree is refused before anything is changed.

use std::sync::Arc;

use ottla_metadata::controller::{Controller, ControllerConfig};
use ottla_metadata::image::{MetadataImage, Provenance};
use ottla_protocol::time::Now;
use ottla_protocol::types::Offset;

use super::{Importer, REPLAY_SUBJECT};

impl Importer<'_> {
    /// Replays the records as the first active controller will. That also builds the image.
    pub(super) fn verify(&mut self) {
        let config = ControllerConfig {
            node_id: self.node.id.unwrap_or_default(),
            cluster_id: self.result.cluster_id.clone(),
            static_config: Arc::new(self.node.config.clone()),
            quorum_node_ids: Vec::new(),
        };
        let mut controller = Controller::new(config, &MetadataImage::default(), Now::default());

        let replayed = (0..).zip(&self.result.bootstrap.records).try_for_each(|(offset, record)| {
            let at = Provenance { last_contained_offset: Offset(offset), ..Provenance::default() };
            controller.replay(at, record)
        });
        if let Err(error) = replayed {
            return self.block(REPLAY_SUBJECT, format!("the imported records do not replay: {error}"));
        }

        self.result.image = controller.image().clone();
        self.check_effective_config();
    }
}
