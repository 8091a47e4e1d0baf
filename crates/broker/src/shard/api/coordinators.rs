//! Fan-out of a client's request to the coordinators that it concerns, and the merge of their responses.

use std::sync::Arc;

use ottla_coordinator::group::{self, GroupRequest};
use ottla_coordinator::share_state::ShareStateRequest;
use ottla_coordinator::transaction::TransactionRequest;
use ottla_metadata::audit::Author;
use ottla_metadata::config::flows::Flow;
use ottla_metadata::config::mirrors::{check_synchronizer, is_mirror_client};
use ottla_protocol::api::ApiKey;
use ottla_protocol::budget::Tenant;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::time::Now;

use super::{Apis, groups, share, transactions};
use crate::audit_queue::author_of;
use crate::request::route::{InterBroker, route};
use crate::request::{RequestContext, RequestOrigin};
use crate::security::authorizer::ResourceType;
use crate::security::operations::AclOperation;
use crate::shard::context::ShardContext;
use crate::shard::rpc::fan_out::{CoordinatorRequest, FanOutPurpose, Sender, SubRequest, SubResponse};

/// A request that waits for coordinators. It has no deadline: a coordinator always responds, also when it is
/// unloaded.
pub(crate) struct CoordinatorFanOut {
    origin: RequestOrigin,
    merge: Merge,
}

/// The state needed to merge the coordinators' responses into the client's response.
enum Merge {
    Group(groups::MergeState),
    Transaction(transactions::MergeState),
    ShareState(share::state::Layout),
}

/// Sub-requests, each with its partition of the internal topic, or with the error from looking it up.
type Parts<R> = Vec<(Result<i32, ErrorCode>, R)>;

/// Sends `parts` to the group coordinators. [`groups::finish`] gets their responses.
pub(super) fn send_to_groups(
    apis: &mut Apis<'_>,
    origin: RequestOrigin,
    kind: groups::MergeState,
    parts: Parts<GroupRequest>,
    now: Now,
) {
    let mut context = group_context(apis.cx, &origin.context);
    context.may_add_topics =
        parts.iter().all(|(_, request)| may_add_topics(apis.cx, &origin.context, request));
    let wrap = |request| CoordinatorRequest::Group(context.clone(), request);

    // The coordinator needs the author only for an audit event. A mirror's own offset commits have none.
    let is_audited = parts.iter().any(|(_, request)| request.may_be_audited());
    let is_mirrored_commit = is_audited
        && origin.context.api_key == ApiKey::OffsetCommit
        && apis.cx.is_mirror_service(&origin.context);
    let author = (is_audited && !is_mirrored_commit).then(|| Arc::new(author_of(&origin.context)));

    send(apis, CoordinatorFanOut { origin, merge: Merge::Group(kind) }, author.as_ref(), parts, wrap, now);
}

/// Sends `parts` to the transaction coordinators. [`transactions::finish`] gets their responses.
pub(super) fn send_to_transactions(
    apis: &mut Apis<'_>,
    origin: RequestOrigin,
    kind: transactions::MergeState,
    parts: Parts<TransactionRequest>,
    now: Now,
) {
    let version = origin.context.api_version;
    let wrap = |request| CoordinatorRequest::Transaction(version, request);
    send(apis, CoordinatorFanOut { origin, merge: Merge::Transaction(kind) }, None, parts, wrap, now);
}

/// Sends `parts` to the share coordinators. [`share::state::respond`] gets their responses.
pub(super) fn send_to_share_states(
    apis: &mut Apis<'_>,
    origin: RequestOrigin,
    layout: share::state::Layout,
    parts: Parts<ShareStateRequest>,
    now: Now,
) {
    send(
        apis,
        CoordinatorFanOut { origin, merge: Merge::ShareState(layout) },
        None,
        parts,
        CoordinatorRequest::ShareState,
        now,
    );
}

/// Starts a fan-out with one sub-request for each of `parts`. `wrap` turns a part into the request for its
/// kind of coordinator.
fn send<R>(
    apis: &mut Apis<'_>,
    pending: CoordinatorFanOut,
    author: Option<&Arc<Author>>,
    parts: Parts<R>,
    wrap: impl Fn(R) -> CoordinatorRequest,
    now: Now,
) {
    let (fan_out, ids) = apis.cx.rpc.begin_fan_out(FanOutPurpose::Coordinators, parts.len());

    // The requests of other brokers are charged to the cluster, and not to a tenant.
    let context = &pending.origin.context;
    let is_from_broker = match route(context.api_key).inter_broker {
        InterBroker::FromVersion(first) => context.api_version >= first,
        rule => rule == InterBroker::Always,
    };
    let tenant = if is_from_broker { Tenant::Cluster } else { apis.cx.tenant(context) };

    let client_id = context.client_id.clone();
    apis.state.coordinator_fan_outs.insert(fan_out, pending);

    for (id, (partition, request)) in ids.zip(parts) {
        let request = wrap(request);
        let sender = Sender { tenant: tenant.clone(), author: author.cloned() };
        let owner = apis.cx.coordinator_shard(&request, partition);
        if owner == apis.cx.id {
            // A mirror's synchronizer with another epoch than the current one gets an error instead of the
            // partition.
            let partition = check_synchronizer(&apis.cx.image.configs, client_id.as_deref()).and(partition);

            // The request is handled at once, and not queued as a message: a TxnOffsetCommit must reach the
            // log while its verification is valid.
            apis.coordinators.handle_request(apis.cx, apis.replicas, (id, sender), partition, request, now);
        } else {
            let part = SubRequest::Coordinator { sender, client_id: client_id.clone(), partition, request };
            apis.cx.rpc.send_sub_request(owner, id, part);
        }
    }
}

/// Builds the response to the request of a completed fan-out, and sends it.
pub(crate) fn finish(apis: &mut Apis<'_>, fan_out: u64, responses: Vec<SubResponse>, now: Now) {
    let Some(CoordinatorFanOut { origin, merge }) = apis.state.coordinator_fan_outs.remove(&fan_out) else {
        return;
    };

    let responses = responses.into_iter();
    match merge {
        Merge::Group(kind) => {
            let parts = responses.filter_map(SubResponse::into_group).collect();
            groups::finish(apis, &origin, kind, parts, now);
        }
        Merge::Transaction(kind) => {
            transactions::finish(
                apis.cx,
                &origin,
                kind,
                responses.filter_map(SubResponse::into_transaction).collect(),
            );
        }
        Merge::ShareState(layout) => {
            share::state::respond(
                apis.cx,
                &origin,
                layout,
                responses.filter_map(SubResponse::into_share_state).collect(),
            );
        }
    }
}

/// Returns the part of a request's context that a group coordinator needs.
fn group_context(cx: &ShardContext, context: &RequestContext) -> group::RequestContext {
    // The context is copied for each sub-request, so it has the client id only if that is needed. Only these
    // APIs store the client id or start a regex job, and each of them has a single sub-request.
    let stores_client_id = matches!(
        context.api_key,
        ApiKey::JoinGroup
            | ApiKey::ConsumerGroupHeartbeat
            | ApiKey::StreamsGroupHeartbeat
            | ApiKey::ShareGroupHeartbeat
    );

    // The coordinator also rejects the late requests of a mirror by their client id.
    let is_needed = |client_id: &&str| stores_client_id || is_mirror_client(client_id);
    let client_id = context.client_id.as_deref().filter(is_needed).unwrap_or_default().to_owned();

    // A regular expression must match only the topics that the member may describe.
    let needs_requester =
        stores_client_id && !cx.access(context).allows_all(AclOperation::Describe, ResourceType::Topic);
    let requester = needs_requester.then(|| group::Requester {
        user: context.principal.name().to_owned(),
        address: context.client_address,
    });

    group::RequestContext {
        client_id,
        client_host: format!("/{}", context.client_address),
        api_version: context.api_version,
        requester,
        may_add_topics: true,
    }
}

/// Returns `false` if `request` could add a topic to a share group, and its client may not write to the
/// group's dead-letter topic. The group would otherwise copy the client's own records there.
fn may_add_topics(cx: &ShardContext, context: &RequestContext, request: &GroupRequest) -> bool {
    let group = match request {
        GroupRequest::ShareGroupHeartbeat(heartbeat) if heartbeat.subscribed_topic_names.is_some() => {
            &heartbeat.group_id
        }
        GroupRequest::AlterShareGroupOffsets(request) => &request.group_id,
        _ => return true,
    };
    let Some(target) = cx.image.configs.dead_letter_topic(group) else { return true };

    let is_allowed = |operation, resource_type, name: &str| {
        cx.authorizer.is_allowed(context, operation, resource_type, name)
    };
    Flow::Group { target }.authorize(&cx.image.configs, &is_allowed).is_ok()
}
