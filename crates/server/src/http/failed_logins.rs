//! The limit on the failed logins of each address, however many connections it has.

use std::collections::HashMap;
use std::net::{IpAddr, Ipv6Addr};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

/// Time in which an address earns one more attempt.
const INTERVAL: Duration = Duration::from_secs(1);
/// Number of failures after which an address must wait.
const BURST: u32 = 20;
/// Maximum number of addresses with an entry of their own. Further ones share one.
const ADDRESSES_MAX: usize = 4_096;

/// For each address, the time at which it has all its attempts again.
#[derive(Default)]
pub(super) struct FailedLogins(Mutex<Table>);

/// The key `None` is the shared entry.
type Table = HashMap<Option<IpAddr>, Instant>;

impl FailedLogins {
    /// Returns `true` if `address` has no attempt left.
    pub fn is_blocked(&self, address: IpAddr, now: Instant) -> bool {
        let table = self.lock();
        table
            .get(&key(&table, address))
            .is_some_and(|restored_at| *restored_at > now + INTERVAL * (BURST - 1))
    }

    /// Uses one attempt of `address`.
    pub fn record(&self, address: IpAddr, now: Instant) {
        let mut table = self.lock();

        // An address that has regained all its attempts needs no entry.
        table.retain(|_, restored_at| *restored_at > now);

        let key = key(&table, address);
        *table.entry(key).or_insert(now) += INTERVAL;
    }

    fn lock(&self) -> MutexGuard<'_, Table> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Returns the key of `address` in `table`: its own, or the shared one if the table is full.
fn key(table: &Table, address: IpAddr) -> Option<IpAddr> {
    let own = Some(match address {
        IpAddr::V4(_) => address,
        // One host can use every address of its /64 network, so those count as one.
        IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() >> 64 << 64).into(),
    });

    let has_room = table.len() < ADDRESSES_MAX;
    if has_room || table.contains_key(&own) { own } else { None }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn network_has_a_burst_of_attempts_and_then_one_each_second() {
        let failures = FailedLogins::default();
        let now = Instant::now();
        let attempts = |network: u16, now| {
            let address = |host| IpAddr::from([0x2001, 0xdb8, 0, network, 0, 0, 0, host]);
            let allowed = (0..100).map(address).filter(|address| !failures.is_blocked(*address, now));
            allowed.map(|address| failures.record(address, now)).count()
        };
        assert_eq!([attempts(1, now), attempts(2, now), attempts(1, now + 3 * INTERVAL)], [20, 20, 3]);
    }
}
