//! The lookup of the JAAS entry of a listener's mechanism. Source: Kafka `JaasContext.loadServerContext`.

use std::collections::BTreeMap;

use anyhow::{Context, bail};
use ottla_security::jaas::{
    self, KERBEROS_MODULE, LoginModule, OAUTHBEARER_MODULE, PLAIN_MODULE, SCRAM_MODULE, section_property,
};
use ottla_security::jvm::{self, JAAS_FILE};
use ottla_security::text_file;

use super::{SaslConfigs, mechanism_key};

const SECTION: &str = "KafkaServer";
const MODULES: [(&str, &str); 5] = [
    ("PLAIN", PLAIN_MODULE),
    ("SCRAM-SHA-256", SCRAM_MODULE),
    ("SCRAM-SHA-512", SCRAM_MODULE),
    ("OAUTHBEARER", OAUTHBEARER_MODULE),
    ("GSSAPI", KERBEROS_MODULE),
];

/// The JAAS entry of one mechanism. It holds the users that may log in, and the node's own credentials.
#[derive(Debug)]
pub(crate) struct JaasEntry {
    /// The key, or the section and the file, for error messages.
    pub source: String,
    pub module: LoginModule,
}

/// Returns the entry in `listener.name.<listener>.<mechanism>.sasl.jaas.config`, or else the one in the JAAS
/// file of `KAFKA_OPTS`.
///
/// Errors: there is none, it is malformed, or it names an unknown login module.
pub(super) fn entry(configs: &SaslConfigs<'_>, mechanism: &str) -> anyhow::Result<JaasEntry> {
    let Section { source, modules } = section(configs, mechanism)?;
    let Some((_, class)) = MODULES.iter().find(|(name, _)| *name == mechanism) else {
        bail!("{mechanism} is not a SASL mechanism");
    };

    // The entries of the mechanism's module are merged. As in Kafka, the first entry that has an option
    // decides, so the earlier entries overwrite the later ones.
    let matching = modules.into_iter().filter(|module| module.class == *class).rev();
    let module = matching.reduce(|mut later, earlier| {
        later.options.extend(earlier.options);
        later
    });
    let module =
        module.with_context(|| format!("{source} has no entry for {mechanism}: add one with {class}"))?;
    Ok(JaasEntry { source, module })
}

/// Checks the JAAS configuration of a mechanism that reads no option from it. As in Kafka, there must be one,
/// but it may have only the login modules of other mechanisms.
///
/// Errors: those of [`entry`].
pub(super) fn check_configured(configs: &SaslConfigs<'_>, mechanism: &str) -> anyhow::Result<()> {
    section(configs, mechanism).map(drop)
}

/// Returns `true` if the mechanism depends on the listener's section of the JAAS file, and that has only the
/// modules of other mechanisms.
pub(super) fn is_missing_in_file(configs: &SaslConfigs<'_>, mechanism: &str) -> bool {
    let key = mechanism_key(configs.listener, mechanism, "sasl.jaas.config");
    if configs.config.get(&key).is_some() {
        return false;
    }

    let Some((_, class)) = MODULES.iter().find(|(name, _)| *name == mechanism) else { return false };
    section(configs, mechanism)
        .is_ok_and(|section| section.modules.iter().all(|module| module.class != *class))
}

/// The login modules that apply to a listener's mechanism.
struct Section {
    /// The key, or the section and the file, for error messages.
    source: String,
    modules: Vec<LoginModule>,
}

/// Returns the modules of the mechanism's `sasl.jaas.config`, or else those of the JAAS file.
fn section(configs: &SaslConfigs<'_>, mechanism: &str) -> anyhow::Result<Section> {
    let SaslConfigs { config, jvm, listener, .. } = *configs;
    let key = mechanism_key(listener, mechanism, "sasl.jaas.config");
    let section = match config.get(&key) {
        Some(text) => {
            let module = jaas::parse_entry(text).with_context(|| format!("cannot parse {key}"))?;
            Section { source: key, modules: vec![module] }
        }
        None => file_section(&key, listener, jvm)?,
    };

    let is_unknown = |module: &&LoginModule| MODULES.iter().all(|(_, class)| *class != module.class);
    if let Some(unknown) = section.modules.iter().find(is_unknown) {
        bail!(
            "{} names the unknown login module {}, and Ottla cannot load Java classes. Use Kafka's own module \
             for the mechanism",
            section.source,
            unknown.class
        );
    }
    Ok(section)
}

/// Returns the listener's section in the JAAS file.
fn file_section(
    inline_key: &str,
    listener: &str,
    properties: &BTreeMap<String, String>,
) -> anyhow::Result<Section> {
    let Some(path) = jvm::jaas_file(properties) else {
        bail!("no JAAS entry: set {inline_key}, or add -D{JAAS_FILE}=FILE to KAFKA_OPTS");
    };

    let file = format!("the JAAS file {path} (-D{JAAS_FILE} in KAFKA_OPTS)");
    let text = text_file::read_jaas(path).with_context(|| format!("cannot read {file}"))?;
    let mut sections = jaas::parse_file(&text, properties).with_context(|| format!("cannot parse {file}"))?;

    // The listener's own section is preferred, then that of a listener whose section it shares, then the
    // general one.
    let own = format!("{}.{SECTION}", listener.to_lowercase());
    let shared = properties.get(&section_property(listener)).map(|other| format!("{other}.{SECTION}"));
    let names = [Some(own.as_str()), shared.as_deref(), Some(SECTION)];
    match names.into_iter().flatten().find_map(|name| sections.remove_entry(name)) {
        Some((name, modules)) => Ok(Section { source: format!("section {name} of {file}"), modules }),
        None => bail!("{file} has no section {own} or {SECTION}: add one, or set {inline_key}"),
    }
}
