//! Comparison of a server's certificate with the host name that the client connected to.
//!
//! Source: RFC 2818 section 3.1; the JDK's `HostnameChecker`.

use std::net::IpAddr;

use x509_parser::prelude::{GeneralName, X509Certificate};

/// Returns `true` if `certificate` is valid for `host`. An IP address must be among the subject alternative
/// names. A DNS name is compared with the common name if the certificate has no DNS names.
pub(super) fn matches(certificate: &X509Certificate<'_>, host: &str) -> bool {
    let Ok(extension) = certificate.subject_alternative_name() else { return false };
    let names = extension.map_or(&[][..], |extension| &extension.value.general_names);

    let octets = match host.parse() {
        Ok(IpAddr::V4(address)) => address.octets().to_vec(),
        Ok(IpAddr::V6(address)) => address.octets().to_vec(),
        Err(_) => {
            let mut patterns: Vec<_> = names.iter().filter_map(dns_name).collect();
            if patterns.is_empty() {
                patterns
                    .extend(certificate.subject().iter_common_name().last().and_then(|cn| cn.as_str().ok()));
            }
            return patterns.iter().any(|pattern| matches_pattern(pattern, host));
        }
    };

    names.iter().any(|name| matches!(name, GeneralName::IPAddress(bytes) if *bytes == octets))
}

fn dns_name<'a>(name: &GeneralName<'a>) -> Option<&'a str> {
    if let GeneralName::DNSName(name) = name { Some(name) } else { None }
}

/// Compares without case. A `*` in the first of several labels stands for any text within that label.
pub(super) fn matches_pattern(pattern: &str, host: &str) -> bool {
    let pattern = pattern.to_ascii_lowercase();
    let host = host.trim_end_matches('.').to_ascii_lowercase();

    let (Some((first, domain)), Some((label, host_domain))) = (pattern.split_once('.'), host.split_once('.'))
    else {
        return pattern == host;
    };
    domain == host_domain
        && match first.split_once('*') {
            Some((prefix, suffix)) => label.strip_prefix(prefix).is_some_and(|rest| rest.ends_with(suffix)),
            None => first == label,
        }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wildcard_covers_one_label() {
        for (pattern, host, expected) in [
            ("Kafka.example.com", "kafka.EXAMPLE.com.", true),
            ("*.example.com", "a.example.com", true),
            ("kafka-*.example.com", "kafka-1.example.com", true),
            ("kafka-*.example.com", "other-1.example.com", false),
            ("*.example.com", "a.b.example.com", false),
            ("*.example.com", "example.com", false),
            ("a.*.com", "a.example.com", false),
            ("*", "localhost", false),
        ] {
            assert_eq!(matches_pattern(pattern, host), expected, "{pattern} {host}");
        }
    }
}
