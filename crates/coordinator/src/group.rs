//! The group coordinator: who is in which group, and which offsets the groups have committed.
//!
//! Layout: `coordinator` is the machine; `admission` checks requests and hands them to the parts that answer them:
//! `classic` (JoinGroup and what belongs to it) and `offsets`. Their decisions go through the journal into the log,
//! as `records`; timers wake them.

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
mod records;
mod settings;
mod share;
mod streams;
mod topics;

pub use classic::reduce_list_filters;
pub use config::GroupConfig;
pub use consumer::{ConsumerGroupConfig, MigrationPolicy, RegexJob, ResolvedRegexes};
pub use coordinator::{GroupCoordinator, LoadedBatch};
pub(crate) use error::from_append;
pub use interface::{
    BatchContents, Effect, GroupRequest, GroupResponse, Input, OffsetFetch, RequestContext, StreamsHeartbeat,
    TxnMarker, TxnResult,
};
pub use records::LoadError;
pub use settings::GroupTime;
pub use share::{ShareGroupConfig, ShareJob, ShareJobToken, ShareOperation};
pub use streams::StreamsGroupConfig;

pub use crate::host::{AppendToken, Record, RequestToken};
