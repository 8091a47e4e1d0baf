//! Certificate policies. A path needs a common policy only if one of its certificates requires that.
//!
//! A peer is accepted under any policy, so it matters only whether the policy tree is empty. Its deepest
//! level decides that, and is kept as a set. Source: RFC 5280 section 6.1; the JDK's `PolicyChecker`.

use std::collections::BTreeSet;

use rustls::CertificateError;
use x509_parser::extensions::PolicyMapping;
use x509_parser::prelude::ParsedExtension;

use super::{Certificate, violation};

/// 2.5.29.32.0.
const ANY_POLICY: &[u8] = &[0x55, 0x1d, 0x20, 0];

/// The content bytes of OIDs.
type Policies<'a> = BTreeSet<&'a [u8]>;

/// Checks `path`, which starts with the leaf and does not contain the trust anchor.
pub(super) fn check(path: &[&Certificate<'_>]) -> Result<(), CertificateError> {
    let mut valid = Policies::from([ANY_POLICY]);

    // The number of certificates after which a policy is required, mappings end, and anyPolicy ends.
    let [mut until_required, mut until_no_mapping, mut until_no_any] = [u32::MAX; 3];

    // The path is processed from the anchor's side down to the leaf, which has the index 0. A self-issued CA
    // does not count as a step, and may always assert anyPolicy.
    for (index, certificate) in path.iter().enumerate().rev() {
        let is_counted = index == 0 || !certificate.is_self_issued();
        valid = intersect(&valid, certificate, until_no_any > 0 || !is_counted);

        // A mapping concerns the certificates below, so that of the leaf has no effect.
        if index > 0 {
            for extension in certificate.extensions() {
                if let ParsedExtension::PolicyMappings(extension) = extension {
                    valid = map(&valid, &extension.mappings, until_no_mapping > 0)?;
                }
            }
        }

        for count in [&mut until_required, &mut until_no_mapping, &mut until_no_any] {
            *count = count.saturating_sub(is_counted.into());
        }

        // A certificate can only shorten the distances that those above it have set.
        for extension in certificate.extensions() {
            match extension {
                ParsedExtension::PolicyConstraints(constraints) => {
                    until_required =
                        until_required.min(constraints.require_explicit_policy.unwrap_or(u32::MAX));
                    until_no_mapping =
                        until_no_mapping.min(constraints.inhibit_policy_mapping.unwrap_or(u32::MAX));
                }
                ParsedExtension::InhibitAnyPolicy(inhibition) => {
                    until_no_any = until_no_any.min(inhibition.skip_certs)
                }
                _ => {}
            }
        }
    }

    // An empty set stays empty, and a requirement stays, so one check at the end is enough.
    if until_required == 0 && valid.is_empty() {
        return Err(violation("the chain requires a certificate policy, and has no common one"));
    }
    Ok(())
}

/// Returns the `expected` policies that `certificate` asserts.
fn intersect<'a>(
    expected: &Policies<'a>,
    certificate: &'a Certificate<'_>,
    allows_any: bool,
) -> Policies<'a> {
    let mut valid = Policies::new();
    for extension in certificate.extensions() {
        let ParsedExtension::CertificatePolicies(policies) = extension else { continue };
        for policy in policies {
            match policy.policy_id.as_bytes() {
                ANY_POLICY if allows_any => valid.extend(expected),
                ANY_POLICY => {}
                id if expected.contains(id) || expected.contains(ANY_POLICY) => {
                    valid.insert(id);
                }
                _ => {}
            }
        }
    }
    valid
}

/// Returns the policies that the next certificate may assert. An inhibited mapping removes its policy.
fn map<'a>(
    valid: &Policies<'a>,
    mappings: &'a [PolicyMapping<'_>],
    is_allowed: bool,
) -> Result<Policies<'a>, CertificateError> {
    let pairs = mappings
        .iter()
        .map(|mapping| (mapping.issuer_domain_policy.as_bytes(), mapping.subject_domain_policy.as_bytes()));
    if pairs.clone().any(|(from, to)| from == ANY_POLICY || to == ANY_POLICY) {
        return Err(violation("a policy mapping names anyPolicy"));
    }

    let mut expected = valid - &pairs.clone().map(|(from, _)| from).collect();
    expected.extend(pairs.filter(|(from, _)| is_allowed && valid.contains(from)).map(|(_, to)| to));
    Ok(expected)
}
