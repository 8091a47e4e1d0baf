//! DescribeConfigs. A job builds the response to a large request.

use std::sync::Arc;

use ottla_protocol::messages::describe_configs_request::DescribeConfigsRequest;

use super::Apis;
use crate::request::RequestOrigin;
use crate::request::response::{Dispatch, ResponseSink};
use crate::shard::job::Job;
use crate::shard::job::describe_configs::{DescribeConfigsJob, RESPONSE_BYTES_MAX};
use crate::shard::rpc::ShardEffect;

/// Maximum number of resources and keys in a request that is handled on the shard.
const INLINE_ELEMENTS_MAX: usize = 64;

/// Estimated size in bytes of the response for one topic or group, with synonyms and documentation.
const BYTES_PER_RESOURCE: usize = 16 << 10;

/// Responds to a small request at once, and to a large one from a job.
pub(crate) fn handle(
    apis: &mut Apis<'_>,
    origin: RequestOrigin,
    request: DescribeConfigsRequest,
    sink: &mut ResponseSink,
) -> Dispatch {
    let keys = request.resources.iter().filter_map(|resource| resource.configuration_keys.as_ref());
    let elements = request.resources.len() + keys.map(Vec::len).sum::<usize>();

    let job = DescribeConfigsJob {
        _reservation: apis.state.request_memory.reservation(origin.request),
        origin,
        request,
        source: apis.cx.source.clone(),
        image: Arc::clone(&apis.cx.image),
        authorizer: apis.cx.authorizer.clone(),
        node_id: apis.cx.identity.node_id,
    };

    if elements <= INLINE_ELEMENTS_MAX {
        job.encode(sink, RESPONSE_BYTES_MAX);
        return Dispatch::Done;
    }

    apis.cx.rpc.push(ShardEffect::Run(Job::DescribeConfigs(Box::new(job))));
    Dispatch::Deferred
}

/// Estimates the memory for the response to a request with up to `resources` resources, in bytes.
pub(super) fn response_estimate(resources: usize) -> usize {
    (resources * BYTES_PER_RESOURCE).min(RESPONSE_BYTES_MAX + RESPONSE_BYTES_MAX / 2)
}
