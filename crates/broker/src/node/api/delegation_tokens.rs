//! The checks of delegation token requests that need the principal, and DescribeDelegationToken.
//!
//! Source: KIP-48, KIP-373; Kafka `KafkaApis.handleCreateTokenRequest`, `DelegationTokenManager.filterToken`.

use std::collections::BTreeSet;

use ottla_metadata::config::DelegationTokenConfig;
use ottla_metadata::controller::{describe_token, reject_token_creation, token_owner};
use ottla_metadata::image::DelegationToken;
use ottla_protocol::api::ApiKey;
use ottla_protocol::collect::CollectTree;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::Message;
use ottla_protocol::messages::create_delegation_token_request::CreateDelegationTokenRequest;
use ottla_protocol::messages::describe_delegation_token_request::DescribeDelegationTokenRequest;
use ottla_protocol::messages::describe_delegation_token_response::DescribeDelegationTokenResponse;
use ottla_protocol::messages::expire_delegation_token_response::ExpireDelegationTokenResponse;
use ottla_protocol::messages::renew_delegation_token_response::RenewDelegationTokenResponse;
use ottla_protocol::wire::Reader;

use super::{error_frame, respond, response_frame};
use crate::message::NodeRequest;
use crate::node::{Node, NodeEffect};
use crate::security::Principal;
use crate::security::authorizer::ResourceType;
use crate::security::operations::AclOperation;

const NOT_ALLOWED: ErrorCode = ErrorCode::DELEGATION_TOKEN_REQUEST_NOT_ALLOWED;

impl Node {
    /// Returns the error response to a token request that its principal may not send, or `None` if the
    /// request may proceed. Only a user that has authenticated without a token may send such requests, so
    /// that a token cannot extend its own life.
    ///
    /// Both the broker and the controller check this, as in Kafka, whose controller accepts any principal
    /// that is forwarded over a plaintext listener.
    pub(super) fn token_rejection(&self, request: &NodeRequest) -> Option<NodeEffect> {
        let context = &request.context;
        let is_user = matches!(context.principal, Principal::User(_));
        let error_code = NOT_ALLOWED.into();
        let expiry_timestamp_ms = -1;

        let frame = match context.api_key {
            ApiKey::CreateDelegationToken => {
                let mut reader = Reader::new(&request.body);
                let requester = context.principal.name();
                let body = CreateDelegationTokenRequest::decode(&mut reader, context.api_version).ok()?;

                // A user may create a token for itself. A token for another owner needs CREATE_TOKENS on that
                // user.
                let (owner_type, owner_name) = token_owner(&body, requester);
                let owner = format!("{owner_type}:{owner_name}");
                let may_create = || {
                    self.authorizer.authorize(context, AclOperation::CreateTokens, ResourceType::User, &owner)
                };
                let code = if !is_user {
                    NOT_ALLOWED
                } else if owner != context.principal.to_string() && !may_create() {
                    ResourceType::User.denied_error()
                } else {
                    return None;
                };
                response_frame(request, &reject_token_creation(&body, requester, code))
            }
            ApiKey::RenewDelegationToken if !is_user => response_frame(
                request,
                &RenewDelegationTokenResponse { error_code, expiry_timestamp_ms, ..Default::default() },
            ),
            ApiKey::ExpireDelegationToken if !is_user => response_frame(
                request,
                &ExpireDelegationTokenResponse { error_code, expiry_timestamp_ms, ..Default::default() },
            ),
            ApiKey::DescribeDelegationToken if !is_user => error_frame(request, NOT_ALLOWED),
            _ => return None,
        };
        Some(respond(request, frame))
    }

    /// Lists the committed tokens that the principal may see. A result includes the token's HMAC.
    pub(super) fn describe_delegation_tokens(&mut self, request: &NodeRequest) {
        let image = self.published.clone();
        let authorizer = self.authorizer.clone();
        let secret = DelegationTokenConfig::resolve(&self.control().layers(&image)).secret;

        let context = &request.context;
        let principal = request.context.principal.to_string();

        // A principal sees the tokens that name it, such as its own, and those that an ACL lets it describe.
        let is_visible = |id: &str, token: &DelegationToken| {
            token.principals().any(|related| *related == principal)
                || authorizer.is_allowed(context, AclOperation::Describe, ResourceType::DelegationToken, id)
                || authorizer.is_allowed(
                    context,
                    AclOperation::DescribeTokens,
                    ResourceType::User,
                    &token.owner,
                )
        };

        self.read(request, |body: &DescribeDelegationTokenRequest| {
            let Some(secret) = &secret else {
                return DescribeDelegationTokenResponse::from_error(
                    ErrorCode::DELEGATION_TOKEN_AUTH_DISABLED,
                );
            };

            // A request without a list of owners asks for all tokens.
            let owners: Option<BTreeSet<_>> = body.owners.as_ref().map(|owners| {
                owners
                    .iter()
                    .map(|owner| format!("{}:{}", owner.principal_type, owner.principal_name))
                    .collect_set()
            });
            let is_requested = |token: &DelegationToken| {
                owners
                    .as_ref()
                    .is_none_or(|owners| token.principals().any(|related| owners.contains(related)))
            };

            let tokens = image.delegation_tokens.by_id.iter();
            let tokens = tokens.filter(|(id, token)| is_requested(token) && is_visible(id, token));
            let tokens = tokens.map(|(id, token)| describe_token(secret, id, token)).collect();
            DescribeDelegationTokenResponse { tokens, ..Default::default() }
        });
    }
}
