//! Hints that make librdkafka refresh its metadata after another broker was fenced
//! (docs/design/membership.md#leases).
//!
//! A producer waits a minute for a hung broker, and learns nothing from the others meanwhile. After a
//! refresh, librdkafka 2.10 and later drops a broker that is no longer listed, and sends its batches to the
//! new leaders. So each such connection has the batches of one partition rejected with
//! `NOT_LEADER_OR_FOLLOWER` for a moment. Only idempotent producers get the hint, because the retries of
//! others can reorder records. The Java client must never get it: it would send its Metadata request to the
//! hung broker.

use std::collections::BTreeMap;
use std::time::Duration;

use ottla_metadata::delta::MetadataChanges;
use ottla_metadata::image::MetadataImage;
use ottla_protocol::record::BatchHeader;
use ottla_protocol::time::Monotonic;
use ottla_protocol::types::PartitionId;

use crate::request::ConnectionId;
use crate::request::connection::ConnectionState;
use crate::shard::context::ShardContext;
use crate::shard::rpc::produce::AppendParams;

/// Time for which a partition's batches are rejected.
const REJECTION_TIME: Duration = Duration::from_millis(100);
/// Time after a fence within which hints are sent: the default `socket.timeout.ms` of librdkafka.
const HINT_TIME: Duration = Duration::from_secs(60);
/// The first version of librdkafka that drops unlisted brokers.
const VERSION_MIN: (u32, u32) = (2, 10);

/// The state of the hint for one connection.
#[derive(Clone, Copy, Debug)]
enum Hint {
    /// No broker has failed since the connection was opened.
    Unneeded,
    /// A broker has failed, and the next suitable batch starts the hint.
    Due,
    /// The batches for `partition` are rejected before the time `until`.
    Rejecting { partition: PartitionId, until: Monotonic },
}

/// The librdkafka connections of one shard.
#[derive(Debug, Default)]
pub(crate) struct RefreshHints {
    connections: BTreeMap<ConnectionId, Hint>,
    /// The time after which no hint is due.
    active_until: Monotonic,
}

impl RefreshHints {
    /// Tracks a connection after its ApiVersions request, if its client is one that the hint helps.
    pub fn register(&mut self, connection: &ConnectionState) {
        let software = connection.software();
        if librdkafka_version(software.name(), software.version()) >= Some(VERSION_MIN) {
            self.connections.entry(connection.id()).or_insert(Hint::Unneeded);
        }
    }

    pub fn disconnected(&mut self, connection: ConnectionId) {
        self.connections.remove(&connection);
    }

    /// Makes the hints due if `image`, which follows that of `cx`, has fenced another broker without a
    /// controlled shutdown.
    pub fn on_metadata(
        &mut self,
        cx: &ShardContext,
        image: &MetadataImage,
        changes: &MetadataChanges,
        now: Monotonic,
    ) {
        let has_failed = |id| {
            id != cx.identity.node_id
                && cx.image.cluster.is_active(id)
                && image
                    .cluster
                    .broker(id)
                    .is_some_and(|broker| broker.fenced && !broker.in_controlled_shutdown)
        };

        if cx.config.node.failure_detection.is_some() && changes.brokers.iter().copied().any(has_failed) {
            self.connections.values_mut().for_each(|hint| *hint = Hint::Due);
            self.active_until = now + HINT_TIME;
        }
    }

    /// Returns `true` if this batch is to carry a hint. The partition's shard rejects it only if that is
    /// safe.
    #[inline]
    pub fn rejects(
        &mut self,
        cx: &ShardContext,
        params: &AppendParams,
        id: PartitionId,
        records: &[u8],
        now: Monotonic,
    ) -> bool {
        if now >= self.active_until || params.acks != -1 {
            return false;
        }
        let Some(hint) = self.connections.get_mut(&params.connection) else { return false };

        // The hint starts with a batch of an idempotent producer, other than its first, for a partition that
        // this broker leads.
        if matches!(hint, Hint::Due)
            && cx.image.topics.partition(id).is_some_and(|partition| partition.leader == cx.identity.node_id)
            && BatchHeader::parse(records)
                .is_ok_and(|header| header.has_producer_id() && header.base_sequence > 0)
        {
            *hint = Hint::Rejecting { partition: id, until: now + REJECTION_TIME };
        }

        matches!(*hint, Hint::Rejecting { partition, until } if partition == id && now < until)
    }
}

/// Returns the major and minor version of librdkafka in a client, if it has one. Bindings either add it to
/// their own version, or have the same.
fn librdkafka_version(name: &str, version: &str) -> Option<(u32, u32)> {
    let version = match (version.rsplit_once("rdkafka-"), name) {
        (Some((_, version)), _) => version,
        (None, "librdkafka" | "confluent-kafka-go" | "confluent-kafka-dotnet") => version,
        (None, _) => return None,
    };
    let mut numbers = version.trim_start_matches('v').split(['.', '-']);
    Some((numbers.next()?.parse().ok()?, numbers.next()?.parse().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn librdkafka_is_recognized_in_its_bindings() {
        for (name, version, expected) in [
            ("librdkafka", "2.10.0", Some((2, 10))),
            ("librdkafka", "v2.9.1-RC1", Some((2, 9))),
            ("confluent-kafka-python", "2.1.0-rdkafka-2.16.0", Some((2, 16))),
            ("confluent-kafka-javascript", "1.4.0-librdkafka-2.11.0", Some((2, 11))),
            ("confluent-kafka-go", "2.12.0", Some((2, 12))),
            ("apache-kafka-java", "4.3.1", None),
            ("librdkafka", "unknown", None),
        ] {
            assert_eq!(librdkafka_version(name, version), expected, "{name} {version}");
        }
    }
}
