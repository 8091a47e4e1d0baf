//! Bootstrap lists as users write them: with or without ports and listener names.

use std::net::Ipv6Addr;

use crate::address::{Address, ParseAddressError};

/// A list of brokers such as `localhost`, `kafka1:9092,[::1]` or `SSL://kafka1:9093`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BootstrapList {
    /// The addresses, at least one.
    pub addresses: Vec<Address>,
    /// Whether the protocol or listener name of any entry contains `SSL` or `TLS`.
    pub requires_tls: bool,
}

impl BootstrapList {
    /// The customary port of a client listener.
    pub const DEFAULT_PORT: u16 = 9092;

    /// Parses a comma-separated list of `[NAME://]HOST[:PORT]`. Empty entries are skipped.
    ///
    /// Errors: an entry is malformed or an HTTP URL, or the list is empty.
    pub fn parse(text: &str, default_port: u16) -> Result<Self, ParseAddressError> {
        let mut list = Self { addresses: Vec::new(), requires_tls: false };
        for entry in text.split(',').map(str::trim).filter(|entry| !entry.is_empty()) {
            let (name, address) = entry.split_once("://").unwrap_or(("", entry));
            let name = name.to_uppercase();
            list.requires_tls |= name.contains("SSL") || name.contains("TLS");

            let is_http = name == "HTTP" || name == "HTTPS";
            if is_http {
                return Err(ParseAddressError::new(entry));
            }

            let address = Address::parse_with_default_port(address.trim_end_matches('/'), default_port);
            list.addresses.push(address.map_err(|_| ParseAddressError::new(entry))?);
        }

        if list.addresses.is_empty() { Err(ParseAddressError::new(text)) } else { Ok(list) }
    }
}

impl std::fmt::Display for BootstrapList {
    /// Formats the addresses as [`Client::connect`](crate::Client::connect) expects them.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.addresses.iter().map(ToString::to_string).collect::<Vec<_>>().join(","))
    }
}

impl Address {
    /// Parses `HOST[:PORT]`. An IPv6 address needs brackets only before a port.
    ///
    /// Errors: `text` is malformed.
    pub fn parse_with_default_port(text: &str, default_port: u16) -> Result<Self, ParseAddressError> {
        if text.parse::<Ipv6Addr>().is_ok() {
            return Ok(Self::new(text, default_port));
        }

        // A bare number, such as `9092`, counts as a port without a host, and so is rejected. A resolver
        // would accept it as an IPv4 address.
        let has_port = text.contains(':') && !text.ends_with(']') || text.parse::<u32>().is_ok();
        let parsed = if has_port { text.parse() } else { format!("{text}:{default_port}").parse() };
        parsed.map_err(|_| ParseAddressError::new(text))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ports_and_listener_names_are_optional() {
        for (text, addresses, requires_tls) in [
            ("localhost", "localhost:9092", false),
            ("a:1, b,", "a:1,b:9092", false),
            ("::1,[::2],[::3]:3", "[::1]:9092,[::2]:9092,[::3]:3", false),
            ("PLAINTEXT://a:1/,PLAINTEXT_HOST://b", "a:1,b:9092", false),
            ("SASL_PLAINTEXT://a:1", "a:1", false),
            ("SASL_SSL://a:1", "a:1", true),
            ("a:1,external_tls://[::1]", "a:1,[::1]:9092", true),
        ] {
            let list = BootstrapList::parse(text, BootstrapList::DEFAULT_PORT).unwrap();
            assert_eq!((list.to_string().as_str(), list.requires_tls), (addresses, requires_tls), "{text}");
        }
        for text in ["", ",", "9092", ":9092", "a:", "a:70000", "SSL://", "https://a:1", "a b", "[::1"] {
            assert!(BootstrapList::parse(text, BootstrapList::DEFAULT_PORT).is_err(), "{text}");
        }
    }
}
