//! The SASL login to ZooKeeper, which is configured in a section of the JAAS file.
//!
//! Source: ZooKeeper `ZKClientConfig` and `ZooKeeperSaslClient`; Kafka `JaasUtils.isZkSaslEnabled`.

use std::collections::BTreeMap;
use std::fmt;

use ottla_config::problem::Problem;
use ottla_security::jaas::{self, KERBEROS_MODULE, LoginModule};
use ottla_security::jvm;
use ottla_security::kerberos::{CLIENT_KEYTAB, check_environment};
use ottla_security::text_file;
use zookeeper_client::SaslOptions;

use super::EnsembleError;
use super::config::{boolean, text};

const SECTION: &str = "zookeeper.sasl.clientconfig";

/// The place from which the credentials are taken.
#[derive(Clone)]
pub(super) enum LoginConfig {
    Anonymous,
    /// The JAAS file that these JVM properties name.
    File(BTreeMap<String, String>),
    Given(Login),
}

/// The credentials of a login.
#[derive(Clone, PartialEq, Eq)]
pub(super) enum Login {
    Digest {
        user: String,
        password: String,
    },
    /// The servers' principal is `service/host`. Without a `host`, it is the one in `zookeeper.connect`.
    Kerberos {
        service: String,
        host: Option<String>,
    },
}

impl LoginConfig {
    pub(super) fn parse(properties: &BTreeMap<String, String>) -> Result<Self, Problem> {
        let is_enabled = boolean(properties, "zookeeper.sasl.client")?.unwrap_or(true);
        let has_file = jvm::jaas_file(properties).is_some();
        Ok(if is_enabled && has_file { Self::File(properties.clone()) } else { Self::Anonymous })
    }

    pub(super) fn password(user: &str, password: &str) -> Self {
        Self::Given(Login::Digest { user: user.to_owned(), password: password.to_owned() })
    }

    /// Reads the JAAS file. Returns `None` if the client does not log in.
    pub(super) fn load(&self) -> Result<Option<Login>, EnsembleError> {
        let properties = match self {
            Self::Anonymous => return Ok(None),
            Self::Given(login) => return Ok(Some(login.clone())),
            Self::File(properties) => properties,
        };

        let path = &jvm::jaas_file(properties).unwrap_or_default();
        let invalid = |reason: String| EnsembleError::Credentials(format!("{path}: {reason}"));
        let content = text_file::read_jaas(path).map_err(|error| invalid(error.to_string()))?;
        let sections = jaas::parse_file(&content, properties).map_err(|error| invalid(error.to_string()))?;

        // A file without the default section only has logins for other purposes. A section that was named
        // explicitly must exist.
        let name = text(properties, SECTION).unwrap_or("Client");
        let Some(module) = sections.get(name).and_then(|modules| modules.first()) else {
            return match text(properties, SECTION) {
                Some(_) => Err(invalid(format!("the section {name}, which {SECTION} names, is missing"))),
                None => Ok(None),
            };
        };

        match (module.option("username"), module.option("password")) {
            _ if module.class == KERBEROS_MODULE => kerberos(module, properties).map(Some),
            (Some(user), Some(password)) => Self::password(user, password).load(),
            _ => Err(invalid(format!(
                "the section {name} needs the options username and password, or the module {KERBEROS_MODULE}"
            ))),
        }
    }
}

impl fmt::Debug for LoginConfig {
    /// Omits the contents, to keep secrets out of logs.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LoginConfig").finish_non_exhaustive()
    }
}

impl Login {
    /// Returns the client's options for the server on `server_host`, or `None` if the build lacks them.
    #[cfg_attr(not(feature = "gssapi"), expect(unused_variables))]
    pub(super) fn options(&self, server_host: &str) -> Option<SaslOptions> {
        match self {
            Self::Digest { user, password } => {
                Some(SaslOptions::digest_md5(user.clone(), password.clone()).into())
            }
            #[cfg(feature = "gssapi")]
            Self::Kerberos { service, host } => {
                let host = host.as_deref().unwrap_or(server_host).to_owned();
                Some(SaslOptions::gssapi().with_username(service.clone()).with_hostname(host).into())
            }
            #[cfg(not(feature = "gssapi"))]
            Self::Kerberos { .. } => None,
        }
    }

    /// Returns the likely cause and the remedy if the login to `server_host` fails.
    pub(super) fn remedy(&self, server_host: &str) -> String {
        match self {
            Self::Digest { user, .. } => format!(
                "the password of the user {user} was rejected, or the server does not use DIGEST-MD5. \
                 Correct the section Client of the JAAS file, or add -Dzookeeper.sasl.client=false to \
                 KAFKA_OPTS"
            ),
            Self::Kerberos { service, host } => format!(
                "no Kerberos ticket for {service}/{} was obtained or accepted. Check the key table in the \
                 section Client of the JAAS file, and -Dzookeeper.server.principal in KAFKA_OPTS",
                host.as_deref().unwrap_or(server_host)
            ),
        }
    }
}

fn kerberos(module: &LoginModule, properties: &BTreeMap<String, String>) -> Result<Login, EnsembleError> {
    if !cfg!(feature = "gssapi") {
        return Err(EnsembleError::Credentials(
            "the JAAS file selects Kerberos, and this build of Ottla lacks the feature gssapi: use a build \
             that has it"
                .to_owned(),
        ));
    }

    let uses_keytab = module.option("useKeyTab").is_some_and(|value| value.eq_ignore_ascii_case("true"));
    let keytab = if uses_keytab { module.option("keyTab") } else { None };
    check_environment(CLIENT_KEYTAB, keytab).map_err(EnsembleError::KerberosEnvironment)?;

    // The principal has the form `service/host@REALM`, in which the host and the realm are optional.
    let principal = text(properties, "zookeeper.server.principal").and_then(|name| name.split('@').next());
    Ok(match principal.and_then(|name| name.split_once('/')) {
        Some((service, host)) => Login::Kerberos { service: service.to_owned(), host: Some(host.to_owned()) },
        None => {
            let service = principal.or(text(properties, "zookeeper.sasl.client.username"));
            Login::Kerberos { service: service.unwrap_or("zookeeper").to_owned(), host: None }
        }
    })
}
