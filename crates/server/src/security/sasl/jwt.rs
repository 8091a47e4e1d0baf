//! Validators of OAUTHBEARER tokens: signed JWTs, and unsigned ones for development.
//!
//! Source: RFC 7519; KIP-768; Kafka `BrokerJwtValidator`, `OAuthBearerUnsecuredValidatorCallbackHandler`.

use std::collections::BTreeSet;
use std::sync::Arc;

use anyhow::{Context, bail};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ottla_broker::security::sasl::{Jwt, JwtError, JwtValidator};
use ottla_protocol::collect::CollectTree;
use ottla_protocol::time::Timestamp;
use ottla_security::{Configs, json};
use serde_json::{Map, Value};

use super::jaas::JaasEntry;
use super::jwks::Jwks;
use super::{KAFKA_PACKAGE, SaslConfigs, list};

/// Maximum number of JSON values in the header of a token, and in its claims.
const VALUE_COUNT_MAX: usize = 10_000;

const SIGNED_HANDLER: &str = "oauthbearer.OAuthBearerValidatorCallbackHandler";
/// The name of the same class before Kafka 4.0.
const OLD_SIGNED_HANDLER: &str = "oauthbearer.secured.OAuthBearerValidatorCallbackHandler";
const UNSECURED_HANDLER: &str =
    "oauthbearer.internals.unsecured.OAuthBearerUnsecuredValidatorCallbackHandler";

/// Returns the validator that the callback handler class selects.
///
/// Errors: no class is set, a config is invalid, or the JWKS cannot be loaded.
pub(super) fn validator(
    configs: &SaslConfigs<'_>,
    entry: &JaasEntry,
    differences: &mut Vec<(String, String)>,
) -> anyhow::Result<Arc<dyn JwtValidator>> {
    match configs.callback_handler(&[SIGNED_HANDLER, OLD_SIGNED_HANDLER, UNSECURED_HANDLER])? {
        Some(UNSECURED_HANDLER) => {
            tracing::warn!(
                listener = configs.listener,
                "OAUTHBEARER accepts unsigned tokens: any client can log in as any user"
            );
            Ok(Arc::new(UnsecuredValidator::new(entry)?))
        }
        Some(_) => {
            let validator = SignedValidator::new(configs, entry)?;
            differences.extend(validator.keys.skipped_keys());
            Ok(Arc::new(validator))
        }
        None => bail!(
            "{} is not set, so Apache Kafka would let any client log in as any user. Set it to \
             {KAFKA_PACKAGE}{SIGNED_HANDLER}, or, for development only, to {KAFKA_PACKAGE}{UNSECURED_HANDLER}",
            configs.callback_handler_key()
        ),
    }
}

/// The validator of tokens that an identity provider has signed.
struct SignedValidator {
    keys: Jwks,
    issuer: Option<String>,
    /// The accepted audiences, or `None` to accept any. If it is empty, a token must have no audience.
    audiences: Option<Vec<String>>,
    subject_claim: String,
    scope_claim: String,
    clock_skew_ms: i64,
}

impl SignedValidator {
    fn new(configs: &SaslConfigs<'_>, entry: &JaasEntry) -> anyhow::Result<Self> {
        let class = configs.get_or_default("sasl.oauthbearer.jwt.validator.class");
        let name = class.value.strip_prefix(KAFKA_PACKAGE).and_then(|rest| rest.strip_prefix("oauthbearer."));
        if !matches!(name, Some("DefaultJwtValidator" | "BrokerJwtValidator")) {
            bail!("{} names the unsupported class {}. Remove the key", class.key, class.value);
        }

        let issuer = expected(
            configs,
            "sasl.oauthbearer.expected.issuer",
            "sasl.oauthbearer.allow.unverified.issuer",
        )?;

        let audience = expected(
            configs,
            "sasl.oauthbearer.expected.audience",
            "sasl.oauthbearer.allow.unverified.audience",
        )?;
        let audiences = match audience.value {
            Some(listed) => Some(list(&listed).map(str::to_owned).collect()),
            None if audience.may_be_unverified => None,
            // Only tokens without an audience are accepted.
            None => Some(Vec::new()),
        };

        Ok(Self {
            issuer: issuer.value,
            audiences,
            subject_claim: configs.get_or_default("sasl.oauthbearer.sub.claim.name").value,
            scope_claim: configs.get_or_default("sasl.oauthbearer.scope.claim.name").value,
            clock_skew_ms: i64::from(configs.parse::<u32>("sasl.oauthbearer.clock.skew.seconds")?) * 1000,
            keys: Jwks::load(configs, entry)?,
        })
    }

    fn is_audience_accepted(&self, claim: Option<&Value>) -> bool {
        let Some(accepted) = &self.audiences else { return true };
        let Some(claim) = claim else { return accepted.is_empty() };
        strings(claim).is_some_and(|audiences| accepted.iter().any(|name| audiences.contains(&name.as_str())))
    }
}

/// The configured check of one claim.
struct Expected {
    /// The value that the claim must have, if one is configured.
    value: Option<String>,
    /// `true` if the operator has explicitly allowed any value.
    may_be_unverified: bool,
}

/// Reads the value that a claim must have from `key`, and the permission to omit that from `allow_key`.
///
/// Kafka 4.4 does not start if neither is configured. Older files must keep working, so that is only a
/// warning. Without a Kafka configuration, `allow_key` is `false` by default.
fn expected(configs: &SaslConfigs<'_>, key: &str, allow_key: &str) -> anyhow::Result<Expected> {
    let value = configs.get(key).map(|config| config.value).filter(|value| !value.is_empty());
    let allow = configs.get(allow_key);
    let is_allowed = allow.as_ref().is_some_and(|allow| allow.value.eq_ignore_ascii_case("true"));

    match (&value, allow) {
        (Some(_), _) => {}
        (None, Some(allow)) if !is_allowed => bail!(
            "{} is false, so {key} must be set; otherwise tokens that were issued for other services \
             could log in",
            allow.key
        ),
        (None, _) => tracing::warn!(
            listener = configs.listener,
            "{key} is not set: tokens that were issued for other services may be accepted"
        ),
    }
    Ok(Expected { value, may_be_unverified: is_allowed })
}

impl JwtValidator for SignedValidator {
    fn validate(&self, token: &str, now: Timestamp) -> Result<Jwt, JwtError> {
        let token = Token::parse(token)?;

        // No claim is trusted before the signature is verified.
        let algorithm = token.header.get("alg").and_then(Value::as_str).unwrap_or_default();
        let key_id = token.header.get("kid").and_then(Value::as_str);
        self.keys.verify(algorithm, key_id, token.signed, token.signature).map_err(JwtError::Invalid)?;

        require(token.time("iat")?.is_some(), "the token has no iat claim")?;
        let issuer = token.claims.get("iss").and_then(Value::as_str);
        require(self.issuer.is_none() || self.issuer.as_deref() == issuer, "unexpected issuer")?;
        require(self.is_audience_accepted(token.claims.get("aud")), "unexpected audience")?;

        // The scopes are only checked for their form.
        token.scopes(&self.scope_claim)?;
        token.login(&self.subject_claim, now, self.clock_skew_ms)
    }
}

/// The validator of unsigned tokens, configured by options of the JAAS entry.
struct UnsecuredValidator {
    subject_claim: String,
    scope_claim: String,
    required_scopes: Vec<String>,
    clock_skew_ms: i64,
}

impl UnsecuredValidator {
    fn new(entry: &JaasEntry) -> anyhow::Result<Self> {
        let option = |name: &str, default: &str| {
            let value = entry.module.option(&format!("unsecuredValidator{name}")).map(str::trim);
            value.filter(|value| !value.is_empty()).unwrap_or(default).to_owned()
        };
        let skew = option("AllowableClockSkewMs", "0").parse::<u32>();
        let skew = skew
            .with_context(|| format!("invalid unsecuredValidatorAllowableClockSkewMs in {}", entry.source))?;
        Ok(Self {
            subject_claim: option("PrincipalClaimName", "sub"),
            scope_claim: option("ScopeClaimName", "scope"),
            required_scopes: option("RequiredScope", "").split_whitespace().map(str::to_owned).collect(),
            clock_skew_ms: skew.into(),
        })
    }
}

impl JwtValidator for UnsecuredValidator {
    fn validate(&self, token: &str, now: Timestamp) -> Result<Jwt, JwtError> {
        let token = Token::parse(token)?;
        let is_unsigned = token.header.get("alg").is_some_and(|alg| alg == "none");
        require(
            is_unsigned && token.signature.is_empty(),
            "the unsecured validator received a signed token",
        )?;

        let latest = now.0.saturating_add(self.clock_skew_ms);
        require(token.time("iat")?.is_none_or(|issued| issued <= latest), "the token is not valid yet")?;
        let jwt = token.login(&self.subject_claim, now, self.clock_skew_ms)?;

        let scopes = token.scopes(&self.scope_claim)?;
        if !self.required_scopes.iter().all(|required| scopes.contains(required.as_str())) {
            return Err(JwtError::InsufficientScope(self.required_scopes.join(" ")));
        }
        Ok(jwt)
    }
}

/// A JWT in compact form, decoded but not verified.
struct Token<'a> {
    header: Map<String, Value>,
    claims: Map<String, Value>,
    /// The encoded header and claims, which the signature covers.
    signed: &'a str,
    signature: &'a str,
}

impl<'a> Token<'a> {
    fn parse(token: &'a str) -> Result<Self, JwtError> {
        let object = |part: &str| match json::parse(&URL_SAFE_NO_PAD.decode(part).ok()?, VALUE_COUNT_MAX) {
            Ok(Value::Object(members)) => Some(members),
            _ => None,
        };

        // The form is `HEADER.CLAIMS.SIGNATURE`, each in Base64.
        let parse = || {
            let (signed, signature) = token.rsplit_once('.')?;
            let (header, claims) = signed.split_once('.')?;
            Some(Self { header: object(header)?, claims: object(claims)?, signed, signature })
        };
        let token = parse().ok_or(JwtError::Invalid("the token is not a JWT"))?;

        // A verifier must understand the extensions that `crit` lists, and this one knows none.
        require(!token.header.contains_key("crit"), "the token has critical header parameters")?;
        Ok(token)
    }

    /// Checks the period of validity, and returns the user and the expiry.
    fn login(&self, subject_claim: &str, now: Timestamp, clock_skew_ms: i64) -> Result<Jwt, JwtError> {
        let expires = self.time("exp")?.ok_or(JwtError::Invalid("the token has no exp claim"))?;
        require(expires > now.0.saturating_sub(clock_skew_ms), "the token has expired")?;
        require(self.time("iat")?.is_none_or(|issued| issued <= expires), "exp is before iat")?;
        let latest = now.0.saturating_add(clock_skew_ms);
        require(self.time("nbf")?.is_none_or(|start| start <= latest), "the token is not valid yet")?;

        let subject = self.claims.get(subject_claim).and_then(Value::as_str).unwrap_or_default().trim();
        require(!subject.is_empty(), "the token has no subject")?;
        Ok(Jwt { subject: subject.to_owned(), expires_at: Timestamp(expires) })
    }

    /// Returns a time claim in milliseconds. A time outside the range of `i64` saturates.
    fn time(&self, claim: &str) -> Result<Option<i64>, JwtError> {
        let Some(value) = self.claims.get(claim) else { return Ok(None) };
        let seconds = value.as_f64().ok_or(JwtError::Invalid("a time claim is not a number"))?;
        Ok(Some((seconds * 1000.0) as i64))
    }

    /// Returns the scopes. Errors: one is blank or repeated.
    fn scopes(&self, claim: &str) -> Result<BTreeSet<&str>, JwtError> {
        let listed = self.claims.get(claim).and_then(strings).unwrap_or_default();
        let scopes = listed.iter().map(|scope| scope.trim()).collect_set();
        require(scopes.len() == listed.len() && !scopes.contains(""), "a scope is blank or repeated")?;
        Ok(scopes)
    }
}

/// Returns the items of a claim that is a string or a list of strings.
fn strings(claim: &Value) -> Option<Vec<&str>> {
    match claim {
        Value::Array(items) => items.iter().map(Value::as_str).collect(),
        single => Some(vec![single.as_str()?]),
    }
}

fn require(condition: bool, reason: &'static str) -> Result<(), JwtError> {
    if condition { Ok(()) } else { Err(JwtError::Invalid(reason)) }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn parse_claims(claims: &Value) -> Option<Value> {
        let text = format!("e30.{}.", URL_SAFE_NO_PAD.encode(claims.to_string()));
        Token::parse(&text).ok().map(|token| token.claims.into())
    }

    #[test]
    fn json_in_a_string_of_a_token_is_not_parsed() {
        let claims = json!({ "a": { "$serde_json::private::RawValue": "[]" } });
        assert_eq!(parse_claims(&claims), Some(claims));
    }

    #[test]
    fn token_with_too_many_json_values_is_refused() {
        assert_eq!(parse_claims(&json!({ "a": vec![0; VALUE_COUNT_MAX] })), None);
    }
}
