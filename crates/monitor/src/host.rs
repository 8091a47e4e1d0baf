//! The interface between a monitor and the shell of its node.

use ottla_broker::request::RequestContext;
use ottla_reports::report::{RegistryQuery, RegistryReport, RegistryResponse};
use std::collections::BTreeMap;
use std::sync::Arc;

use ottla_broker::message::NodeResponse;
use ottla_broker::metrics::failures::FailureTable;
use ottla_broker::node::MetadataRead;
use ottla_broker::shard::Shard;
use ottla_client::{BoxFuture, ConnectionOptions};
use ottla_protocol::time::Now;
use tokio::sync::oneshot;

use crate::connections::ConnectionProblems;
use crate::expiry::Certificate;
use crate::service_requests::ServiceRequest;
use crate::usage::ConnectionPage;

/// The shell of the node that a monitor samples. No method blocks.
pub trait Host: Send + Sync {
    /// Returns the time on the clocks that the shards use.
    fn now(&self) -> Now;

    /// Sends `request` to the shard `index`, or drops it if that shard has stopped. The data shards come
    /// first, and then the controller shard, if there is one.
    fn send(&self, index: usize, request: ShardRequest);

    /// Sends `read` to the control plane, or drops it if that has stopped.
    fn read_metadata(&self, read: MetadataRead);

    /// Returns the options, with this node's credentials, for a connection to `listener` of another node.
    fn connection_options(&self, listener: &str) -> ConnectionOptions;

    /// Returns `true` if this node has the credentials that `listener` of another node needs.
    fn can_connect(&self, listener: &str) -> bool;

    /// Returns the names of the threads that the watchdog has found blocked.
    fn blocked_threads(&self) -> Vec<&'static str>;

    /// Returns the number of failed TLS handshakes of each listener.
    fn failed_handshakes(&self) -> BTreeMap<Arc<str>, u64>;

    /// Returns the table in which the listeners and the shards record the problems of connections.
    fn connection_problems(&self) -> &ConnectionProblems;

    /// Returns the certificates on which each TLS listener depends now, by listener name.
    fn certificates(&self) -> BTreeMap<String, Vec<Certificate>>;

    /// Passes a request to the schema registry, with the rights of the sender of `context`.
    fn call_registry(
        &self,
        query: RegistryQuery,
        context: &RequestContext,
    ) -> BoxFuture<'static, RegistryResponse>;

    /// Returns the state of the schema registry.
    fn registry_report(&self) -> RegistryReport;
}

/// A request that a shard's thread handles between two rounds.
pub enum ShardRequest {
    /// Calls a function of the monitor, which cannot change the shard.
    Read(Box<ShardReader>),
    /// Performs the request of a background service.
    Service(ServiceRequest),
    /// Reports a page of the shard's connections.
    SampleConnections {
        /// `true` to start a new sample, and `false` for the next page of the current one.
        is_first: bool,
        /// The receiver of the page.
        reply: oneshot::Sender<ConnectionPage>,
    },
    /// Takes the failed requests that the shard has counted, unless the receiver has been dropped.
    TakeFailures(oneshot::Sender<FailureTable<u64>>),
    /// Sends the response to a query that the shard has received.
    Respond(NodeResponse),
}

/// The function of [`ShardRequest::Read`].
pub type ShardReader = dyn FnOnce(&Shard, Now) + Send;
