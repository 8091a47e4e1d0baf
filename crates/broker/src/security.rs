//! Who a client is.

pub(crate) mod operations;
pub mod scram;
