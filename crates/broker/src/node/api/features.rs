//! UpdateFeatures. The controller decides on all features except `kraft.version`, which the quorum stores.

use ottla_metadata::audit::Operation;
use ottla_metadata::controller::KRaftFeature;
use ottla_metadata::features::KRAFT_VERSION;
use ottla_protocol::messages::Message;
use ottla_protocol::messages::update_features_request::UpdateFeaturesRequest;
use ottla_protocol::wire::Reader;

use super::{TIMEOUT_DEFAULT_MS, respond};
use crate::message::NodeRequest;
use crate::node::controller::with_context;
use crate::node::{Node, NodeFailure};

impl Node {
    /// Handles UpdateFeatures. A higher `kraft.version` is appended by the quorum as a control record; the
    /// controller then decides on the whole request as usual.
    pub(super) fn update_features(&mut self, request: NodeRequest) -> Result<(), NodeFailure> {
        let now = self.now;
        let version = request.context.api_version;
        let Ok(body) = UpdateFeaturesRequest::decode(&mut Reader::new(&request.body), version) else {
            self.effects.push_back(respond(&request, None));
            return Ok(());
        };

        let control = self.control();

        // A voter may have been removed and unregistered since the controller became active.
        let voters = control.metadata_log.quorum().membership().voters().ids().collect();
        control.controller.set_quorum_node_ids(voters);

        // The controller needs the quorum's level and its reason against an upgrade, to include them in its
        // response.
        let level = control.metadata_log.quorum().membership().kraft_version().level();
        let update = body.feature_updates.iter().find(|update| update.feature == KRAFT_VERSION);
        let wanted = update.map(|update| update.max_version_level).filter(|wanted| *wanted > level);
        let rejection = wanted.and_then(|wanted| control.metadata_log.upgrade_rejection(wanted));
        let kraft = KRaftFeature { level, rejection };

        if let Some(wanted) = wanted
            && !body.validate_only
        {
            // The update is atomic, so the quorum is upgraded only if a trial decision rejects no feature.
            // The upgrade precedes the real decision, so that the response waits for its record too.
            let decided = with_context(now, 0, version, |context| {
                control.controller.update_features(&body, &kraft, context)
            });
            if decided.response.error_code == 0 {
                control.metadata_log.upgrade(wanted, now)?;
            }
        }

        // Kafka ignores the timeout of this request.
        let timeout = |_: &UpdateFeaturesRequest| TIMEOUT_DEFAULT_MS;
        let operation = wanted.map_or(Operation::Other, |to| Operation::KRaftUpgrade { from: level, to });
        self.decide_as(operation, request, timeout, |controller, request, context| {
            controller.update_features(request, &kraft, context)
        })
    }
}
