//! The usage of quotas, by user and client id: a table of bounded size that all shards of a broker share.
//!
//! A default quota gives each name a bucket of its own, and a client can invent any number of client ids. A
//! bucket that still holds usage is never evicted, because that would reset its quota. While the table is
//! full, new client ids share one bucket of their user instead, and new users share one last bucket
//! (docs/design/limits.md#client-quotas).

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use ottla_protocol::time::Monotonic;

/// Number of independently locked parts of a table, so that shards rarely wait for each other.
const STRIPES: usize = 64;
/// Maximum number of one user's client ids in a stripe: 16,384 in the table.
const CLIENTS_PER_USER_MAX: usize = 256;
/// Number of buckets in a stripe from which it takes no more client ids: 65,536 in the table.
const CLIENTS_MAX: usize = 1024;
/// Number of buckets in a stripe from which it takes no more users either.
const USERS_MAX: usize = 2 * CLIENTS_MAX;
/// Minimum time between two scans of a stripe for unused buckets.
const SWEEP_INTERVAL: Duration = Duration::from_secs(1);

/// The usage of one quota.
pub(crate) trait Bucket: Default {
    /// Returns `true` if the bucket is equivalent to a new one.
    fn is_unused(&self, now: Monotonic) -> bool;
}

/// The identity of a bucket. It holds hashes, because a client id can be 32 KiB long.
///
/// A collision of client ids gives a client nothing that it would not get by sending the other id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct BucketKey {
    /// `None` if all users share the bucket.
    user: Option<u64>,
    /// `None` if all clients of the user share the bucket.
    client: Option<u64>,
    /// Set if the quota's entity has no default component. The metadata bounds the number of such buckets.
    is_configured: bool,
}

impl BucketKey {
    pub fn new(user: Option<impl Hash>, client: Option<impl Hash>, is_configured: bool) -> Self {
        Self { user: user.map(hash), client: client.map(hash), is_configured }
    }

    /// Returns the key of the shared bucket that replaces this one while the table is full. That of a client
    /// id is its user's bucket, and that of a user is the one last bucket, without user and client.
    fn overflow(self) -> Self {
        Self { user: self.client.and(self.user), client: None, is_configured: false }
    }
}

/// Returns a hash that is the same in every run, as the simulator requires.
fn hash(name: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    name.hash(&mut hasher);
    hasher.finish()
}

/// The buckets of one type of quota. Clones share them.
#[derive(Debug)]
pub(crate) struct Buckets<T>(Arc<[Mutex<Stripe<T>>]>);

#[derive(Debug, Default)]
struct Stripe<T> {
    buckets: BTreeMap<BucketKey, T>,
    next_sweep: Monotonic,
}

impl<T> Clone for Buckets<T> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl<T: Bucket> Default for Buckets<T> {
    fn default() -> Self {
        Self((0..STRIPES).map(|_| Mutex::default()).collect())
    }
}

impl<T: Bucket> Buckets<T> {
    /// Calls `change` with the bucket of `key`, which no other shard can access meanwhile.
    pub fn update<R>(&self, mut key: BucketKey, now: Monotonic, change: impl FnOnce(&mut T) -> R) -> R {
        // The loop ends after at most two overflows, because there is always capacity for the last bucket.
        loop {
            let mut stripe = self.lock(key);
            if let Some(bucket) = stripe.buckets.get_mut(&key) {
                return change(bucket);
            }

            stripe.maybe_sweep(now);
            if stripe.has_capacity_for(key) {
                return change(stripe.buckets.entry(key).or_default());
            }

            key = key.overflow();
        }
    }

    fn lock(&self, key: BucketKey) -> MutexGuard<'_, Stripe<T>> {
        // The rotation keeps a client id that equals its user's name from canceling it.
        let mixed = key.user.unwrap_or(0).rotate_left(32) ^ key.client.unwrap_or(0);
        self.0[(mixed % STRIPES as u64) as usize].lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl<T: Bucket> Stripe<T> {
    fn maybe_sweep(&mut self, now: Monotonic) {
        if self.next_sweep <= now {
            self.next_sweep = now + SWEEP_INTERVAL;
            self.buckets.retain(|_, bucket| !bucket.is_unused(now));
        }
    }

    /// Returns `true` if the stripe may take a new bucket for `key`.
    fn has_capacity_for(&self, key: BucketKey) -> bool {
        match key {
            BucketKey { is_configured: true, .. } | BucketKey { user: None, client: None, .. } => true,
            BucketKey { client: None, .. } => self.buckets.len() < USERS_MAX,
            BucketKey { user, .. } => {
                // Keys are ordered by user first, so the client ids of one user are adjacent.
                let first = BucketKey { user, client: Some(0), is_configured: false };
                let of_user = self.buckets.range(first..).take_while(|(other, _)| other.user == user);
                self.buckets.len() < CLIENTS_MAX && of_user.count() < CLIENTS_PER_USER_MAX
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const START: Monotonic = Monotonic(0);
    const EXPIRY: Monotonic = Monotonic(11_000_000_000);

    /// A count of uses, which expires at [`EXPIRY`].
    #[derive(Default)]
    struct Uses(usize);

    impl Bucket for Uses {
        fn is_unused(&self, now: Monotonic) -> bool {
            now >= EXPIRY
        }
    }

    /// Uses a bucket, and returns the number of its uses.
    fn count(buckets: &Buckets<Uses>, key: BucketKey, now: Monotonic) -> usize {
        buckets.update(key, now, |uses| {
            uses.0 += 1;
            uses.0
        })
    }

    fn size(buckets: &Buckets<Uses>) -> usize {
        buckets.0.iter().map(|stripe| stripe.lock().unwrap().buckets.len()).sum()
    }

    #[test]
    fn endless_client_ids_share_one_bucket_and_affect_no_other() {
        let buckets = Buckets::default();
        let key = |user: &str, client: usize| BucketKey::new(Some(user), Some(client), false);
        let own_max = STRIPES * CLIENTS_PER_USER_MAX;
        (0..25_000).for_each(|client| _ = count(&buckets, key("mallory", client), START));
        assert_eq!(size(&buckets), own_max + 1);
        assert_eq!(count(&buckets, key("mallory", 25_000), START), 25_001 - own_max, "the shared bucket");
        assert_eq!(count(&buckets, key("mallory", 0), START), 2, "no bucket was evicted");
        assert_eq!([0, 1].map(|client| count(&buckets, key("alice", client), START)), [1, 1]);
        assert_eq!(count(&buckets, BucketKey::new(Some("mallory"), Some("named"), true), START), 1);
        assert_eq!(count(&buckets, key("mallory", 25_001), EXPIRY), 1, "unused buckets were removed");
    }

    #[test]
    fn endless_users_share_one_bucket() {
        let buckets = Buckets::default();
        let key = |user: usize| BucketKey::new(Some(user), Some("client"), false);
        (0..150_000).for_each(|user| _ = count(&buckets, key(user), START));
        let own_count = size(&buckets) - 1;
        assert!(own_count <= STRIPES * USERS_MAX, "{own_count}");
        assert_eq!(count(&buckets, key(150_000), START), 150_001 - own_count);
    }
}
