//! The times at which the certificates in use expire.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use rustls::pki_types::CertificateDer;

use super::name;
use super::stores::Stores;
use super::trust::{Certificate, TrustStore, parse_certificate};

/// Maximum number of certificates in a path. Certificates can name each other as issuers.
const PATH_LENGTH_MAX: usize = 11;
/// Maximum size in bytes of the encoded subject and issuer of a sent CA certificate, together.
const NAMES_SIZE_MAX: usize = 2048;

/// The end of a certificate's validity.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Expiry {
    /// The subject, in the form of RFC 2253.
    pub subject: String,
    /// `notAfter`, as a Unix time in seconds.
    pub not_after: i64,
    /// `false` for the first certificate of a chain.
    pub is_issuer: bool,
}

impl Stores {
    /// Returns the expiry of each certificate of the key store and of its issuers, sorted by subject. Other
    /// trusted certificates are omitted: a bundle of public roots always has some that expire soon.
    ///
    /// It may block, to load the roots of the operating system.
    #[must_use]
    pub fn expiries(&self) -> Vec<Expiry> {
        let mut by_algorithm = BTreeMap::<u8, Vec<Expiry>>::new();
        for key in &self.keys {
            let path = of_path(&key.cert, &self.trust());
            by_algorithm.entry(u8::from(key.key.algorithm())).or_default().extend(path);
        }
        merge(by_algorithm.into_values())
    }
}

/// Returns one expiry for each subject, given the expiries of each key algorithm.
fn merge(by_algorithm: impl IntoIterator<Item = Vec<Expiry>>) -> Vec<Expiry> {
    // A store may keep an old entry beside its renewal, and a listener then selects the valid one.
    let mut merged: Vec<Expiry> = Vec::new();
    for mut expiries in by_algorithm {
        expiries.sort_by_key(|expiry| (expiry.subject.clone(), Reverse(expiry.not_after)));
        expiries.dedup_by(|later, first| later.subject == first.subject);
        merged.extend(expiries);
    }

    // A key of another algorithm is no renewal, because a client may support only one of them.
    merged.sort_by_key(|expiry| (expiry.subject.clone(), expiry.not_after));
    merged.dedup_by(|later, first| later.subject == first.subject);
    merged
}

/// Returns the expiries from the leaf of `chain` up to a trusted certificate. Of several versions of an
/// issuer, the one that lasts longest counts, because peers skip an expired cross-certificate.
pub(super) fn of_path(chain: &[CertificateDer<'_>], trust: &TrustStore) -> Vec<Expiry> {
    // A peer can append unsigned certificates, and formatting a name can take quadratic time.
    let candidates: Vec<_> = chain.iter().take(PATH_LENGTH_MAX).filter(|der| has_short_names(der)).collect();
    let sent = || candidates.iter().copied().filter_map(|der| Certificate::parse(der).ok());

    let mut expiries = Vec::new();
    let mut next = chain.first().and_then(|der| Certificate::parse(der).ok());
    while let Some(certificate) = next {
        let subject = name::rfc2253(certificate.x509.subject().as_raw()).unwrap_or_default();
        let is_issuer = !expiries.is_empty();
        expiries.push(Expiry { subject, not_after: not_after(&certificate), is_issuer });
        if certificate.is_self_issued() || expiries.len() == PATH_LENGTH_MAX {
            break;
        }

        let sent_issuers = sent().filter(|issuer| issuer.subject == certificate.issuer);
        next = sent_issuers.chain(trust.named(&certificate.issuer)).max_by_key(not_after);
    }
    expiries
}

pub(super) fn has_short_names(der: &[u8]) -> bool {
    let Ok(x509) = parse_certificate(der) else { return false };
    x509.subject().as_raw().len() + x509.issuer().as_raw().len() <= NAMES_SIZE_MAX
}

fn not_after(certificate: &Certificate<'_>) -> i64 {
    certificate.x509.validity().not_after.timestamp()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_key_of_the_same_algorithm_is_a_renewal() {
        let expiry = |not_after| Expiry { subject: "CN=broker".to_owned(), not_after, is_issuer: false };
        let ec = vec![expiry(30)];
        let rsa = vec![expiry(10), expiry(20)];

        assert_eq!(merge([ec, rsa]), [expiry(20)]);
    }
}
