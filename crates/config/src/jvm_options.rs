//! The JVM properties of a node. Each standard property that would change a broker is honored or reported.

use anyhow::ensure;
use ottla_security::jvm::{self, JAAS_FILE, Properties, TRUST_STORE};

use super::review::Warning;
use super::settings::{Settings, Source};
use super::{Environment, bitnami};

const NO_EFFECT: &str = "JVM property has no effect";

/// The prefixes of the properties that the JDK and Kafka define. Others are the operator's own, for `${name}`
/// in the JAAS file, or belong to the logging library.
const STANDARD_PREFIXES: [&str; 11] = [
    "com.sun.",
    "http.",
    "https.",
    "java.",
    "javax.",
    "jdk.",
    "jsse.",
    "org.apache.kafka.",
    "socks",
    "sun.",
    "user.timezone",
];

/// The standard properties that Ottla applies, or that change nothing outside the JVM.
const HONORED: [&str; 16] = [
    JAAS_FILE,
    TRUST_STORE,
    "http.nonProxyHosts",
    "http.proxyHost",
    "http.proxyPort",
    "https.proxyHost",
    "https.proxyPort",
    "java.awt.headless",
    "java.io.tmpdir",
    "java.net.preferIPv4Stack",
    "java.security.egd",
    "java.security.krb5.conf",
    "javax.net.ssl.trustStorePassword",
    "javax.net.ssl.trustStoreType",
    "jdk.tls.rejectClientInitiatedRenegotiation",
    "org.apache.kafka.sasl.oauthbearer.allowed.urls",
];

/// Returns the properties of all variables, and warns about those that Ottla does not apply.
///
/// Errors: the file of a variable or the trust store is unreadable, or a property requires revocation checks.
pub(super) fn properties(
    environment: &Environment,
    settings: &Settings,
    warnings: &mut Vec<Warning>,
) -> anyhow::Result<Properties> {
    let is_true = |value: &str| value.eq_ignore_ascii_case("true");
    let has_store = settings.get("remote.log.storage.system.enable").is_some_and(is_true);
    let mut all = Properties::new();
    for variable in jvm::VARIABLES {
        let text = environment.secret(variable)?.unwrap_or_default();
        let properties = jvm::parse(variable, &text);
        let source = Source::Variable(variable.to_owned());

        for option in jvm::options(variable, &text) {
            // The arguments of an agent may be secrets.
            let agent = option.trim_matches(['"', '\'']).split('=').next().unwrap_or_default();
            if ["-javaagent:", "-agentlib:", "-agentpath:"].iter().any(|prefix| agent.starts_with(prefix)) {
                let reason = "Ottla serves Prometheus metrics itself, and has no JMX";
                warnings.push(Warning::new("Java agent is not loaded", agent, &source, reason));
            }
        }

        ensure!(
            !properties.get("com.sun.net.ssl.checkRevocation").is_some_and(|value| is_true(value)),
            "-Dcom.sun.net.ssl.checkRevocation in {variable} is not supported: Ottla would accept revoked \
             certificates. Deny their principals with ACLs, and remove the property"
        );

        // Java trusts its public CAs instead, which admits every holder of a public certificate.
        let names_trust_store = properties.get(TRUST_STORE).is_some_and(|path| !path.trim().is_empty());
        ensure!(
            !names_trust_store || jvm::trust_store(&properties).0.is_some(),
            "the file of -D{TRUST_STORE} in {variable} cannot be read. Correct the path, or remove the property \
             to trust the public CAs of the operating system"
        );

        let mut warn = |is_affected: &dyn Fn(&str) -> bool, reason: &str| {
            let names = properties.keys().filter(|name| is_affected(name)).map(|name| format!("-D{name}"));
            let names = names.collect::<Vec<_>>().join(", ");
            if !names.is_empty() {
                warnings.push(Warning::new(NO_EFFECT, "", &source, format!("{names}: {reason}")));
            }
        };
        let is_jmx = |name: &str| name.starts_with("com.sun.management.") || name.starts_with("java.rmi.");
        let is_standard = |name: &str| STANDARD_PREFIXES.iter().any(|prefix| name.starts_with(prefix));
        warn(&is_jmx, "Ottla has no JMX, and serves Prometheus metrics itself");
        warn(&|name| is_standard(name) && !is_jmx(name) && !HONORED.contains(&name), "Ottla is not a JVM");
        warn(
            &|name| has_store && (name == TRUST_STORE || name.ends_with(".proxyHost")),
            "the object store does not use it; set HTTPS_PROXY, or SSL_CERT_FILE to a PEM file",
        );

        all.extend(properties);
    }

    if let Some(path) = bitnami::mounted_jaas_file(environment) {
        all.entry(JAAS_FILE.to_owned()).or_insert(path.display().to_string());
    }
    Ok(all)
}
