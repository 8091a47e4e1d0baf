//! The group and offset APIs: conversion between client requests and group coordinator requests.
//!
//! The steps that need the metadata image happen here: topic names and ids are resolved, and unknown
//! partitions are removed from the request and added to the response with an error. Source: Kafka
//! `KafkaApis`, `GroupCoordinatorService`.

use std::collections::{BTreeMap, BTreeSet};

use ottla_coordinator::group::{GroupRequest, GroupResponse, reduce_list_filters};
use ottla_metadata::audit::Event;
use ottla_metadata::topic_name::CONSUMER_OFFSETS;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::delete_groups_request::DeleteGroupsRequest;
use ottla_protocol::messages::delete_groups_response::DeleteGroupsResponse;
use ottla_protocol::messages::describe_groups_request::DescribeGroupsRequest;
use ottla_protocol::messages::describe_groups_response::{DescribeGroupsResponse, DescribedGroup};
use ottla_protocol::messages::heartbeat_request::HeartbeatRequest;
use ottla_protocol::messages::join_group_request::JoinGroupRequest;
use ottla_protocol::messages::leave_group_request::LeaveGroupRequest;
use ottla_protocol::messages::list_groups_request::ListGroupsRequest;
use ottla_protocol::messages::list_groups_response::ListGroupsResponse;
use ottla_protocol::messages::sync_group_request::SyncGroupRequest;
use ottla_protocol::time::Now;
use ottla_protocol::wire::DecodeError;

use super::share::offsets as share_offsets;
use super::transactions::offsets::RejectedTxnCommits;
use super::transactions::{markers, offsets as txn_offsets};
use super::{Apis, coordinators, decode};
use crate::request::RequestOrigin;
use crate::request::response::Dispatch;
use crate::request::route::GroupApi;
use crate::security::operations;
use crate::shard::context::ShardContext;
use crate::shard::purgatory::DelayedOperationId;
use offsets::{RejectedCommits, RejectedDeletes, UnknownTopics};

pub(super) mod consumer;
mod describe;
pub(super) mod offsets;
mod share;
pub(super) mod share_changes;
pub(super) mod streams;

/// The state needed to merge the group coordinators' responses (the parts) into the client's response.
pub(crate) enum MergeState {
    /// There is one part, and it is the response.
    Single,
    /// OffsetCommit, with the partitions that were removed from the request.
    OffsetCommit(RejectedCommits),
    /// OffsetFetch: one part per group, with each group's unknown topic ids.
    OffsetFetch(Vec<UnknownTopics>),
    /// OffsetDelete, with the partitions that were removed from the request.
    OffsetDelete(RejectedDeletes),
    /// DescribeGroups: one part per partition; the order of the ids in the request.
    Describe { order: Vec<String>, include_operations: bool },
    /// ConsumerGroupDescribe: one part per partition; the order of the ids in the request.
    ConsumerDescribe { order: Vec<String>, include_operations: bool },
    /// StreamsGroupDescribe: one part per partition; the order of the ids in the request.
    StreamsDescribe { order: Vec<String>, include_operations: bool },
    /// ListGroups: one part per partition.
    List,
    /// DeleteGroups: one part per partition; the order of the ids in the request.
    Delete(Vec<String>),
    /// TxnOffsetCommit, with the partitions that were removed from the request.
    TxnOffsetCommit(RejectedTxnCommits),
    /// ShareGroupDescribe: one part per partition; the order of the ids in the request.
    ShareDescribe { order: Vec<String>, include_operations: bool },
    /// DescribeShareGroupOffsets: one part for each of these groups of a delayed request.
    ShareOffsets { waiter: DelayedOperationId, slots: Vec<usize> },
    /// AlterShareGroupOffsets or DeleteShareGroupOffsets: one part; the audit event of a success, and whether
    /// this broker was the group's coordinator.
    ShareChange { expected: Box<Event>, was_coordinator: bool },
    /// WriteTxnMarkers: one part for each of these slots of a delayed request.
    Markers { waiter: DelayedOperationId, slots: Vec<usize> },
}

/// Handles a request for group coordinators. Errors: the body is malformed.
pub(crate) fn handle(
    apis: &mut Apis<'_>,
    api: GroupApi,
    origin: RequestOrigin,
    body: &[u8],
    now: Now,
) -> Result<Dispatch, DecodeError> {
    let version = origin.context.api_version;
    match api {
        GroupApi::JoinGroup => {
            let request: JoinGroupRequest = decode(body, version)?;
            let group = request.group_id.clone();
            send_to_group(apis, origin, &group, GroupRequest::JoinGroup(request), now);
        }
        GroupApi::SyncGroup => {
            let request: SyncGroupRequest = decode(body, version)?;
            let group = request.group_id.clone();
            send_to_group(apis, origin, &group, GroupRequest::SyncGroup(request), now);
        }
        GroupApi::Heartbeat => {
            let request: HeartbeatRequest = decode(body, version)?;
            let group = request.group_id.clone();
            send_to_group(apis, origin, &group, GroupRequest::Heartbeat(request), now);
        }
        GroupApi::ConsumerGroupHeartbeat => consumer::heartbeat(apis, origin, decode(body, version)?, now),
        GroupApi::ConsumerGroupDescribe => {
            consumer::handle_describe(apis, origin, decode(body, version)?, now)
        }
        GroupApi::StreamsGroupHeartbeat => streams::heartbeat(apis, origin, decode(body, version)?, now),
        GroupApi::StreamsGroupDescribe => streams::handle_describe(apis, origin, decode(body, version)?, now),
        GroupApi::StreamsGroupTopologyDescriptionUpdate => {
            streams::update_description(apis, origin, decode(body, version)?, now);
        }
        GroupApi::ShareGroupHeartbeat => share::heartbeat(apis, origin, decode(body, version)?, now),
        GroupApi::ShareGroupDescribe => share::handle_describe(apis, origin, decode(body, version)?, now),
        GroupApi::AlterShareGroupOffsets => share::alter_offsets(apis, origin, decode(body, version)?, now),
        GroupApi::DeleteShareGroupOffsets => share::delete_offsets(apis, origin, decode(body, version)?, now),
        GroupApi::LeaveGroup => {
            let request: LeaveGroupRequest = decode(body, version)?;
            let group = request.group_id.clone();
            send_to_group(apis, origin, &group, GroupRequest::LeaveGroup(request), now);
        }
        GroupApi::OffsetDelete => offsets::delete(apis, origin, decode(body, version)?, now),
        GroupApi::OffsetCommit => offsets::commit(apis, origin, decode(body, version)?, now),
        GroupApi::OffsetFetch => offsets::fetch(apis, origin, decode(body, version)?, now),
        GroupApi::DescribeGroups => describe(apis, origin, decode(body, version)?, now),
        GroupApi::ListGroups => list(apis, origin, &decode(body, version)?, now),
        GroupApi::DeleteGroups => delete(apis, origin, decode(body, version)?, now),
    }
    Ok(Dispatch::Deferred)
}

/// Sends a request to the coordinator of `group`, whose response is the client's response.
fn send_to_group(apis: &mut Apis<'_>, origin: RequestOrigin, group: &str, request: GroupRequest, now: Now) {
    let partition = apis.cx.group_partition(group);
    coordinators::send_to_groups(apis, origin, MergeState::Single, vec![(partition, request)], now);
}

/// Removes duplicate ids, and keeps the order of first occurrence.
pub(super) fn distinct(groups: Vec<String>) -> Vec<String> {
    let mut seen = BTreeSet::new();
    let is_first: Vec<bool> = groups.iter().map(|group| seen.insert(group.as_str())).collect();
    groups.into_iter().zip(is_first).filter_map(|(group, is_first)| is_first.then_some(group)).collect()
}

/// Groups ids by their partition of `__consumer_offsets`.
fn by_partition(cx: &ShardContext, groups: &[String]) -> BTreeMap<Result<i32, ErrorCode>, Vec<String>> {
    let mut parts = BTreeMap::<Result<i32, ErrorCode>, Vec<String>>::new();
    for group in groups {
        parts.entry(cx.group_partition(group)).or_default().push(group.clone());
    }
    parts
}

/// Sends a DescribeGroups to the coordinator of each of its groups.
fn describe(apis: &mut Apis<'_>, origin: RequestOrigin, request: DescribeGroupsRequest, now: Now) {
    let order = distinct(request.groups);
    let parts = by_partition(apis.cx, &order).into_iter();
    let requests =
        parts.map(|(partition, groups)| (partition, GroupRequest::DescribeGroups { groups })).collect();
    let kind = MergeState::Describe { order, include_operations: request.include_authorized_operations };
    coordinators::send_to_groups(apis, origin, kind, requests, now);
}

/// Sends a ListGroups to every group coordinator on this broker.
fn list(apis: &mut Apis<'_>, origin: RequestOrigin, request: &ListGroupsRequest, now: Now) {
    let request = reduce_list_filters(request);
    let partitions = apis.cx.led_partitions(CONSUMER_OFFSETS).into_iter();
    let requests = partitions.map(|index| (Ok(index), GroupRequest::ListGroups(request.clone()))).collect();
    coordinators::send_to_groups(apis, origin, MergeState::List, requests, now);
}

/// Sends a DeleteGroups to the coordinator of each of its groups.
fn delete(apis: &mut Apis<'_>, origin: RequestOrigin, request: DeleteGroupsRequest, now: Now) {
    let order = distinct(request.groups_names);
    let parts = by_partition(apis.cx, &order).into_iter();
    let requests =
        parts.map(|(partition, groups)| (partition, GroupRequest::DeleteGroups { groups })).collect();
    coordinators::send_to_groups(apis, origin, MergeState::Delete(order), requests, now);
}

/// Merges the parts into the response, and sends it.
pub(crate) fn finish(
    apis: &mut Apis<'_>,
    origin: &RequestOrigin,
    kind: MergeState,
    parts: Vec<GroupResponse>,
    now: Now,
) {
    match kind {
        MergeState::Single => finish_single(apis.cx, origin, parts),
        MergeState::OffsetCommit(rejected) => offsets::finish_commit(apis.cx, origin, rejected, parts),
        MergeState::OffsetFetch(unknown) => offsets::finish_fetch(apis.cx, origin, &unknown, parts),
        MergeState::OffsetDelete(rejected) => offsets::finish_delete(apis.cx, origin, rejected, parts),
        MergeState::Describe { order, include_operations } => {
            finish_describe(apis.cx, origin, &order, include_operations, parts);
        }
        MergeState::TxnOffsetCommit(rejected) => txn_offsets::finish(apis.cx, origin, rejected, parts),
        MergeState::Markers { waiter, slots } => markers::written_by_groups(apis, waiter, &slots, parts),
        MergeState::ConsumerDescribe { order, include_operations } => {
            consumer::respond(apis.cx, origin, describe::groups(&order, include_operations, parts));
        }
        MergeState::StreamsDescribe { order, include_operations } => {
            streams::respond(apis.cx, origin, describe::groups(&order, include_operations, parts));
        }
        MergeState::ShareDescribe { order, include_operations } => {
            share::respond(apis.cx, origin, describe::groups(&order, include_operations, parts));
        }
        MergeState::ShareOffsets { waiter, slots } => share_offsets::listed(apis, waiter, &slots, parts),
        MergeState::ShareChange { expected, was_coordinator } => {
            share_changes::finish(apis.cx, origin, *expected, was_coordinator, parts, now);
        }
        MergeState::List => apis.cx.respond_with(origin, &list_response(parts)),
        MergeState::Delete(order) => {
            let mut results = BTreeMap::new();
            for part in parts {
                if let GroupResponse::DeleteGroups(deleted) = part {
                    results.extend(deleted.into_iter().map(|result| (result.group_id.clone(), result)));
                }
            }

            let results = order.iter().filter_map(|id| results.remove(id)).collect();
            apis.cx
                .respond_with(origin, &DeleteGroupsResponse { results, ..DeleteGroupsResponse::default() });
        }
    }
}

/// Sends the response of a request that had a single coordinator.
fn finish_single(cx: &mut ShardContext, origin: &RequestOrigin, parts: Vec<GroupResponse>) {
    for part in parts {
        match part {
            GroupResponse::JoinGroup(response) => cx.respond_with(origin, &response),
            GroupResponse::SyncGroup(response) => cx.respond_with(origin, &response),
            GroupResponse::Heartbeat(response) => cx.respond_with(origin, &response),
            GroupResponse::ConsumerGroupHeartbeat(response) => cx.respond_with(origin, &response),
            GroupResponse::StreamsGroupHeartbeat(heartbeat) => {
                streams::finish_heartbeat(cx, origin, *heartbeat);
            }
            GroupResponse::StreamsGroupTopologyDescriptionUpdate(response) => {
                cx.respond_with(origin, &response)
            }
            GroupResponse::ShareGroupHeartbeat(response) => cx.respond_with(origin, &response),
            GroupResponse::AlterShareGroupOffsets(response) => cx.respond_with(origin, &response),
            GroupResponse::DeleteShareGroupOffsets(response) => cx.respond_with(origin, &response),
            GroupResponse::LeaveGroup(response) => cx.respond_with(origin, &response),
            other => unreachable!("{other:?} is not a response of one part"),
        }
    }
}

/// Sends the response to a DescribeGroups, with the groups in `order`, the order of the request.
fn finish_describe(
    cx: &mut ShardContext,
    origin: &RequestOrigin,
    order: &[String],
    include_operations: bool,
    parts: Vec<GroupResponse>,
) {
    let mut described = BTreeMap::<String, DescribedGroup>::new();
    for part in parts {
        if let GroupResponse::DescribeGroups(groups) = part {
            described.extend(groups.into_iter().map(|group| (group.group_id.clone(), group)));
        }
    }

    let groups = order.iter().filter_map(|id| described.remove(id)).map(|group| {
        let shows_operations = include_operations && group.error_code == 0;

        // A group reports all operations as authorized. For a client that ACLs restrict, the guard replaces
        // them.
        let authorized_operations =
            if shows_operations { operations::GROUP } else { operations::NOT_REQUESTED };
        DescribedGroup { authorized_operations, ..group }
    });

    let response = DescribeGroupsResponse { groups: groups.collect(), ..DescribeGroupsResponse::default() };
    cx.respond_with(origin, &response);
}

/// Merges the coordinators' lists. A partition that has moved to another broker lists nothing; any other
/// error fails the whole response.
fn list_response(parts: Vec<GroupResponse>) -> ListGroupsResponse {
    let mut response = ListGroupsResponse::default();
    for part in parts {
        let GroupResponse::ListGroups(part) = part else { continue };
        match ErrorCode::from(part.error_code) {
            ErrorCode::NONE => response.groups.extend(part.groups),
            ErrorCode::NOT_COORDINATOR => {}
            error => {
                return ListGroupsResponse::from_error(error);
            }
        }
    }
    response
}
