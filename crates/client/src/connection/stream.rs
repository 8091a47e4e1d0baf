//! The byte stream of a connection, and the exchanges that need it exclusively: version negotiation, the SASL
//! login and re-authentication. Source: KIP-43, KIP-152, KIP-368; Kafka `SaslClientAuthenticator`.

use std::future::poll_fn;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ottla_protocol::api::ApiKey;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::ottla_impersonate_request::OttlaImpersonateRequest;
use ottla_protocol::messages::sasl_authenticate_request::SaslAuthenticateRequest;
use ottla_protocol::messages::sasl_handshake_request::SaslHandshakeRequest;
use ottla_protocol::messages::{Message, Request};
use ottla_protocol::wire::{Reader, Writer};
use tokio::io::AsyncWriteExt;
use tokio::time::Instant;

use super::frame::{self, FrameDecoder};
use super::{ConnectionOptions, Impersonation};
use crate::error::{ApiError, AuthenticationError, CloseReason, ConnectFailure, RequestError};
use crate::sasl::Sasl;
use crate::transport::{BoxReader, BoxWriter};
use crate::versions::{ApiVersions, Negotiation};

/// The SaslHandshake version after which SASL messages are sent in SaslAuthenticate requests.
const HANDSHAKE_VERSION: i16 = 1;
/// Minimum time between two re-authentications. Brokers reject more frequent ones.
const RENEWAL_INTERVAL_MIN: Duration = Duration::from_secs(1);

/// A byte stream to a broker, on which versions are negotiated and the client is authenticated.
pub(super) struct Stream {
    pub(super) reader: BoxReader,
    pub(super) writer: BoxWriter,
    pub(super) responses: FrameDecoder,
    /// The correlation id of the next request.
    pub(super) correlation_id: i32,
    /// Time from which [`Self::reauthenticate`] must precede the next request. `None` if the session does not
    /// expire.
    pub(super) renew_at: Option<Instant>,
    client_id: String,
    /// The broker's host name, which is part of its Kerberos principal.
    host: String,
    /// The credentials, and the version of SaslAuthenticate.
    sasl: Option<(Sasl, i16)>,
}

impl Stream {
    /// Negotiates versions, and then logs in and impersonates a user if `options` requires it.
    /// No timeout applies.
    pub(super) async fn open(
        reader: BoxReader,
        writer: BoxWriter,
        host: &str,
        options: &ConnectionOptions,
    ) -> Result<(Self, ApiVersions), ConnectFailure> {
        let mut stream = Self {
            reader,
            writer,
            responses: FrameDecoder::new(options.response_size_max, options.response_budget.clone()),
            correlation_id: 0,
            renew_at: None,
            client_id: options.client_id.clone(),
            host: host.to_owned(),
            sasl: None,
        };

        let versions = stream.negotiate().await?;
        if let Some(sasl) = &options.sasl {
            let version = versions.pick::<SaslAuthenticateRequest>().map_err(AuthenticationError::from)?;
            stream.sasl = Some((sasl.clone(), version));
            stream.authenticate().await?;
        }

        if let Some(impersonation) = &options.impersonate {
            stream.impersonate(impersonation, &versions).await?;
        }
        Ok((stream, versions))
    }

    /// Returns `true` if the session must be renewed before the next request.
    pub(super) fn is_renewal_due(&self) -> bool {
        self.renew_at.is_some_and(|at| at <= Instant::now())
    }

    /// Logs in again, which starts a new session. No request may be in flight.
    pub(super) async fn reauthenticate(&mut self) -> Result<(), CloseReason> {
        self.authenticate().await.map_err(|error| CloseReason::Reauthentication(Box::new(error)))?;
        self.renew_at = self.renew_at.map(|at| at.max(Instant::now() + RENEWAL_INTERVAL_MIN));
        Ok(())
    }

    async fn negotiate(&mut self) -> Result<ApiVersions, ConnectFailure> {
        let mut negotiation = Negotiation::new();
        loop {
            let (request, version) = negotiation.next_request();
            let body = self.call(ApiKey::ApiVersions, version, |out| request.encode(out, version)).await;
            if let Some(versions) = negotiation.on_response(body)? {
                return Ok(versions);
            }
        }
    }

    async fn authenticate(&mut self) -> Result<(), AuthenticationError> {
        let Some((sasl, version)) = self.sasl.clone() else { return Ok(()) };
        let (mut login, mut message) = sasl.start(&self.host).await?;

        let mechanism = sasl.mechanism();
        let request = SaslHandshakeRequest { mechanism: mechanism.to_owned() };
        let response = self.send(&request, HANDSHAKE_VERSION).await?;
        match ErrorCode(response.error_code) {
            ErrorCode::NONE => {}
            ErrorCode::UNSUPPORTED_SASL_MECHANISM => {
                return Err(AuthenticationError::UnsupportedMechanism {
                    mechanism,
                    enabled: response.mechanisms,
                });
            }

            // At the first login, this error means that the listener does not use SASL.
            ErrorCode::ILLEGAL_SASL_STATE if self.renew_at.is_none() => {
                return Err(AuthenticationError::NotEnabled);
            }
            code => return Err(AuthenticationError::Rejected(code.message().to_owned())),
        }

        // Exchange messages until the mechanism has none left to send.
        loop {
            // The broker starts the session after this instant, so a lifetime that is counted from here ends
            // early, not late.
            let sent_at = Instant::now();
            let response =
                self.send(&SaslAuthenticateRequest { auth_bytes: message.into() }, version).await?;
            ApiError::check(response.error_code, response.error_message)
                .map_err(|error| AuthenticationError::Rejected(error.to_string()))?;

            match login.on_challenge(&response.auth_bytes).await? {
                Some(next) => message = next,
                None => {
                    let lifetime_ms = u64::try_from(response.session_lifetime_ms).ok().filter(|ms| *ms > 0);
                    // The last fifth of the session is left for requests that queue on the broker.
                    self.renew_at =
                        lifetime_ms.and_then(|ms| sent_at.checked_add(Duration::from_millis(ms - ms / 5)));
                    return Ok(());
                }
            }
        }
    }

    async fn impersonate(
        &mut self,
        Impersonation { user, address }: &Impersonation,
        versions: &ApiVersions,
    ) -> Result<(), AuthenticationError> {
        let Ok(version) = versions.pick::<OttlaImpersonateRequest>() else {
            return Err(AuthenticationError::Impersonation("the broker runs Apache Kafka".to_owned()));
        };

        let user = user.to_string();
        let address = address.to_string();
        let request = OttlaImpersonateRequest { user, address };

        let reason = match ErrorCode(self.send(&request, version).await?.error_code) {
            ErrorCode::NONE => return Ok(()),
            ErrorCode::CLUSTER_AUTHORIZATION_FAILED => {
                "the connection needs CLUSTER_ACTION on the cluster, and the inter-broker listener"
            }
            ErrorCode::SECURITY_DISABLED => "the broker has no authorizer",
            code => code.message(),
        };
        Err(AuthenticationError::Impersonation(reason.to_owned()))
    }

    async fn send<R: Request>(&mut self, request: &R, version: i16) -> Result<R::Response, RequestError> {
        let body = self.call(R::API_KEY, version, |writer| request.encode(writer, version)).await?;
        R::Response::decode(&mut Reader::new(&body), version).map_err(|error| RequestError::Decode {
            api: R::API_KEY.name(),
            version,
            error,
        })
    }

    /// Sends one request, and returns the body of its response.
    async fn call(
        &mut self,
        api: ApiKey,
        version: i16,
        write: impl FnOnce(&mut Writer),
    ) -> Result<Bytes, RequestError> {
        let id = self.correlation_id;
        self.correlation_id = id.wrapping_add(1) & i32::MAX;
        let request = frame::encode((api, version), id, &self.client_id, write)?;

        let broken = |error| RequestError::Closed(CloseReason::Socket(Arc::new(error)));
        self.writer.write_all(&request).await.map_err(broken)?;
        self.writer.flush().await.map_err(broken)?;

        let response = poll_fn(|cx| self.responses.poll_next(&mut self.reader, cx)).await;
        let response = response.map_err(RequestError::Closed)?;
        frame::match_request(&response, Some(id), |id| *id).map_err(RequestError::Closed)?;
        frame::response_body(response, api, version)
    }
}
