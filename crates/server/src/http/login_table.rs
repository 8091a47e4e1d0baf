//! A bounded table of logins, each of which a secret of the client identifies.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use ottla_broker::security::sasl::Login;
use sha2::{Digest, Sha256};

/// Maximum number of logins.
const LOGINS_MAX: usize = 4096;
/// Maximum number of logins of one user, so that one user cannot evict all others.
const USER_LOGINS_MAX: usize = 32;

/// Logins by a salted hash of their secret. The table thus holds no secret, and the time of a lookup reveals
/// nothing about one.
pub(super) struct LoginTable {
    salt: [u8; 32],
    lifetime: Duration,
    idle_timeout: Duration,
    entries: Mutex<BTreeMap<[u8; 32], Entry>>,
}

struct Entry {
    login: Login,
    created_at: Instant,
    used_at: Instant,
}

impl LoginTable {
    /// Creates a table whose logins end after `lifetime`, or after `idle_timeout` without use.
    pub fn new(salt: [u8; 32], lifetime: Duration, idle_timeout: Duration) -> Self {
        Self { salt, lifetime, idle_timeout, entries: Mutex::default() }
    }

    /// Returns the login of `secret`, unless it has expired.
    pub fn get(&self, secret: &str, now: Instant) -> Option<Login> {
        let mut entries = self.entries();
        let entry = entries.get_mut(&self.key(secret)).filter(|entry| self.is_live(entry, now))?;
        entry.used_at = now;
        Some(entry.login.clone())
    }

    /// Adds a login. At a bound, it replaces the least recently used one.
    pub fn insert(&self, secret: &str, login: Login, now: Instant) {
        let mut entries = self.entries();
        entries.retain(|_, entry| self.is_live(entry, now));

        // A user at its own limit loses its own oldest login. Otherwise a full table loses anyone's.
        let is_own = |entry: &Entry| entry.login.user == login.user;
        let is_user_full = entries.values().filter(|entry| is_own(entry)).count() >= USER_LOGINS_MAX;
        if is_user_full || entries.len() >= LOGINS_MAX {
            let candidates = entries.iter().filter(|(_, entry)| !is_user_full || is_own(entry));
            if let Some((&oldest, _)) = candidates.min_by_key(|(_, entry)| entry.used_at) {
                entries.remove(&oldest);
            }
        }

        entries.insert(self.key(secret), Entry { login, created_at: now, used_at: now });
    }

    pub fn remove(&self, secret: &str) {
        self.entries().remove(&self.key(secret));
    }

    fn is_live(&self, entry: &Entry, now: Instant) -> bool {
        now < entry.created_at + self.lifetime && now < entry.used_at + self.idle_timeout
    }

    fn key(&self, secret: &str) -> [u8; 32] {
        Sha256::new().chain_update(self.salt).chain_update(secret).finalize().into()
    }

    fn entries(&self) -> MutexGuard<'_, BTreeMap<[u8; 32], Entry>> {
        self.entries.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use ottla_broker::security::sasl::{EnabledMechanism, Mechanism, SaslListener};

    use super::*;

    fn login(user: &str) -> Login {
        let mechanism = Mechanism::Plain([(user, "password")].into_iter().collect());
        let mechanisms = vec![EnabledMechanism { mechanism, session_lifetime_max: None, frame_size_max: 0 }];
        let listener = SaslListener {
            mechanisms,
            receive_size_max: 0,
            failure_delay: Duration::ZERO,
            node_user: None,
            decoy_key: [0; 32],
        };
        listener.check_password(&Default::default(), user, "password").unwrap()
    }

    fn table() -> LoginTable {
        LoginTable::new([0; 32], Duration::from_secs(100), Duration::from_secs(60))
    }

    #[test]
    fn login_ends_when_idle_and_at_its_lifetime() {
        let table = table();
        let start = Instant::now();
        table.insert("used", login("alice"), start);
        table.insert("idle", login("alice"), start);
        let lookups = [("used", 59), ("idle", 60), ("used", 99), ("used", 100), ("unknown", 0)];
        let found = lookups.map(|(secret, at)| table.get(secret, start + Duration::from_secs(at)).is_some());
        assert_eq!(found, [true, false, true, false, false]);
    }

    #[test]
    fn user_with_many_logins_evicts_only_its_own() {
        let table = table();
        let start = Instant::now();
        table.insert("bob", login("bob"), start);
        for index in 1..=1000 {
            table.insert(&index.to_string(), login("alice"), start + Duration::from_millis(index));
        }
        assert_eq!(table.entries().len(), USER_LOGINS_MAX + 1);
        assert_eq!(["bob", "1", "1000"].map(|it| table.get(it, start).is_some()), [true, false, true]);
    }
}
