//! The limit on the rate of a tenant's audited changes (docs/design/security.md#audit-receipts).
//!
//! Each change has an event that is kept for months, and one copier writes the events of all tenants. Without
//! a limit, one tenant could fill the disks, and delay the events of the others until they are lost.

use std::collections::BTreeMap;
use std::time::Duration;

use ottla_protocol::budget::Tenant;
use ottla_protocol::messages::metadata_record::MetadataRecord;
use ottla_protocol::time::Monotonic;

/// The cost of one record. Costs are times, and elapse in real time, so this allows 20 records per second.
const RECORD_COST: Duration = Duration::from_millis(50);
/// Maximum cost that a tenant may have outstanding, which allows a burst of 20,000 records.
const BURST: Duration = Duration::from_secs(1_000);

/// The recent changes of the tenants whom ACLs restrict.
#[derive(Debug, Default)]
pub(in crate::node) struct AuditRate {
    /// For each tenant, the time at which the cost of its changes will have elapsed. For example, 100 records
    /// of an idle tenant set it to five seconds from now.
    paid_at: BTreeMap<Tenant, Monotonic>,
}

impl AuditRate {
    /// Returns `true` and charges `records` to `tenant`, unless it has used up its burst.
    pub(in crate::node) fn admit(
        &mut self,
        tenant: &Tenant,
        records: &[MetadataRecord],
        now: Monotonic,
    ) -> bool {
        // A topic has one event, however many partitions it has.
        let is_charged = |record: &&MetadataRecord| {
            !matches!(record, MetadataRecord::Partition(_) | MetadataRecord::PartitionChange(_))
        };
        let count = u32::try_from(records.iter().filter(is_charged).count()).unwrap_or(u32::MAX);
        if count == 0 {
            return true;
        }

        // A tenant whose cost has elapsed is forgotten, so idle time does not add to its burst.
        self.paid_at.retain(|_, paid_at| *paid_at > now);
        let paid_at = self.paid_at.entry(tenant.clone()).or_insert(now);
        if paid_at.since(now) >= BURST {
            return false;
        }
        *paid_at = *paid_at + RECORD_COST.saturating_mul(count);
        true
    }
}

#[cfg(test)]
mod tests {
    use ottla_protocol::messages::config_record::ConfigRecord;

    use super::*;

    #[test]
    fn flood_is_limited_only_for_its_tenant_and_only_for_a_while() {
        let records = vec![MetadataRecord::from(ConfigRecord::default()); 9_000];
        let eve = Tenant::User("eve".into());
        let start = Monotonic(1);
        let mut rate = AuditRate::default();

        assert_eq!([(); 4].map(|()| rate.admit(&eve, &records, start)), [true, true, true, false]);
        assert!(rate.admit(&Tenant::User("alice".into()), &records, start));
        assert!(rate.admit(&eve, &records, start + Duration::from_secs(351)));
    }
}
