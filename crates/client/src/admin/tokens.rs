//! Admin operations on delegation tokens (KIP-48, KIP-373).

use std::fmt;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use ottla_protocol::messages::create_delegation_token_request::{
    CreatableRenewers, CreateDelegationTokenRequest,
};
use ottla_protocol::messages::describe_delegation_token_request::DescribeDelegationTokenRequest;
use ottla_protocol::messages::expire_delegation_token_request::ExpireDelegationTokenRequest;
use ottla_protocol::messages::renew_delegation_token_request::RenewDelegationTokenRequest;
use ottla_protocol::scram::ScramMechanism;
use ottla_protocol::time::Timestamp;

use super::Admin;
use crate::BoxFuture;
use crate::error::{ApiError, Error};
use crate::sasl::Sasl;

/// The only principal type of Kafka's own authentication.
const USER: &str = "User";

/// A delegation token: a temporary credential that authenticates as its owner.
#[derive(Clone, PartialEq, Eq)]
pub struct DelegationToken {
    /// The token's id, which is the user name of a login.
    pub id: String,
    /// The token's secret. `Debug` omits it.
    pub hmac: Bytes,
    /// The owner's user name, without `User:`.
    pub owner: String,
    /// The names of the other users that may renew and expire the token.
    pub renewers: Vec<String>,
    /// Time at which the token expires unless it is renewed.
    pub expires_at: Timestamp,
    /// Time beyond which the token cannot be renewed.
    pub renewable_until: Timestamp,
}

impl DelegationToken {
    /// Returns the credentials for a login with this token.
    #[must_use]
    pub fn sasl(&self, mechanism: ScramMechanism) -> Sasl {
        Sasl::delegation_token(mechanism, &self.id, STANDARD.encode(&self.hmac))
    }
}

impl fmt::Debug for DelegationToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DelegationToken")
            .field("id", &self.id)
            .field("owner", &self.owner)
            .finish_non_exhaustive()
    }
}

/// The parameters of a new delegation token.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NewDelegationToken {
    /// The owner's user name (`None`: the caller).
    pub owner: Option<String>,
    /// The names of the other users that may renew and expire the token.
    pub renewers: Vec<String>,
    /// Maximum lifetime, including renewals (`None`: `delegation.token.max.lifetime.ms`).
    pub lifetime_max: Option<Duration>,
}

impl Admin {
    /// Creates a delegation token.
    ///
    /// Errors: `DELEGATION_TOKEN_AUTH_DISABLED` if the brokers have no `delegation.token.secret.key`;
    /// `DELEGATION_TOKEN_REQUEST_NOT_ALLOWED` if the caller is anonymous or has logged in with a token.
    pub fn create_delegation_token<'a>(
        &'a self,
        new: &'a NewDelegationToken,
    ) -> BoxFuture<'a, Result<DelegationToken, Error>> {
        Box::pin(async move {
            let renewer = |name: &String| CreatableRenewers {
                principal_type: USER.into(),
                principal_name: name.clone(),
            };
            let request = CreateDelegationTokenRequest {
                owner_principal_type: new.owner.as_ref().map(|_| USER.to_owned()),
                owner_principal_name: new.owner.clone(),
                renewers: new.renewers.iter().map(renewer).collect(),
                max_lifetime_ms: period_ms(new.lifetime_max),
            };

            self.call("create a delegation token", &request, |response| {
                ApiError::check(response.error_code, None)?;
                Ok(DelegationToken {
                    id: response.token_id,
                    hmac: response.hmac,
                    owner: response.principal_name,
                    renewers: new.renewers.clone(),
                    expires_at: Timestamp(response.expiry_timestamp_ms),
                    renewable_until: Timestamp(response.max_timestamp_ms),
                })
            })
            .await
        })
    }

    /// Returns the delegation tokens that the caller may see.
    pub fn describe_delegation_tokens(&self) -> BoxFuture<'_, Result<Vec<DelegationToken>, Error>> {
        Box::pin(async move {
            self.call(
                "describe the delegation tokens",
                &DescribeDelegationTokenRequest { owners: None },
                |response| {
                    ApiError::check(response.error_code, None)?;
                    let tokens = response.tokens.into_iter().map(|token| DelegationToken {
                        id: token.token_id,
                        hmac: token.hmac,
                        owner: token.principal_name,
                        renewers: token.renewers.into_iter().map(|renewer| renewer.principal_name).collect(),
                        expires_at: Timestamp(token.expiry_timestamp),
                        renewable_until: Timestamp(token.max_timestamp),
                    });
                    Ok(tokens.collect())
                },
            )
            .await
        })
    }

    /// Extends the token with this `hmac` to `period` from now (`None`: `delegation.token.expiry.time.ms`),
    /// and returns its new expiry time.
    pub fn renew_delegation_token<'a>(
        &'a self,
        hmac: &'a Bytes,
        period: Option<Duration>,
    ) -> BoxFuture<'a, Result<Timestamp, Error>> {
        Box::pin(async move {
            let request =
                RenewDelegationTokenRequest { hmac: hmac.clone(), renew_period_ms: period_ms(period) };
            self.call("renew the delegation token", &request, |response| {
                ApiError::check(response.error_code, None).map(|()| Timestamp(response.expiry_timestamp_ms))
            })
            .await
        })
    }

    /// Makes the token with this `hmac` expire after `period` (`None`: deletes it now), and returns its new
    /// expiry time.
    pub fn expire_delegation_token<'a>(
        &'a self,
        hmac: &'a Bytes,
        period: Option<Duration>,
    ) -> BoxFuture<'a, Result<Timestamp, Error>> {
        Box::pin(async move {
            let request =
                ExpireDelegationTokenRequest { hmac: hmac.clone(), expiry_time_period_ms: period_ms(period) };
            self.call("expire the delegation token", &request, |response| {
                ApiError::check(response.error_code, None).map(|()| Timestamp(response.expiry_timestamp_ms))
            })
            .await
        })
    }
}

/// Returns `period` in milliseconds, or -1 for `None`. The meaning of -1 depends on the request.
fn period_ms(period: Option<Duration>) -> i64 {
    period.map_or(-1, |period| i64::try_from(period.as_millis()).unwrap_or(i64::MAX))
}
