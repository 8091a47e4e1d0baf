//! Creation, renewal and expiry of delegation tokens. The caller checks that the principal may send these
//! requests.
//!
//! The metadata log does not contain a token's HMAC: every node derives it from the id and the secret key.
//!
//! Source: KIP-48, KIP-373; Kafka `DelegationTokenControlManager`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use ottla_protocol::collect::CollectTree;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::create_delegation_token_request::CreateDelegationTokenRequest;
use ottla_protocol::messages::create_delegation_token_response::CreateDelegationTokenResponse;
use ottla_protocol::messages::describe_delegation_token_response::{
    DescribedDelegationToken, DescribedDelegationTokenRenewer,
};
use ottla_protocol::messages::expire_delegation_token_request::ExpireDelegationTokenRequest;
use ottla_protocol::messages::expire_delegation_token_response::ExpireDelegationTokenResponse;
use ottla_protocol::messages::metadata_record::MetadataRecord;
use ottla_protocol::messages::remove_delegation_token_record::RemoveDelegationTokenRecord;
use ottla_protocol::messages::renew_delegation_token_request::RenewDelegationTokenRequest;
use ottla_protocol::messages::renew_delegation_token_response::RenewDelegationTokenResponse;
use ottla_protocol::random::Random;
use ottla_protocol::scram::ScramMechanism;
use ottla_protocol::time::{Monotonic, Now};

use super::{Controller, Outcome, RequestContext};
use crate::config::{DelegationTokenConfig, TokenSecret};
use crate::image::{DelegationToken, DelegationTokensImage};

/// The type of every principal that can authenticate.
const USER: &str = "User";
/// Maximum length of a principal in bytes. A `DelegationTokenRecord` cannot hold more.
const PRINCIPAL_LENGTH_MAX: usize = 32_767;
/// Maximum size in bytes of the tokens that one user has requested: about 5,000 ordinary ones. Creation needs
/// no ACL, and the control plane encodes all of a user's tokens for each DescribeDelegationToken.
const REQUESTER_BYTES_MAX: usize = 1 << 20;
/// Size in bytes of a described token without its principals, and of a principal without its name.
const TOKEN_OVERHEAD: usize = 128;
const PRINCIPAL_OVERHEAD: usize = 16;
/// Maximum number of tokens that one step of the sweep removes.
const REMOVALS_PER_STEP_MAX: usize = 1_000;

/// The controller's unlogged state for delegation tokens.
#[derive(Clone, Debug)]
pub(super) struct DelegationTokens {
    config: DelegationTokenConfig,
    /// Token ids by [`digest`] of their HMAC.
    ids: BTreeMap<Vec<u8>, Arc<str>>,
    sweep_at: Monotonic,
}

impl DelegationTokens {
    pub(super) fn new(config: DelegationTokenConfig, image: &DelegationTokensImage, now: Monotonic) -> Self {
        let mut tokens = Self { config, ids: BTreeMap::new(), sweep_at: now };
        tokens.index(image);
        tokens.schedule_sweep(now);
        tokens
    }

    /// Rebuilds the index of HMACs.
    pub(super) fn index(&mut self, image: &DelegationTokensImage) {
        self.ids = image.by_id.keys().filter_map(|id| Some((self.key(id)?, Arc::clone(id)))).collect_map();
    }

    /// Updates the index of HMACs.
    pub(super) fn replay(&mut self, record: &MetadataRecord) {
        match record {
            MetadataRecord::DelegationToken(token) => {
                if let Some(key) = self.key(&token.token_id) {
                    self.ids.insert(key, token.token_id.as_str().into());
                }
            }
            MetadataRecord::RemoveDelegationToken(token) => {
                if let Some(key) = self.key(&token.token_id) {
                    self.ids.remove(&key);
                }
            }
            _ => {}
        }
    }

    /// Returns the key of the token `id` in `ids`, or `None` if no secret key is configured.
    fn key(&self, id: &str) -> Option<Vec<u8>> {
        Some(digest(&self.config.secret.as_ref()?.hmac(id)))
    }

    fn schedule_sweep(&mut self, now: Monotonic) {
        self.sweep_at = now + Duration::from_millis(self.config.expiry_check_interval_ms.unsigned_abs());
    }
}

impl Controller {
    /// Handles a CreateDelegationToken request of the user `requester`.
    ///
    /// Errors: `INVALID_PRINCIPAL_TYPE` for an owner or a renewer that is not a user;
    /// `DELEGATION_TOKEN_AUTH_DISABLED` without a secret key; `UNSUPPORTED_VERSION` before `metadata.version`
    /// 3.6-IV2; `INVALID_REQUEST` for a principal that is too long; `POLICY_VIOLATION` if the requester's
    /// tokens would exceed 1 MiB.
    #[must_use]
    pub fn create_delegation_token(
        &self,
        request: &CreateDelegationTokenRequest,
        requester: &str,
        context: &RequestContext<'_>,
    ) -> Outcome<CreateDelegationTokenResponse> {
        let created = self.new_token(request, requester, context.now.wall.0);
        let (token, secret) = match created.and_then(|token| Ok((token, self.token_secret()?))) {
            Ok(created) => created,
            Err(code) => return Outcome::unchanged(reject_token_creation(request, requester, code)),
        };

        let token_id = Random::new(context.seed).uuid().to_string();
        let records = vec![token.record(&token_id).into()];
        let response = CreateDelegationTokenResponse {
            issue_timestamp_ms: token.issue_timestamp,
            expiry_timestamp_ms: token.expiration_timestamp,
            max_timestamp_ms: token.max_timestamp,
            hmac: secret.hmac(&token_id).into(),
            token_id,
            ..reject_token_creation(request, requester, ErrorCode::NONE)
        };
        Outcome::atomic(records, response)
    }

    /// Handles a RenewDelegationToken request of the user `requester`.
    ///
    /// Errors: `DELEGATION_TOKEN_AUTH_DISABLED`, `UNSUPPORTED_VERSION`, `DELEGATION_TOKEN_NOT_FOUND`,
    /// `DELEGATION_TOKEN_EXPIRED`, `DELEGATION_TOKEN_OWNER_MISMATCH`.
    #[must_use]
    pub fn renew_delegation_token(
        &self,
        request: &RenewDelegationTokenRequest,
        requester: &str,
        context: &RequestContext<'_>,
    ) -> Outcome<RenewDelegationTokenResponse> {
        let now_ms = context.now.wall.0;
        let period_ms = at_most(request.renew_period_ms, self.tokens.config.renew_period_ms_max);
        let renewed = self.token_with_hmac(&request.hmac).and_then(|(id, token)| {
            check_unexpired(token, now_ms)?;
            check_renewer(token, requester)?;
            Ok(expire_at(id, token, now_ms.saturating_add(period_ms)))
        });

        match renewed {
            Ok((record, expiry_timestamp_ms)) => Outcome::atomic(
                vec![record],
                RenewDelegationTokenResponse { expiry_timestamp_ms, ..Default::default() },
            ),
            Err(code) => Outcome::unchanged(RenewDelegationTokenResponse::from_error(code)),
        }
    }

    /// Handles an ExpireDelegationToken request of the user `requester`. A negative period removes the token.
    ///
    /// Errors: those of [`Self::renew_delegation_token`].
    #[must_use]
    pub fn expire_delegation_token(
        &self,
        request: &ExpireDelegationTokenRequest,
        requester: &str,
        context: &RequestContext<'_>,
    ) -> Outcome<ExpireDelegationTokenResponse> {
        let now_ms = context.now.wall.0;
        let period_ms = request.expiry_time_period_ms;
        let expired = self.token_with_hmac(&request.hmac).and_then(|(id, token)| {
            check_renewer(token, requester)?;
            if period_ms < 0 {
                return Ok((removal(id), now_ms));
            }
            check_unexpired(token, now_ms)?;
            Ok(expire_at(id, token, now_ms.saturating_add(period_ms)))
        });

        match expired {
            Ok((record, expiry_timestamp_ms)) => Outcome::atomic(
                vec![record],
                ExpireDelegationTokenResponse { expiry_timestamp_ms, ..Default::default() },
            ),
            Err(code) => Outcome::unchanged(ExpireDelegationTokenResponse::from_error(code)),
        }
    }

    /// Returns the time at which [`Self::sweep_delegation_tokens`] is due.
    #[must_use]
    pub fn token_sweep_deadline(&self) -> Monotonic {
        if self.tokens.ids.is_empty() { Monotonic::NEVER } else { self.tokens.sweep_at }
    }

    /// Removes one batch of expired tokens if the sweep is due. It stays due while more may be left.
    pub fn sweep_delegation_tokens(&mut self, now: Now) -> Outcome<()> {
        if self.token_sweep_deadline() > now.mono {
            return Outcome::unchanged(());
        }

        let tokens = self.latest.delegation_tokens.by_id.iter();
        let expired = tokens.filter(|(_, token)| check_unexpired(token, now.wall.0).is_err());
        let records: Vec<_> = expired.take(REMOVALS_PER_STEP_MAX).map(|(id, _)| removal(id)).collect();
        if records.len() < REMOVALS_PER_STEP_MAX {
            self.tokens.schedule_sweep(now.mono);
        }
        Outcome::in_order(records, ())
    }

    /// Returns the records that remove the tokens of `principals`. That includes those that they have
    /// requested for other owners, because a requester knows the token's HMAC.
    pub(super) fn remove_tokens_of(&self, principals: &BTreeSet<String>) -> Vec<MetadataRecord> {
        let tokens = self.latest.delegation_tokens.by_id.iter();
        let removed = tokens
            .filter(|(_, token)| principals.contains(&token.owner) || principals.contains(&token.requester));
        removed.map(|(id, _)| removal(id)).collect()
    }

    fn new_token(
        &self,
        request: &CreateDelegationTokenRequest,
        requester: &str,
        now_ms: i64,
    ) -> Result<DelegationToken, ErrorCode> {
        let user = |(principal_type, name): (&str, &str)| {
            if principal_type != USER {
                return Err(ErrorCode::INVALID_PRINCIPAL_TYPE);
            }
            let principal = format!("{principal_type}:{name}");
            if principal.len() > PRINCIPAL_LENGTH_MAX {
                return Err(ErrorCode::INVALID_REQUEST);
            }
            Ok(principal)
        };

        let config = &self.tokens.config;
        let max_timestamp = now_ms.saturating_add(at_most(request.max_lifetime_ms, config.lifetime_ms_max));
        let renewers =
            request.renewers.iter().map(|renewer| user((&renewer.principal_type, &renewer.principal_name)));
        let token = DelegationToken {
            owner: user(token_owner(request, requester))?,
            requester: user((USER, requester))?,
            renewers: renewers.collect::<Result<_, _>>()?,
            issue_timestamp: now_ms,
            max_timestamp,
            expiration_timestamp: max_timestamp.min(now_ms.saturating_add(config.renew_period_ms_max)),
        };

        let tokens = self.latest.delegation_tokens.by_id.values();
        let of_requester = tokens.filter(|other| other.requester == token.requester);
        let used: usize = of_requester.map(|other| token_size(other)).sum();
        if used + token_size(&token) > REQUESTER_BYTES_MAX {
            return Err(ErrorCode::POLICY_VIOLATION);
        }
        Ok(token)
    }

    fn token_secret(&self) -> Result<&TokenSecret, ErrorCode> {
        let secret = self.tokens.config.secret.as_ref().ok_or(ErrorCode::DELEGATION_TOKEN_AUTH_DISABLED)?;
        if !self.metadata_version().is_delegation_token_supported() {
            return Err(ErrorCode::UNSUPPORTED_VERSION);
        }
        Ok(secret)
    }

    fn token_with_hmac(&self, hmac: &[u8]) -> Result<(&str, &DelegationToken), ErrorCode> {
        self.token_secret()?;
        let id = self.tokens.ids.get(&digest(hmac));
        let found = id.and_then(|id| Some((&**id, &**self.latest.delegation_tokens.by_id.get(id)?)));
        found.ok_or(ErrorCode::DELEGATION_TOKEN_NOT_FOUND)
    }
}

/// Returns the approximate size of a token's description, in bytes.
fn token_size(token: &DelegationToken) -> usize {
    let principals = token.renewers.iter().chain([&token.owner, &token.requester]);
    TOKEN_OVERHEAD + principals.map(|name| PRINCIPAL_OVERHEAD + name.len()).sum::<usize>()
}

/// Returns the type and the name of the principal for which the user `requester` requests a token.
#[must_use]
pub fn token_owner<'a>(request: &'a CreateDelegationTokenRequest, requester: &'a str) -> (&'a str, &'a str) {
    match request.owner_principal_name.as_deref() {
        None | Some("") => (USER, requester),
        Some(name) => (request.owner_principal_type.as_deref().unwrap_or_default(), name),
    }
}

/// Builds a CreateDelegationToken response without a token.
#[must_use]
pub fn reject_token_creation(
    request: &CreateDelegationTokenRequest,
    requester: &str,
    code: ErrorCode,
) -> CreateDelegationTokenResponse {
    let (owner_type, owner_name) = token_owner(request, requester);

    // Kafka's broker reports -1, and its controller, which returns these two errors, reports 0.
    let is_from_controller =
        matches!(code, ErrorCode::DELEGATION_TOKEN_AUTH_DISABLED | ErrorCode::UNSUPPORTED_VERSION);
    let timestamp_ms = if is_from_controller { 0 } else { -1 };

    CreateDelegationTokenResponse {
        principal_type: owner_type.into(),
        principal_name: owner_name.into(),
        token_requester_principal_type: USER.into(),
        token_requester_principal_name: requester.into(),
        issue_timestamp_ms: timestamp_ms,
        expiry_timestamp_ms: timestamp_ms,
        max_timestamp_ms: timestamp_ms,
        ..CreateDelegationTokenResponse::from_error(code)
    }
}

/// Builds the entry of a token in a DescribeDelegationToken response.
#[must_use]
pub fn describe_token(secret: &TokenSecret, id: &str, token: &DelegationToken) -> DescribedDelegationToken {
    let split = |principal: &str| {
        let (principal_type, name) = principal.split_once(':').unwrap_or((USER, principal));
        (principal_type.to_owned(), name.to_owned())
    };
    let (principal_type, principal_name) = split(&token.owner);
    let (token_requester_principal_type, token_requester_principal_name) = split(&token.requester);
    let renewers = token.renewers.iter().map(|renewer| {
        let (principal_type, principal_name) = split(renewer);
        DescribedDelegationTokenRenewer { principal_type, principal_name }
    });

    DescribedDelegationToken {
        principal_type,
        principal_name,
        token_requester_principal_type,
        token_requester_principal_name,
        issue_timestamp: token.issue_timestamp,
        expiry_timestamp: token.expiration_timestamp,
        max_timestamp: token.max_timestamp,
        token_id: id.to_owned(),
        hmac: secret.hmac(id).into(),
        renewers: renewers.collect(),
    }
}

/// Hashes an HMAC for the index, so that the time of a lookup reveals nothing about a stored HMAC.
fn digest(hmac: &[u8]) -> Vec<u8> {
    ScramMechanism::Sha256.hash(hmac)
}

/// Limits a requested duration. One that is not positive selects the limit.
fn at_most(requested_ms: i64, limit_ms: i64) -> i64 {
    if requested_ms > 0 { requested_ms.min(limit_ms) } else { limit_ms }
}

fn check_unexpired(token: &DelegationToken, now_ms: i64) -> Result<(), ErrorCode> {
    let is_valid = now_ms <= token.expiration_timestamp.min(token.max_timestamp);
    if is_valid { Ok(()) } else { Err(ErrorCode::DELEGATION_TOKEN_EXPIRED) }
}

/// Accepts the owner and the renewers, but not a requester that created the token for another owner.
fn check_renewer(token: &DelegationToken, user: &str) -> Result<(), ErrorCode> {
    let principal = format!("{USER}:{user}");
    let is_renewer = token.owner == principal || token.renewers.contains(&principal);
    if is_renewer { Ok(()) } else { Err(ErrorCode::DELEGATION_TOKEN_OWNER_MISMATCH) }
}

/// Returns the record that moves a token's expiry, within its maximum lifetime, and the new expiry.
fn expire_at(id: &str, token: &DelegationToken, timestamp_ms: i64) -> (MetadataRecord, i64) {
    let expiration_timestamp = timestamp_ms.min(token.max_timestamp);
    (DelegationToken { expiration_timestamp, ..token.clone() }.record(id).into(), expiration_timestamp)
}

fn removal(id: &str) -> MetadataRecord {
    RemoveDelegationTokenRecord { token_id: id.to_owned() }.into()
}
