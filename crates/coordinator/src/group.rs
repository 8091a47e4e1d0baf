//! The group coordinator: group membership and committed offsets, stored in `__consumer_offsets`.
//!
//! `coordinator` is the state machine, and `admission` validates and dispatches requests. `groups` holds all
//! groups in one map. `classic`, `consumer`, `streams` and `share` implement the four group protocols, and
//! `modern` has the code that the last three share. `offsets` handles committed offsets. Decisions reach the
//! log through the journal, encoded by `records`. `snapshot` and `rebalances` serve monitoring.

mod admission;
mod classic;
mod config;
mod consumer;
mod coordinator;
mod error;
mod groups;
mod interface;
mod member_ids;
mod modern;
mod offsets;
mod ownership;
mod rebalances;
mod records;
mod share;
mod snapshot;
mod streams;
mod topics;

pub use classic::reduce_list_filters;
pub use config::GroupConfigs;
pub use consumer::{RegexJob, ResolvedRegexes};
pub use coordinator::{GroupCoordinator, LoadedBatch};
pub(crate) use error::from_append;
pub use interface::{
    BatchContents, Effect, GroupRequest, GroupResponse, Input, OffsetFetch, RequestContext, Requester,
    StreamsHeartbeat, TxnMarker, TxnResult,
};
pub use offsets::{AUDITED_PARTITIONS_MAX, commit_condition, confirmed_events};
pub use rebalances::{RebalanceCause, RebalanceEvent, RebalanceHistory};
pub use records::LoadError;
pub use share::{ShareJob, ShareJobToken, ShareOperation};
pub use snapshot::{
    GroupSnapshot, MemberLabel, MemberSnapshot, OffsetSnapshot, PartitionSet, SnapshotCursor, shorten,
};
pub use streams::check_description_update;

pub use crate::host::{AppendToken, Record, RequestToken};
