//! Detection of malformed ACL requests, which get no response.
//!
//! Source: the constructors of Kafka's `CreateAclsRequest`, `DeleteAclsRequest` and `DescribeAclsRequest`.

use ottla_protocol::api::ApiKey;
use ottla_protocol::messages::Request;
use ottla_protocol::messages::create_acls_request::CreateAclsRequest;
use ottla_protocol::messages::delete_acls_request::DeleteAclsRequest;
use ottla_protocol::messages::describe_acls_request::DescribeAclsRequest;
use ottla_protocol::wire::Reader;

use crate::message::NodeRequest;

/// The wire value of an unknown resource type, pattern type, operation or permission.
const UNKNOWN: i8 = 0;

/// Returns `true` if an ACL request cannot be decoded or contains [`UNKNOWN`]. Its connection is then closed.
pub(super) fn is_malformed(request: &NodeRequest) -> bool {
    match request.context.api_key {
        ApiKey::CreateAcls => has_unknown(request, |body: CreateAclsRequest| {
            let creations = body.creations.into_iter();
            creations.flat_map(|acl| {
                [acl.resource_type, acl.resource_pattern_type, acl.operation, acl.permission_type]
            })
        }),
        ApiKey::DeleteAcls => has_unknown(request, |body: DeleteAclsRequest| {
            let filters = body.filters.into_iter();
            filters.flat_map(|filter| {
                [
                    filter.resource_type_filter,
                    filter.pattern_type_filter,
                    filter.operation,
                    filter.permission_type,
                ]
            })
        }),
        ApiKey::DescribeAcls => has_unknown(request, |body: DescribeAclsRequest| {
            [body.resource_type_filter, body.pattern_type_filter, body.operation, body.permission_type]
        }),
        _ => false,
    }
}

/// Returns `true` if the request cannot be decoded, or if one of the `codes` of its body is [`UNKNOWN`].
fn has_unknown<R: Request, C: IntoIterator<Item = i8>>(
    request: &NodeRequest,
    codes: impl FnOnce(R) -> C,
) -> bool {
    let body = R::decode(&mut Reader::new(&request.body), request.context.api_version);
    body.ok().is_none_or(|body| codes(body).into_iter().any(|code| code == UNKNOWN))
}
