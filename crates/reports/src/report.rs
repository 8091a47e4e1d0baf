//! The queries to a node's monitor and their results: the JSON payloads of the API OttlaQuery.
//!
//! A monitor responds from its latest sample, and omits what the requester may not describe. Times are Unix
//! times in milliseconds, sizes are in bytes, and rates are per second. Nodes of different versions exchange
//! these types, so a new field needs `#[serde(default)]`.

mod balancer;
mod clients;
mod connections;
mod events;
mod failures;
mod findings;
mod groups;
mod health;
mod mirrors;
mod node;
mod queues;
mod registry;
mod scrubber;
mod tables;
mod tiering;
mod topics;
mod trash;
mod usage_history;
mod usage_rows;
mod writes;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

pub use balancer::*;
pub use clients::*;
pub use connections::*;
pub use events::*;
pub use failures::*;
pub use findings::*;
pub use groups::*;
pub use health::*;
pub use mirrors::*;
pub use node::*;
pub use queues::*;
pub use registry::*;
pub use scrubber::*;
pub use tables::*;
pub use tiering::*;
pub use topics::*;
pub use trash::*;
pub use usage_history::*;
pub use usage_rows::*;
pub use writes::*;

/// Maximum size in bytes of the filter of a list or a query.
pub const FILTER_SIZE_MAX: usize = 1000;

/// A query, with the type of its result.
pub trait Query: Clone + Into<AnyQuery> + Sync {
    /// The result of one node.
    type Result: Serialize + DeserializeOwned + Send;
}

macro_rules! queries {
    ($($name:ident($query:ident) -> $result:ty;)*) => {
        /// A query of any type.
        #[derive(Clone, Debug, Serialize, Deserialize)]
        #[serde(rename_all = "snake_case")]
        pub enum AnyQuery {$(
            #[doc = concat!("See [`", stringify!($query), "`].")]
            $name($query),
        )*}
        $(
            impl Query for $query {
                type Result = $result;
            }

            impl From<$query> for AnyQuery {
                fn from(query: $query) -> Self {
                    Self::$name(query)
                }
            }
        )*
    };
}

queries! {
    Node(NodeQuery) -> NodeReport;
    History(HistoryQuery) -> Vec<Sample>;
    Metrics(MetricsQuery) -> std::collections::BTreeMap<String, String>;
    Scrape(ScrapeQuery) -> Vec<String>;
    ControlPlane(ControlPlaneQuery) -> ControlPlaneReport;
    Staleness(StalenessQuery) -> Option<String>;
    Events(EventsQuery) -> Vec<Event>;
    Cluster(ClusterQuery) -> ClusterReport;
    Balancer(BalancerQuery) -> Option<BalancerReport>;
    Disks(DisksQuery) -> Vec<DiskReport>;
    Topics(TopicsQuery) -> Listing<TopicSummary>;
    TopicUsage(TopicUsageQuery) -> Vec<TopicUsage>;
    TieredTopics(TieredTopicsQuery) -> std::collections::BTreeMap<String, TieringReport>;
    InternalTopics(InternalTopicsQuery) -> InternalTopics;
    TopicLoad(TopicLoadQuery) -> Vec<TopicLoad>;
    Writes(WritesQuery) -> Vec<TopicWrites>;
    TopicHistory(TopicHistoryQuery) -> Vec<TopicSample>;
    SafeToStop(SafeToStopQuery) -> Health;
    Replicas(ReplicasQuery) -> Vec<ReplicaReport>;
    CorruptRanges(CorruptRangesQuery) -> Vec<CorruptRangeReport>;
    Scrubber(ScrubberQuery) -> ScrubberReport;
    Groups(GroupsQuery) -> Listing<GroupSummary>;
    Group(GroupQuery) -> Option<GroupReport>;
    Queues(QueuesQuery) -> QueuesReport;
    LogRanges(LogRangesQuery) -> Vec<Option<LogRange>>;
    Clients(ClientsQuery) -> Listing<ClientReport>;
    Client(ClientQuery) -> Listing<ClientDetails>;
    Failures(FailuresQuery) -> Listing<FailureReport>;
    ConnectionProblems(ConnectionProblemsQuery) -> Vec<ConnectionProblem>;
    Registry(RegistryQuery) -> RegistryResponse;
    Usage(UsageQuery) -> UsageReport;
    Trash(TrashQuery) -> TrashReport;
    RestoreLosses(RestoreLossesQuery) -> RestoreLosses;
    Tables(TablesQuery) -> TablesReport;
    Mirrors(MirrorsQuery) -> Vec<MirrorReport>;
    MirrorSource(SourceQuery) -> Result<SourceReply, String>;
    Findings(FindingsQuery) -> Vec<Finding>;
}

/// A part of a sorted list.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Listing<T> {
    /// The selected items.
    pub items: Vec<T>,
    /// Number of items that match the filter.
    pub total: usize,
}
