//! What the APIs have in common that describe groups of one kind: ConsumerGroupDescribe, ShareGroupDescribe, StreamsGroupDescribe.
//! Every group is answered once, in the order of the request; one that is not there by an error.

use std::collections::BTreeMap;

use ottla_coordinator::group::{GroupRequest, GroupResponse};
use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::{
    consumer_group_describe_response, share_group_describe_response, streams_group_describe_response,
};
use ottla_protocol::time::Now;

use super::{Gathered, by_partition};
use crate::request::RequestOrigin;
use crate::security::operations;
use crate::shard::api::{Apis, coordinators};

/// A group of one kind, as a response describes it.
pub(super) trait Described: Sized {
    /// The answer for a group that is not described.
    fn failed(group_id: String, error: ErrorCode) -> Self;
    /// The groups by id that a coordinator has described.
    fn of_part(part: GroupResponse) -> Vec<(String, Self)>;
    /// The group, with the operations that the client may do with it.
    fn with_operations(self, authorized_operations: i32) -> Self;
    /// Whether the group is there.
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

/// Asks the coordinators of these groups.
pub(super) fn ask(
    apis: &mut Apis<'_>,
    origin: RequestOrigin,
    order: &[String],
    question: fn(Vec<String>) -> GroupRequest,
    kind: Gathered,
    now: Now,
) {
    let named: Vec<String> = order.iter().filter(|id| !id.is_empty()).cloned().collect();
    let parts = by_partition(apis.cx, &named).into_iter();
    let requests = parts.map(|(partition, groups)| (partition, question(groups))).collect();
    coordinators::send_to_groups(apis, origin, kind, requests, now);
}

/// The groups of a response when their kind is not served.
pub(super) fn unsupported<G: Described>(order: Vec<String>) -> Vec<G> {
    order.into_iter().map(|id| G::failed(id, ErrorCode::UNSUPPORTED_VERSION)).collect()
}

/// The groups of a response, from what the coordinators have answered.
pub(super) fn groups<G: Described>(
    order: &[String],
    include_operations: bool,
    parts: Vec<GroupResponse>,
) -> Vec<G> {
    let mut described: BTreeMap<String, G> = parts.into_iter().flat_map(G::of_part).collect();
    let groups = order.iter().map(|id| {
        let group = described.remove(id);
        let group = group.unwrap_or_else(|| G::failed(id.clone(), ErrorCode::INVALID_GROUP_ID));
        let shows_operations = include_operations && group.is_found();
        group.with_operations(if shows_operations { operations::GROUP } else { operations::NOT_REQUESTED })
    });
    groups.collect()
}
