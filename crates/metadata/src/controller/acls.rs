//! CreateAcls, DeleteAcls and DescribeAcls. [`crate::authorizer`] evaluates the stored ACLs.
//!
//! Source: KIP-140, KIP-290, KIP-801; Kafka `AclApis`, `AclControlManager`.

mod filter;
mod host;

use std::collections::{BTreeMap, BTreeSet};

use ottla_protocol::collect::CollectTree;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::create_acls_request::{AclCreation, CreateAclsRequest};
use ottla_protocol::messages::create_acls_response::{AclCreationResult, CreateAclsResponse};
use ottla_protocol::messages::delete_acls_request::DeleteAclsRequest;
use ottla_protocol::messages::delete_acls_response::{
    DeleteAclsFilterResult, DeleteAclsMatchingAcl, DeleteAclsResponse,
};
use ottla_protocol::messages::describe_acls_request::DescribeAclsRequest;
use ottla_protocol::messages::describe_acls_response::{
    AclDescription, DescribeAclsResource, DescribeAclsResponse,
};
use ottla_protocol::messages::remove_access_control_entry_record::RemoveAccessControlEntryRecord;
use ottla_protocol::random::Random;
use ottla_protocol::types::Uuid;

use super::{Controller, Outcome, RECORDS_PER_REQUEST_MAX, RequestContext, check_record_count};
use crate::api_error::ApiError;
use crate::authorizer::index::DENY;
use crate::authorizer::is_matchable_host;
use crate::config::StaticConfig;
use crate::features::MetadataVersion;
use crate::image::{AclsImage, StandardAcl};
use filter::{ANY, Filter, LITERAL, MATCH, OPERATIONS, PERMISSIONS, PREFIXED, RESOURCE_TYPES};

/// The type and the only valid name of the cluster resource.
const CLUSTER: (i8, &str) = (4, "kafka-cluster");
/// Maximum number of comparisons of an entry with a filter in one DeleteAcls request.
const COMPARISONS_MAX: usize = 20_000_000;
/// Maximum bytes of the strings of all matches in one DeleteAcls response.
const MATCHED_BYTES_MAX: usize = 32 << 20;

impl Controller {
    /// Handles a CreateAcls request. Each ACL succeeds or fails independently. Creating an existing ACL
    /// succeeds.
    ///
    /// Errors for the whole request: `SECURITY_DISABLED` without `authorizer.class.name`;
    /// `UNKNOWN_SERVER_ERROR` if an ACL has a value that is valid only in filters; `POLICY_VIOLATION` for
    /// more than [`RECORDS_PER_REQUEST_MAX`] new ACLs.
    #[must_use]
    pub fn create_acls(
        &self,
        request: &CreateAclsRequest,
        context: &mut RequestContext<'_>,
    ) -> Outcome<CreateAclsResponse> {
        self.try_create_acls(request, context.seed)
            .unwrap_or_else(|error| Outcome::unchanged(reject_create_acls(request, &error)))
    }

    /// Handles a DeleteAcls request. The result of each filter lists all its matches, even those that another
    /// filter also matches.
    ///
    /// Errors for the whole request: `SECURITY_DISABLED` without `authorizer.class.name`; `POLICY_VIOLATION`
    /// for more than [`RECORDS_PER_REQUEST_MAX`] filters. A filter that raises the total number of matches
    /// above that limit is rejected with `INVALID_REQUEST`.
    #[must_use]
    pub fn delete_acls(&self, request: &DeleteAclsRequest) -> Outcome<DeleteAclsResponse> {
        if let Err(error) =
            check_authorizer(&self.config.static_config).and_then(|()| check_record_count(&request.filters))
        {
            return Outcome::unchanged(reject_delete_acls(request, &error));
        }

        let mut removed = BTreeSet::new();
        let mut search = DeletionSearch::new(&self.latest.acls);
        let mut filter_results = Vec::new();
        for filter in &request.filters {
            filter_results.push(match search.find(&Filter::from(filter)) {
                Ok(found) => {
                    removed.extend(found.iter().map(|(id, _)| *id));
                    let matching_acls = found.into_iter().map(|(_, acl)| matching_acl(acl)).collect();
                    DeleteAclsFilterResult { error_code: 0, error_message: None, matching_acls }
                }
                Err(error) => filter_error(&error),
            });
        }

        let records = removed.into_iter().map(|id| RemoveAccessControlEntryRecord { id }.into()).collect();
        Outcome::atomic(records, DeleteAclsResponse { throttle_time_ms: 0, filter_results })
    }

    fn try_create_acls(
        &self,
        request: &CreateAclsRequest,
        seed: u64,
    ) -> Result<Outcome<CreateAclsResponse>, ApiError> {
        check_authorizer(&self.config.static_config)?;
        if request.creations.iter().any(has_filter_value) {
            return Err(ErrorCode::UNKNOWN_SERVER_ERROR.into());
        }

        // Only a new ACL is judged. A tool may repeat a stored one, and a restore brings back those of its
        // backup.
        let stored = self.latest.acls.by_id().values().map(|acl| &**acl);
        let stored_void_denials = stored.filter(|acl| is_void_denial(acl)).collect_set();
        let is_refused = |acl: &StandardAcl| {
            is_void_denial(acl) && !stored_void_denials.contains(acl) && !self.is_restore_enabled()
        };

        let mut missing = BTreeSet::new();
        let mut results = Vec::new();
        for creation in &request.creations {
            results.push(match validate_creation(creation, self.metadata_version()) {
                Ok(acl) if is_refused(&acl) => creation_error(&ApiError::invalid_request(
                    "The host of a DENY must be *, an IP address or a CIDR block. Any other, such as a \
                     host name or 0.0.0.0, would deny nothing.",
                )),
                Ok(acl) => {
                    missing.insert(acl);
                    AclCreationResult::default()
                }
                Err(error) => creation_error(&error),
            });
        }

        // An ACL that already exists needs no record.
        for acl in self.latest.acls.by_id().values() {
            missing.remove(&**acl);
        }

        let mut random = Random::new(seed);
        let records: Vec<_> = missing.iter().map(|acl| acl.record(random.uuid()).into()).collect();
        check_record_count(&records)?;
        Ok(Outcome::atomic(records, CreateAclsResponse { throttle_time_ms: 0, results }))
    }
}

/// Finds the matches of the filters of one DeleteAcls request, within limits on time and response size.
struct DeletionSearch<'a> {
    /// Sorted by resource name.
    acls: Vec<(Uuid, &'a StandardAcl)>,
    comparisons_left: usize,
    matches_left: usize,
    bytes_left: usize,
}

impl<'a> DeletionSearch<'a> {
    fn new(image: &'a AclsImage) -> Self {
        let mut acls: Vec<_> = image.by_id().iter().map(|(id, acl)| (*id, &**acl)).collect();
        acls.sort_by_key(|(_, acl)| &acl.resource_name);
        let matches_left = RECORDS_PER_REQUEST_MAX;
        let bytes_left = MATCHED_BYTES_MAX;
        Self { comparisons_left: COMPARISONS_MAX.max(acls.len()), acls, matches_left, bytes_left }
    }

    /// Returns the ACLs that match `filter`, ordered by id, and charges the search to the request's limits.
    fn find(&mut self, filter: &Filter<'_>) -> Result<Vec<(Uuid, &'a StandardAcl)>, ApiError> {
        filter.check()?;

        // A filter with an exact name needs to visit only the ACLs with that name, which are adjacent.
        let mut candidates = &self.acls[..];
        if let Some(name) = filter.exact_name() {
            candidates = &candidates[candidates.partition_point(|(_, acl)| *acl.resource_name < *name)..];
            candidates = &candidates[..candidates.partition_point(|(_, acl)| acl.resource_name == name)];
        }

        let too_large =
            || ApiError::invalid_request("Too many filters or matches in a single delete operation.");
        // A comparison with long strings takes longer.
        let comparisons = candidates.len() * (1 + filter.text_bytes() / 256);
        self.comparisons_left = self.comparisons_left.checked_sub(comparisons).ok_or_else(too_large)?;

        let matches = candidates.iter().copied().filter(|(_, acl)| filter.matches(acl));
        let mut found: Vec<_> = matches.take(self.matches_left + 1).collect();
        if found.len() > self.matches_left {
            return Err(ApiError::invalid_request(format!(
                "Cannot remove more than {RECORDS_PER_REQUEST_MAX} acls in a single delete operation."
            )));
        }

        let bytes =
            found.iter().map(|(_, acl)| acl.resource_name.len() + acl.principal.len() + acl.host.len());
        self.bytes_left = self.bytes_left.checked_sub(bytes.sum()).ok_or_else(too_large)?;
        self.matches_left -= found.len();

        found.sort_unstable_by_key(|(id, _)| *id);
        Ok(found)
    }
}

/// Handles a DescribeAcls request from the committed ACLs. Any node can serve it.
///
/// Errors: `SECURITY_DISABLED` without `authorizer.class.name`.
#[must_use]
pub fn describe_acls(
    config: &StaticConfig,
    acls: &AclsImage,
    request: &DescribeAclsRequest,
) -> DescribeAclsResponse {
    if let Err(error) = check_authorizer(config) {
        let error_message = Some("No Authorizer is configured on the broker".to_owned());
        return DescribeAclsResponse { error_code: error.code.into(), error_message, ..Default::default() };
    }

    let mut resources = BTreeMap::<_, Vec<_>>::new();
    for (_, acl) in Filter::from(request).find(acls) {
        let resource = (acl.resource_type, &acl.resource_name, acl.pattern_type);
        resources.entry(resource).or_default().push(AclDescription {
            principal: acl.principal.clone(),
            host: acl.host.clone(),
            operation: acl.operation,
            permission_type: acl.permission_type,
        });
    }

    let resources = resources.into_iter().map(|((resource_type, name, pattern_type), acls)| {
        DescribeAclsResource { resource_type, resource_name: name.clone(), pattern_type, acls }
    });
    DescribeAclsResponse { resources: resources.collect(), ..Default::default() }
}

/// Builds a response that rejects every ACL of `request` with `error`.
#[must_use]
pub fn reject_create_acls(request: &CreateAclsRequest, error: &ApiError) -> CreateAclsResponse {
    CreateAclsResponse { throttle_time_ms: 0, results: vec![creation_error(error); request.creations.len()] }
}

/// Builds a response that rejects every filter of `request` with `error`.
#[must_use]
pub fn reject_delete_acls(request: &DeleteAclsRequest, error: &ApiError) -> DeleteAclsResponse {
    let filter_results = vec![filter_error(error); request.filters.len()];
    DeleteAclsResponse { throttle_time_ms: 0, filter_results }
}

fn check_authorizer(config: &StaticConfig) -> Result<(), ApiError> {
    match config.get("authorizer.class.name") {
        Some(name) if !name.is_empty() => Ok(()),
        _ => Err(ApiError::new(ErrorCode::SECURITY_DISABLED, "No Authorizer is configured.")),
    }
}

/// Returns `true` for a DENY whose host matches no client.
fn is_void_denial(acl: &StandardAcl) -> bool {
    acl.permission_type == DENY && !is_matchable_host(&acl.host)
}

/// Returns `true` if a field has a value that is valid only in a filter: `ANY` or `MATCH`.
fn has_filter_value(creation: &AclCreation) -> bool {
    let AclCreation { resource_type, resource_pattern_type, operation, permission_type, .. } = *creation;
    [resource_type, resource_pattern_type, operation, permission_type].contains(&ANY)
        || resource_pattern_type == MATCH
}

fn validate_creation(creation: &AclCreation, version: MetadataVersion) -> Result<StandardAcl, ApiError> {
    let AclCreation { resource_type, resource_pattern_type, operation, permission_type, .. } = *creation;
    let AclCreation { resource_name, principal, host, .. } = creation.clone();
    let reject = |reason: &str| Err(ApiError::invalid_request(reason));

    if resource_type == CLUSTER.0 && resource_name != CLUSTER.1 {
        return reject("The only valid name for the CLUSTER resource is kafka-cluster");
    }
    if resource_name.is_empty() {
        return reject("Invalid empty resource name");
    }
    if !RESOURCE_TYPES.contains(&resource_type) {
        return reject("Invalid resourceType UNKNOWN");
    }
    if ![LITERAL, PREFIXED].contains(&resource_pattern_type) {
        return reject("Invalid patternType UNKNOWN");
    }
    if !OPERATIONS.contains(&operation) {
        return reject("Invalid operation UNKNOWN");
    }
    if !PERMISSIONS.contains(&permission_type) {
        return reject("Invalid permissionType UNKNOWN");
    }
    if !principal.contains(':') {
        return reject(&format!(
            "Could not parse principal from `{principal}` (no colon is present separating the principal type from the \
             principal name)"
        ));
    }
    host::validate(&host, version)?;

    let pattern_type = resource_pattern_type;
    Ok(StandardAcl {
        resource_type,
        resource_name,
        pattern_type,
        principal,
        host,
        operation,
        permission_type,
    })
}

fn matching_acl(acl: &StandardAcl) -> DeleteAclsMatchingAcl {
    DeleteAclsMatchingAcl {
        error_code: 0,
        error_message: None,
        resource_type: acl.resource_type,
        resource_name: acl.resource_name.clone(),
        pattern_type: acl.pattern_type,
        principal: acl.principal.clone(),
        host: acl.host.clone(),
        operation: acl.operation,
        permission_type: acl.permission_type,
    }
}

fn creation_error(error: &ApiError) -> AclCreationResult {
    AclCreationResult { error_code: error.code.into(), error_message: error.message.clone() }
}

fn filter_error(error: &ApiError) -> DeleteAclsFilterResult {
    let error_code = error.code.into();
    let error_message = error.message.clone();
    DeleteAclsFilterResult { error_code, error_message, matching_acls: Vec::new() }
}
