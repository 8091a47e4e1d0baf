//! The active controller's detection of two running processes with one broker id.
//!
//! A broker that restarts after a crash is also rejected until its previous session ends. So a rejected
//! process is a duplicate only if the registered one still sends heartbeats.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use ottla_protocol::time::Monotonic;
use ottla_protocol::types::{BrokerId, Uuid};

use crate::log_event::LogEvent;
use crate::log_throttle::LogThrottle;

/// Time after the first rejection in which a heartbeat proves nothing, because a process that is now dead may
/// have sent it.
const IN_FLIGHT_TIME: Duration = Duration::from_secs(1);

/// The last rejected process of each registered broker.
#[derive(Debug, Default)]
pub(in crate::node) struct DuplicateNodes(BTreeMap<BrokerId, Rejected>);

/// A process whose registration was rejected because its broker id is in use.
#[derive(Debug)]
struct Rejected {
    incarnation: Uuid,
    /// The time of its first rejection.
    since: Monotonic,
    /// `true` if the registered process has sent a heartbeat since.
    is_duplicate: bool,
    log: LogThrottle,
    /// The address of the duplicate, until a heartbeat response has passed it to the registered process.
    unreported: Option<IpAddr>,
}

impl DuplicateNodes {
    /// Records a registration from `address` that was rejected with `DUPLICATE_BROKER_REGISTRATION`.
    pub(in crate::node) fn on_rejected(
        &mut self,
        id: BrokerId,
        incarnation: Uuid,
        address: IpAddr,
        now: Monotonic,
    ) {
        let first = || Rejected {
            incarnation,
            since: now,
            is_duplicate: false,
            log: LogThrottle::default(),
            unreported: None,
        };
        let rejected = self.0.entry(id).or_insert_with(first);

        if rejected.incarnation != incarnation {
            *rejected = first();
        } else if rejected.is_duplicate && rejected.log.allow(now).is_some() {
            rejected.unreported = Some(address);
            report_duplicate(id, address);
        }
    }

    /// Returns the address of a duplicate of the broker `id` for its heartbeat response, once for each log
    /// line. The diagnosis collects the findings of brokers, and not those of a separate controller.
    pub(in crate::node) fn take_unreported(&mut self, id: BrokerId) -> Option<IpAddr> {
        self.0.get_mut(&id)?.unreported.take()
    }

    /// Records a heartbeat of the registered process.
    pub(in crate::node) fn on_heartbeat(&mut self, id: BrokerId, now: Monotonic) {
        if let Some(rejected) = self.0.get_mut(&id) {
            rejected.is_duplicate |= now.since(rejected.since) >= IN_FLIGHT_TIME;
        }
    }
}

/// Logs that a process at `address` runs with the id of the registered broker `id`.
pub(in crate::node) fn report_duplicate(id: BrokerId, address: IpAddr) {
    tracing::error!(
        event = LogEvent::DuplicateNode { id, address }.as_field(),
        node_id = %id,
        %address,
        "two running nodes have the same id; the second one is rejected. Stop it, or give it an empty data \
         directory and another node.id"
    );
}
