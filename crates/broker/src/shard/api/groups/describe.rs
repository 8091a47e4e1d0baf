//! The code shared by ConsumerGroupDescribe, ShareGroupDescribe and StreamsGroupDescribe. Every group is
//! described once, in request order; an unknown group gets an error.

use std::collections::BTreeMap;

use ottla_coordinator::group::{GroupRequest, GroupResponse};
use ottla_protocol::collect::CollectTree;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::{
    consumer_group_describe_response, share_group_describe_response, streams_group_describe_response,
};
use ottla_protocol::time::Now;

use super::{MergeState, by_partition};
use crate::request::RequestOrigin;
use crate::security::operations;
use crate::shard::api::{Apis, coordinators};

/// The description of one group in a response.
pub(super) trait Described: Sized {
    /// Returns the entry of a group that could not be described.
    fn failed(group_id: String, error: ErrorCode) -> Self;
    /// Extracts the groups, with their ids, from a coordinator's response.
    fn of_part(part: GroupResponse) -> Vec<(String, Self)>;
    /// Sets the operations that the client is authorized for.
    fn with_operations(self, authorized_operations: i32) -> Self;
    /// Returns `true` if the entry has no error.
    fn is_found(&self) -> bool;
}

macro_rules! described {
    ($module:ident, $response:ident) => {
        impl Described for $module::DescribedGroup {
            fn failed(group_id: String, error: ErrorCode) -> Self {
                Self { group_id, error_code: error.into(), ..Self::default() }
            }

            fn of_part(part: GroupResponse) -> Vec<(String, Self)> {
                let GroupResponse::$response(groups) = part else { return Vec::new() };
                groups.into_iter().map(|group| (group.group_id.clone(), group)).collect()
            }

            fn with_operations(self, authorized_operations: i32) -> Self {
                Self { authorized_operations, ..self }
            }

            fn is_found(&self) -> bool {
                self.error_code == 0
            }
        }
    };
}

described!(consumer_group_describe_response, ConsumerGroupDescribe);
described!(share_group_describe_response, ShareGroupDescribe);
described!(streams_group_describe_response, StreamsGroupDescribe);

/// Sends a describe request to the coordinator of each group.
pub(super) fn send(
    apis: &mut Apis<'_>,
    origin: RequestOrigin,
    order: &[String],
    sub_request: impl Fn(Vec<String>) -> GroupRequest,
    kind: MergeState,
    now: Now,
) {
    // An empty id is sent to no coordinator. `groups` finds no description for it, and reports it as invalid.
    let named: Vec<String> = order.iter().filter(|id| !id.is_empty()).cloned().collect();
    let parts = by_partition(apis.cx, &named).into_iter();
    let requests = parts.map(|(partition, groups)| (partition, sub_request(groups))).collect();
    coordinators::send_to_groups(apis, origin, kind, requests, now);
}

/// Returns the entries for a group type that is disabled.
pub(super) fn unsupported<G: Described>(order: Vec<String>) -> Vec<G> {
    order.into_iter().map(|id| G::failed(id, ErrorCode::UNSUPPORTED_VERSION)).collect()
}

/// Merges the coordinators' responses in request order.
pub(super) fn groups<G: Described>(
    order: &[String],
    include_operations: bool,
    parts: Vec<GroupResponse>,
) -> Vec<G> {
    let mut described: BTreeMap<String, G> = parts.into_iter().flat_map(G::of_part).collect_map();

    let groups = order.iter().map(|id| {
        let group = described.remove(id);
        let group = group.unwrap_or_else(|| G::failed(id.clone(), ErrorCode::INVALID_GROUP_ID));
        let shows_operations = include_operations && group.is_found();
        group.with_operations(if shows_operations { operations::GROUP } else { operations::NOT_REQUESTED })
    });
    groups.collect()
}
