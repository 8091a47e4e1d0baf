//! Requests for ACLs.

use ottla_protocol::messages::create_acls_request::{AclCreation, CreateAclsRequest};
use ottla_protocol::messages::delete_acls_request::{DeleteAclsFilter, DeleteAclsRequest};
use ottla_protocol::messages::describe_acls_request::DescribeAclsRequest;

use super::{Cluster, To, check};

/// The code that matches every value of a field in a filter.
const ANY: i8 = 1;

impl Cluster<'_> {
    /// Returns all ACLs, in the form in which they are created.
    pub async fn acls(self) -> anyhow::Result<Vec<AclCreation>> {
        let request = DescribeAclsRequest {
            resource_type_filter: ANY,
            resource_name_filter: None,
            pattern_type_filter: ANY,
            principal_filter: None,
            host_filter: None,
            operation: ANY,
            permission_type: ANY,
        };
        let describing = self.call(To::Any, request, |response| {
            check(response.error_code, response.error_message).map(|()| response.resources)
        });

        let mut acls = Vec::new();
        for resource in describing.await? {
            acls.extend(resource.acls.into_iter().map(|entry| AclCreation {
                resource_type: resource.resource_type,
                resource_name: resource.resource_name.clone(),
                resource_pattern_type: resource.pattern_type,
                principal: entry.principal,
                host: entry.host,
                operation: entry.operation,
                permission_type: entry.permission_type,
            }));
        }
        Ok(acls)
    }

    /// Creates ACLs. One that exists is no error.
    pub async fn create_acls(self, creations: Vec<AclCreation>) -> anyhow::Result<()> {
        if creations.is_empty() {
            return Ok(());
        }

        self.call(To::Any, CreateAclsRequest { creations }, |response| {
            response.results.into_iter().try_for_each(|result| check(result.error_code, result.error_message))
        })
        .await
    }

    /// Deletes exactly `acls`.
    pub async fn delete_acls(self, acls: Vec<AclCreation>) -> anyhow::Result<()> {
        if acls.is_empty() {
            return Ok(());
        }

        let filters = acls.into_iter().map(|acl| DeleteAclsFilter {
            resource_type_filter: acl.resource_type,
            resource_name_filter: Some(acl.resource_name),
            pattern_type_filter: acl.resource_pattern_type,
            principal_filter: Some(acl.principal),
            host_filter: Some(acl.host),
            operation: acl.operation,
            permission_type: acl.permission_type,
        });
        self.call(To::Any, DeleteAclsRequest { filters: filters.collect() }, |response| {
            for result in response.filter_results {
                check(result.error_code, result.error_message)?;
                for acl in result.matching_acls {
                    check(acl.error_code, acl.error_message)?;
                }
            }
            Ok(())
        })
        .await
    }
}
