//! The admin client: typed operations on topics, configs, offsets, records, groups, security and the cluster.

mod acls;
mod assignment;
mod by_leader;
mod cluster;
mod configs;
mod features;
mod group_offsets;
mod groups;
mod offsets;
mod placement;
mod quorum;
mod quotas;
mod reset;
mod share_groups;
mod streams_groups;
mod tokens;
mod topics;
mod transactions;
mod users;

use std::time::Duration;

use ottla_protocol::messages::Request;

pub use self::acls::{Acl, AclFilter, AclOperation, AclPermission, PatternType, ResourceType};
pub use self::cluster::{BrokerDescription, ClusterDescription, LogDir, LogDirReplica};
pub use self::configs::{ConfigChange, ConfigEntry, ConfigResource, ConfigSource, ConfigSynonym};
pub use self::features::{FeatureDescription, UpgradeType};
pub(crate) use self::groups::decode_assignment;
pub use self::groups::{CommittedOffset, GroupDescription, GroupListing, GroupMember};
pub use self::offsets::{IsolationLevel, ListedOffset, OffsetSpec};
pub use self::placement::{ElectionType, Reassignment};
pub use self::quorum::{QuorumDescription, QuorumReplica};
pub use self::quotas::QuotaEntity;
pub use self::reset::{GroupReset, PlannedOffset, ResetError, ResetTo};
pub use self::share_groups::ShareGroupOffset;
pub use self::tokens::{DelegationToken, NewDelegationToken};
pub use self::topics::{CreatedTopic, NewTopic};
pub use self::transactions::{
    HangingTransaction, ProducerState, TransactionDescription, TransactionFilter, TransactionListing,
};
pub use self::users::ScramCredential;
use crate::client::Client;
use crate::error::{ApiError, Error};

/// The admin client of a cluster, created by [`Client::admin`].
///
/// Errors: a call fails with `Error::Api` if a broker returns an error code, and with `Error::TimedOut` if it
/// exceeds the API timeout, including retries.
///
/// ```no_run
/// # async fn example() -> Result<(), ottla_client::Error> {
/// use ottla_client::{Client, NewTopic};
///
/// let admin = Client::connect("localhost:9092").await?.admin();
/// admin.create_topic(&NewTopic::new("orders").partitions(6).config("retention.ms", "86400000")).await?;
/// for topic in admin.list_topics().await? {
///     println!("{}", topic.name);
/// }
/// # Ok(()) }
/// ```
#[derive(Clone, Debug)]
pub struct Admin {
    client: Client,
}

/// Per-item results of a batch operation, in request order.
pub type EachResult<K, V> = Vec<(K, Result<V, Error>)>;

impl Admin {
    pub(crate) fn new(client: Client) -> Self {
        Self { client }
    }

    /// Returns the underlying client.
    #[must_use]
    pub fn client(&self) -> &Client {
        &self.client
    }

    /// Sends `request` to any broker until `read` accepts the response, or returns an error that is not
    /// retriable. `what` names the operation in errors.
    async fn call<R: Request, T>(
        &self,
        what: &str,
        request: &R,
        read: impl Fn(R::Response) -> Result<T, ApiError>,
    ) -> Result<T, Error> {
        let attempt = || async {
            read(self.client.send_to_any(request).await?).map_err(|error| Error::api(what, error))
        };
        self.client.retry(what, attempt).await
    }

    /// Returns the `timeout_ms` to put into requests. It is slightly shorter than the client's request
    /// timeout, so that the broker's own timeout error arrives first.
    fn timeout_ms(&self) -> i32 {
        let timeout = self.client.options().connection.request_timeout;
        let margin = Duration::from_secs(1).min(timeout / 10);
        i32::try_from((timeout - margin).as_millis()).unwrap_or(i32::MAX)
    }
}
