//! A bounded set of usage rows, in which each tenant has a share. No row displaces another.
//!
//! A tenant with too many rows loses detail in two steps:
//!
//! 1. From half of the limit, its new rows have the client `(other)`. Its bytes and its rights stay exact,
//!    however many client ids it uses.
//! 2. Once the budget refuses it, its traffic goes to the topic's row of the principal `(other)`, so that the
//!    topic does not look idle. Its other operations are dropped. An overflow row records both.

use std::collections::BTreeMap;

use ottla_broker::security::Principal;
use ottla_protocol::budget::{Budget, Reservation, Tenant};
use ottla_reports::report::{NODE_PRINCIPAL, OTHER_USERS, USAGE_DAY_MS, UsageKey, UsageRow, UsageSubject};

/// Bytes of names for which a row is charged once more. A group id may have 32 KiB.
const NAME_SIZE_PER_ROW: usize = 512;
/// Days of retention for which a traffic row is charged once. It has an entry for each day.
const DAYS_PER_ROW: usize = 35;

pub(super) struct Rows {
    entries: BTreeMap<UsageKey, Entry>,
    /// The limit of each budget. They are separate, so that a tool that describes every topic leaves room
    /// for the writers and readers.
    limit: usize,
    /// The amount that a traffic row is charged for the days beyond [`DAYS_PER_ROW`].
    days_weight: usize,
    traffic: Budget,
    operations: Budget,
    overflows: Budget,
    /// Number of rows that were ever inserted.
    pub created_count: u64,
}

struct Entry {
    row: UsageRow,
    _reservation: Reservation,
}

impl Rows {
    pub fn new(limit: usize, retention_days: usize) -> Self {
        Self {
            entries: BTreeMap::new(),
            limit,
            days_weight: retention_days.saturating_sub(1) / DAYS_PER_ROW,
            traffic: Budget::default(),
            operations: Budget::default(),
            overflows: Budget::default(),
            created_count: 0,
        }
    }

    pub fn iter(&self) -> impl Iterator<Item = &UsageRow> {
        self.entries.values().map(|entry| &entry.row)
    }

    /// Adds new usage, with as much detail as its tenant has room for.
    pub fn add(&mut self, mut row: UsageRow) {
        if self.try_merge(&row) {
            return;
        }

        let budget = self.budget_of(&row);
        if budget.own() >= self.limit / 2 || !budget.admits(weight(&row.key, self.days_weight), self.limit) {
            row.key.client = OTHER_USERS.to_owned();
        }
        if self.try_merge(&row) {
            return;
        }
        if let Some(reservation) = budget.try_reserve(weight(&row.key, self.days_weight), self.limit) {
            return self.insert(row, reservation);
        }

        match row.key.subject {
            UsageSubject::Traffic { .. } => {
                self.mark_incomplete(&row);
                self.add_without_principal(row);
            }
            UsageSubject::Operation { .. } => self.mark_incomplete(&row),
            UsageSubject::Overflow => self.add_without_principal(row),
        }
    }

    /// Adds a row regardless of the limit. It was admitted once, and the order of loading must not decide
    /// whose rows remain.
    pub fn add_stored(&mut self, row: UsageRow) {
        if !self.try_merge(&row) {
            let reservation = self.budget_of(&row).reserve(weight(&row.key, self.days_weight));
            self.insert(row, reservation);
        }
    }

    /// Records that the principal of `lost` has usage at that row's time that its rows do not show.
    pub fn mark_incomplete(&mut self, lost: &UsageRow) {
        let mut marker = lost.clone();
        marker.key.subject = UsageSubject::Overflow;
        marker.key.client = OTHER_USERS.to_owned();
        marker.days.clear();
        self.add(marker);
    }

    /// Removes the bytes before `first_day`, and the rows that were last used before it.
    pub fn expire_before(&mut self, first_day: i64) {
        self.entries.retain(|_, Entry { row, .. }| {
            row.days.retain(|day, _| *day >= first_day);
            row.last_seen_ms.div_euclid(USAGE_DAY_MS) >= first_day
        });
    }

    /// Removes the rows of the principal `(other)` whose topic id `is_deleted`, unless they were used since
    /// `time_ms`. No budget limits those rows, so they must not pile up while topics come and go.
    pub fn remove_deleted_topics(&mut self, time_ms: i64, is_deleted: impl Fn(&str) -> bool) {
        self.entries.retain(|key, entry| match &key.subject {
            UsageSubject::Traffic { topic_id, .. } if key.principal == OTHER_USERS => {
                entry.row.last_seen_ms >= time_ms || !is_deleted(topic_id)
            }
            _ => true,
        });
    }

    fn add_without_principal(&mut self, mut row: UsageRow) {
        row.key.principal = OTHER_USERS.to_owned();
        self.add_stored(row);
    }

    /// Adds `row` to the row with its key. Returns `false` if there is none.
    fn try_merge(&mut self, row: &UsageRow) -> bool {
        let Some(entry) = self.entries.get_mut(&row.key) else { return false };
        entry.row.add(row);
        true
    }

    fn insert(&mut self, row: UsageRow, reservation: Reservation) {
        self.created_count += 1;
        self.entries.insert(row.key.clone(), Entry { row, _reservation: reservation });
    }

    fn budget_of(&self, row: &UsageRow) -> Budget {
        let budget = match row.key.subject {
            UsageSubject::Traffic { .. } => &self.traffic,
            UsageSubject::Operation { .. } => &self.operations,
            UsageSubject::Overflow => &self.overflows,
        };
        budget.of(&tenant_of(row))
    }
}

fn tenant_of(row: &UsageRow) -> Tenant {
    match row.key.principal.strip_prefix("User:") {
        Some(Principal::ANONYMOUS_NAME) => {
            let address = row.address.as_ref().and_then(|address| address.parse().ok());
            address.map_or(Tenant::Unknown, Tenant::Address)
        }
        Some(name) => Tenant::User(name.into()),
        None if row.key.principal == NODE_PRINCIPAL => Tenant::Cluster,
        None => Tenant::Unknown,
    }
}

/// Returns the amount that a row takes of its budget.
fn weight(key: &UsageKey, days_weight: usize) -> usize {
    // There are two such rows for each topic. If they were charged, one tenant's overflow would use up the
    // room of the others.
    if key.principal == OTHER_USERS {
        return 0;
    }

    // Rows are reported and stored as JSON, and both have a size limit that all tenants share.
    let name_size = key.subject.needed_right().map_or(0, |right| json_size(right.name));
    let names_weight = (name_size + json_size(&key.principal) + json_size(&key.client)) / NAME_SIZE_PER_ROW;
    match key.subject {
        UsageSubject::Traffic { .. } => 1 + names_weight + days_weight,
        UsageSubject::Operation { .. } | UsageSubject::Overflow => 1 + names_weight,
    }
}

/// Returns an upper bound of the bytes of `text` within a JSON string.
fn json_size(text: &str) -> usize {
    let escaped_size = |byte: u8| -> usize {
        match byte {
            0..=0x1f => 6,
            b'"' | b'\\' => 2,
            _ => 1,
        }
    };
    text.bytes().map(escaped_size).sum()
}

#[cfg(test)]
mod tests {
    use ottla_reports::report::{UsageBytes, UsageRole};

    use super::*;

    /// Returns a write of one byte.
    fn write(principal: &str, client: &str, topic: &str, day: i64) -> UsageRow {
        let subject =
            UsageSubject::Traffic { topic: topic.into(), topic_id: topic.into(), role: UsageRole::Writer };
        UsageRow {
            key: UsageKey { subject, principal: principal.into(), client: client.into() },
            first_seen_ms: day * USAGE_DAY_MS,
            last_seen_ms: day * USAGE_DAY_MS,
            address: None,
            software: None,
            days: BTreeMap::from([(day, UsageBytes { total: 1, cross_zone: 0 })]),
        }
    }

    fn bytes_of(rows: &Rows, principal: &str) -> u64 {
        rows.iter().filter(|row| row.key.principal == principal).map(|row| row.bytes_since(0).total).sum()
    }

    fn incomplete_principals(rows: &Rows) -> Vec<&str> {
        let markers = rows.iter().filter(|row| row.key.subject == UsageSubject::Overflow);
        markers.map(|row| row.key.principal.as_str()).collect()
    }

    #[test]
    fn tenant_with_100_000_client_ids_keeps_its_bytes_and_displaces_no_other() {
        let mut rows = Rows::new(100, 35);
        let earlier = write("User:a", "shop", "orders", 0);
        let later = write("User:b", "shop", "orders", 0);

        rows.add(earlier.clone());
        for index in 0..100_000 {
            rows.add(write("User:flood", &index.to_string(), "orders", 0));
        }
        rows.add(later.clone());

        assert_eq!(rows.iter().take(2).collect::<Vec<_>>(), [&earlier, &later]);
        assert_eq!(rows.iter().count(), 53);
        assert_eq!(bytes_of(&rows, "User:flood"), 100_000);
        assert!(incomplete_principals(&rows).is_empty());
    }

    #[test]
    fn refused_traffic_stays_with_its_topic_and_marks_only_its_principal() {
        let mut rows = Rows::new(100, 35);
        for index in 0..1000 {
            rows.add(write("User:flood", "app", &index.to_string(), 0));
        }
        rows.add(write("User:a", "shop", "orders", 0));

        assert_eq!(["User:flood", OTHER_USERS, "User:a"].map(|name| bytes_of(&rows, name)), [100, 900, 1]);

        rows.remove_deleted_topics(0, |_| true);
        rows.remove_deleted_topics(1, |id| id != "999");
        assert_eq!(["User:flood", OTHER_USERS].map(|name| bytes_of(&rows, name)), [100, 1]);
        assert_eq!(incomplete_principals(&rows), ["User:flood"]);
    }

    #[test]
    fn long_names_fill_share_of_operations_sooner() {
        let mut rows = Rows::new(100, 35);
        for index in 0..10 {
            let mut row = write("User:flood", "app", "", 0);
            let name = index.to_string().repeat(32_000);
            row.key.subject = UsageSubject::Operation { resource_type: 3, name, operation: 3 };
            rows.add(row);
        }

        assert_eq!(rows.iter().count(), 2);
        assert_eq!(incomplete_principals(&rows), ["User:flood"]);
    }

    #[test]
    fn traffic_rows_are_charged_for_their_retention() {
        for (retention_days, expected) in [(0, 1), (35, 1), (36, 2), (400, 12)] {
            let mut rows = Rows::new(100, retention_days);
            rows.add(write("User:a", "shop", "orders", 0));

            assert_eq!(rows.traffic.used(), expected);
        }
    }

    #[test]
    fn names_are_charged_with_their_escapes() {
        let controls = "\u{1}".repeat(255);
        let mut row = write("User:flood", &controls, "", 0);
        row.key.subject = UsageSubject::Operation { resource_type: 3, name: controls, operation: 3 };

        assert_eq!(weight(&row.key, 0), 6);
    }

    #[test]
    fn expiration_removes_old_days_and_frees_unused_rows() {
        let mut rows = Rows::new(100, 35);
        rows.add(write("User:a", "shop", "orders", 5));
        rows.add_stored(write("User:a", "shop", "orders", 4));
        rows.add_stored(write("User:b", "shop", "orders", 4));

        rows.expire_before(5);

        let expected = UsageRow { first_seen_ms: 4 * USAGE_DAY_MS, ..write("User:a", "shop", "orders", 5) };
        assert_eq!(rows.iter().collect::<Vec<_>>(), [&expected]);
        assert_eq!(rows.traffic.used(), 1);
    }
}
