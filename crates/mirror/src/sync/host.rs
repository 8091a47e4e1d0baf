//! The effects of a synchronization, which the server or the simulator performs.

use std::fmt;
use std::pin::Pin;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use anyhow::Context;
use ottla_metadata::config::mirrors::SynchronizerId;
use ottla_metadata::image::MetadataImage;
use ottla_metadata::inventory::Verdicts;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::{self, Request};
use ottla_protocol::time::Now;
use ottla_protocol::types::BrokerId;

/// The last version of OffsetFetch and OffsetCommit that has topic names.
const NAMED_OFFSETS_VERSION_MAX: i16 = 9;

/// The result of an effect in progress.
pub type Pending<'a, T> = Pin<Box<dyn Future<Output = T> + 'a>>;

/// One of the two clusters of a mirror.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Side {
    /// The cluster that is copied. It is only read, and is not trusted.
    Source,
    /// The cluster that has the copies.
    Local,
}

/// The environment of a synchronization. It decides nothing, and its effects may overlap.
pub trait Host {
    /// Returns the current time.
    fn now(&self) -> Now;

    /// Returns the metadata of the local cluster, which may lag.
    fn image(&self) -> Arc<MetadataImage>;

    /// Sets the client id of later requests to the local cluster. `None` selects the one without an epoch.
    fn identify(&self, id: Option<SynchronizerId<'_>>);

    /// Sends a request to `broker`, or else to any broker, with a timeout.
    ///
    /// Errors: a [`Refusal`] with `UNSUPPORTED_VERSION` if the broker lacks the API. After any other error,
    /// the broker may still process the request.
    fn send(&self, side: Side, broker: Option<BrokerId>, call: Call) -> Pending<'_, anyhow::Result<Reply>>;

    /// Waits for `duration`.
    fn sleep(&self, duration: Duration) -> Pending<'_, ()>;

    /// Runs a long computation where it delays no other task.
    fn run_job(&self, job: Box<dyn FnOnce() + Send>) -> Pending<'_, ()>;

    /// Imports the schemas of the source's registry, and its settings.
    fn import_schemas(&self) -> Pending<'_, anyhow::Result<SchemaImport>>;
}

/// The result of [`Host::import_schemas`].
#[derive(Debug, Default)]
pub struct SchemaImport {
    /// Number of versions at the source.
    pub version_count: usize,
    /// The remarks on the schemas and settings that have not followed.
    pub verdicts: Verdicts,
}

/// A host's way to one broker, for [`Call::send_with`].
pub trait Transport {
    /// Sends `request` in the highest version up to `version_max` that the broker supports.
    fn send<R: Request>(
        &mut self,
        request: &R,
        version_max: i16,
    ) -> impl Future<Output = anyhow::Result<R::Response>>;
}

/// A request that is a variant of [`Call`].
pub trait Api: Request {
    /// Wraps the request.
    fn into_call(self) -> Call;

    /// Unwraps the response, unless it is that of another API.
    fn response(reply: Reply) -> Option<Self::Response>;
}

macro_rules! calls {
    ($($name:ident($module:ident::$request:ident),)*) => {
        /// A request of a synchronization.
        #[derive(Clone, Debug)]
        #[allow(missing_docs)]
        pub enum Call {
            $($name(messages::$module::$request),)*
        }

        /// The response to the [`Call`] of the same name.
        #[derive(Debug)]
        #[allow(missing_docs)]
        pub enum Reply {
            $($name(<messages::$module::$request as Request>::Response),)*
        }

        impl Call {
            /// Passes the request to `transport`. Errors: those of `transport`.
            pub async fn send_with(&self, transport: &mut impl Transport) -> anyhow::Result<Reply> {
                let version_max = self.version_max();
                match self {
                    $(Self::$name(request) => transport.send(request, version_max).await.map(Reply::$name),)*
                }
            }
        }

        $(impl Api for messages::$module::$request {
            fn into_call(self) -> Call {
                Call::$name(self)
            }

            fn response(reply: Reply) -> Option<Self::Response> {
                if let Reply::$name(response) = reply { Some(response) } else { None }
            }
        })*
    };
}

calls! {
    Metadata(metadata_request::MetadataRequest),
    FindCoordinator(find_coordinator_request::FindCoordinatorRequest),
    DescribeConfigs(describe_configs_request::DescribeConfigsRequest),
    IncrementalAlterConfigs(incremental_alter_configs_request::IncrementalAlterConfigsRequest),
    ApiVersions(api_versions_request::ApiVersionsRequest),
    ListConfigResources(list_config_resources_request::ListConfigResourcesRequest),
    DeleteRecords(delete_records_request::DeleteRecordsRequest),
    CreateTopics(create_topics_request::CreateTopicsRequest),
    CreatePartitions(create_partitions_request::CreatePartitionsRequest),
    ListOffsets(list_offsets_request::ListOffsetsRequest),
    DescribeLogDirs(describe_log_dirs_request::DescribeLogDirsRequest),
    ListGroups(list_groups_request::ListGroupsRequest),
    DescribeGroups(describe_groups_request::DescribeGroupsRequest),
    OffsetFetch(offset_fetch_request::OffsetFetchRequest),
    OffsetCommit(offset_commit_request::OffsetCommitRequest),
    OffsetDelete(offset_delete_request::OffsetDeleteRequest),
    DescribeShareGroupOffsets(describe_share_group_offsets_request::DescribeShareGroupOffsetsRequest),
    AlterShareGroupOffsets(alter_share_group_offsets_request::AlterShareGroupOffsetsRequest),
    DeleteShareGroupOffsets(delete_share_group_offsets_request::DeleteShareGroupOffsetsRequest),
    ReadShareGroupState(read_share_group_state_request::ReadShareGroupStateRequest),
    WriteShareGroupState(write_share_group_state_request::WriteShareGroupStateRequest),
    DeleteGroups(delete_groups_request::DeleteGroupsRequest),
    DescribeAcls(describe_acls_request::DescribeAclsRequest),
    CreateAcls(create_acls_request::CreateAclsRequest),
    DeleteAcls(delete_acls_request::DeleteAclsRequest),
}

impl Call {
    /// Returns `true` if the request discards the state of share partitions.
    pub(super) fn is_share_reset(&self) -> bool {
        matches!(self, Self::AlterShareGroupOffsets(_) | Self::DeleteShareGroupOffsets(_))
    }

    fn version_max(&self) -> i16 {
        let needs_names = match self {
            Self::OffsetFetch(request) => !request.group_id.is_empty(),
            Self::OffsetCommit(request) => request.topics.iter().any(|topic| !topic.name.is_empty()),
            _ => false,
        };
        if needs_names { NAMED_OFFSETS_VERSION_MAX } else { i16::MAX }
    }
}

/// An error that a broker has returned.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refusal {
    /// The error code of the response, which is not `NONE`.
    pub code: ErrorCode,
    /// The broker's message, if the API has one.
    pub message: Option<String>,
}

impl fmt::Display for Refusal {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let message = self.message.as_deref().filter(|message| !message.is_empty());
        write!(formatter, "{} ({})", message.unwrap_or(self.code.message()), self.code.name())
    }
}

impl std::error::Error for Refusal {}

/// Checks an error code of a response. Errors: a [`Refusal`].
pub fn check(code: i16, message: Option<String>) -> anyhow::Result<()> {
    let code = ErrorCode(code);
    if code.is_error() { Err(Refusal { code, message }.into()) } else { Ok(()) }
}

/// Returns the code of the [`Refusal`] that has caused `error`.
#[must_use]
pub fn code_of(error: &anyhow::Error) -> Option<ErrorCode> {
    error.downcast_ref::<Refusal>().map(|refusal| refusal.code)
}

/// Runs `job` with [`Host::run_job`], and returns its result.
pub(super) async fn compute<T: Send + 'static>(
    host: &dyn Host,
    job: impl FnOnce() -> T + Send + 'static,
) -> anyhow::Result<T> {
    let result = Arc::new(Mutex::new(None));
    let slot = Arc::clone(&result);
    host.run_job(Box::new(move || *slot.lock().unwrap_or_else(PoisonError::into_inner) = Some(job()))).await;
    result.lock().unwrap_or_else(PoisonError::into_inner).take().context("the node is stopping")
}
