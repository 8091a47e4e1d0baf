//! The maximum size of a partition's records in a follower's fetch.
//!
//! A fetcher has one request in flight, so its link is idle for one round trip per response. Large responses
//! make up for that on a long link, but on a short one they would only delay the fetcher's other partitions.
//! The size therefore follows the round-trip time, unless `replica.fetch.max.bytes` is set
//! (docs/design/membership.md#forming-a-cluster).

use std::time::Duration;

use ottla_metadata::config::ReplicationConfig;

/// Maximum time that a response may take, in round trips, before a grown size is halved again. The size
/// doubles as long as a response takes at most half of this time. So at the final size, a response takes more
/// than eight round trips, of which the link is idle for one.
const ROUND_TRIPS_MAX: u32 = 16;
/// The same maximum as an absolute time. It keeps the responses on a slow link far below the timeouts.
const RESPONSE_TIME_MAX: Duration = Duration::from_secs(1);

/// The fetch size of one fetcher: `replica.fetch.max.bytes`, doubled a number of times.
#[derive(Debug, Default)]
pub(super) struct FetchSize {
    /// Number of times that the size has been doubled.
    doublings: u32,
    /// The shortest response time so far, as an estimate of the round-trip time.
    round_trip: Option<Duration>,
}

impl FetchSize {
    /// Returns the maximum number of bytes to request for one partition.
    pub fn bytes(&self, config: &ReplicationConfig) -> i32 {
        let grown = config.fetch_bytes_max.saturating_mul(1 << self.doublings);
        grown.min(grown_bytes_max(config)).max(config.fetch_bytes_max)
    }

    /// Adapts the size to a response that arrived `elapsed` after its request, with at most `records_size`
    /// bytes for one partition. A follower that has caught up returns to the initial size.
    pub fn on_response(&mut self, elapsed: Duration, records_size: usize, config: &ReplicationConfig) {
        let round_trip = self.round_trip.map_or(elapsed, |shortest| shortest.min(elapsed));
        self.round_trip = Some(round_trip);

        let elapsed_max = (round_trip * ROUND_TRIPS_MAX).min(RESPONSE_TIME_MAX);
        let bytes = self.bytes(config);

        // A leader sends whole batches, which seldom fill the size exactly.
        let is_full = i32::try_from(records_size).unwrap_or(i32::MAX) > bytes / 2;
        let may_grow = !config.is_fetch_size_fixed && bytes < grown_bytes_max(config);

        // The size doubles only if a response that takes twice as long would still be within the limit.
        if elapsed > elapsed_max || !is_full {
            self.doublings = self.doublings.saturating_sub(1);
        } else if may_grow && elapsed * 2 <= elapsed_max {
            self.doublings += 1;
        }
    }
}

/// Returns the limit of growth. One partition must leave space in a response for the others.
const fn grown_bytes_max(config: &ReplicationConfig) -> i32 {
    config.fetch_response_bytes_max / 2
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    const MIB: i32 = 1 << 20;
    pub const CONFIG: ReplicationConfig = ReplicationConfig {
        lag_ms_max: 30_000,
        fetch_bytes_max: MIB,
        is_fetch_size_fixed: false,
        fetch_wait_ms_max: 500,
        fetch_bytes_min: 1,
        fetch_response_bytes_max: 10 * MIB,
        fetch_backoff_ms: 1_000,
        throttled_bytes_in_max: i64::MAX,
        throttled_bytes_out_max: i64::MAX,
        socket_timeout_ms: 30_000,
        selects_replicas_by_rack: false,
    };

    /// Returns the sizes in MiB with which a lagging follower fetches over a link, after one small response.
    fn catch_up(
        size: &mut FetchSize,
        config: &ReplicationConfig,
        round_trip_ms: f64,
        mib_per_s: f64,
    ) -> [i32; 6] {
        let round_trip = Duration::from_secs_f64(round_trip_ms / 1000.0);
        size.on_response(round_trip, 100, config);
        [(); 6].map(|()| {
            let bytes = size.bytes(config);
            let transfer = Duration::from_secs_f64(f64::from(bytes / MIB) / mib_per_s);
            size.on_response(round_trip + transfer, bytes.unsigned_abs() as usize, config);
            bytes / MIB
        })
    }

    #[test]
    fn size_grows_only_while_round_trip_is_large_part_of_response_time() {
        for (round_trip_ms, mib_per_s, expected) in [
            (0.2, 100.0, [1, 1, 1, 1, 1, 1]),
            (4.0, 100.0, [1, 2, 4, 4, 4, 4]),
            (40.0, 100.0, [1, 2, 4, 5, 5, 5]),
            (500.0, 1.0, [1, 1, 1, 1, 1, 1]),
        ] {
            let sizes = catch_up(&mut FetchSize::default(), &CONFIG, round_trip_ms, mib_per_s);
            assert_eq!(sizes, expected, "{round_trip_ms} ms, {mib_per_s} MiB/s");
        }
    }

    #[test]
    fn size_shrinks_when_link_becomes_slow() {
        let mut size = FetchSize::default();
        catch_up(&mut size, &CONFIG, 40.0, 100.0);
        assert_eq!(catch_up(&mut size, &CONFIG, 40.0, 4.0), [4, 2, 2, 2, 2, 2]);
    }

    #[test]
    fn size_returns_to_initial_one_when_follower_has_caught_up() {
        let mut size = FetchSize::default();
        catch_up(&mut size, &CONFIG, 40.0, 100.0);
        (0..3).for_each(|_| size.on_response(Duration::from_millis(540), 0, &CONFIG));
        assert_eq!(size.bytes(&CONFIG), MIB);
    }

    #[test]
    fn configured_size_does_not_change() {
        let config = ReplicationConfig { is_fetch_size_fixed: true, ..CONFIG };
        assert_eq!(catch_up(&mut FetchSize::default(), &config, 40.0, 100.0), [1; 6]);
    }
}
