//! The layers of the connection settings: options and environment variables, over a profile.

use ottla_client::BootstrapList;

use super::properties::Properties;
use crate::cli::{ClusterOptions, ConnectionSettings};
use crate::commands::profile::store::{NONE, Profiles};

/// The bootstrap list if no setting names one.
pub const DEFAULT_BOOTSTRAP: &str = "localhost:9092";

/// Returns the settings that apply, and the name of the profile among them.
///
/// The current profile does not apply if the options name other brokers, which must not receive its
/// credentials.
pub fn resolve(options: &ClusterOptions) -> anyhow::Result<(ConnectionSettings, Option<String>)> {
    let own = options.settings.clone();
    let named = options.profile.as_deref().filter(|name| !name.is_empty());
    if named == Some(NONE) {
        return Ok((own, None));
    }

    let profiles = Profiles::load()?;
    let Some(name) = named.or(profiles.current.as_deref()) else { return Ok((own, None)) };
    let mut profile = profiles.get(name)?.clone();

    // If the options name brokers, compare them with those of the profile.
    let properties = Properties::of(&own)?;
    if let Some(list) = bootstrap(&own, &properties) {
        let saved = match &profile.bootstrap_server {
            Some(saved) => Some(saved.clone()),
            None => Properties::of(&profile).ok().and_then(|properties| bootstrap(&profile, &properties)),
        };

        let parse = |list| BootstrapList::parse(list, BootstrapList::DEFAULT_PORT);
        let given = parse(&list)?;
        let saved = parse(saved.as_deref().unwrap_or(DEFAULT_BOOTSTRAP))?;
        if !given.addresses.iter().all(|address| saved.addresses.contains(address)) {
            if named.is_none() {
                return Ok((own, None));
            }

            // A variable is easily forgotten. The command would change another cluster than the named one,
            // and send it the profile's password.
            anyhow::ensure!(
                !std::env::var("OTTLA_BOOTSTRAP").is_ok_and(|variable| variable == list),
                "OTTLA_BOOTSTRAP names other brokers than the profile `{name}`\n  Unset the variable. To use \
                 the profile with those brokers, then name them with -b."
            );
        }

        // The given list replaces the profile's, but must not drop the TLS that an `SSL://` there requires.
        profile.tls |= saved.requires_tls;
        profile.bootstrap_server = None;
    }
    // Options take precedence over properties, so an option of the profile would override a property that the
    // user has given. Remove each such option from the profile, but keep the TLS that it implies.
    if properties.has("client.id") {
        profile.client_id = None;
    }
    if properties.has("ssl.truststore.") {
        profile.tls |= profile.tls_ca.take().is_some();
    }
    if properties.has("ssl.keystore.") {
        profile.tls |= profile.tls_cert.take().is_some();
        profile.tls_key = None;
    }
    if properties.has("sasl.mechanism") {
        profile.sasl_mechanism = None;
    }
    if properties.has("sasl.jaas.config") {
        profile.remove_login();
    }
    if crate::commands::password::is_in_environment() {
        profile.sasl_password = None;
        profile.sasl_password_file = None;
    }

    profile.properties.retain(|property| !properties.has(&property.key));
    Ok((own.or(profile), Some(name.to_owned())))
}

/// Returns the bootstrap list of `settings` or else of their `properties`.
pub fn bootstrap(settings: &ConnectionSettings, properties: &Properties) -> Option<String> {
    properties.choose(settings.bootstrap_server.as_deref(), "bootstrap.servers")
}

impl ConnectionSettings {
    /// Returns these settings, completed by those of `lower`. A password stays with its user, and a key with
    /// its certificate.
    #[must_use]
    pub fn or(self, mut lower: Self) -> Self {
        if self.sasl_token_file.is_some() {
            lower.remove_login();
        }
        let is_other_user = self.sasl_user.is_some() && self.sasl_user != lower.sasl_user;
        if is_other_user || self.sasl_password.is_some() || self.sasl_password_file.is_some() {
            lower.sasl_password = None;
            lower.sasl_password_file = None;
            lower.sasl_token_file = None;
        }

        if self.tls_cert.is_some() {
            lower.tls_key = None;
        }

        Self {
            bootstrap_server: self.bootstrap_server.or(lower.bootstrap_server),
            client_id: self.client_id.or(lower.client_id),
            command_config: self.command_config.or(lower.command_config),
            properties: [lower.properties, self.properties].concat(),
            tls: self.tls || lower.tls,
            tls_ca: self.tls_ca.or(lower.tls_ca),
            tls_key: self.tls_key.or(lower.tls_key),
            tls_cert: self.tls_cert.or(lower.tls_cert),
            sasl_user: self.sasl_user.or(lower.sasl_user),
            sasl_password: self.sasl_password.or(lower.sasl_password),
            sasl_password_file: self.sasl_password_file.or(lower.sasl_password_file),
            sasl_mechanism: self.sasl_mechanism.or(lower.sasl_mechanism),
            sasl_token_file: self.sasl_token_file.or(lower.sasl_token_file),
        }
    }

    fn remove_login(&mut self) {
        self.sasl_user = None;
        self.sasl_mechanism = None;
        self.sasl_password = None;
        self.sasl_password_file = None;
        self.sasl_token_file = None;
    }
}
