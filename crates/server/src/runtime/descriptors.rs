//! Divides the process's file descriptors between logs and connections
//! (docs/design/limits.md#file-descriptors).
//!
//! | share | use |
//! |---|---|
//! | 1/4 | files of the logs |
//! | 1/2 | accepted connections on any listener |
//! | 1/16 each | reserve of the inter-broker listener, and of the controller listeners |
//! | 1/32 | HTTP connections, from 4 to 256 |
//! | 3/32 | outgoing connections, name lookups, open directories |
//!
//! The connections to the schema registry and to the HTTP producer are limited to 1/32 too, from 2 to 4,096.

use anyhow::ensure;
use ottla_metadata::config::BrokerConfig;
use rustix::process::{Resource, getrlimit, setrlimit};

use crate::network::descriptor_pool::DescriptorPool;

/// Descriptors for standard streams, listening sockets, directory locks and the supervisor's runtime.
const FIXED: usize = 24;
/// Descriptors of one shard's runtime.
const PER_SHARD: usize = 4;
/// Minimum number of descriptors to divide.
const SHARED_MIN: usize = 64;
/// The limit that is assumed if the system sets none.
const LIMIT_DEFAULT: usize = 1 << 20;

/// The descriptor budget of the process.
pub(crate) struct Descriptors {
    /// Maximum number of open log files.
    pub log_files: usize,
    /// The descriptors of accepted connections.
    pub connections: DescriptorPool,
    /// Maximum number of HTTP connections.
    pub http_connections: usize,
    /// Maximum number of connections to the schema registry, and to the HTTP producer.
    pub api_connections: usize,
}

impl Descriptors {
    /// Raises the process's limit as far as allowed, and divides it. Errors: the limit is too low.
    pub(crate) fn of_process(config: &BrokerConfig, shard_count: u16) -> anyhow::Result<Self> {
        let mut limit = getrlimit(Resource::Nofile);
        limit.current = limit.maximum;
        // If the limit cannot be raised, the lower one is divided.
        let _ = setrlimit(Resource::Nofile, limit);

        let limit = getrlimit(Resource::Nofile).current.and_then(|limit| usize::try_from(limit).ok());
        let limit = limit.unwrap_or(LIMIT_DEFAULT);

        let fixed = FIXED + PER_SHARD * (usize::from(shard_count) + 1);
        let needed = fixed + SHARED_MIN;
        ensure!(
            limit >= needed,
            "the limit of open files is {limit}: raise it to at least {needed} (ulimit -n)"
        );

        let inter_broker = vec![config.node.inter_broker_listener.clone()];
        let reserved_for = [config.node.controller_listener_names.clone(), inter_broker];
        let count = limit - fixed;
        Ok(Self {
            log_files: count / 4,
            connections: DescriptorPool::new(count / 2, count / 16, reserved_for),
            http_connections: (count / 32).clamp(4, 256),
            api_connections: (count / 32).clamp(2, 4096),
        })
    }
}
