//! The certificate authority (CA) of a cluster in secure mode.

use std::time::SystemTime;

use anyhow::Context;
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer,
    KeyPair, KeyUsagePurpose, date_time_ymd,
};

/// The common name of every node's certificate. All nodes are one principal, so that a new node needs no
/// change on the others.
pub(super) const NODE_NAME: &str = "ottla-node";

const CA_LIFETIME_YEARS: i32 = 30;
const NODE_LIFETIME_YEARS: i32 = 10;
/// Length of the average Gregorian year, in seconds.
const YEAR_SECONDS: u64 = 31_556_952;

/// An ECDSA P-256 key with its self-signed certificate.
pub(super) struct Authority {
    key: KeyPair,
    /// The certificate as PEM.
    certificate: String,
}

impl Authority {
    pub(super) fn generate() -> anyhow::Result<Self> {
        let key = KeyPair::generate()?;
        let certificate = ca_params(&key).self_signed(&key)?.pem();
        Ok(Self { key, certificate })
    }

    /// Parses the text of [`Self::to_pem`].
    pub(super) fn from_pem(text: &str) -> anyhow::Result<Self> {
        const EXPECTED: &str =
            "expected a private key and a certificate, as `ottla serve --secure` writes them";
        let (key, certificate) = text.split_at(text.find("-----BEGIN CERTIFICATE-----").context(EXPECTED)?);
        // The parser's error may quote the key.
        let key = KeyPair::from_pem(key).ok().context(EXPECTED)?;
        Ok(Self { key, certificate: certificate.lines().flat_map(|line| [line, "\n"]).collect() })
    }

    /// Returns the key and the certificate.
    pub(super) fn to_pem(&self) -> String {
        self.key.serialize_pem() + &self.certificate
    }

    pub(super) fn certificate(&self) -> &str {
        &self.certificate
    }

    /// Returns a PEM key store with a new key, whose certificate is valid for a server with these host names
    /// or IP addresses, and for a client.
    pub(super) fn issue_node_certificate(&self, hosts: Vec<String>) -> anyhow::Result<String> {
        let names = CertificateParams::new(hosts).context("a host name of this node is not ASCII")?;
        let mut params = params(NODE_NAME, NODE_LIFETIME_YEARS);
        params.subject_alt_names = names.subject_alt_names;
        params.is_ca = IsCa::ExplicitNoCa;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages =
            vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        params.use_authority_key_identifier_extension = true;

        let key = KeyPair::generate()?;
        let certificate = params.signed_by(&key, &Issuer::new(ca_params(&self.key), &self.key))?;
        Ok(key.serialize_pem() + &certificate.pem())
    }
}

/// Returns the parameters of the CA's certificate. The name derives from the key, so that it differs among
/// clusters, and so that every node computes the same issuer. It must therefore never change.
fn ca_params(key: &KeyPair) -> CertificateParams {
    let id = hex::encode(key.public_key_raw().iter().rev().take(6).copied().collect::<Vec<u8>>());
    let mut params = params(&format!("Ottla cluster CA {id}"), CA_LIFETIME_YEARS);
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    params
}

fn params(common_name: &str, lifetime_years: i32) -> CertificateParams {
    let elapsed = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
    let year = 1970 + i32::from(u8::try_from(elapsed.as_secs() / YEAR_SECONDS).unwrap_or(u8::MAX));

    let mut params = CertificateParams::default();
    // The validity starts in the past, for clients whose clocks are behind.
    params.not_before = date_time_ymd(year - 1, 1, 1);
    params.not_after = date_time_ymd(year + lifetime_years, 12, 31);
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, common_name);
    params
}
