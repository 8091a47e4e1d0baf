//! Kerberos logins through the system's GSSAPI library, which also obtains and renews the tickets.
//!
//! Source: RFC 4752; Kafka `KerberosLogin`.

use std::sync::Arc;

use libgssapi::context::{ClientCtx, CtxFlags, SecurityContext};
use libgssapi::credential::{Cred, CredUsage};
use libgssapi::error::Error as GssError;
use libgssapi::name::Name;
use libgssapi::oid::{GSS_MECH_KRB5, GSS_NT_HOSTBASED_SERVICE, GSS_NT_KRB5_PRINCIPAL, OidSet};
use ottla_security::kerberos::{CLIENT_KEYTAB, EnvironmentError, check_environment};
use tokio::sync::Mutex;

use crate::error::AuthenticationError;

/// The choice of security layer: "none", with a maximum message size of 0.
const NO_SECURITY_LAYER: [u8; 4] = [1, 0, 0, 0];
/// Held while the library may contact the KDC. An unreachable KDC therefore blocks one thread, not one for
/// each attempt, and concurrent logins share the tickets that the first one obtains.
static TICKET_CACHE: Mutex<()> = Mutex::const_new(());

/// The identity of a Kerberos client.
pub(super) struct Kerberos {
    /// The first component of the brokers' principals, usually `kafka`.
    pub service_name: String,
    /// `None` selects the default principal of the ticket cache or key table.
    pub principal: Option<String>,
    /// `None` selects the tickets that `kinit` has obtained.
    pub keytab: Option<String>,
}

/// A Kerberos login in progress.
pub(crate) struct KerberosLogin {
    context: ClientCtx,
    has_chosen_layer: bool,
}

impl Kerberos {
    pub fn check_environment(&self) -> Result<(), EnvironmentError> {
        check_environment(CLIENT_KEYTAB, self.keytab.as_deref())
    }

    /// Obtains a ticket for the broker on `host`, and returns the first message.
    pub async fn start(
        self: &Arc<Self>,
        host: &str,
    ) -> Result<(KerberosLogin, Vec<u8>), AuthenticationError> {
        self.check_environment().map_err(|error| AuthenticationError::Credentials(error.to_string()))?;

        let client = Arc::clone(self);
        let service = format!("{}@{host}", self.service_name);
        let guard = TICKET_CACHE.lock().await;
        let started = tokio::task::spawn_blocking(move || {
            let _guard = guard;
            client.begin(&service).map_err(|error| format!("no Kerberos ticket for {service}: {error}"))
        });
        started.await.unwrap_or_else(|error| Err(error.to_string())).map_err(AuthenticationError::Unavailable)
    }

    fn begin(&self, service: &str) -> Result<(KerberosLogin, Vec<u8>), GssError> {
        let name =
            self.principal.as_ref().map(|name| Name::new(name.as_bytes(), Some(GSS_NT_KRB5_PRINCIPAL)));
        let mechanisms = OidSet::singleton(GSS_MECH_KRB5)?;
        let credential =
            Cred::acquire(name.transpose()?.as_ref(), None, CredUsage::Initiate, Some(&mechanisms))?;

        let target = Name::new(service.as_bytes(), Some(GSS_NT_HOSTBASED_SERVICE))?;
        let flags = CtxFlags::GSS_C_MUTUAL_FLAG | CtxFlags::GSS_C_INTEG_FLAG;
        let mut context = ClientCtx::new(Some(credential), target, flags, Some(GSS_MECH_KRB5));
        let message = context.step(None, None)?.map(|token| token.to_vec()).unwrap_or_default();
        Ok((KerberosLogin { context, has_chosen_layer: false }, message))
    }
}

impl KerberosLogin {
    /// Handles the broker's message. Returns the next message, or `None` if the login has succeeded.
    pub(super) fn on_challenge(&mut self, challenge: &[u8]) -> Result<Option<Vec<u8>>, AuthenticationError> {
        let untrusted = |error: GssError| AuthenticationError::UntrustedBroker(error.to_string());

        // First exchange tokens until the security context is established.
        if !self.context.is_complete() {
            let token = self.context.step(Some(challenge), None).map_err(untrusted)?;
            return Ok(Some(token.map(|token| token.to_vec()).unwrap_or_default()));
        }

        // Then the broker offers its security layers, and the client chooses none. The broker's next message
        // completes the login.
        if self.has_chosen_layer {
            return Ok(None);
        }
        let offer = self.context.unwrap(challenge).map_err(untrusted)?;
        if offer.first().is_none_or(|layers| layers & NO_SECURITY_LAYER[0] == 0) {
            return Err(AuthenticationError::Rejected("it requires a Kerberos security layer".to_owned()));
        }
        self.has_chosen_layer = true;
        Ok(Some(self.context.wrap(false, &NO_SECURITY_LAYER).map_err(untrusted)?.to_vec()))
    }
}
