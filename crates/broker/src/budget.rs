//! Resource budgets that all shards of a broker share.
//!
//! A limit that is divided among the shards starves a busy shard, and a limit that each shard has in full
//! grows with the number of CPUs. So usage is counted once per broker. The counters are atomic or locked
//! only briefly; on the simulator's single thread they are deterministic. Each tenant has a share of
//! each [`Budget`] (docs/design/limits.md#tenants).

use ottla_metadata::config::BrokerConfig;
use ottla_protocol::budget::{Budget, Tenant};
use ottla_protocol::record::reader::RecordReader;

use crate::audit_queue::AuditQueue;
use crate::budget::cleaner_threads::CleanerThreads;
use crate::budget::pacer::Pacer;
use crate::quota::client::ClientQuotaUsage;
use crate::quota::replication::{ReplicationQuota, ReplicationQuotas};
use crate::quota::service::ServiceWrites;
use crate::service_hold::ServiceHold;
use crate::telemetry::instances::ClientInstances;
use crate::usage::UsageCollector;

pub(crate) mod cleaner_threads;
pub(crate) mod fair_queue;
pub(crate) mod pacer;

/// The budgets of one broker. Clones share their counters: create one value and give a clone to every shard.
#[derive(Clone, Debug, Default)]
pub struct BrokerBudgets {
    /// Byte rates of throttled replication.
    pub replication: ReplicationQuotas,
    /// Usage of the quotas of users and client ids.
    pub(crate) client_quotas: ClientQuotaUsage,
    /// Bytes that the services have written for each user.
    pub service_writes: ServiceWrites,
    /// The hold on the writes of the services during a restore.
    pub service_hold: ServiceHold,
    /// The usage of topics and other resources that waits for the monitor.
    pub usage: UsageCollector,
    /// The audit events that wait for the audit topic.
    pub audit: AuditQueue,
    /// The clients that send telemetry.
    pub(crate) client_instances: ClientInstances,
    /// Bytes of client telemetry that waits for the monitor.
    pub(crate) telemetry_bytes: Budget,
    /// Rounds of compaction (`log.cleaner.threads`).
    pub(crate) cleaner_threads: CleanerThreads,
    /// Byte rate of compaction (`log.cleaner.io.max.bytes.per.second`).
    pub(crate) cleaner_io: ReplicationQuota,
    /// Byte rate of the scrubber (`ottla.scrubber.io.max.bytes.per.second`).
    pub(crate) scrubber_io: Pacer,
    /// Byte rate of moves between log directories (`replica.alter.log.dirs.io.max.bytes.per.second`).
    pub(crate) move_io: ReplicationQuota,
    /// Byte rate of copies to remote storage (`remote.log.manager.copy.max.bytes.per.second`).
    pub(crate) remote_copy_io: ReplicationQuota,
    /// Byte rate of reads from remote storage (`remote.log.manager.fetch.max.bytes.per.second`).
    pub(crate) remote_read_io: ReplicationQuota,
    /// Number of reads from remote storage that are queued or running
    /// (`remote.log.reader.max.pending.tasks`).
    pub remote_reads: Budget,
    /// Number of share sessions (`group.share.max.share.sessions`).
    pub share_sessions: Budget,
    /// Memory available to the process. The default limits of the memory budgets derive from it.
    pub process_memory: ProcessMemory,
    /// Estimated bytes of memory that requests in progress and readers of records need
    /// (docs/design/limits.md#request-limits and docs/design/limits.md#record-reader).
    pub request_bytes: Budget,
    /// Number of clients' requests that the control plane or the monitor has not completed.
    pub(crate) control_requests: Budget,
    /// Bytes that the connections of the data shards hold (docs/design/limits.md#connection-memory).
    pub connection_bytes: Budget,
    /// Estimated bytes of the cluster metadata, while this node is the active controller.
    pub metadata_bytes: Budget,
    /// Bytes of responses in memory that clients have not read.
    pub response_bytes: Budget,
    /// Bytes of produced batches that are queued for validation by a job.
    pub validation_queue_bytes: Budget,
    /// Bytes of the decompressed batches that wait for a schema worker, which may take seconds.
    pub schema_check_bytes: Budget,
    /// Number of fetch sessions.
    pub fetch_sessions: Budget,
    /// Estimated bytes of all fetch sessions and share sessions.
    pub session_bytes: Budget,
    /// Number of producer state entries in all open logs.
    pub producer_entries: Budget,
    /// Bytes of the key hashes for per-key order, expiry and conditional append, and of delayed records that
    /// exceed their topic's share of the cache. Its tenants are topics.
    pub queue_bytes: Budget,
    /// Estimated bytes of the state of all coordinators.
    pub coordinator_state: Budget,
    /// Estimated bytes of coordinator responses that are not yet encoded.
    pub coordinator_responses: Budget,
}

impl BrokerBudgets {
    /// Creates unused budgets for a process with the given memory.
    #[must_use]
    pub fn new(process_memory: ProcessMemory) -> Self {
        Self { process_memory, audit: AuditQueue::new(process_memory.for_audit()), ..Self::default() }
    }

    /// Returns a reader of batches of up to `size_max` decompressed bytes, which charges `tenant`.
    #[must_use]
    pub fn record_reader(&self, tenant: &Tenant, size_max: usize) -> RecordReader {
        RecordReader::new(self.request_bytes.of(tenant), self.process_memory.for_requests(), size_max)
    }

    /// Returns the budgets that clients can fill, with their limits under `config`.
    #[must_use]
    pub fn table(&self, config: &BrokerConfig) -> Vec<NamedBudget<'_>> {
        let memory = self.process_memory;
        let count = |value: i32| usize::try_from(value).unwrap_or(0);
        let slots = config.network.fetch_session_cache_slots;
        let share_slots = config.share_groups.sessions_max;
        let (audit_bytes, audit_bytes_max) = self.audit.change_budget();

        let table = [
            (
                "coordinator_bytes",
                &self.coordinator_state,
                memory.for_coordinators(config),
                Some("ottla.coordinator.memory.max.bytes"),
            ),
            ("metadata_bytes", &self.metadata_bytes, memory.for_metadata(), None),
            ("producer_ids", &self.producer_entries, memory.for_producers(), None),
            ("request_bytes", &self.request_bytes, memory.for_requests(), None),
            (
                "connection_bytes",
                &self.connection_bytes,
                memory.for_connections(config) / 2,
                Some("ottla.memory.max.bytes"),
            ),
            ("audit_bytes", audit_bytes, audit_bytes_max, None),
            ("queue_bytes", &self.queue_bytes, memory.for_queues(), None),
            ("response_bytes", &self.response_bytes, memory.for_responses(), None),
            ("validation_bytes", &self.validation_queue_bytes, memory.for_validation(), None),
            (
                "session_bytes",
                &self.session_bytes,
                memory.for_sessions(config),
                Some("ottla.memory.max.bytes"),
            ),
            (
                "fetch_sessions",
                &self.fetch_sessions,
                count(slots),
                Some("max.incremental.fetch.session.cache.slots"),
            ),
            (
                "share_sessions",
                &self.share_sessions,
                count(share_slots),
                Some("group.share.max.share.sessions"),
            ),
        ];
        table.into_iter().map(|(name, budget, limit, key)| NamedBudget { name, budget, limit, key }).collect()
    }
}

/// A budget as the metrics and the diagnosis show it.
#[derive(Debug)]
pub struct NamedBudget<'a> {
    /// The name, which ends with the unit.
    pub name: &'static str,
    /// The current usage, in total and by tenant.
    pub budget: &'a Budget,
    /// The usage at which the largest user is refused.
    pub limit: usize,
    /// The config that sets the limit, or `None` if only the memory of the process does.
    pub key: Option<&'static str>,
}

/// Memory that the process may use, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProcessMemory(pub usize);

impl Default for ProcessMemory {
    fn default() -> Self {
        Self(3 << 30)
    }
}

impl ProcessMemory {
    /// Bytes that all connections may hold together: `queued.max.request.bytes`, or a quarter of the memory.
    #[must_use]
    pub fn for_connections(self, config: &BrokerConfig) -> usize {
        let configured = config.network.memory_bytes_max.and_then(|bytes| usize::try_from(bytes).ok());
        configured.unwrap_or(self.0 / 4)
    }

    /// Largest estimate of a request that is served, in bytes: 768 MiB, or 40 % of a smaller memory.
    pub(crate) fn for_one_request(self) -> usize {
        (self.0 / 5 * 2).min(768 << 20)
    }

    /// Limit of [`BrokerBudgets::request_bytes`] for large requests.
    pub(crate) fn for_requests(self) -> usize {
        (self.0 / 4).max(self.for_one_request())
    }

    /// Limit of [`BrokerBudgets::validation_queue_bytes`].
    pub(crate) fn for_validation(self) -> usize {
        self.0 / 8
    }

    /// Limit of [`BrokerBudgets::schema_check_bytes`]. It holds two copies of the largest batch.
    pub(crate) fn for_schema_checks(self) -> usize {
        (self.0 / 5).max(32 << 20)
    }

    /// Limit of [`BrokerBudgets::producer_entries`]: an eighth of the memory, at 320 bytes for each.
    pub(crate) fn for_producers(self) -> usize {
        self.0 / 8 / 320
    }

    /// Limit of [`BrokerBudgets::queue_bytes`].
    #[must_use]
    pub fn for_queues(self) -> usize {
        self.0 / 32
    }

    /// Limit of the bytes of [`BrokerBudgets::usage`].
    pub(crate) fn for_usage(self) -> usize {
        self.0 / 64
    }

    /// Limit of the changes in [`BrokerBudgets::audit`].
    pub(crate) fn for_audit(self) -> usize {
        self.0 / 128
    }

    /// Limit of [`BrokerBudgets::metadata_bytes`]. A node holds several copies during a snapshot.
    pub(crate) fn for_metadata(self) -> usize {
        self.0 / 16
    }

    /// Limit of [`BrokerBudgets::response_bytes`].
    #[must_use]
    pub fn for_responses(self) -> usize {
        self.0 / 8
    }

    /// Limit of [`BrokerBudgets::session_bytes`]. The minimum holds one session of the largest size.
    pub(crate) fn for_sessions(self, config: &BrokerConfig) -> usize {
        (self.for_connections(config) / 4).max(32 << 20)
    }

    /// Limit of [`BrokerBudgets::coordinator_state`]: `ottla.coordinator.memory.max.bytes`, or a quarter of
    /// the memory.
    pub(crate) fn for_coordinators(self, config: &BrokerConfig) -> usize {
        config.groups.coordinator_memory_bytes_max.unwrap_or(self.0 / 4)
    }
}
