//! Broker configuration: the config types of the metadata crate, their dynamic source, log levels and
//! internal topics.

pub(crate) mod internal_topics;
pub mod log_levels;
pub mod source;

pub use internal_topics::{CONSUMER_OFFSETS, REMOTE_LOG_METADATA, SHARE_GROUP_STATE};
pub use ottla_metadata::config::*;
pub use ottla_metadata::topic_name::is_internal as is_internal_topic;
