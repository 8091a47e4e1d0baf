//! Name constraints: the names for which a CA may issue certificates.
//!
//! Source: RFC 5280 section 4.2.1.10; the JDK's `NameConstraintsExtension`.

use std::net::IpAddr;

use rustls::CertificateError;
use x509_parser::asn1_rs::Oid;
use x509_parser::oid_registry::{OID_X509_EXT_NAME_CONSTRAINTS, OID_X509_EXT_SUBJECT_ALT_NAME};

use super::{Certificate, Role, violation};
use crate::tls::der::{CONTEXT_0, Element};
use crate::tls::name::CanonicalName;

/// Maximum number of comparisons between the names of a certificate and the constraints of one CA.
const COMPARISON_COUNT_MAX: usize = 250_000;

/// A `GeneralName`. Host names are in lower case.
enum Name {
    Email(String),
    Dns(String),
    Directory(CanonicalName),
    Uri(String),
    /// An address, or in a constraint an address and a mask.
    Ip(Vec<u8>),
    /// A form that cannot be compared, with its tag.
    Other(u8),
}

/// Checks the names of `issued`, which starts with the leaf, against the constraints of `issuer`.
pub(super) fn check(
    issuer: &Certificate<'_>,
    issued: &[&Certificate<'_>],
    role: Role,
) -> Result<(), CertificateError> {
    let Some(lists) = extension(issuer, &OID_X509_EXT_NAME_CONSTRAINTS)? else { return Ok(()) };
    let constraints = subtrees(&lists, CONTEXT_0).zip(subtrees(&lists, CONTEXT_0 + 1));
    let (permitted, excluded) = constraints.ok_or_else(|| violation("a name constraint is not supported"))?;

    for (index, certificate) in issued.iter().enumerate() {
        // RFC 5280 exempts a self-issued certificate, unless it is the leaf.
        if index > 0 && certificate.is_self_issued() {
            continue;
        }

        let names = names(certificate, (index == 0).then_some(role))?;
        if names.len() * (permitted.len() + excluded.len()) > COMPARISON_COUNT_MAX {
            return Err(violation("a certificate has too many names for the name constraints"));
        }

        // Only the constraints of a name's form apply to it, such as those for DNS names. It must be in one
        // of the permitted subtrees, if there are any, and in no excluded one. A comparison that cannot be
        // decided counts against the name.
        let is_allowed = |name: &Name| {
            let mut permitted = permitted.iter().filter(|base| base.has_form_of(name)).peekable();
            let mut excluded = excluded.iter().filter(|base| base.has_form_of(name));
            (permitted.peek().is_none() || permitted.any(|base| base.contains(name) == Some(true)))
                && excluded.all(|base| base.contains(name) == Some(false) && !name.covers(base, role))
        };
        if !names.iter().all(is_allowed) {
            return Err(violation("a name is outside the name constraints of a CA"));
        }
    }
    Ok(())
}

/// Returns the elements of an extension that is a sequence.
fn extension<'a>(
    certificate: &Certificate<'a>,
    oid: &Oid<'_>,
) -> Result<Option<Vec<Element<'a>>>, CertificateError> {
    let extension = certificate.x509.get_extension_unique(oid).map_err(|_| CertificateError::BadEncoding)?;
    let elements = extension.map(|extension| Element::parse(extension.value)?.children());
    elements.map(|elements| elements.ok_or(CertificateError::BadEncoding)).transpose()
}

/// Returns the bases of the list with `tag`, or `None` if a subtree has a minimum or a maximum.
fn subtrees(lists: &[Element<'_>], tag: u8) -> Option<Vec<Name>> {
    let mut bases = Vec::new();
    for list in lists.iter().filter(|list| list.tag == tag) {
        for subtree in list.children()? {
            match subtree.children()?[..] {
                [base] | [base, Element { tag: 0x80, content: [0], .. }] => bases.push(Name::parse(&base)?),
                _ => return None,
            }
        }
    }
    Some(bases)
}

/// Returns the names to which constraints apply. `role` is set for the leaf.
fn names(certificate: &Certificate<'_>, role: Option<Role>) -> Result<Vec<Name>, CertificateError> {
    let alternatives = extension(certificate, &OID_X509_EXT_SUBJECT_ALT_NAME)?;
    let names: Option<Vec<_>> = alternatives.iter().flatten().map(Name::parse).collect();
    let mut names = names.ok_or(CertificateError::BadEncoding)?;

    let subject = certificate.x509.subject();
    if !certificate.subject.is_empty() {
        names.push(Name::Directory(certificate.subject.clone()));
    }

    // The email addresses in the subject count only if the certificate has no alternative names.
    if alternatives.is_none() {
        for address in subject.iter_email() {
            let address = address.as_str().map_err(|_| CertificateError::BadEncoding)?;
            names.push(Name::Email(address.to_lowercase()));
        }
    }

    // The common name stands in for a missing host name, so it must not escape the constraints. Of several
    // common names, the check of the host name also takes the last.
    let common_name = subject.iter_common_name().last().and_then(|attribute| attribute.as_str().ok());
    let fallback = common_name.zip(role).and_then(|(name, role)| match name.parse() {
        Ok(IpAddr::V4(address)) => Some(Name::Ip(address.octets().into())),
        Ok(IpAddr::V6(address)) => Some(Name::Ip(address.octets().into())),
        Err(_) => {
            // A server's name is compared with hosts, whatever it looks like. A client's name counts as a
            // host only if it has a letter and no empty label.
            let is_server = role == Role::Server;
            let symbols = if is_server { ".-_*" } else { ".-" };
            let is_host = name
                .chars()
                .all(|character| character.is_ascii_alphanumeric() || symbols.contains(character))
                && (is_server || (name.contains(char::is_alphabetic) && !name.split('.').any(str::is_empty)));
            is_host.then(|| Name::Dns(name.to_lowercase()))
        }
    });
    if let Some(fallback) = fallback
        && !names.iter().any(|name| name.has_form_of(&fallback))
    {
        names.push(fallback);
    }
    Ok(names)
}

impl Name {
    fn parse(element: &Element<'_>) -> Option<Self> {
        let text = || str::from_utf8(element.content).ok().map(str::to_ascii_lowercase);
        Some(match element.tag {
            0x81 => Self::Email(text()?),
            0x82 => Self::Dns(text()?),
            0xa4 => Self::Directory(CanonicalName::parse(element.content)?),
            0x86 => Self::Uri(text()?),
            0x87 => Self::Ip(element.content.to_vec()),
            tag @ (0xa0 | 0xa3 | 0xa5 | 0x88) => Self::Other(tag),
            _ => return None,
        })
    }

    fn has_form_of(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Other(own), Self::Other(other)) => own == other,
            _ => std::mem::discriminant(self) == std::mem::discriminant(other),
        }
    }

    /// Returns whether the subtree with this base contains `name`, or `None` if that cannot be decided.
    fn contains(&self, name: &Self) -> Option<bool> {
        Some(match (self, name) {
            (Self::Email(base), Self::Email(name)) if base.contains('@') => base == name,
            (Self::Email(base), Self::Email(name)) => is_in_domain(name.rsplit_once('@')?.1, base),
            (Self::Dns(base), Self::Dns(name)) => {
                is_in_domain(name, base) || is_in_domain(name, &format!(".{base}"))
            }
            (Self::Directory(base), Self::Directory(name)) => name.starts_with(base),
            (Self::Uri(base), Self::Uri(name)) => {
                let authority = name.split_once("://")?.1.split(['/', '?', '#']).next()?;
                is_in_domain(authority.rsplit('@').next()?.split(':').next()?, base)
            }
            (Self::Ip(base), Self::Ip(name)) if base.len() == 2 * name.len() => {
                let (network, mask) = base.split_at(name.len());
                network.iter().zip(mask).zip(name).all(|((network, mask), name)| (network ^ name) & mask == 0)
            }
            // Active Directory writes an empty address for "any".
            (Self::Ip(base), Self::Ip(_)) if base.is_empty() => true,

            // An IPv4 constraint contains no IPv6 address, and the reverse.
            (Self::Ip(base), Self::Ip(_)) if [8, 32].contains(&base.len()) => false,
            _ => return None,
        })
    }

    /// Returns `true` if this is a wildcard with which a server could claim the host name `base`.
    fn covers(&self, base: &Self, role: Role) -> bool {
        match (self, base, role) {
            (Self::Dns(pattern), Self::Dns(host), Role::Server) => {
                crate::tls::host_name::matches_pattern(pattern, host)
            }
            _ => false,
        }
    }
}

/// Returns `true` if `host` is `base`, or is below a `base` that is empty or starts with a dot.
fn is_in_domain(host: &str, base: &str) -> bool {
    let host = host.trim_end_matches('.');
    let base = base.trim_end_matches('.');
    host == base || ((base.is_empty() || base.starts_with('.')) && host.ends_with(base))
}
