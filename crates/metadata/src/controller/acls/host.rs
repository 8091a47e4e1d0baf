//! Validation of the host of a new ACL: `*`, an address, or a CIDR block.
//!
//! Source: Kafka `AclControlManager.validateHostPattern`, `CidrUtils`.

use std::net::Ipv6Addr;

use ottla_protocol::error::ErrorCode;

use crate::api_error::ApiError;
use crate::features::MetadataVersion;

/// Checks the host of a new ACL. A host without a slash is not parsed, as in Kafka.
///
/// Errors: `UNSUPPORTED_VERSION` for a CIDR block before `metadata.version` 4.4-IV1; `INVALID_REQUEST` for an
/// empty host or a malformed block.
pub(super) fn validate(host: &str, version: MetadataVersion) -> Result<(), ApiError> {
    if host.is_empty() {
        return Err(ApiError::invalid_request("Host pattern cannot be null or empty"));
    }

    let Some((address, prefix)) = host.split_once('/') else { return Ok(()) };
    if !version.is_cidr_acl_supported() {
        let needed = MetadataVersion::IBP_4_4_IV1;
        let message = format!("CIDR-based ACL host patterns require metadata version {needed} or higher.");
        return Err(ApiError::new(ErrorCode::UNSUPPORTED_VERSION, message));
    }

    let checked = if host.contains(':') { check_ipv6(address, prefix) } else { check_ipv4(address, prefix) };
    checked.map_err(|reason| ApiError::invalid_request(format!("Invalid CIDR notation '{host}': {reason}")))
}

/// Checks an IPv4 block. `Ipv4Addr` is not used, because Kafka accepts leading zeros.
fn check_ipv4(address: &str, prefix: &str) -> Result<(), String> {
    let number = |text: &str, digits_max: usize| {
        let is_number = text.len() <= digits_max && text.bytes().all(|byte| byte.is_ascii_digit());
        if is_number { text.parse::<u16>().ok() } else { None }
    };
    let octets: Option<Vec<_>> = address.splitn(4, '.').map(|octet| number(octet, 3)).collect();
    let (Some(&[a, b, c, d]), Some(length)) = (octets.as_deref(), number(prefix, 2)) else {
        return Err(format!("Could not parse [{address}/{prefix}]"));
    };

    let limits = [(a, 255), (b, 255), (c, 255), (d, 255), (length, 32)];
    match limits.into_iter().find(|(value, max)| value > max) {
        Some((value, max)) => Err(format!("Value [{value}] not in range [0,{max}]")),
        None => Ok(()),
    }
}

/// Checks an IPv6 block. The address may have brackets and a numeric zone. Unlike in Kafka, a zone cannot be
/// the name of an interface, whose existence would depend on the controller's machine.
fn check_ipv6(address: &str, prefix: &str) -> Result<(), String> {
    let reject = |reason: &str| Err(format!("Could not parse [{address}/{prefix}] - {reason}"));
    match prefix.parse::<i32>() {
        Ok(0..=128) => {}
        Ok(_) => return reject("prefix length must be between 0 and 128"),
        Err(_) => return reject("invalid prefix length"),
    }

    let bare = address.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')).unwrap_or(address);
    let zoned = bare.split_once('%').filter(|(_, zone)| zone.parse::<u32>().is_ok());
    match zoned.map_or(bare, |(bare, _)| bare).parse::<Ipv6Addr>() {
        Ok(parsed) if parsed.to_ipv4_mapped().is_none() => Ok(()),
        Ok(_) => Err(format!("Could not parse [{address}] - not an IPv6 address")),
        Err(_) => Err(format!("Could not parse [{address}]")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The expected results come from Kafka 4.4.0's `CidrUtils`.
    #[test]
    fn cidr_blocks_are_validated_as_in_kafka() {
        let check = |host| validate(host, MetadataVersion::IBP_4_4_IV1);
        for host in [
            "*",
            "any-name",
            "10.0.0.1/0",
            "10.0.0.1/32",
            "::/0",
            "2001:db8::/128",
            "[::1]/128",
            "fe80::1%1/64",
        ] {
            assert_eq!(check(host), Ok(()), "{host}");
        }
        for (host, reason) in [
            ("10.0.0.1/33", "Value [33] not in range [0,32]"),
            ("256.0.0.0/8", "Value [256] not in range [0,255]"),
            ("010.0.0.0/008", "Could not parse [010.0.0.0/008]"),
            ("10.0.0/8", "Could not parse [10.0.0/8]"),
            ("10.0.0.0/", "Could not parse [10.0.0.0/]"),
            ("10.0.0.0/+8", "Could not parse [10.0.0.0/+8]"),
            ("10.0.0.0/8/8", "Could not parse [10.0.0.0/8/8]"),
            ("host/8", "Could not parse [host/8]"),
            ("2001:db8::/-1", "Could not parse [2001:db8::/-1] - prefix length must be between 0 and 128"),
            ("::1/8/8", "Could not parse [::1/8/8] - invalid prefix length"),
            ("2001:zz::/32", "Could not parse [2001:zz::]"),
            ("::ffff:10.0.0.0/104", "Could not parse [::ffff:10.0.0.0] - not an IPv6 address"),
        ] {
            let expected = ApiError::invalid_request(format!("Invalid CIDR notation '{host}': {reason}"));
            assert_eq!(check(host), Err(expected));
        }
    }
}
