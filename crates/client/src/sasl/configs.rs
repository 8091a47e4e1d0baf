//! TLS and SASL options from the config keys of Kafka's clients.

use std::time::Duration;

use ottla_protocol::collect::CollectTree;
use ottla_protocol::scram::ScramMechanism;
use ottla_security::http::Endpoint;
use ottla_security::jaas::{self, LoginModule};
use ottla_security::tls::ClientTls;
use ottla_security::{Config, Configs};
use serde_json::{Map, Value};

use super::Sasl;
use super::oauth::{Bearer, TokenSource};
use super::token_endpoint::TokenEndpoint;
use crate::connection::ConnectionOptions;

const JAAS_CONFIG: &str = "sasl.jaas.config";
const LOGIN_HANDLER: &str = "sasl.login.callback.handler.class";
const TOKEN_ENDPOINT: &str = "sasl.oauthbearer.token.endpoint.url";
/// The names of the handler that gets its tokens from [`TOKEN_ENDPOINT`], since Kafka 3.4 and before it.
const ENDPOINT_HANDLERS: [&str; 2] = [
    "org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginCallbackHandler",
    "org.apache.kafka.common.security.oauthbearer.secured.OAuthBearerLoginCallbackHandler",
];
const OAUTH_PACKAGE: &str = "org.apache.kafka.common.security.oauthbearer.";
/// The values of `sasl.oauthbearer.jwt.retriever.class` whose behavior is built in, without their package.
const RETRIEVERS: [&str; 3] = ["DefaultJwtRetriever", "ClientCredentialsJwtRetriever", "FileJwtRetriever"];
/// Keys that select a signed assertion instead of a client secret.
const ASSERTION_KEYS: [&str; 2] =
    ["sasl.oauthbearer.assertion.file", "sasl.oauthbearer.assertion.private.key.file"];
/// Keys that name Java classes, which would replace the login.
const CLASS_KEYS: [&str; 2] = ["sasl.client.callback.handler.class", "sasl.login.class"];

/// A security config that is invalid or unsupported. The message names the key, and contains no secret.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct SecurityConfigError(String);

fn invalid(key: &str, reason: impl std::fmt::Display) -> SecurityConfigError {
    SecurityConfigError(format!("{key}: {reason}"))
}

impl ConnectionOptions {
    /// Sets [`Self::tls`] and [`Self::sasl`] from the keys of a `client.properties` file:
    /// `security.protocol`, `ssl.*` and `sasl.*`. A `BTreeMap<String, String>` implements [`Configs`].
    ///
    /// Errors: a value is invalid or unsupported, or a key store cannot be read.
    pub fn configure_security(&mut self, configs: &dyn Configs) -> Result<(), SecurityConfigError> {
        let protocol = configs.get("security.protocol").map(|config| config.value.trim().to_uppercase());
        let (has_tls, has_sasl) = match protocol.as_deref() {
            None | Some("PLAINTEXT") => (false, false),
            Some("SSL") => (true, false),
            Some("SASL_PLAINTEXT") => (false, true),
            Some("SASL_SSL") => (true, true),
            Some(other) => {
                let reason = format!("`{other}` is not PLAINTEXT, SSL, SASL_PLAINTEXT or SASL_SSL");
                return Err(invalid("security.protocol", reason));
            }
        };

        self.tls = if has_tls {
            Some(ClientTls::from_configs(configs).map_err(|error| SecurityConfigError(error.to_string()))?)
        } else {
            None
        };
        self.sasl = if has_sasl { Some(Sasl::from_configs(configs)?) } else { None };
        Ok(())
    }
}

impl Sasl {
    /// Returns the credentials of `sasl.mechanism` and `sasl.jaas.config`.
    ///
    /// Errors: a key is missing, or its value is invalid or unsupported.
    pub fn from_configs(configs: &dyn Configs) -> Result<Self, SecurityConfigError> {
        let mechanism = configs.get("sasl.mechanism");
        let mechanism = mechanism.as_ref().map_or("GSSAPI", |config| config.value.trim());
        Self::login_module_class(mechanism).map_err(|error| invalid("sasl.mechanism", error))?;

        let entry = configs.get(JAAS_CONFIG).ok_or_else(|| invalid(JAAS_CONFIG, "must be set for SASL"))?;
        let module = jaas::parse_entry(&entry.value).map_err(|error| invalid(&entry.key, error))?;
        Self::from_login_module(mechanism, &module, &entry.key, configs)
    }

    /// Returns the class name of the login module for `mechanism`.
    ///
    /// Errors: this client cannot log in with `mechanism`.
    pub fn login_module_class(mechanism: &str) -> Result<&'static str, SecurityConfigError> {
        match mechanism {
            "PLAIN" => Ok(jaas::PLAIN_MODULE),
            "OAUTHBEARER" => Ok(jaas::OAUTHBEARER_MODULE),
            "GSSAPI" if cfg!(feature = "gssapi") => Ok(jaas::KERBEROS_MODULE),
            "GSSAPI" => Err(SecurityConfigError(
                "cannot log in with GSSAPI, because this build lacks the feature `gssapi`; set PLAIN, \
                 SCRAM-SHA-256, SCRAM-SHA-512 or OAUTHBEARER"
                    .to_owned(),
            )),
            _ if ScramMechanism::from_name(mechanism).is_some() => Ok(jaas::SCRAM_MODULE),
            _ => Err(SecurityConfigError(format!(
                "cannot log in with {mechanism}; set PLAIN, SCRAM-SHA-256, SCRAM-SHA-512, OAUTHBEARER or GSSAPI"
            ))),
        }
    }

    /// Returns the credentials for `mechanism` in a JAAS entry. `origin` is the key or file of the entry, for
    /// error messages. `configs` provides the other `sasl.*` keys.
    ///
    /// Errors: the mechanism is unsupported, or the entry does not have the credentials for it.
    pub fn from_login_module(
        mechanism: &str,
        module: &LoginModule,
        origin: &str,
        configs: &dyn Configs,
    ) -> Result<Self, SecurityConfigError> {
        let class = Self::login_module_class(mechanism)?;
        // As in Kafka, the modules of PLAIN and SCRAM are interchangeable: both only provide their options.
        let is_password_module = |class: &str| [jaas::PLAIN_MODULE, jaas::SCRAM_MODULE].contains(&class);
        if module.class != class && !(is_password_module(class) && is_password_module(&module.class)) {
            return Err(invalid(origin, format!("{mechanism} needs the login module {class}")));
        }

        // A Java class cannot run here. The only one that is accepted is Kafka's handler for a token
        // endpoint, whose behavior is built in.
        let get = |key| configs.get(key).filter(|config| !config.value.trim().is_empty());
        let is_known = |handler: &Config| {
            class == jaas::OAUTHBEARER_MODULE && ENDPOINT_HANDLERS.contains(&handler.value.trim())
        };
        let handler = get(LOGIN_HANDLER);
        let unknown_handler = handler.clone().filter(|handler| !is_known(handler));
        if let Some(config) = unknown_handler.or_else(|| CLASS_KEYS.into_iter().find_map(get)) {
            return Err(invalid(
                &config.key,
                format!("cannot run the Java class {}; remove the key", config.value),
            ));
        }

        if class == jaas::OAUTHBEARER_MODULE {
            return bearer(module, origin, handler.is_some(), configs).map(Self::bearer);
        }
        #[cfg(feature = "gssapi")]
        if class == jaas::KERBEROS_MODULE {
            return kerberos(module, origin, configs);
        }

        let username = required(module, origin, "username")?;
        let password = required(module, origin, "password")?;
        let is_token = module.option("tokenauth").is_some_and(|value| value.eq_ignore_ascii_case("true"));
        Ok(match ScramMechanism::from_name(mechanism) {
            Some(scram) if is_token => Self::delegation_token(scram, username, password),
            Some(scram) => Self::scram(scram, username, password),
            None => Self::plain(username, password),
        })
    }
}

fn required<'a>(module: &'a LoginModule, origin: &str, name: &str) -> Result<&'a str, SecurityConfigError> {
    let value = module.option(name).filter(|value| !value.is_empty());
    value.ok_or_else(|| invalid(origin, format!("the JAAS entry needs the option `{name}` to log in")))
}

/// Returns the options of `module` whose names start with `prefix`, without the prefix.
fn prefixed<'a>(module: &'a LoginModule, prefix: &'a str) -> impl Iterator<Item = (String, &'a str)> {
    let options = module.options.iter();
    options.filter_map(move |(name, value)| Some((name.strip_prefix(prefix)?.to_owned(), value.as_str())))
}

/// Returns the Kerberos credentials of `module`. Source: Java `Krb5LoginModule`; Kafka
/// `KerberosLogin.getServiceName`.
#[cfg(feature = "gssapi")]
fn kerberos(module: &LoginModule, origin: &str, configs: &dyn Configs) -> Result<Sasl, SecurityConfigError> {
    const SERVICE_NAME: &str = "sasl.kerberos.service.name";
    let configured = configs.get(SERVICE_NAME).map(|config| config.value.trim().to_owned());
    let service_name = match (configured, module.option("serviceName")) {
        (Some(name), Some(option)) if name != option => {
            return Err(invalid(SERVICE_NAME, format!("differs from `serviceName` in {origin}")));
        }
        (Some(name), _) => name,
        (None, Some(option)) => option.to_owned(),
        (None, None) => return Err(invalid(SERVICE_NAME, "must be set for GSSAPI, usually to `kafka`")),
    };

    if module.option("ticketCache").is_some() {
        return Err(invalid(origin, "remove the option `ticketCache`, and set the variable KRB5CCNAME"));
    }

    let uses_keytab = module.option("useKeyTab").is_some_and(|value| value.eq_ignore_ascii_case("true"));
    let keytab = if uses_keytab { Some(required(module, origin, "keyTab")?.to_owned()) } else { None };
    if let Some(path) = &keytab {
        std::fs::File::open(path.trim_start_matches("FILE:"))
            .map_err(|error| invalid(origin, format!("cannot read the key table {path}: {error}")))?;
    }

    let principal = module.option("principal").map(str::to_owned);
    let kerberos = super::gssapi::Kerberos { service_name, principal, keytab };
    Ok(Sasl(super::Credentials::Kerberos(kerberos.into()).into()))
}

/// Returns the OAUTHBEARER credentials of `module`. With the login handler, the tokens come from the token
/// endpoint. Without it, the client creates unsigned ones.
fn bearer(
    module: &LoginModule,
    origin: &str,
    has_handler: bool,
    configs: &dyn Configs,
) -> Result<Bearer, SecurityConfigError> {
    let (source, prefix) = if has_handler {
        let Some(url) = configs.get(TOKEN_ENDPOINT) else {
            return Err(invalid(TOKEN_ENDPOINT, format!("must be set with {LOGIN_HANDLER}")));
        };
        (endpoint(&url, module, origin, configs)?, "extension_")
    } else {
        (unsecured(module, origin)?, "unsecuredLoginExtension_")
    };

    let extensions = prefixed(module, prefix).map(|(name, value)| (name, value.to_owned())).collect_map();
    Ok(Bearer { source, extensions })
}

/// Returns the source of tokens that `url` names: a file, or an identity provider that exchanges a client id
/// and secret for them. Source: Kafka `DefaultJwtRetriever`.
fn endpoint(
    url: &Config,
    module: &LoginModule,
    origin: &str,
    configs: &dyn Configs,
) -> Result<TokenSource, SecurityConfigError> {
    // Reject the configs of other ways to get a token: a custom retriever, or a signed assertion.
    let retriever = configs.get("sasl.oauthbearer.jwt.retriever.class").filter(|config| {
        !config.value.trim().strip_prefix(OAUTH_PACKAGE).is_some_and(|class| RETRIEVERS.contains(&class))
    });
    if let Some(config) = retriever.or_else(|| ASSERTION_KEYS.into_iter().find_map(|key| configs.get(key))) {
        return Err(invalid(
            &config.key,
            "only a client secret or a token file is supported; remove the key",
        ));
    }

    if let Some(path) = url.value.trim().strip_prefix("file:") {
        return Ok(TokenSource::File(path.strip_prefix("//").unwrap_or(path).into()));
    }

    // A config takes precedence over the JAAS option, which is the form from before KIP-1139.
    let get = |key: &str, option: &str| {
        let config = configs.get(key).map(|config| config.value.trim().to_owned());
        config.or_else(|| module.option(option).map(str::to_owned))
    };
    let required = |key: &str, option: &str| {
        get(key, option).ok_or_else(|| invalid(key, format!("must be set, or `{option}` in {origin}")))
    };

    let client_id = required("sasl.oauthbearer.client.credentials.client.id", "clientId")?;
    let secret = required("sasl.oauthbearer.client.credentials.client.secret", "clientSecret")?;
    let endpoint =
        Endpoint::new(url.value.trim(), &module.options).map_err(|error| invalid(&url.key, error))?;
    let scope = get("sasl.oauthbearer.scope", "scope");
    Ok(TokenSource::Endpoint(TokenEndpoint::new(endpoint, &client_id, &secret, scope)))
}

/// Returns a source of unsigned tokens, with the claims that the options of `module` list. Source: Kafka
/// `OAuthBearerUnsecuredLoginCallbackHandler`.
fn unsecured(module: &LoginModule, origin: &str) -> Result<TokenSource, SecurityConfigError> {
    let not_a_number = |name: &str| invalid(origin, format!("the option for `{name}` is not a number"));

    let mut claims = Map::new();
    claims.extend(prefixed(module, "unsecuredLoginStringClaim_").map(|(name, text)| (name, text.into())));
    for (name, text) in prefixed(module, "unsecuredLoginNumberClaim_") {
        let number: f64 = text.parse().map_err(|_| not_a_number(&name))?;
        claims.insert(name, number.into());
    }
    for (name, text) in prefixed(module, "unsecuredLoginListClaim_") {
        // The first character is the separator. For example, `,a,b` is the list of `a` and `b`.
        let mut chars = text.chars();
        let items = chars.next().map(|separator| chars.as_str().split(separator).collect::<Value>());
        claims.insert(name, items.unwrap_or(Value::Array(Vec::new())));
    }

    if claims.is_empty() {
        let reason = format!("OAUTHBEARER has no token; set {LOGIN_HANDLER} and {TOKEN_ENDPOINT}");
        return Err(invalid(origin, reason));
    }

    let seconds = module.option("unsecuredLoginLifetimeSeconds").map_or(Ok(3600), str::parse);
    let lifetime = Duration::from_secs(seconds.map_err(|_| not_a_number("unsecuredLoginLifetimeSeconds"))?);
    Ok(TokenSource::Unsecured { claims, lifetime })
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    /// Returns the first message of a login, or the error.
    async fn first_message(mechanism: &str, entry: &str, more: &[(&str, &str)]) -> String {
        let base =
            [("security.protocol", "sasl_plaintext"), ("sasl.mechanism", mechanism), (JAAS_CONFIG, entry)];
        let configs: BTreeMap<String, String> =
            base.iter().chain(more).map(|&(key, value)| (key.into(), value.into())).collect();
        let mut options = ConnectionOptions::default();
        match options.configure_security(&configs) {
            Ok(()) => String::from_utf8(options.sasl.unwrap().start("broker").await.unwrap().1).unwrap(),
            Err(error) => error.to_string(),
        }
    }

    #[tokio::test]
    async fn jaas_entry_selects_credentials_or_error_names_key() {
        let plain = format!("{} required username=a password=secret;", jaas::PLAIN_MODULE);
        let token = format!("{} required username=id password=secret tokenauth=true;", jaas::SCRAM_MODULE);
        let oauth = |options| format!("{} required {options};", jaas::OAUTHBEARER_MODULE);
        let unsigned = oauth("unsecuredLoginStringClaim_sub=a unsecuredLoginExtension_x=y");
        let handler = [(LOGIN_HANDLER, "com.example.Handler")];
        for (mechanism, entry, more, expected) in [
            ("PLAIN", &plain, &[][..], "\0a\0secret"),
            ("SCRAM-SHA-512", &token, &[], ",tokenauth=true"),
            ("OAUTHBEARER", &unsigned, &[], ".\x01x=y\x01\x01"),
            ("NTLM", &plain, &[], "sasl.mechanism: cannot log in with NTLM"),
            ("OAUTHBEARER", &plain, &[], "sasl.jaas.config: OAUTHBEARER needs the login module"),
            ("OAUTHBEARER", &oauth(""), &[], "sasl.jaas.config: OAUTHBEARER has no token"),
            ("PLAIN", &plain.replace("username", "user"), &[], "needs the option `username`"),
            ("PLAIN", &plain, &handler, "sasl.login.callback.handler.class: cannot run"),
            ("PLAIN", &plain, &[("security.protocol", "TLS")], "security.protocol: `TLS` is not"),
        ] {
            let result = first_message(mechanism, entry, more).await;
            assert!(result.contains(expected), "{result:?} lacks {expected:?}");
        }
    }
}
