//! DescribeQuorum and DescribeCluster on controllers, which are served from the quorum's state.

use std::sync::Arc;

use ottla_protocol::messages::Message;
use ottla_protocol::messages::describe_quorum_request::DescribeQuorumRequest;
use ottla_protocol::wire::Reader;

use super::{respond, response_frame};
use crate::message::NodeRequest;
use crate::node::Node;
use crate::request::describe_cluster;
use crate::security::access::Access;
use crate::security::operations::NOT_REQUESTED;

impl Node {
    pub(super) fn describe_quorum(&mut self, request: &NodeRequest) {
        let Some(control) = &self.control else { return };
        let version = request.context.api_version;
        let decoded = DescribeQuorumRequest::decode(&mut Reader::new(&request.body), version);
        let frame = decoded.ok().and_then(|body| {
            response_frame(request, &control.metadata_log.quorum().describe(&body, self.now))
        });
        self.effects.push_back(respond(request, frame));
    }

    pub(super) fn describe_controllers(&mut self, request: &NodeRequest) {
        let Some(control) = &self.control else { return };
        let leader = control.metadata_log.quorum().leader();
        let image = Arc::clone(&self.published);
        let cluster_id = self.identity.cluster_id.clone();
        let authorizer = self.authorizer.clone();

        self.read(request, |body| {
            let mut response =
                describe_cluster::controllers(&cluster_id, &image, leader, &request.context, body);
            if response.cluster_authorized_operations != NOT_REQUESTED {
                response.cluster_authorized_operations =
                    Access::new(&authorizer, &request.context).cluster_operations();
            }
            response
        });
    }
}
