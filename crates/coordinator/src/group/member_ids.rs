//! Seeded generator of member ids.

use ottla_protocol::random::Random;
use ottla_protocol::wire::STRING_BYTES_MAX;

/// Maximum bytes of the prefix of a member id, with which the id fits a string of the protocol.
pub(super) const PREFIX_SIZE_MAX: usize = STRING_BYTES_MAX - "-00000000-0000-0000-0000-000000000000".len();

/// Generates member ids. The same seed yields the same ids.
#[derive(Debug)]
pub(super) struct MemberIds {
    random: Random,
}

impl MemberIds {
    pub(super) fn new(seed: u64) -> Self {
        Self { random: Random::new(seed) }
    }

    /// Mixes in `entropy`, so that the ids differ from those of an earlier coordinator with the same seed.
    pub(super) fn reseed(&mut self, entropy: u64) {
        self.random = Random::new(self.random.next_u64() ^ entropy);
    }

    /// Returns `<prefix>-<random uuid>`. The prefix is the member's instance id, or else its client id.
    /// Source: Kafka `ClassicGroup.generateMemberId`.
    pub(super) fn next(&mut self, prefix: &str) -> String {
        let bits = (u128::from(self.random.next_u64()) << 64) | u128::from(self.random.next_u64());
        // A version 4 UUID, like those of `java.util.UUID.randomUUID`.
        let id = (bits & !(0xf << 76) & !(0x3 << 62)) | (0x4 << 76) | (0x2 << 62);
        let hex = format!("{id:032x}");
        format!("{prefix}-{}-{}-{}-{}-{}", &hex[..8], &hex[8..12], &hex[12..16], &hex[16..20], &hex[20..])
    }

    /// Returns a random UUID in Kafka's 22-character format. Source: Kafka `Uuid.randomUuid`.
    pub(super) fn next_uuid(&mut self) -> String {
        self.random.uuid().to_string()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn member_id_is_prefix_and_version_4_uuid() {
        let mut ids = MemberIds::new(7);
        let id = ids.next("consumer-a-1");
        let uuid = id.strip_prefix("consumer-a-1-").unwrap();
        let parts: Vec<usize> = uuid.split('-').map(str::len).collect();
        assert_eq!(parts, [8, 4, 4, 4, 12]);
        assert_eq!(&uuid[14..15], "4");
        assert!("89ab".contains(&uuid[19..20]), "{uuid}");
        assert_ne!(ids.next("consumer-a-1"), id);
        assert_eq!(MemberIds::new(7).next("consumer-a-1"), id);
    }
}
