//! The host of an ACL, as a set of addresses.
//!
//! Source: Kafka `StandardAuthorizerData.findResult`, `CidrUtils`.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// `*`, or a CIDR block. A single address is a block of full length.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Host {
    /// Number of bits of an address: 32, 128, or 0 for `*`.
    width: u8,
    /// Number of leading bits that an address must share with `network`.
    length: u8,
    /// Those leading bits, in the lowest positions.
    network: u128,
}

impl Host {
    /// The wildcard, which sorts before every block.
    pub const ANY: Self = Self { width: 0, length: 0, network: 0 };

    /// Returns `None` for a text that no client matches. Kafka compares an address as text, so a host name or
    /// an abbreviated IPv6 address such as `::1` never matches.
    pub fn parse(text: &str) -> Option<Self> {
        if text == "*" {
            return Some(Self::ANY);
        }

        let Some((address, length)) = text.split_once('/') else {
            let text = without_zone(text);
            let address = text.parse::<IpAddr>().ok().filter(|address| java_text(*address) == text)?;
            return Self::block(address, width(address));
        };

        let address = if address.contains(':') {
            let bare = address.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')).unwrap_or(address);
            IpAddr::V6(without_zone(bare).parse::<Ipv6Addr>().ok()?)
        } else {
            // Unlike `Ipv4Addr`, Kafka accepts leading zeros here.
            let octets: Vec<u8> =
                address.split('.').map(|octet| octet.parse().ok()).collect::<Option<_>>()?;
            IpAddr::V4(Ipv4Addr::from(<[u8; 4]>::try_from(octets).ok()?))
        };
        Self::block(address, length.parse().ok()?)
    }

    /// Returns every host that contains `address`, in ascending order.
    pub fn containing(address: IpAddr) -> impl Iterator<Item = Self> {
        let address = address.to_canonical();
        let blocks = (0..=width(address)).filter_map(move |length| Self::block(address, length));
        std::iter::once(Self::ANY).chain(blocks)
    }

    fn block(address: IpAddr, length: u8) -> Option<Self> {
        let bits = match address {
            IpAddr::V4(address) => u128::from(address.to_bits()),
            IpAddr::V6(address) => address.to_bits(),
        };
        let width = width(address);
        let network = bits.checked_shr(u32::from(width.checked_sub(length)?)).unwrap_or(0);
        Some(Self { width, length, network })
    }
}

fn width(address: IpAddr) -> u8 {
    if address.is_ipv4() { 32 } else { 128 }
}

/// Removes the zone of a link-local IPv6 address, which the address of a request does not have.
fn without_zone(text: &str) -> &str {
    match text.split_once('%') {
        Some((address, _zone)) if text.contains(':') => address,
        _ => text,
    }
}

/// Formats an address like Java's `InetAddress.getHostAddress`.
fn java_text(address: IpAddr) -> String {
    match address.to_canonical() {
        IpAddr::V4(address) => address.to_string(),
        IpAddr::V6(address) => address.segments().map(|segment| format!("{segment:x}")).join(":"),
    }
}
