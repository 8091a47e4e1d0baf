//! Kerberos logins through the system's GSSAPI library. Source: RFC 4752; Kafka `SaslServerAuthenticator`.

use std::sync::Arc;

use anyhow::Context;
use libgssapi::context::{SecurityContext, ServerCtx};
use libgssapi::credential::{Cred, CredUsage};
use libgssapi::name::Name;
use libgssapi::oid::{GSS_MECH_KRB5, GSS_NT_KRB5_PRINCIPAL, OidSet};
use ottla_broker::security::sasl::{GssapiAcceptor, GssapiContext, GssapiError, GssapiStep};
use ottla_security::kerberos::{SERVER_KEYTAB, ShortNameRules, check_environment};

use super::SaslConfigs;
use super::jaas::JaasEntry;

/// The offer of security layers: only "none", with a maximum message size of 0.
const NO_SECURITY_LAYER: [u8; 4] = [1, 0, 0, 0];
/// The minor status codes `KRB5KRB_AP_ERR_TKT_NYV` and `KRB5KRB_AP_ERR_REPEAT`.
const RETRIABLE_ERRORS: [i32; 2] = [-1_765_328_351, -1_765_328_350];

/// Returns the acceptor for the `principal` and the `keyTab` of a JAAS entry.
///
/// Errors: the environment does not name the key table; that lacks the principal; a rule is malformed.
pub(super) fn acceptor(
    configs: &SaslConfigs<'_>,
    entry: &JaasEntry,
) -> anyhow::Result<Arc<dyn GssapiAcceptor>> {
    let JaasEntry { source, module } = entry;
    let principal =
        module.option("principal").with_context(|| format!("{source} has no principal option"))?;

    let keytab = module.option("keyTab");
    check_environment(SERVER_KEYTAB, keytab).with_context(|| source.clone())?;
    let keytab = keytab.unwrap_or("the default key table");
    credential(principal)
        .with_context(|| format!("cannot read the key of {principal} from {keytab} ({source})"))?;

    // The rules need the default realm of `krb5.conf`. The library reveals it by completing a name without a
    // realm: `user` becomes `user@REALM`.
    let completed = kerberos_name("user").and_then(|name| name.canonicalize(Some(GSS_MECH_KRB5)));
    let completed = completed.ok().and_then(|name| text_of(&name).ok());
    let default_realm = completed.as_deref().and_then(|name| name.strip_prefix("user@"));

    let rules = configs.get_or_default("sasl.kerberos.principal.to.local.rules");
    let rules = ShortNameRules::parse(&rules.value, default_realm)
        .map_err(|reason| anyhow::anyhow!("invalid {}: {reason}", rules.key))?;
    Ok(Arc::new(Acceptor(Arc::new(Service { principal: principal.to_owned(), rules }))))
}

struct Service {
    principal: String,
    rules: ShortNameRules,
}

struct Acceptor(Arc<Service>);

impl GssapiAcceptor for Acceptor {
    fn begin(&self) -> Box<dyn GssapiContext> {
        Box::new(Login { service: Arc::clone(&self.0), context: None, has_offered_layers: false })
    }
}

struct Login {
    service: Arc<Service>,
    /// Created by the first step, because that reads the key table.
    context: Option<ServerCtx>,
    has_offered_layers: bool,
}

impl GssapiContext for Login {
    fn step(&mut self, token: &[u8]) -> Result<GssapiStep, GssapiError> {
        let context = match &mut self.context {
            Some(context) => context,
            empty => empty.insert(ServerCtx::new(Some(credential(&self.service.principal).map_err(failed)?))),
        };

        // First the tokens of Kerberos are exchanged, until the context is complete. If that ends without a
        // token for the client, the next phase starts in the same step.
        if !context.is_complete() {
            let challenge =
                context.step(token, None).map_err(failed)?.map(|buffer| buffer.to_vec()).unwrap_or_default();
            if !challenge.is_empty() || !context.is_complete() {
                return Ok(GssapiStep::Challenge(challenge));
            }
        }

        // Then the server offers its security layers, and the client's next token has its choice.
        if !self.has_offered_layers {
            self.has_offered_layers = true;
            return Ok(GssapiStep::Challenge(
                context.wrap(false, &NO_SECURITY_LAYER).map_err(failed)?.to_vec(),
            ));
        }

        // The choice may be followed by an authorization id, which Kafka ignores too.
        let choice = context.unwrap(token).map_err(failed)?;
        if choice.len() < NO_SECURITY_LAYER.len() || choice[0] != NO_SECURITY_LAYER[0] {
            return Err(rejected("the client requires a security layer".to_owned()));
        }

        let principal = text_of(&context.source_name().map_err(failed)?)?;
        let short_name = self.service.rules.apply(&principal).ok_or_else(|| {
            rejected(format!("sasl.kerberos.principal.to.local.rules gives no user name for {principal}"))
        })?;
        Ok(GssapiStep::Complete(short_name))
    }
}

fn kerberos_name(principal: &str) -> Result<Name, libgssapi::error::Error> {
    Name::new(principal.as_bytes(), Some(GSS_NT_KRB5_PRINCIPAL))
}

/// Returns the credential that accepts only Kerberos tickets for `principal`.
fn credential(principal: &str) -> Result<Cred, libgssapi::error::Error> {
    let mechanisms = OidSet::singleton(GSS_MECH_KRB5)?;
    Cred::acquire(Some(&kerberos_name(principal)?), None, CredUsage::Accept, Some(&mechanisms))
}

fn text_of(name: &Name) -> Result<String, GssapiError> {
    let bytes = name.display_name().map_err(failed)?.to_vec();
    String::from_utf8(bytes).map_err(|_| rejected("the principal name is not UTF-8".to_owned()))
}

fn failed(error: libgssapi::error::Error) -> GssapiError {
    // The library's text can quote names from an unverified ticket.
    let reason = error.to_string().escape_debug().take(512).collect();
    GssapiError { reason, is_retriable: RETRIABLE_ERRORS.contains(&error.minor.cast_signed()) }
}

fn rejected(reason: String) -> GssapiError {
    GssapiError { reason, is_retriable: false }
}
