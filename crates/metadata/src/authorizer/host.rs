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

    /// Returns `None` for a text that no client matches, such as a host name. An address may have any
    /// notation, whereas Kafka 4.4 compares it as text.
    pub fn parse(text: &str) -> Option<Self> {
        let text = text.trim();
        if text == "*" {
            return Some(Self::ANY);
        }

        let Some((address, length)) = text.split_once('/') else {
            let address = parse_address(text)?.to_canonical();

            // No client has the address `0.0.0.0` or `::`, which looks like a wildcard.
            if address.is_unspecified() {
                return None;
            }
            return Self::block(address, width(address));
        };
        Self::block(parse_address(address)?, length.parse().ok()?)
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

/// Parses an IPv4 address, or an IPv6 address with optional brackets. Its zone is ignored, because the
/// address of a request has none.
fn parse_address(text: &str) -> Option<IpAddr> {
    let bare = text.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')).unwrap_or(text);
    if bare.contains(':') {
        let without_zone = bare.split_once('%').map_or(bare, |(address, _zone)| address);
        return without_zone.parse::<Ipv6Addr>().ok().map(IpAddr::V6);
    }

    // Unlike `Ipv4Addr`, Kafka accepts leading zeros in a CIDR block.
    let octets: Vec<u8> = bare.split('.').map(|octet| octet.parse().ok()).collect::<Option<_>>()?;
    Some(IpAddr::V4(Ipv4Addr::from(<[u8; 4]>::try_from(octets).ok()?)))
}
