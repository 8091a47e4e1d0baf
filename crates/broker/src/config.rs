//! The source of dynamic configs, log levels, and the definitions of internal topics.

pub(crate) mod internal_topics;
pub mod log_levels;
pub mod source;
