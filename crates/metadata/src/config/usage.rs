//! The names under which usage is counted: patterns of client ids, and the zones of addresses.

use std::net::IpAddr;

use super::StaticConfigError;
use crate::authorizer::host::Host;

/// The principal or the client id of the usage for which there was no room under its own name.
pub const OTHER_USERS: &str = "(other)";
/// The principal of the records that a node writes without a connection, such as those of a mirror.
pub const NODE_PRINCIPAL: &str = "(node)";

/// Number of bytes at the start of a client id that determine its pattern. The protocol allows 32 KiB.
const CLIENT_ID_SIZE_MAX: usize = 255;
/// Number of characters of a UUID with its dashes.
const UUID_SIZE: usize = 36;
/// Minimum number of hexadecimal digits in a word that is taken for a hash.
const HASH_SIZE_MIN: usize = 8;

/// Returns `client_id` with `*` for each UUID, hexadecimal hash and number, so that the instances of an
/// application have one name. For example, `checkout-17` becomes `checkout-*`.
#[must_use]
pub fn client_pattern(client_id: &str) -> String {
    let mut rest = &client_id[..client_id.floor_char_boundary(CLIENT_ID_SIZE_MAX)];
    let mut pattern = String::with_capacity(rest.len());
    let mut is_word_start = true;

    while let Some(first) = rest.chars().next() {
        let generated_size = if starts_with_uuid(rest) {
            UUID_SIZE
        } else if is_word_start && let Some(size) = hash_size(rest) {
            size
        } else {
            rest.bytes().take_while(u8::is_ascii_digit).count()
        };

        if generated_size > 0 {
            pattern.push('*');
            rest = &rest[generated_size..];
        } else {
            pattern.push(first);
            rest = &rest[first.len_utf8()..];
        }
        is_word_start = !first.is_ascii_alphanumeric();
    }
    pattern
}

/// The value of `ottla.usage.zone.networks`: CIDR blocks, each with the `broker.rack` of its zone.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ZoneNetworks(Vec<(Host, String)>);

impl ZoneNetworks {
    /// Parses entries such as `a=10.0.0.0/20`. Errors: an entry has another form.
    pub fn parse(entries: &[String]) -> Result<Self, StaticConfigError> {
        let mut networks = Vec::new();
        for entry in entries {
            let (zone, block) = entry.split_once('=').unwrap_or_default();
            match Host::parse(block.trim()) {
                Some(block) if !zone.is_empty() => networks.push((block, zone.trim().to_owned())),
                _ => {
                    return Err(StaticConfigError::InvalidValue(format!(
                        "Invalid value {entry} for configuration ottla.usage.zone.networks: expected a rack \
                         and a CIDR block, such as a=10.0.0.0/20"
                    )));
                }
            }
        }
        Ok(Self(networks))
    }

    /// Returns the zone of the smallest block that contains `address`, or `None` if no block does.
    #[must_use]
    pub fn zone_of(&self, address: IpAddr) -> Option<&str> {
        let contains = |block: Host| Host::containing(address).any(|host| host == block);
        let (_, zone) = self.0.iter().filter(|(block, _)| contains(*block)).max()?;
        Some(zone)
    }
}

fn starts_with_uuid(text: &str) -> bool {
    let Some(start) = text.as_bytes().get(..UUID_SIZE) else { return false };
    start.iter().enumerate().all(|(index, byte)| match index {
        8 | 13 | 18 | 23 => *byte == b'-',
        _ => byte.is_ascii_hexdigit(),
    })
}

/// Returns the size of the first word of `text`, if that word is a hexadecimal hash.
fn hash_size(text: &str) -> Option<usize> {
    let size = text.bytes().take_while(u8::is_ascii_alphanumeric).count();
    let is_hash = size >= HASH_SIZE_MIN && text.bytes().take(size).all(|byte| byte.is_ascii_hexdigit());
    is_hash.then_some(size)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pattern_replaces_uuids_hashes_and_numbers() {
        for (client_id, expected) in [
            ("", ""),
            ("rdkafka", "rdkafka"),
            ("consumer-café-17", "consumer-café-*"),
            ("worker12", "worker*"),
            ("app-c1f0e2aa-beef-4c1d-9a7b-0123456789ab-StreamThread-1", "app-*-StreamThread-*"),
            ("feed@f3a9c07d21be", "feed@*"),
        ] {
            assert_eq!(client_pattern(client_id), expected);
        }
        assert_eq!(client_pattern(&"é".repeat(1000)), "é".repeat(127));
    }

    #[test]
    fn smallest_block_determines_zone() {
        let zones = ZoneNetworks::parse(&["a=10.0.16.0/20".into(), "b=10.0.0.0/8".into()]).unwrap();
        let addresses = ["10.0.16.1", "::ffff:10.1.0.1", "11.0.0.1"];
        assert_eq!(addresses.map(|text| zones.zone_of(text.parse().unwrap())), [Some("a"), Some("b"), None]);

        for invalid in ["a", "=10.0.0.0/8", "a=10.0.0.0/33"] {
            assert!(ZoneNetworks::parse(&[invalid.into()]).is_err(), "{invalid}");
        }
    }
}
