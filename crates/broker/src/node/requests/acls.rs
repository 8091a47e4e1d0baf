//! Requests about access control entries that are not even answered.
//!
//! Source: the constructors of Kafka's `CreateAclsRequest`, `DeleteAclsRequest` and `DescribeAclsRequest`.

use ottla_protocol::api::ApiKey;
use ottla_protocol::messages::Request;
use ottla_protocol::messages::create_acls_request::CreateAclsRequest;
use ottla_protocol::messages::delete_acls_request::DeleteAclsRequest;
use ottla_protocol::messages::describe_acls_request::DescribeAclsRequest;
use ottla_protocol::wire::Reader;

use crate::message::NodeRequest;

/// What a client sends for a type of resource or pattern, an operation or a permission that it does not know itself.
const UNKNOWN: i8 = 0;

/// Whether the request is about access control entries, and cannot be read or has an [`UNKNOWN`]: its connection is closed.
pub(super) fn is_malformed(request: &NodeRequest) -> bool {
    match request.context.api_key {
        ApiKey::CreateAcls => has_unknown(request, |body: CreateAclsRequest| {
            let creations = body.creations.into_iter();
            creations
                .flat_map(|it| [it.resource_type, it.resource_pattern_type, it.operation, it.permission_type])
        }),
        ApiKey::DeleteAcls => has_unknown(request, |body: DeleteAclsRequest| {
            let filters = body.filters.into_iter();
            filters.flat_map(|it| {
                [it.resource_type_filter, it.pattern_type_filter, it.operation, it.permission_type]
            })
        }),
        ApiKey::DescribeAcls => has_unknown(request, |it: DescribeAclsRequest| {
            [it.resource_type_filter, it.pattern_type_filter, it.operation, it.permission_type]
        }),
        _ => false,
    }
}

fn has_unknown<R: Request, C: IntoIterator<Item = i8>>(
    request: &NodeRequest,
    codes: impl FnOnce(R) -> C,
) -> bool {
    let body = R::decode(&mut Reader::new(&request.body), request.context.api_version);
    body.ok().is_none_or(|body| codes(body).into_iter().any(|code| code == UNKNOWN))
}
