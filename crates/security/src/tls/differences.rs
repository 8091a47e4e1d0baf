//! The parts of a TLS configuration that work with Kafka, and that Ottla accepts but treats differently
//! (docs/design/security.md#tls).

use rustls::pki_types::UnixTime;
use x509_parser::prelude::X509Version;

use super::signature::{PublicKey, has_supported_signature};
use super::stores::Stores;
use super::trust::{Certificate, check_validity};
use super::{TlsConfigError, name, policy};
use crate::Configs;

/// Maximum number of certificates that one difference names. A copy of the public roots has many.
const NAMED_COUNT_MAX: usize = 3;

/// Returns each reason for which a peer that connects to Kafka might not connect to Ottla. `verifies_peers`
/// is `false` if the trust store is never used.
#[must_use]
pub fn differences(configs: &dyn Configs, stores: &Stores, verifies_peers: bool) -> Vec<TlsConfigError> {
    let mut found = policy::unsupported_entries(configs);

    // Reports one difference for the `certificates` that meet `test`, with their subjects.
    let mut report =
        |key: &str, certificates: &[Certificate<'_>], test: fn(&Certificate<'_>) -> bool, text| {
            let subjects = certificates.iter().filter(|certificate| test(certificate));
            let mut subjects: Vec<_> = subjects
                .filter_map(|certificate| name::rfc2253(certificate.x509.subject().as_raw()))
                .collect();
            if subjects.len() > NAMED_COUNT_MAX {
                let other_count = subjects.split_off(NAMED_COUNT_MAX).len();
                subjects.push(format!("{other_count} more"));
            }
            if !subjects.is_empty() {
                found.push(TlsConfigError::new(key, format!("{text} ({})", subjects.join("; "))));
            }
        };

    let own: Vec<_> =
        stores.keys.iter().flat_map(|key| &key.cert).flat_map(|der| Certificate::parse(der)).collect();
    let leaves: Vec<_> = stores.keys.iter().flat_map(|key| Certificate::parse(&key.cert[0])).collect();
    let own_key = &stores.key_store_key;
    let trusted_key = &stores.trust_store_key;

    report(
        own_key,
        &leaves,
        |certificate| PublicKey::parse(certificate.x509.public_key().raw).is_ok_and(|key| key.is_pss()),
        "an RSASSA-PSS key works only with peers that use TLS 1.3",
    );

    // The other differences concern the verification of peers. The node's own chain is checked too, because
    // the certificates of its peers may be signed in the same way.
    if !verifies_peers {
        return found;
    }
    let Some(trust_store) = &stores.trust_store else { return found };
    let trusted: Vec<_> = trust_store.certificates().collect();
    for (key, certificates) in [(own_key, &own), (trusted_key, &trusted)] {
        report(
            key,
            certificates,
            |certificate| !certificate.is_self_issued() && !has_supported_signature(&certificate.x509),
            "a certificate is signed with an unsupported algorithm, such as SHA-1. Peers whose certificates \
             were signed likewise are rejected; reissue those with SHA-256",
        );
    }

    report(
        trusted_key,
        &trusted,
        |certificate| {
            !PublicKey::parse(certificate.x509.public_key().raw).is_ok_and(|key| key.is_supported())
        },
        "a trusted key is not supported, so peers that rely on it are rejected; use RSA with at least 2048 \
         bits, ECDSA on P-256, P-384 or P-521, or Ed25519",
    );

    report(
        trusted_key,
        &trusted,
        |certificate| certificate.is_trust_anchor() && is_outside_validity(certificate),
        if trust_store.is_strict {
            "a trusted CA has expired or is not valid yet, so its clients are rejected; renew it, or remove it"
        } else {
            "a trusted CA has expired or is not valid yet, and still admits its clients, as in Kafka; \
             give them certificates of a valid CA, and set ottla.ssl.strict.trust.enable=true"
        },
    );

    report(
        trusted_key,
        &trusted,
        is_outside_validity,
        "a trusted certificate has expired or is not valid yet. Java accepts a peer that presents this very \
         certificate, and Ottla does not; renew it",
    );

    report(
        trusted_key,
        &trusted,
        |certificate| certificate.x509.version() == X509Version::V1 && !certificate.is_trust_anchor(),
        "a trusted certificate has X.509 version 1 and is no root. Java lets it issue others, and Ottla trusts \
         only the certificate itself; if it is a CA, reissue it with basicConstraints=CA:TRUE",
    );

    report(
        trusted_key,
        &trusted,
        |certificate| !matches!(certificate.x509.name_constraints(), Ok(None)),
        "a trusted CA has name constraints. Java ignores them, and Ottla rejects peers outside them",
    );

    found
}

fn is_outside_validity(certificate: &Certificate<'_>) -> bool {
    check_validity(&certificate.x509, UnixTime::now()).is_err()
}
