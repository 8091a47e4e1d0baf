//! DescribeGroups and ListGroups.

use bytes::Bytes;

use super::super::consumer::CONSUMER_GROUP_TYPE;
use super::super::coordinator::GroupCoordinator;
use super::super::groups::Group;
use super::super::share::SHARE_GROUP_TYPE;
use super::super::streams::STREAMS_GROUP_TYPE;
use super::{ClassicGroup, ClassicState};
use crate::messages::{DescribedGroup, DescribedGroupMember, ErrorCode, ListGroupsRequest, ListedGroup};

/// The group type on the wire.
pub(super) const GROUP_TYPE: &str = "classic";

/// First version of DescribeGroups that returns an error for an unknown group.
const GROUP_ID_NOT_FOUND_FROM: i16 = 6;

/// The states and types that a listed group can have, in lower case.
const STATES: [&str; 7] =
    ["empty", "preparingrebalance", "completingrebalance", "stable", "assigning", "reconciling", "notready"];
const TYPES: [&str; 4] = [GROUP_TYPE, CONSUMER_GROUP_TYPE, STREAMS_GROUP_TYPE, SHARE_GROUP_TYPE];
/// Estimated bytes of a listed group without its id and protocol type.
const LISTED_SIZE: usize = 160;

/// Returns a request that selects the same groups, but whose filters have at most one entry for each known
/// state or type. The filters are copied for each coordinator and compared with each group, so their size
/// must not be up to the client.
#[must_use]
pub fn reduce_list_filters(request: &ListGroupsRequest) -> ListGroupsRequest {
    let reduce = |filter: &[String], known: &[&str], trim: fn(&str) -> &str| -> Vec<String> {
        let is_named = |name: &&&str| filter.iter().any(|wanted| trim(wanted).eq_ignore_ascii_case(name));

        // The empty name matches nothing, and keeps a filter of unknown names from becoming no filter.
        let nothing = (!filter.is_empty()).then(String::new);
        known.iter().filter(is_named).map(|name| (*name).to_owned()).chain(nothing).collect()
    };

    ListGroupsRequest {
        states_filter: reduce(&request.states_filter, &STATES, str::trim),
        types_filter: reduce(&request.types_filter, &TYPES, |name| name),
    }
}

impl GroupCoordinator {
    /// Returns the estimated bytes of a ListGroups response with all groups.
    pub(in super::super) fn list_size(&self) -> usize {
        let protocol_types =
            self.groups.values::<ClassicGroup>().filter_map(|group| group.protocol_type.as_ref());
        self.groups
            .iter()
            .map(|group| LISTED_SIZE + group.id().len())
            .chain(protocol_types.map(String::len))
            .sum()
    }

    /// Describes one group. Source: Kafka `GroupMetadataManager.describeGroups`.
    pub(in super::super) fn describe_group(&self, group_id: &str, api_version: i16) -> DescribedGroup {
        if let Some(group) = self.groups.get::<ClassicGroup>(group_id) {
            return group.describe();
        }

        let message = self.groups.not_found(group_id, GROUP_TYPE).text().to_owned();
        let dead = DescribedGroup {
            group_id: group_id.to_owned(),
            group_state: "Dead".to_owned(),
            ..DescribedGroup::default()
        };

        if api_version < GROUP_ID_NOT_FOUND_FROM {
            return dead;
        }
        DescribedGroup {
            error_code: ErrorCode::GROUP_ID_NOT_FOUND.into(),
            error_message: Some(message),
            ..dead
        }
    }

    /// Lists the groups that match the filters; an empty filter matches all. Source: Kafka
    /// `GroupMetadataManager.listGroups`.
    pub(in super::super) fn list_groups(&self, request: &ListGroupsRequest) -> Vec<ListedGroup> {
        let states: Vec<_> = request.states_filter.iter().map(|state| state.to_lowercase()).collect();
        let is_wanted_state = |state: &str| {
            let state = state.to_lowercase();
            states.is_empty() || states.iter().any(|wanted| wanted.trim() == state)
        };

        let types = &request.types_filter;
        let is_wanted_type =
            |kind: &str| types.is_empty() || types.iter().any(|wanted| wanted.eq_ignore_ascii_case(kind));

        let listed = self.groups.iter().filter(|group| group.is_listed()).map(Group::list);
        listed
            .filter(|group| is_wanted_type(&group.group_type) && is_wanted_state(&group.group_state))
            .collect()
    }
}

impl ClassicGroup {
    /// Describes the group. The protocol and the members' metadata and assignments are included only if the
    /// group is stable: during a rebalance the members may have given up their partitions (KAFKA-21648).
    fn describe(&self) -> DescribedGroup {
        let is_stable = self.state == ClassicState::Stable;
        let protocol = if is_stable { self.protocol_name.as_deref() } else { None };
        let members = self.members.iter().map(|(id, member)| DescribedGroupMember {
            member_id: id.to_string(),
            group_instance_id: member.group_instance_id.clone(),
            client_id: member.client_id.clone(),
            client_host: member.client_host.clone(),
            member_metadata: protocol.map(|name| member.metadata(name)).unwrap_or_default(),
            member_assignment: if is_stable { member.assignment.clone() } else { Bytes::new() },
        });

        DescribedGroup {
            group_id: self.id.to_string(),
            group_state: self.state.name().to_owned(),
            protocol_type: self.protocol_type.clone().unwrap_or_default(),
            protocol_data: protocol.unwrap_or_default().to_owned(),
            members: members.collect(),
            ..DescribedGroup::default()
        }
    }

    /// Returns the group's entry in a ListGroups response.
    pub(in super::super) fn list(&self) -> ListedGroup {
        ListedGroup {
            group_id: self.id.to_string(),
            protocol_type: self.protocol_type.clone().unwrap_or_default(),
            group_state: self.state.name().to_owned(),
            group_type: GROUP_TYPE.to_owned(),
        }
    }
}
