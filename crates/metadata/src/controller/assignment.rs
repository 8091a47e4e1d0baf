//! Replica assignments: validation of manual assignments, and the initial directories and ISR of a new
//! partition.
//!
//! Source: Kafka `ReplicationControlManager.validateManualPartitionAssignment`, `buildPartitionRegistration`,
//! `ClusterControlManager.defaultDir`.

use ottla_protocol::error::ErrorCode;
use ottla_protocol::types::{BrokerId, DirectoryId, LeaderEpoch};

use super::Controller;
use super::placement::UsableBroker;
use crate::api_error::ApiError;
use crate::config::NumberSet;
use crate::image::{BrokerRegistration, CORDONED_BROKERS, LeaderRecoveryState, PartitionRegistration};

impl Controller {
    /// Validates the manual assignment of one partition. `replication_factor` is that of the preceding
    /// partitions.
    ///
    /// Errors: `INVALID_REPLICA_ASSIGNMENT`.
    pub(super) fn check_manual_assignment(
        &self,
        replicas: &[i32],
        replication_factor: Option<usize>,
    ) -> Result<(), ApiError> {
        let reject = |reason: String| Err(ApiError::new(ErrorCode::INVALID_REPLICA_ASSIGNMENT, reason));
        if replicas.is_empty() {
            return reject("The manual partition assignment includes an empty replica list.".into());
        }

        let mut sorted = replicas.to_vec();
        sorted.sort_unstable();
        let mut previous = None;
        for id in sorted {
            if self.latest.cluster.broker(BrokerId(id)).is_none() {
                return reject(format!(
                    "The manual partition assignment includes broker {id}, but no such broker is registered."
                ));
            }
            if previous == Some(id) {
                return reject(format!(
                    "The manual partition assignment includes the broker {id} more than once."
                ));
            }
            previous = Some(id);
        }

        match replication_factor {
            Some(factor) if factor != replicas.len() => reject(format!(
                "The manual partition assignment includes a partition with {} replica(s), but this is not consistent \
                 with previous partitions, which have {factor} replica(s).",
                replicas.len()
            )),
            _ => Ok(()),
        }
    }

    /// Checks that `replicas` add no cordoned broker to the `current` replicas of a partition, and that they
    /// do not shrink it to cordoned brokers alone.
    ///
    /// A cordoned broker may keep a replica beside one that is not cordoned. Apache Kafka refuses that too,
    /// so that two cordoned brokers of one partition cannot be drained one after the other.
    ///
    /// Errors: `INVALID_REPLICA_ASSIGNMENT`.
    /// Source: KAFKA-20832.
    pub(super) fn check_cordons(&self, replicas: &[i32], current: &[BrokerId]) -> Result<(), ApiError> {
        let listed = self.broker_set(CORDONED_BROKERS);
        let brokers = replicas.iter().filter_map(|id| self.latest.cluster.broker(BrokerId(*id)));
        let cordoned: Vec<BrokerId> =
            brokers.filter(|broker| self.is_cordoned(broker, &listed)).map(|broker| broker.id).collect();

        let reason = if let Some(id) = cordoned.iter().find(|id| !current.contains(id)) {
            format!(
                "The manual partition assignment adds broker {id}, which is cordoned and gets no new replicas. \
                 `ottla cluster uncordon {id}` ends that."
            )
        } else if let Some(id) = cordoned.first()
            && cordoned.len() == replicas.len()
            && replicas.len() < current.len()
        {
            format!(
                "The manual partition assignment leaves the partition only on cordoned brokers, such as {id}. \
                 `ottla cluster uncordon {id}` ends that broker's cordon."
            )
        } else {
            return Ok(());
        };
        Err(ApiError::new(ErrorCode::INVALID_REPLICA_ASSIGNMENT, reason))
    }

    /// Builds a new partition. The active replicas form the ISR. The leader is the first of them that is not
    /// in maintenance, or the first if all are. Returns `None` if no replica is active.
    pub(super) fn new_partition(&self, replicas: Vec<BrokerId>) -> Option<PartitionRegistration> {
        let isr: Vec<_> = replicas.iter().copied().filter(|id| self.latest.cluster.is_active(*id)).collect();
        let leader = *isr.iter().find(|id| !self.maintenance.contains(id.0)).or(isr.first())?;

        Some(PartitionRegistration {
            directories: replicas.iter().map(|id| self.default_directory(*id)).collect(),
            leader,
            isr,
            replicas,
            leader_recovery_state: LeaderRecoveryState::Recovered,
            leader_epoch: LeaderEpoch(0),
            partition_epoch: 0,
            ..Default::default()
        })
    }

    /// Returns the directory for a new replica on a broker: its only log directory, or `UNASSIGNED` if it has
    /// several and must choose.
    pub(super) fn default_directory(&self, id: BrokerId) -> DirectoryId {
        if !self.metadata_version().is_directory_assignment_supported() {
            return DirectoryId::MIGRATING;
        }
        match self.latest.cluster.broker(id).map(|broker| broker.log_dirs.as_slice()) {
            Some([]) | None => DirectoryId::MIGRATING,
            Some([only]) => *only,
            Some(_) => DirectoryId::UNASSIGNED,
        }
    }

    /// Returns the brokers that may get new replicas. A broker is excluded during its controlled shutdown;
    /// once it has stopped, it is a fenced broker like any other.
    ///
    /// Source: Kafka `BrokerHeartbeatManager.usableBrokers`, `touch`.
    pub(super) fn usable_brokers(&self) -> impl Iterator<Item = UsableBroker> {
        self.uncordoned_brokers().filter(|usable| {
            self.latest
                .cluster
                .broker(usable.id)
                .is_some_and(|broker| broker.fenced || !broker.in_controlled_shutdown)
        })
    }

    /// Returns the registered brokers that are not cordoned. Brokers in controlled shutdown are reported as
    /// fenced.
    pub(super) fn uncordoned_brokers(&self) -> impl Iterator<Item = UsableBroker> {
        let listed = self.broker_set(CORDONED_BROKERS);
        let brokers = self.latest.cluster.brokers.values();
        brokers.filter(move |broker| !self.is_cordoned(broker, &listed)).map(|broker| UsableBroker {
            id: broker.id,
            rack: broker.rack.clone(),
            is_fenced: broker.fenced || broker.in_controlled_shutdown,
        })
    }

    /// Returns `true` if `broker` is `listed` in [`CORDONED_BROKERS`], or has only cordoned log directories.
    fn is_cordoned(&self, broker: &BrokerRegistration, listed: &NumberSet) -> bool {
        let has_cordons = self.metadata_version().is_cordoned_log_dirs_supported();
        listed.contains(broker.id.0) || (has_cordons && !broker.has_uncordoned_dir())
    }
}
